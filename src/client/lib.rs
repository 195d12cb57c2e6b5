//! The connections of the MQTT bridge, the load generator and the lab: TCP, TLS and WebSocket. This
//! crate is internal and has no stable API.

#![doc(hidden)]

mod dial;
mod stream;
pub mod websocket;

pub use dial::{DialError, Peer, Tls, dial};
pub use stream::Stream;
