//! TLS session resumption on any node of the cluster.
//!
//! Each node encrypts session tickets with a random key of its own, and accepts the keys of all
//! nodes. Keys that were stored, or derived from the cluster secret, would give up forward secrecy.

mod exchange;
mod keys;
mod sessions;

use std::sync::Arc;

use prometheus::{IntCounter, IntCounterVec, Opts};
use tokio_rustls::rustls::HandshakeKind;

use crate::telemetry::{Metrics, MetricsError};

pub use exchange::share_keys;
pub(crate) use keys::TicketKeys;
pub(super) use sessions::Sessions;

/// The ticket keys and handshake counters that the MQTT listeners of a node share.
#[derive(Debug, Clone)]
pub struct NodeTickets {
    pub(in crate::listener) keys: Arc<TicketKeys>,
    full: IntCounter,
    resumed: IntCounter,
}

impl NodeTickets {
    /// # Errors
    /// The counters are already registered.
    pub fn new(metrics: &Metrics) -> Result<Self, MetricsError> {
        let options = Opts::new(
            "troupemq_tls_handshakes_total",
            "Completed TLS handshakes of MQTT clients, full or resumed.",
        );
        let handshakes = IntCounterVec::new(options, &["kind"])?;
        metrics.register(Box::new(handshakes.clone()))?;
        Ok(Self {
            keys: Arc::default(),
            full: handshakes.with_label_values(&["full"]),
            resumed: handshakes.with_label_values(&["resumed"]),
        })
    }

    pub(super) fn count_handshake(&self, kind: Option<HandshakeKind>) {
        if kind == Some(HandshakeKind::Resumed) {
            self.resumed.inc();
        } else {
            self.full.inc();
        }
    }
}
