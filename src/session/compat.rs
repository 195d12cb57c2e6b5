//! Aliases that keep the public paths of commit 5cd2421 compiling. New code must not use them.

use crate::auth::{Authenticator, FileRbac, Jwt, Principal};
use crate::{Machine, Now};

pub use crate::auth::bans::BanTarget as Whom;
pub use crate::auth::password::dummy_verify as pretend;
pub use crate::auth::scram::decoy_verifier as made_up;
pub use crate::authenticate::AuthInput as Evidence;
pub use crate::lazy_box::LazyBox as Seldom;

impl Machine {
    #[doc(hidden)]
    #[inline]
    pub fn handle_unheard(&mut self, now: Now) {
        self.restart_keep_alive(now);
    }
}

impl FileRbac {
    #[doc(hidden)]
    #[inline]
    pub fn guards(&self, listener: &str) -> bool {
        self.covers_listener(listener)
    }
}

impl Jwt {
    #[doc(hidden)]
    #[inline]
    pub fn last_word(&self) -> impl Authenticator + use<> {
        self.fallback()
    }
}

impl Principal {
    #[doc(hidden)]
    #[inline]
    pub fn may_everything(&self) -> bool {
        self.is_unrestricted()
    }
}
