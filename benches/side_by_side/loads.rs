//! The loads that the scenes share, and the figures of each.

use std::time::Duration;

use troupemq_load::{
    ConnectPace, ConnectPlan, FlowPlan, Mark, OfflinePlan, RetainedPlan, Scene as Load, Shape,
};
use troupemq_mqtt::QoS::{self, AtLeastOnce};

use super::devices::SESSION_S;
use super::figure::{self, Round};
use super::generator::Outcome;
use super::settings::Settings;
use super::watch::Stage;
use crate::Failure;

/// Missing messages count as lost after this long without progress.
pub(crate) const DRAIN: Duration = Duration::from_secs(10);
const ONE_PAIR: Shape = Shape::Pairs { pairs: 1 };
const SERIAL_PAIRS: u32 = 16;

pub(crate) fn storm(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    connects(stage, stage.settings.clients, stage.settings.handshakes)
}

/// The clients have clean sessions, and `handshakes` of them connect at a time.
pub(crate) fn connects(
    stage: &mut Stage<'_>,
    clients: usize,
    handshakes: usize,
) -> Result<Round, Failure> {
    let plan = ConnectPlan {
        clients,
        pace: ConnectPace::Handshakes(handshakes),
        session_expiry_s: 0,
        hold: Duration::ZERO,
        keep: false,
        retry: None,
        steps: troupemq_load::ConnectSteps::default(),
    };
    stage.exclude_idle_cpu()?;
    let outcome = stage.run(Load::Connect(plan))?;
    let connected = value(&outcome, "connected");
    let times = outcome.times("connect").unwrap_or_default();
    let mut values = vec![
        (
            figure::CPU_CONNECT,
            stage.cpu_us(Mark::Begin, Mark::Held) / connected,
        ),
        (figure::CONNECTS, value(&outcome, "connects_per_s")),
        (figure::P50, times.p50),
        (figure::P99, times.p99),
        (
            figure::CONNECTION_MEMORY,
            stage.grown_bytes(Mark::Ready, Mark::Held) / 1024.0 / connected,
        ),
    ];
    let resumed = outcome.figure("resumed");
    values.extend(resumed.map(|count| (figure::RESUMED, 100.0 * count / connected)));
    Ok(Round::checked(outcome, values))
}

pub(crate) fn serial_connects(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    // Each load thread has at least one handshake in progress.
    stage.load_threads = 1;
    let mut round = connects(stage, stage.settings.serial, 1)?;
    // With so few clients, the broker's fixed costs would dominate CPU time and memory.
    round
        .values
        .retain(|(kind, _)| [figure::P50, figure::P99].contains(kind));
    Ok(round)
}

/// One publisher sends the next message when its subscriber has received the last.
pub(crate) fn serial_messages(
    stage: &mut Stage<'_>,
    session_expiry_s: u32,
) -> Result<Round, Failure> {
    stage.load_threads = 1;
    messages(stage, serial(stage.settings, session_expiry_s))
}

/// The mean of [`serial_messages`] over several pairs in turn. The kernel decides whether the
/// clients of a pair get the same thread of the broker, which saves a third of the CPU time.
pub(crate) fn serial_pairs(stage: &mut Stage<'_>, session_expiry_s: u32) -> Result<Round, Failure> {
    stage.load_threads = 1;
    let mut mean = Round::default();
    for _ in 0..SERIAL_PAIRS {
        stage.discard_samples();
        let mut plan = serial(stage.settings, session_expiry_s);
        plan.warm_up /= SERIAL_PAIRS;
        plan.duration /= SERIAL_PAIRS;
        let round = messages(stage, plan)?;
        if !round.faults.is_empty() {
            return Ok(round);
        }
        let mut values = round.values;
        for (index, (_, value)) in values.iter_mut().enumerate() {
            let earlier = mean.values.get(index).map_or(0.0, |(_, sum)| *sum);
            *value = earlier + *value / f64::from(SERIAL_PAIRS);
        }
        mean = Round { values, ..round };
    }
    Ok(mean)
}

fn serial(settings: &Settings, session_expiry_s: u32) -> FlowPlan {
    FlowPlan {
        in_flight: 1,
        until_received: true,
        session_expiry_s,
        ..flow(settings, ONE_PAIR, AtLeastOnce)
    }
}

pub(crate) fn messages(stage: &mut Stage<'_>, plan: FlowPlan) -> Result<Round, Failure> {
    // At full speed, latency only shows the size of the window.
    let reports_latency = plan.rate.is_some() || (plan.shape == ONE_PAIR && plan.in_flight == 1);
    let outcome = stage.run(Load::Flow(plan))?;
    let mut values = vec![
        (
            figure::CPU_MESSAGE,
            stage.cpu_us(Mark::Begin, Mark::End) / value(&outcome, "measured_messages"),
        ),
        (figure::MESSAGES, value(&outcome, "received_per_s")),
    ];
    if reports_latency {
        let times = outcome.times("latency").unwrap_or_default();
        values.extend([(figure::P50, times.p50), (figure::P99, times.p99)]);
    }
    Ok(Round::checked(outcome, values))
}

pub(crate) fn flow(settings: &Settings, shape: Shape, qos: QoS) -> FlowPlan {
    FlowPlan {
        shape,
        qos,
        payload_bytes: settings.payload_bytes,
        rate: None,
        in_flight: settings.window,
        until_received: false,
        session_expiry_s: 0,
        receive_maximum: None,
        warm_up: settings.warm_up,
        duration: settings.measure,
        drain: DRAIN,
        failover: false,
    }
}

pub(crate) fn pairs(settings: &Settings, qos: QoS) -> FlowPlan {
    flow(
        settings,
        Shape::Pairs {
            pairs: settings.pairs,
        },
        qos,
    )
}

pub(crate) fn paced(settings: &Settings) -> FlowPlan {
    FlowPlan {
        rate: Some(settings.rate),
        in_flight: 1000,
        ..pairs(settings, AtLeastOnce)
    }
}

pub(crate) fn fan_out(settings: &Settings) -> FlowPlan {
    FlowPlan {
        until_received: true,
        ..flow(
            settings,
            Shape::FanOut {
                publishers: 1,
                subscribers: settings.fan,
            },
            AtLeastOnce,
        )
    }
}

/// Each publisher has one message in flight.
pub(crate) fn fan_in(settings: &Settings) -> FlowPlan {
    let shape = Shape::FanIn {
        publishers: settings.fan,
        subscribers: 1,
    };
    FlowPlan {
        until_received: true,
        in_flight: 1,
        ..flow(settings, shape, AtLeastOnce)
    }
}

pub(crate) fn shared(settings: &Settings) -> FlowPlan {
    let shape = Shape::Shared {
        publishers: settings.shared_publishers,
        members: 10,
    };
    FlowPlan {
        until_received: true,
        ..flow(settings, shape, AtLeastOnce)
    }
}

/// A PUBACK only says that the message is queued. Publishers wait for its delivery, or else the
/// queues would grow and the CPU time would include messages that are not counted.
pub(crate) fn persistent(plan: FlowPlan) -> FlowPlan {
    FlowPlan {
        session_expiry_s: SESSION_S,
        until_received: true,
        ..plan
    }
}

pub(crate) fn retained(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    let settings = stage.settings;
    let outcome = stage.run(Load::Retained(RetainedPlan {
        messages: settings.retained,
        publishers: 10,
        subscribers: 1,
        qos: QoS::AtMostOnce,
        payload_bytes: settings.payload_bytes,
        in_flight: settings.window,
        filter: Some("#".into()),
        receive_maximum: None,
        keep: true,
        drain: DRAIN,
    }))?;
    let values = vec![
        (
            figure::CPU_STORE,
            stage.cpu_us(Mark::Ready, Mark::Filled) / value(&outcome, "retained"),
        ),
        (
            figure::CPU_DELIVER,
            stage.cpu_us(Mark::Begin, Mark::End) / value(&outcome, "received"),
        ),
        (figure::STORED, value(&outcome, "fill_per_s")),
        (figure::DELIVERED, value(&outcome, "received_per_s")),
    ];
    Ok(Round::checked(outcome, values))
}

pub(crate) fn fill(settings: &Settings) -> OfflinePlan {
    OfflinePlan {
        sessions: settings.sessions,
        messages: settings.messages,
        publishers: 10,
        qos: AtLeastOnce,
        payload_bytes: settings.payload_bytes,
        in_flight: 100,
        receive_maximum: None,
        drain: DRAIN,
    }
}

/// With few messages in flight, the broker's batches are small.
pub(crate) fn fill_160(settings: &Settings) -> OfflinePlan {
    OfflinePlan {
        publishers: 10,
        in_flight: 16,
        ..fill(settings)
    }
}

pub(crate) fn offline(stage: &mut Stage<'_>, plan: OfflinePlan) -> Result<Round, Failure> {
    let outcome = stage.run(Load::Offline(plan))?;
    let queued = value(&outcome, "acknowledged");
    let values = vec![
        (
            figure::CPU_STORE,
            stage.cpu_us(Mark::Begin, Mark::Filled) / queued,
        ),
        (
            figure::CPU_DELIVER,
            stage.cpu_us(Mark::Filled, Mark::Drained) / value(&outcome, "received"),
        ),
        (figure::STORED, value(&outcome, "fill_per_s")),
        (figure::DELIVERED, value(&outcome, "drain_per_s")),
        (
            figure::MESSAGE_MEMORY,
            stage.grown_bytes(Mark::Ready, Mark::Filled) / queued,
        ),
    ];
    Ok(Round::checked(outcome, values))
}

pub(crate) fn value(outcome: &Outcome, key: &str) -> f64 {
    outcome.figure(key).unwrap_or_default()
}
