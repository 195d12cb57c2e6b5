//! Old names of renamed public items, kept so that existing programs still compile.

use super::Progress;

impl Progress {
    #[doc(hidden)]
    #[inline]
    pub fn tell(&self, text: impl Into<String>) {
        self.report(text);
    }
}
