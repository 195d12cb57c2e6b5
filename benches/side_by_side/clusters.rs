//! The loads that compare three nodes of TroupeMQ, RabbitMQ, NATS and rmqtt.
//!
//! They have at most a few hundred persistent subscribers, which is what RabbitMQ's manual
//! recommends quorum queues for. The scenes of a round share a cluster, so each must remove its
//! sessions.

use std::time::Duration;

use troupemq_load::{FlowPlan, OfflinePlan, Shape, show};
use troupemq_mqtt::QoS::AtLeastOnce;

use super::devices;
use super::figure::{self, Round};
use super::loads::{self, flow};
use super::settings::Settings;
use super::watch::Stage;
use crate::Failure;
use crate::common::environment::pick;

/// The pairs at full load, and the offline sessions.
const SUBSCRIBERS: usize = 50;
/// Much longer than a redelivery, so that a late message does not count as lost.
const DRAIN: Duration = Duration::from_secs(40);

fn clean_clients() -> usize {
    pick(5_000, 300)
}

fn offline_messages() -> usize {
    pick(200, 20)
}

/// The loads, as the report describes them.
pub(crate) fn description(settings: &Settings) -> String {
    let Settings {
        payload_bytes,
        handshakes,
        window,
        devices,
        ..
    } = settings;
    format!(
        "MQTT 3.1.1, QoS 1, {payload_bytes} bytes per message. Storms: {} clean or {devices} persistent clients, with {handshakes} \
         concurrent handshakes. Full load: {SUBSCRIBERS} persistent pairs with {window} messages in flight each, for {} s. \
         Offline queues: {SUBSCRIBERS} sessions with {} messages each, and 160 in flight. In each round, a broker runs these \
         scenarios on one new cluster.",
        show(clean_clients() as f64),
        settings.ordinary.as_secs(),
        offline_messages(),
    )
}

pub(crate) fn clean_storm(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    loads::connects(stage, clean_clients(), stage.settings.handshakes).map(without_memory)
}

pub(crate) fn persistent_storm(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    devices::connect(stage, stage.settings.devices, &[], |_, _| ())
}

pub(crate) fn full_load(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    let settings = stage.settings;
    let plan = FlowPlan {
        warm_up: settings.settle,
        duration: settings.ordinary,
        drain: DRAIN,
        ..flow(settings, Shape::Pairs { pairs: SUBSCRIBERS }, AtLeastOnce)
    };
    loads::messages(stage, loads::persistent(plan)).map(with_losses)
}

pub(crate) fn offline(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    let plan = OfflinePlan {
        sessions: SUBSCRIBERS,
        messages: offline_messages(),
        drain: DRAIN,
        ..loads::fill_160(stage.settings)
    };
    loads::offline(stage, plan)
        .map(without_memory)
        .map(with_losses)
}

/// A complete round counts despite lost or reordered messages, because the report lists them.
fn with_losses(mut round: Round) -> Round {
    round.counts_with_faults =
        round.lost.is_some() && round.values.iter().all(|(_, value)| value.is_finite());
    round
        .values
        .extend(round.lost.map(|lost| (figure::LOST, lost)));
    round
}

/// A cluster reuses the memory of earlier scenes, so its growth says nothing.
fn without_memory(mut round: Round) -> Round {
    round
        .values
        .retain(|(kind, _)| ![figure::CONNECTION_MEMORY, figure::MESSAGE_MEMORY].contains(kind));
    round
}
