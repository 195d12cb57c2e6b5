//! The message loads of the part `defaults`: many devices send to one backend.

use troupemq_load::{FlowPlan, OfflinePlan, Shape, show};
use troupemq_mqtt::ProtocolVersion;
use troupemq_mqtt::QoS::AtLeastOnce;

use super::devices::SESSION_S;
use super::figure::Round;
use super::settings::Settings;
use super::watch::Stage;
use super::{loads, long_queues};
use crate::Failure;
use crate::common::environment::pick;

/// A typical flush time of a network volume.
pub(crate) const FLUSH_MS: usize = 4;
/// The messages that one subscriber drains.
const BACKLOG: usize = 100_000;
const FLOOD_WINDOW: u16 = 100;

/// The loads, as the report describes them.
pub(crate) fn description(settings: &Settings) -> String {
    format!(
        "QoS 1, {} bytes per message and persistent subscribers, with MQTT 3.1.1 unless a scenario names MQTT 5. Fan-in and \
         group: {} publishers with one message in flight each. These and the single publisher are measured for {} s, and the \
         fixed rate for {} s. Backlog: {} messages. Offline queues: {} sessions with {} messages each. TLS: {} clients with \
         clean sessions and {} concurrent handshakes. Slow flushes take {} ms longer. \
         Flood: {} publishers with {FLOOD_WINDOW} messages in flight each. {}",
        settings.payload_bytes,
        show(settings.fan as f64),
        settings.measure.as_secs(),
        settings.ordinary.as_secs(),
        show(backlog() as f64),
        show(settings.sessions as f64),
        show(settings.messages as f64),
        show(settings.tls_clients as f64),
        settings.handshakes,
        settings.flush_ms.unwrap_or(FLUSH_MS),
        settings.shared_publishers,
        long_queues::description(settings),
    )
}

/// With a Receive Maximum, the clients use MQTT 5.
pub(crate) fn fan_in(
    stage: &mut Stage<'_>,
    receive_maximum: Option<u16>,
) -> Result<Round, Failure> {
    if receive_maximum.is_some() {
        stage.version = ProtocolVersion::V5;
    }
    let shape = Shape::FanIn {
        publishers: stage.settings.fan,
        subscribers: 1,
    };
    let plan = FlowPlan {
        receive_maximum,
        ..flow(stage.settings, shape, 1)
    };
    loads::messages(stage, plan)
}

/// Publishers with many messages in flight send faster than the subscriber receives.
pub(crate) fn flood(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    let shape = Shape::FanIn {
        publishers: stage.settings.shared_publishers,
        subscribers: 1,
    };
    loads::messages(stage, flow(stage.settings, shape, FLOOD_WINDOW))
}

pub(crate) fn group(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    let shape = Shape::Shared {
        publishers: stage.settings.fan,
        members: 3,
    };
    loads::messages(stage, flow(stage.settings, shape, 1))
}

pub(crate) fn one_publisher(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    loads::messages(stage, flow(stage.settings, Shape::Pairs { pairs: 1 }, 500))
}

pub(crate) fn drain(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    let plan = OfflinePlan {
        sessions: 1,
        messages: backlog(),
        publishers: 1,
        in_flight: 1_000,
        ..loads::fill_160(stage.settings)
    };
    loads::offline(stage, plan)
}

fn backlog() -> usize {
    pick(BACKLOG, 1_000)
}

/// Publishers wait only for their PUBACKs, as devices do, so the broker's backpressure is part of
/// the result.
fn flow(settings: &Settings, shape: Shape, in_flight: u16) -> FlowPlan {
    FlowPlan {
        in_flight,
        session_expiry_s: SESSION_S,
        ..loads::flow(settings, shape, AtLeastOnce)
    }
}
