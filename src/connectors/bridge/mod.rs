//! Bridges to other MQTT brokers, configured by the file of HiveMQ's bridge extension.
//!
//! A bridge is a durable consumer. Its sink exists on one node, and owns the one connection that
//! carries both directions.

mod connect;
mod copies;
mod exchanges;
mod forwarding;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
mod job;
mod lenient;
mod link;
mod mark;
mod outage;
mod refusal;
mod resend;
mod settings;
#[cfg(test)]
mod settings_test;
mod sink;
mod stability;
mod subscriptions;
mod topics;

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio_util::sync::CancellationToken;
use troupemq_config::settings::PersistenceMode;
use troupemq_mqtt::QoS;
use troupemq_server::consumer::{Consumer, ConsumerSpec};
use troupemq_server::service::{ServiceContext, StartError};
use xxhash_rust::xxh3::xxh3_64;

use crate::bridging::reload::{self, Bridges};
use settings::Bridge;
pub use settings::BridgeSettings;
use sink::BridgeSink;
use topics::Route;

/// Starts the configured bridges, and follows the changes of their file.
pub fn start(context: &ServiceContext) -> Result<(), StartError> {
    reload::start(
        context,
        Running {
            context: context.clone(),
            bridges: HashMap::new(),
        },
    )
}

struct Running {
    context: ServiceContext,
    bridges: HashMap<String, (Arc<Bridge>, Consumer)>,
}

impl Running {
    fn start(&self, bridge: &Arc<Bridge>) -> Result<Consumer, StartError> {
        let mut spec = ConsumerSpec::new(
            bridge.connector_name(),
            "bridge",
            bridge.outbound.iter().map(|route| &route.filter),
        );
        spec.no_local = true;
        spec.queue_messages_max = bridge.max_queue_size;
        // A failover sends the current batch again.
        spec.batch_messages_max = 500;
        spec.keeps_dead_letters = true;
        spec.retry_pause.1 = Duration::from_secs(3);
        // The queue of a single node without persistence ends with the node, so its bridge sends
        // for as long as it can.
        let settings = &self.context.config().loaded.settings;
        let finishes = bridge.sends_qos_2()
            && (settings.persistence == PersistenceMode::File || settings.cluster.enabled);
        let finishing = if finishes {
            self.context.stopping()
        } else {
            CancellationToken::new()
        };
        let addresses: Vec<String> = bridge
            .remote
            .addresses
            .iter()
            .map(|(host, port)| format!("{host} port {port}"))
            .collect();
        let bridge = Arc::clone(bridge);
        let client = self.context.client().clone();
        let reporter = Arc::new(OnceLock::new());
        let shared = Arc::clone(&reporter);
        let signal = finishing.clone();
        let consumer = self.context.consume(spec, move || {
            BridgeSink::new(
                Arc::clone(&bridge),
                client.clone(),
                Arc::clone(&shared),
                signal.clone(),
            )
        })?;
        reporter.get_or_init(|| consumer.reporter().clone());
        consumer.reporter().set_destination(addresses.join(", "));
        if finishes {
            self.context.spawn(consumer.finish_at(finishing));
        }
        Ok(consumer)
    }
}

impl Bridges for Running {
    type Settings = BridgeSettings;

    fn apply(&mut self, settings: &BridgeSettings) -> Result<(), StartError> {
        let dollar_filters = settings
            .bridges
            .iter()
            .flat_map(|bridge| bridge.dollar_filters.iter().cloned());
        self.context
            .node()
            .bridged_topics
            .replace(dollar_filters.collect());
        let removed = self
            .bridges
            .extract_if(|name, _| settings.bridges.iter().all(|bridge| bridge.name != *name));
        removed.for_each(|(_, (_, consumer))| consumer.retire());
        for bridge in &settings.bridges {
            if self
                .bridges
                .get(&bridge.name)
                .is_none_or(|(running, _)| running != bridge)
            {
                let consumer = self.start(bridge)?;
                self.bridges
                    .insert(bridge.name.clone(), (Arc::clone(bridge), consumer));
            }
        }
        Ok(())
    }

    fn fingerprint(settings: &BridgeSettings) -> u64 {
        // Older releases read QoS 2 as QoS 1, and must get the same hash for the same file.
        let capped = |routes: &[Route]| -> Vec<Route> {
            routes
                .iter()
                .map(|route| Route {
                    max_qos: route.max_qos.min(QoS::AtLeastOnce),
                    ..route.clone()
                })
                .collect()
        };
        let describe = |bridge: &Bridge| {
            let remote = &bridge.remote;
            format!(
                "{:?}",
                (
                    &bridge.name,
                    &remote.addresses,
                    &remote.client_id,
                    remote.version,
                    capped(&bridge.outbound),
                    capped(&bridge.inbound)
                )
            )
        };
        settings.bridges.iter().fold(0, |hash, bridge| {
            hash ^ xxh3_64(describe(bridge).as_bytes())
        })
    }
}
