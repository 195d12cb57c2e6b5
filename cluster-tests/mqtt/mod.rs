//! What an MQTT client can observe, on one node and in a cluster.

mod addons;
pub(crate) mod conformance;
mod delivery;
pub(crate) mod expiry;
pub(crate) mod flow;
pub(crate) mod interop;
pub(crate) mod limits;
mod packets;
pub(crate) mod presence;
mod retained;
mod sessions;
mod shared;
mod storms;
pub(crate) mod transports;
mod wills;
