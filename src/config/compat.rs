//! Former public names, kept so that programs written against them still compile.

use crate::settings::ClusterSettings;

impl ClusterSettings {
    #[doc(hidden)]
    #[inline]
    pub fn founders(&self) -> Option<usize> {
        self.bootstrap_size()
    }
}
