//! The gRPC front end, which KubeMQ's SDKs use unchanged.
//!
//! `transport` accepts connections, `service` dispatches the calls, `access` authenticates them and
//! `checks` validates them. The other files each serve one group of calls.

mod access;
mod checks;
mod convert;
mod downstream;
mod events;
mod intake;
mod legacy;
mod management;
mod multicast;
mod pipeline;
mod queues;
mod requests;
mod service;
mod subscribing;
mod transport;

#[cfg(test)]
#[path = "proto/generate_test.rs"]
mod generate_test;

/// The messages and the server that are generated from `proto/kubemq.proto`.
#[allow(
    clippy::all,
    clippy::use_self,
    clippy::unwrap_used,
    dead_code,
    unreachable_pub,
    unused_qualifications,
    elided_lifetimes_in_paths,
    reason = "generated code"
)]
pub(crate) mod proto {
    include!("proto/kubemq.rs");

    /// The encoded `FileDescriptorSet`, for reflection.
    pub(crate) const DESCRIPTOR: &[u8] = include_bytes!("proto/kubemq.binpb");
}

pub(crate) use transport::start;
