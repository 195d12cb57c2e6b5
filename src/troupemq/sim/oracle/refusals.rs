//! Collects the messages that a node refused, also if the answer did not reach their publisher.

use parking_lot::Mutex;

use crate::actor::context::observers::Observer;
use crate::mqtt::Message;
use crate::sim::clients::payload;

#[derive(Default)]
pub(crate) struct Refusals(Mutex<Vec<usize>>);

impl Refusals {
    /// The numbers of the messages that were refused since the last call.
    pub(crate) fn take(&self) -> Vec<usize> {
        std::mem::take(&mut self.0.lock())
    }
}

impl Observer for Refusals {
    fn refused(&self, message: &Message) {
        self.0.lock().extend(payload::message_of(&message.payload));
    }
}
