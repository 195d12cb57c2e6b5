//! The loads that compare three nodes of TroupeMQ, RabbitMQ and NATS.
//!
//! They have at most a few hundred persistent subscribers, which is what RabbitMQ's manual
//! recommends quorum queues for. The scenes of a round share a cluster, so each must remove its
//! sessions.

use std::thread;
use std::time::Duration;

use troupemq::load::{self, ConnectPace, FlowPlan, Mark, Observer, OfflinePlan, Shape, show};
use troupemq::mqtt::QoS::AtLeastOnce;

use super::devices::{Devices, SESSION_S};
use super::figure::{self, Round};
use super::generator;
use super::loads::{self, flow, value};
use super::settings::Settings;
use super::watch::Stage;
use crate::Failure;
use crate::common::environment::pick;

/// The pairs at full load, and the offline sessions.
const SUBSCRIBERS: usize = 50;
const FAILOVER_PAIRS: usize = 30;
/// Each subscriber gets a message every 50 ms, so that is the shortest gap.
const FAILOVER_RATE: f64 = 600.0;
/// The time from the start of the measurement to the kill.
const BEFORE_KILL: Duration = Duration::from_millis(500);
/// Much longer than an election and a redelivery, so that a late message does not count as lost.
const DRAIN: Duration = Duration::from_secs(40);

fn clean_clients() -> usize {
    pick(5_000, 300)
}

fn offline_messages() -> usize {
    pick(200, 20)
}

/// The loads, as the report describes them.
pub fn description(settings: &Settings) -> String {
    let Settings {
        payload_bytes,
        handshakes,
        window,
        devices,
        ..
    } = settings;
    format!(
        "MQTT 3.1.1, QoS 1, {payload_bytes} bytes per message. Storms: {} clean or {devices} persistent clients, with {handshakes} \
         concurrent handshakes. Ordinary load: {devices} devices that each get one message a second. Full load: {SUBSCRIBERS} \
         persistent pairs with {window} messages in flight each. Both are measured for {} s. Offline queues: {SUBSCRIBERS} sessions \
         with {} messages each, and 160 in flight. Failover: {FAILOVER_PAIRS} persistent pairs exchange {FAILOVER_RATE} messages a \
         second while one node is killed. In each round, a broker runs these scenarios on one new cluster.",
        show(clean_clients() as f64),
        settings.ordinary.as_secs(),
        offline_messages(),
    )
}

pub fn clean_storm(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    loads::connects(
        stage,
        clean_clients(),
        ConnectPace::Handshakes(stage.settings.handshakes),
        0,
    )
    .map(without_memory)
}

pub fn persistent_storm(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    stage.sample(Mark::Ready)?;
    let devices = Devices::connect(stage, stage.settings.devices)?;
    stage.sample(Mark::Held)?;
    let values = devices.storm_values(stage);
    let faults = devices
        .remove_sessions(stage)
        .err()
        .map(|error| format!("cannot remove the sessions afterwards: {error}"));
    Ok(Round {
        faults: faults.into_iter().collect(),
        counts_with_faults: true,
        ..Round::of(values)
    })
}

pub fn ordinary_load(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    let devices = stage.settings.devices;
    loads::messages(
        stage,
        FlowPlan {
            rate: Some(devices as f64),
            ..pairs(stage.settings, devices)
        },
    )
}

pub fn full_load(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    loads::messages(
        stage,
        FlowPlan {
            until_received: true,
            ..pairs(stage.settings, SUBSCRIBERS)
        },
    )
}

pub fn offline(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    let plan = OfflinePlan {
        sessions: SUBSCRIBERS,
        messages: offline_messages(),
        drain: DRAIN,
        ..loads::fill_160(stage.settings)
    };
    loads::offline(stage, plan).map(without_memory)
}

/// Kills a node under load. Its clients reconnect to the other two.
pub fn failover(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    let plan = FlowPlan {
        rate: Some(FAILOVER_RATE),
        failover: true,
        ..pairs(stage.settings, FAILOVER_PAIRS)
    };
    let command = stage.load_command(load::Scene::Flow(FlowPlan {
        duration: 2 * plan.duration,
        ..plan
    }));
    let mut outcome = generator::run(command, &mut KillNode(stage))?;
    if value(&outcome, "connections_lost") == 0.0 {
        return Err(format!("no client failed over: {}", outcome.faults.join("; ")).into());
    }
    if stage.trio().is_none() {
        // RabbitMQ keeps no session for a client that only publishes. A subscriber's lost session
        // shows as lost messages.
        outcome
            .faults
            .retain(|fault| !fault.ends_with("persistent sessions lost"));
    }
    let gaps = outcome.times("subscriber_gap").unwrap_or_default();
    let values = vec![
        (figure::LONGEST_GAP, gaps.max),
        (figure::MEDIAN_GAP, gaps.p50),
        (figure::LOST, value(&outcome, "lost")),
        (figure::DUPLICATED, value(&outcome, "doubled")),
        (
            figure::UNACKNOWLEDGED,
            value(&outcome, "sent") - value(&outcome, "acknowledged"),
        ),
    ];
    // The publishers fall behind their schedule because of the gap, and not because of the load
    // generator.
    Ok(Round {
        counts_with_faults: true,
        bottleneck: None,
        ..Round::checked(outcome, values)
    })
}

struct KillNode<'a, 'b>(&'a mut Stage<'b>);

impl Observer for KillNode<'_, '_> {
    fn at(&mut self, mark: Mark) -> Result<(), load::Failure> {
        if mark != Mark::Begin {
            return Ok(());
        }
        thread::sleep(BEFORE_KILL);
        self.0.kill_node().map_err(|error| load::Failure::Local {
            what: "kill a node",
            reason: error.to_string(),
        })
    }
}

fn pairs(settings: &Settings, pairs: usize) -> FlowPlan {
    FlowPlan {
        session_expiry_s: SESSION_S,
        warm_up: settings.settle,
        duration: settings.ordinary,
        drain: DRAIN,
        ..flow(settings, Shape::Pairs { pairs }, AtLeastOnce)
    }
}

/// A cluster reuses the memory of earlier scenes, so its growth says nothing.
fn without_memory(mut round: Round) -> Round {
    round
        .values
        .retain(|(kind, _)| ![figure::CONNECTION_MEMORY, figure::MESSAGE_MEMORY].contains(kind));
    round
}
