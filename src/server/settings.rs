//! Converts the configuration into the settings of the actors and of the session machine.

use std::sync::Arc;

use crate::actor::context::NodeSettings;
use crate::actor::context::prevented::{self, Prevented};
use crate::actor::context::resources::Resources;
use crate::actor::retained::state::reservations::RetainedLimits;
use crate::config::Settings;
use crate::config::settings as config;
use crate::mqtt::QoS;
use crate::queue::QueueLimits;
use crate::session::{AliasMemory, ServerReference, SessionSettings};

/// The default number of messages in flight to one client, as in HiveMQ.
const MAX_INFLIGHT: u16 = 50;
/// The most QoS 0 bytes that may wait for one client, as in HiveMQ.
const QOS0_CLIENT_BYTES_MAX: usize = 5_242_880;

/// The actors' settings. Byte limits that `settings` leaves open derive from the memory budget.
pub fn node(settings: &Settings, resources: &Resources) -> NodeSettings {
    let incomplete_bytes_max = settings
        .restrictions
        .max_incomplete_packet_memory
        .unwrap_or(resources.incomplete_packets_bytes());
    let publish_bytes_max = resources.publish_bytes_max(incomplete_bytes_max);
    NodeSettings {
        session: Arc::new(SessionSettings {
            max_packet_size_bytes: u32::try_from(publish_bytes_max)
                .unwrap_or(u32::MAX)
                .min(settings.mqtt.max_packet_size_bytes),
            max_inflight: resources.max_in_flight.unwrap_or(MAX_INFLIGHT),
            ..session(settings)
        }),
        queue: QueueLimits {
            max_queue_size: settings.mqtt.max_queue_size,
            discard_oldest: settings.mqtt.discard_oldest,
            qos0_bytes_max: QOS0_CLIENT_BYTES_MAX,
        },
        qos0_total_bytes_max: settings
            .restrictions
            .max_qos0_memory
            .unwrap_or(resources.memory_queues_bytes()),
        incomplete_bytes_max,
        inbound_bytes_per_s: settings.restrictions.incoming_bandwidth_throttling,
        max_connections: settings.restrictions.max_connections,
        clients_per_second: settings.shutdown.clients_per_second,
        retained: RetainedLimits {
            messages_max: settings.mqtt.retained_messages_max,
            bytes_max: settings.mqtt.retained_bytes_max,
        },
        prevented: prevented(&settings.restrictions.prevented),
        declared: settings.declared_shared_subscriptions.clone(),
    }
}

fn prevented(settings: &config::PreventedSettings) -> Prevented {
    let rule = |rule: &config::PreventedRule| prevented::Rule {
        topic_filter: rule.topic_filter.as_str().into(),
        client_id: rule.client_id.as_deref().map(Into::into),
    };
    Prevented {
        inbound: settings.inbound.iter().map(rule).collect(),
        outbound: settings.outbound.iter().map(rule).collect(),
    }
}

pub fn session(settings: &Settings) -> SessionSettings {
    let mqtt = &settings.mqtt;
    let security = &settings.security;
    let restrictions = &settings.restrictions;
    SessionSettings {
        session_expiry_max_s: mqtt.session_expiry_max_s,
        message_expiry_max_s: mqtt.message_expiry_max_s,
        max_packet_size_bytes: mqtt.max_packet_size_bytes,
        server_receive_maximum: mqtt.server_receive_maximum,
        keep_alive_policy: mqtt.keep_alive.policy,
        keep_alive_multiplier_milli: mqtt.keep_alive.multiplier_milli,
        topic_alias_max: if mqtt.topic_alias_enabled {
            mqtt.topic_alias_max_per_client
        } else {
            0
        },
        sent_topic_alias_max: if mqtt.topic_alias_to_clients_enabled {
            mqtt.topic_alias_to_clients_max
        } else {
            0
        },
        alias_memory: AliasMemory::default(),
        response_information: mqtt.response_information.as_deref().map(Into::into),
        server_reference: mqtt.server_reference.as_ref().map(server_reference),
        subscription_identifiers: mqtt.subscription_identifiers,
        wildcard_subscriptions: mqtt.wildcard_subscriptions,
        shared_subscriptions: mqtt.shared_subscriptions,
        max_qos: QoS::from_bits(mqtt.max_qos).unwrap_or(QoS::ExactlyOnce),
        retained_messages: mqtt.retained_messages,
        allow_empty_client_id: security.allow_empty_client_id,
        payload_format_validation: security.payload_format_validation,
        utf8_validation: security.utf8_validation,
        allow_request_problem_information: security.allow_request_problem_information,
        max_client_id_length: restrictions.max_client_id_length,
        max_topic_length: restrictions.max_topic_length,
        no_connect_idle_timeout_ms: restrictions.no_connect_idle_timeout_ms,
        max_inflight: MAX_INFLIGHT,
    }
}

fn server_reference(server: &config::ServerReference) -> ServerReference {
    ServerReference {
        reference: server.reference.as_str().into(),
        at_shutdown: server.at_shutdown,
        refuse: server.refuse,
    }
}
