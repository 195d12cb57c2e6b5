//! A callback that observes the packets a client sends and receives.

use std::fmt;
use std::sync::Arc;

use troupemq_mqtt::Packet;

/// One event on a connection.
#[derive(Debug)]
pub(crate) enum Seen<'a> {
    /// About to be written.
    Sent(&'a Packet),
    Received(&'a Packet),
    /// The broker closed the stream, or the socket failed.
    Closed(&'a str),
}

#[derive(Clone)]
pub(crate) struct Tap(Arc<dyn Fn(Seen<'_>) + Send + Sync>);

impl Tap {
    pub(crate) fn new(see: impl Fn(Seen<'_>) + Send + Sync + 'static) -> Self {
        Self(Arc::new(see))
    }

    pub(crate) fn see(&self, seen: Seen<'_>) {
        (self.0)(seen);
    }
}

impl fmt::Debug for Tap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Tap")
    }
}
