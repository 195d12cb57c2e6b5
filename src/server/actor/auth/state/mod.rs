//! The part of `auth` that `ServerContext` holds. `../mod.rs` lists these files.

pub mod bridged_topics;
pub mod client_rules;
pub mod flapping;
pub mod operator_bans;
pub(crate) mod tenant_connects;
pub(crate) mod topic_access;
mod unverified_names;
