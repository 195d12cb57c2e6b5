//! The connections of the MQTT bridge, the load generator and the lab: TCP, TLS and WebSocket.

mod dial;
mod stream;
pub mod websocket;

pub use dial::{DialError, Peer, Tls, dial};
pub use stream::Stream;
