//! Runs the load generator and measures the node's CPU time and memory.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use troupemq_load::{
    Common, ConnectPace, ConnectPlan, FlowPlan, Mark, Observer, OfflinePlan, Outcome, Plan, Scene,
    Shape, TargetPlan, TlsPlan,
};
use troupemq_mqtt::QoS;

use crate::Failure;
use crate::common::nodes::Trio;
use crate::common::proc;

/// Missing messages count as lost after this long without progress.
const DRAIN: Duration = Duration::from_secs(10);
pub(crate) const PAYLOAD_BYTES: usize = 64;

/// Samples the node's resource use between two marks of the load.
pub(crate) struct Watch<'a> {
    trio: &'a Trio,
    from: Mark,
    to: Mark,
    /// The mark at which memory is read.
    full: Mark,
    before: Duration,
    after: Duration,
    pub bytes: u64,
}

impl<'a> Watch<'a> {
    pub(crate) fn new(trio: &'a Trio, from: Mark, to: Mark, full: Mark) -> Self {
        Self {
            trio,
            from,
            to,
            full,
            before: Duration::ZERO,
            after: Duration::ZERO,
            bytes: 0,
        }
    }

    /// CPU seconds of the node between the marks.
    pub(crate) fn cpu_s(&self) -> f64 {
        self.after.saturating_sub(self.before).as_secs_f64()
    }
}

impl Observer for Watch<'_> {
    fn at(&mut self, mark: Mark) -> Result<(), troupemq_load::Failure> {
        if mark == self.from {
            self.before = self.trio.cpu_time();
        }
        if mark == self.to {
            self.after = self.trio.cpu_time();
        }
        if mark == self.full {
            self.bytes = user_bytes(self.trio);
        }
        Ok(())
    }
}

/// User memory of the node.
pub(crate) fn user_bytes(trio: &Trio) -> u64 {
    trio.nodes
        .iter()
        .filter_map(|node| proc::user_bytes(node.pid()?).ok())
        .sum()
}

pub(crate) fn target(server: SocketAddr) -> TargetPlan {
    let sources = (1..=8)
        .map(|last| IpAddr::from([127, 0, 0, last]))
        .collect();
    TargetPlan {
        servers: vec![server.to_string()],
        sources,
        ..TargetPlan::default()
    }
}

pub(crate) fn over_tls(server: SocketAddr, resume: bool) -> TargetPlan {
    let tls = TlsPlan {
        ca_file: None,
        insecure: true,
        identity: None,
        server_name: None,
        resume,
    };
    TargetPlan {
        tls: Some(tls),
        ..target(server)
    }
}

pub(crate) fn connects(clients: usize, pace: ConnectPace, hold: Duration) -> ConnectPlan {
    ConnectPlan {
        clients,
        pace,
        session_expiry_s: 0,
        hold,
        keep: false,
        retry: None,
        steps: troupemq_load::ConnectSteps::default(),
    }
}

pub(crate) fn pairs(
    pairs: usize,
    rate: Option<f64>,
    warm_up: Duration,
    duration: Duration,
) -> FlowPlan {
    FlowPlan {
        shape: Shape::Pairs { pairs },
        qos: QoS::AtLeastOnce,
        payload_bytes: PAYLOAD_BYTES,
        rate,
        in_flight: if rate.is_some() { 1000 } else { 16 },
        until_received: false,
        session_expiry_s: 0,
        receive_maximum: None,
        warm_up,
        duration,
        drain: DRAIN,
        failover: false,
    }
}

pub(crate) fn offline(sessions: usize, messages: usize) -> OfflinePlan {
    OfflinePlan {
        sessions,
        messages,
        publishers: 10,
        qos: QoS::AtLeastOnce,
        payload_bytes: PAYLOAD_BYTES,
        in_flight: 100,
        receive_maximum: None,
        drain: DRAIN,
    }
}

/// Runs the scene. Any fault is an error.
pub(crate) fn play(
    target: TargetPlan,
    scene: Scene,
    observer: &mut dyn Observer,
) -> Result<Outcome, Failure> {
    let outcome = troupemq_load::run(
        &Plan {
            target,
            common: Common::default(),
            scene,
        },
        observer,
    )?;
    if !outcome.faults.is_empty() {
        return Err(outcome.faults.join("; ").into());
    }
    Ok(outcome)
}

pub(crate) fn figure(outcome: &Outcome, key: &str) -> f64 {
    outcome.figure(key).unwrap_or_default()
}
