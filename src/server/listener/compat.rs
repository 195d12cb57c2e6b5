//! Aliases that keep released names compiling. New code does not use them.

pub use super::open_files::{FileBudget as Shares, raise_limit as make_room};
pub use super::proxy::Preamble as Beginning;
pub use super::stream::PrefixedStream as Replay;
pub use super::tls::Acceptor as Current;
