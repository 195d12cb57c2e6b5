//! Fault injection with real processes. Three nodes run in network namespaces, and are killed,
//! paused, partitioned and slowed while clients record every packet.
//!
//! `net` is a switch that can cut, delay, drop and duplicate packets. `history` records what the
//! clients saw, and `verifier` checks it. `campaign` draws faults from a seed. Tests that need
//! namespaces are skipped, with the reason, if those are not permitted.

mod campaign;
mod cases;
mod clients;
mod clocks;
mod exactly_once;
mod expiry;
mod forwarding;
mod history;
mod islands;
mod kit;
mod net;
mod partitions;
mod random;
mod schedule;
mod verifier;
mod wills;
