//! Connections to the server: addresses, TCP, TLS and WebSocket, and the MQTT and gRPC clients.

pub(crate) mod balancer;
pub(crate) mod client;
pub(crate) mod connection;
pub(crate) mod grpc;
pub(crate) mod inbox;
pub(crate) mod source;
pub(crate) mod target;
mod tickets;
pub(crate) mod tls;
mod websocket;
