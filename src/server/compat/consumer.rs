//! Released methods of `consumer` that no connector calls.

use crate::consumer::{LeftOut, Reporter};

impl Reporter {
    /// The external system refused a message, and the connector has stored it elsewhere. `detail`
    /// names the cause and the place.
    pub fn set_aside(&self, detail: &str) {
        self.left_out(LeftOut::DeadLetter, 1, detail);
    }
}
