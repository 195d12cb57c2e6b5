//! What an MQTT client can observe, on one node and in a cluster.

mod addons;
pub mod conformance;
mod delivery;
pub mod expiry;
pub mod flow;
pub mod interop;
pub mod limits;
mod packets;
pub mod presence;
mod retained;
mod sessions;
mod shared;
mod storms;
pub mod transports;
mod wills;
