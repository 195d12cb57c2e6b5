//! Old names of renamed public items, kept so that existing programs still compile.

#[doc(hidden)]
pub use crate::{NoObserver as Nobody, raise_file_limit as make_room};
