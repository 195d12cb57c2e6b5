//! The parts of the benchmark. Each can run by itself, and has its own section in `RESULTS.md`.

use super::broker::program::{BrokerProgram, Kind};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Part {
    /// Three nodes of each broker that replicates.
    Clusters,
    /// One node, beside brokers that keep everything in memory.
    OneNode,
    /// The scenes without peers.
    Alone,
    /// Three nodes with default settings, also with slow flushes and with TLS.
    Defaults,
}

impl Part {
    pub(crate) const ALL: [Self; 4] = [Self::Clusters, Self::Defaults, Self::OneNode, Self::Alone];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Clusters => "clusters",
            Self::OneNode => "one-node",
            Self::Alone => "alone",
            Self::Defaults => "defaults",
        }
    }

    pub(crate) fn heading(self) -> &'static str {
        match self {
            Self::Clusters => "Three nodes beside other clusters",
            Self::OneNode => "One node beside FlashMQ and mosquitto",
            Self::Alone => "TroupeMQ alone",
            Self::Defaults => "Three nodes with default settings",
        }
    }

    pub(crate) fn includes(self, program: &BrokerProgram) -> bool {
        match program.kind {
            Kind::Troupemq => true,
            Kind::Rabbitmq | Kind::Nats | Kind::NatsSync => {
                matches!(self, Self::Clusters | Self::Defaults)
            }
            Kind::Rmqtt => self == Self::Clusters,
            Kind::Mosquitto | Kind::Flashmq => self == Self::OneNode,
        }
    }
}
