//! The operations of the five patterns, which the MQTT and gRPC front ends share.

pub mod channels;
pub mod queue;
pub mod store;
