//! Whole clusters in one process: real Raft, real TCP over loopback, real storage.

mod directory;
pub(crate) mod kit;
mod large;
mod member_wait;
mod membership;
mod partition;
mod ports;
mod raft_thread;
mod refill;
mod repair;
mod restart_lease;
mod retained;
mod sessions;
mod several;
mod single;
mod snapshots;
mod versions;
mod visibility;
mod wire;
