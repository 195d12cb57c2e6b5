//! The description of a run, validated before anything starts.

pub(crate) mod fleet;
pub(crate) mod pattern;

use std::time::Duration;

use crate::failure::Failure;
use crate::measure::stamp::{STAMP_BYTES, TOPICS_MAX};
use crate::mqtt::QoS;
use crate::net::target::TargetPlan;

/// Largest payload in bytes that fits into a PUBLISH with a long topic.
const PAYLOAD_BYTES_MAX: usize = 268_000_000;
const CLIENTS_MAX: usize = 10_000_000;
const THREADS_MAX: usize = 256;

/// A scene, the servers to run it against, and general options.
#[derive(Debug, Clone)]
pub struct Plan {
    pub target: TargetPlan,
    pub common: Common,
    pub scene: Scene,
}

#[derive(Debug, Clone)]
pub struct Common {
    pub threads: usize,
    /// Concurrent handshakes across all threads. The `connect` scene has its own setting.
    pub handshakes: usize,
    /// Whether to print a progress line to standard error each second.
    pub progress: bool,
    /// Interval of the time series.
    pub slice: Duration,
    /// Client id prefix; by default unique to each run.
    pub client_id: Option<String>,
    /// Topic prefix; by default unique to each run.
    pub topic: Option<String>,
}

impl Default for Common {
    fn default() -> Self {
        Self {
            threads: std::thread::available_parallelism()
                .map_or(2, usize::from)
                .min(4),
            handshakes: 96,
            progress: false,
            slice: Duration::from_secs(1),
            client_id: None,
            topic: None,
        }
    }
}

#[derive(Debug, Clone)]
pub enum Scene {
    Connect(ConnectPlan),
    Flow(FlowPlan),
    Retained(RetainedPlan),
    Offline(OfflinePlan),
}

/// Clients that connect and stay connected.
#[derive(Debug, Clone)]
pub struct ConnectPlan {
    pub clients: usize,
    pub pace: ConnectPace,
    /// Session expiry in seconds, or 0 for clean sessions.
    pub session_expiry_s: u32,
    /// How long the clients stay connected.
    pub hold: Duration,
    /// Leaves the sessions on the server.
    pub keep: bool,
    /// Delay between connection attempts after a transient failure, plus up to 50% jitter. With
    /// `None`, a client tries only once.
    pub retry: Option<Duration>,
    pub steps: ConnectSteps,
}

/// Variations of the way in which each client connects.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ConnectSteps {
    /// Each client subscribes to a topic of its own, and counts as connected at its SUBACK.
    pub subscribe: bool,
    /// The sessions are created before the measurement, and each client must resume its own.
    pub resume: bool,
    /// Each client gets its TLS ticket from another server than the one that it then connects to.
    pub tls_other_server: bool,
    /// The clients do not offer the post-quantum key exchange of TLS.
    pub no_post_quantum: bool,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum ConnectPace {
    /// Closed loop: the number of concurrent handshakes.
    Handshakes(usize),
    /// Open loop: connections per second, whether or not the server keeps up.
    Rate(f64),
    /// All at once.
    Burst,
}

/// Publishers and subscribers.
#[derive(Debug, Clone)]
pub struct FlowPlan {
    pub shape: Shape,
    pub qos: QoS,
    pub payload_bytes: usize,
    /// Total messages per second (open loop). With `None`, each publisher sends as fast as its
    /// window allows (closed loop).
    pub rate: Option<f64>,
    /// Maximum unacknowledged messages per publisher. For QoS 0 in a closed loop, maximum messages
    /// not yet received.
    pub in_flight: u16,
    /// In a closed loop, counts a message of any QoS as in flight until all its subscribers have
    /// received it, which bounds the server's queues.
    pub until_received: bool,
    /// Session expiry in seconds, or 0 for clean sessions.
    pub session_expiry_s: u32,
    /// Receive Maximum of the subscribers; 65,535 by default.
    pub receive_maximum: Option<u16>,
    pub warm_up: Duration,
    pub duration: Duration,
    /// Missing messages count as lost after this long without progress.
    pub drain: Duration,
    /// Clients that lose their connection reconnect to another server.
    pub failover: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    /// Each publisher has a subscriber.
    Pairs { pairs: usize },
    /// Every subscriber receives every publisher's messages.
    FanOut {
        publishers: usize,
        subscribers: usize,
    },
    FanIn {
        publishers: usize,
        subscribers: usize,
    },
    /// Each message goes to one member of a shared subscription.
    Shared { publishers: usize, members: usize },
}

impl Shape {
    pub(crate) fn publishers(self) -> usize {
        match self {
            Self::Pairs { pairs } => pairs,
            Self::FanOut { publishers, .. }
            | Self::FanIn { publishers, .. }
            | Self::Shared { publishers, .. } => publishers,
        }
    }

    pub(crate) fn subscribers(self) -> usize {
        match self {
            Self::Pairs { pairs } => pairs,
            Self::FanOut { subscribers, .. } | Self::FanIn { subscribers, .. } => subscribers,
            Self::Shared { members, .. } => members,
        }
    }

    /// The number of subscribers that receive each message.
    pub(crate) fn copies(self) -> usize {
        match self {
            Self::Pairs { .. } | Self::Shared { .. } => 1,
            Self::FanOut { subscribers, .. } | Self::FanIn { subscribers, .. } => subscribers,
        }
    }
}

/// Retained messages, and new subscribers that get all of them.
#[derive(Debug, Clone)]
pub struct RetainedPlan {
    pub messages: usize,
    pub publishers: usize,
    pub subscribers: usize,
    /// QoS of the subscriptions. Messages are published with QoS 1.
    pub qos: QoS,
    pub payload_bytes: usize,
    pub in_flight: u16,
    /// The subscribers' filter; by default all topics of this run.
    pub filter: Option<String>,
    pub receive_maximum: Option<u16>,
    /// Leaves the retained messages on the server.
    pub keep: bool,
    pub drain: Duration,
}

/// Messages that are queued for offline sessions and delivered on reconnect.
#[derive(Debug, Clone)]
pub struct OfflinePlan {
    pub sessions: usize,
    /// Messages per session.
    pub messages: usize,
    pub publishers: usize,
    /// 1 or 2, because servers need not queue QoS 0 messages.
    pub qos: QoS,
    pub payload_bytes: usize,
    pub in_flight: u16,
    pub receive_maximum: Option<u16>,
    pub drain: Duration,
}

impl Plan {
    /// # Errors
    /// `Plan`, naming the invalid or conflicting options.
    pub fn check(&self) -> Result<(), Failure> {
        self.common.check()?;
        in_range("clients", self.clients(), CLIENTS_MAX)?;
        match &self.scene {
            Scene::Connect(plan) => plan.check(),
            Scene::Flow(plan) => plan.check(),
            Scene::Retained(plan) => plan.check(),
            Scene::Offline(plan) => plan.check(),
        }
    }

    /// The maximum number of simultaneous connections.
    pub(crate) fn clients(&self) -> usize {
        match &self.scene {
            Scene::Connect(plan) => plan.clients,
            Scene::Flow(plan) => plan.shape.publishers() + plan.shape.subscribers(),
            Scene::Retained(plan) => plan.publishers * 2 + plan.subscribers,
            Scene::Offline(plan) => plan.sessions + plan.publishers,
        }
    }

    /// The name of the scene.
    pub fn name(&self) -> &'static str {
        match &self.scene {
            Scene::Connect(_) => "connect",
            Scene::Flow(FlowPlan { failover: true, .. }) => "failover",
            Scene::Flow(plan) => match plan.shape {
                Shape::Pairs { .. } => "pubsub",
                Shape::FanOut { .. } => "fanout",
                Shape::FanIn { .. } => "fanin",
                Shape::Shared { .. } => "shared",
            },
            Scene::Retained(_) => "retained",
            Scene::Offline(_) => "offline",
        }
    }

    /// The payload size, or 0 if the scene sends no messages.
    pub(super) fn payload_bytes(&self) -> usize {
        match &self.scene {
            Scene::Connect(_) => 0,
            Scene::Flow(plan) => plan.payload_bytes,
            Scene::Retained(plan) => plan.payload_bytes,
            Scene::Offline(plan) => plan.payload_bytes,
        }
    }
}

impl Common {
    fn check(&self) -> Result<(), Failure> {
        let Self {
            threads,
            handshakes,
            slice,
            ..
        } = self;
        in_range("threads", *threads, THREADS_MAX)?;
        in_range("handshakes", *handshakes, CLIENTS_MAX)?;
        if *slice < Duration::from_millis(10) {
            return invalid("the interval of the time series must be at least 10 ms");
        }
        if let Some(topic) = &self.topic
            && (topic.is_empty() || topic.contains(['+', '#', '\0']) || topic.len() > 60_000)
        {
            return invalid(
                "the topic prefix must be 1 to 60,000 bytes long and must not contain +, # or NUL",
            );
        }
        Ok(())
    }
}

impl ConnectPlan {
    fn check(&self) -> Result<(), Failure> {
        if self.steps.resume && self.session_expiry_s == 0 {
            return invalid(
                "--resume needs persistent sessions; use a --session-expiry of more than 0",
            );
        }
        match self.pace {
            ConnectPace::Handshakes(handshakes) => in_range("handshakes", handshakes, CLIENTS_MAX),
            ConnectPace::Rate(rate) => is_rate(rate),
            ConnectPace::Burst => Ok(()),
        }
    }
}

/// `option` is the name of the option that sets the number of `clients`.
pub(super) fn check_logins(logins: usize, clients: usize, option: &str) -> Result<(), Failure> {
    if (1..clients).contains(&logins) {
        return invalid(&format!(
            "--logins has too few users for {clients} {option}; add users, or use --{option} {logins}"
        ));
    }
    Ok(())
}

impl FlowPlan {
    /// Whether receipts by subscribers free the window. QoS 0 has no acknowledgement to do that.
    pub(super) fn waits_for_receipts(&self) -> bool {
        self.rate.is_none() && (self.until_received || self.qos == QoS::AtMostOnce)
    }

    fn check(&self) -> Result<(), Failure> {
        in_range("publishers", self.shape.publishers(), TOPICS_MAX)?;
        in_range("subscribers", self.shape.subscribers(), CLIENTS_MAX)?;
        is_payload(self.payload_bytes)?;
        is_window(self.in_flight)?;
        self.rate.map_or(Ok(()), is_rate)?;
        if self.duration.is_zero() {
            return invalid("--duration must be more than 0");
        }
        if self.until_received && self.rate.is_some() {
            return invalid("--until-received cannot be used with --rate");
        }
        if self.failover && self.session_expiry_s == 0 && self.qos != QoS::AtMostOnce {
            return invalid(
                "clean sessions lose messages in a failover; use --session-expiry or --qos 0",
            );
        }
        Ok(())
    }
}

impl RetainedPlan {
    fn check(&self) -> Result<(), Failure> {
        in_range("retained messages", self.messages, TOPICS_MAX)?;
        in_range("publishers", self.publishers, self.messages)?;
        in_range("subscribers", self.subscribers, CLIENTS_MAX)?;
        is_payload(self.payload_bytes)?;
        is_window(self.in_flight)
    }
}

impl OfflinePlan {
    fn check(&self) -> Result<(), Failure> {
        in_range("sessions", self.sessions, TOPICS_MAX)?;
        in_range("messages per session", self.messages, 1_000_000_000)?;
        in_range("publishers", self.publishers, self.sessions)?;
        is_payload(self.payload_bytes)?;
        is_window(self.in_flight)?;
        if self.qos == QoS::AtMostOnce {
            return invalid(
                "servers may drop QoS 0 messages for offline sessions; use --qos 1 or 2",
            );
        }
        Ok(())
    }
}

pub(super) fn in_range(what: &str, number: usize, max: usize) -> Result<(), Failure> {
    if (1..=max).contains(&number) {
        Ok(())
    } else {
        invalid(&format!("{what}: {number} is not between 1 and {max}"))
    }
}

pub(super) fn is_payload(bytes: usize) -> Result<(), Failure> {
    if bytes < STAMP_BYTES {
        return invalid(&format!(
            "the payload must be {STAMP_BYTES} bytes or more to hold the sender, sequence number and timestamp; got {bytes}"
        ));
    }
    in_range("payload bytes", bytes, PAYLOAD_BYTES_MAX)
}

pub(super) fn is_window(in_flight: u16) -> Result<(), Failure> {
    in_range(
        "messages in flight",
        usize::from(in_flight),
        usize::from(u16::MAX),
    )
}

fn is_rate(rate: f64) -> Result<(), Failure> {
    if rate.is_finite() && (0.001..=1e9).contains(&rate) {
        Ok(())
    } else {
        invalid(&format!(
            "invalid rate {rate}: expected 0.001 to 1000000000 per second"
        ))
    }
}

pub(super) fn invalid<T>(what: &str) -> Result<T, Failure> {
    Err(Failure::Plan(what.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flow() -> FlowPlan {
        FlowPlan {
            shape: Shape::Pairs { pairs: 2 },
            qos: QoS::AtLeastOnce,
            payload_bytes: 64,
            rate: None,
            in_flight: 16,
            until_received: false,
            session_expiry_s: 0,
            receive_maximum: None,
            warm_up: Duration::ZERO,
            duration: Duration::from_secs(1),
            drain: Duration::from_secs(1),
            failover: false,
        }
    }

    fn checked(scene: Scene) -> Result<(), Failure> {
        Plan {
            target: TargetPlan::default(),
            common: Common::default(),
            scene,
        }
        .check()
    }

    #[test]
    fn an_inconsistent_plan_is_refused_with_a_reason() {
        assert_eq!(checked(Scene::Flow(flow())), Ok(()));
        let table = [
            (
                FlowPlan {
                    payload_bytes: 23,
                    ..flow()
                },
                "24 bytes or more",
            ),
            (
                FlowPlan {
                    in_flight: 0,
                    ..flow()
                },
                "in flight",
            ),
            (
                FlowPlan {
                    rate: Some(0.0),
                    ..flow()
                },
                "invalid rate",
            ),
            (
                FlowPlan {
                    rate: Some(f64::NAN),
                    ..flow()
                },
                "invalid rate",
            ),
            (
                FlowPlan {
                    duration: Duration::ZERO,
                    ..flow()
                },
                "--duration",
            ),
            (
                FlowPlan {
                    until_received: true,
                    rate: Some(1.0),
                    ..flow()
                },
                "--until-received",
            ),
            (
                FlowPlan {
                    failover: true,
                    ..flow()
                },
                "--session-expiry",
            ),
            (
                FlowPlan {
                    shape: Shape::FanIn {
                        publishers: 0,
                        subscribers: 1,
                    },
                    ..flow()
                },
                "publishers",
            ),
            (
                FlowPlan {
                    shape: Shape::FanOut {
                        publishers: 1,
                        subscribers: 0,
                    },
                    ..flow()
                },
                "subscribers",
            ),
        ];
        for (plan, says) in table {
            let error = checked(Scene::Flow(plan)).unwrap_err().to_string();
            assert!(error.contains(says), "{error}");
        }
        let common = |common| {
            Plan {
                target: TargetPlan::default(),
                common,
                scene: Scene::Flow(flow()),
            }
            .check()
        };
        assert!(
            common(Common {
                threads: 0,
                ..Common::default()
            })
            .is_err()
        );
        assert!(
            common(Common {
                topic: Some("a/#".into()),
                ..Common::default()
            })
            .is_err()
        );
        assert!(
            common(Common {
                slice: Duration::ZERO,
                ..Common::default()
            })
            .is_err()
        );
    }

    #[test]
    fn every_shape_has_its_publisher_subscriber_and_copy_counts() {
        let table = [
            (Shape::Pairs { pairs: 5 }, (5, 5, 1)),
            (
                Shape::FanOut {
                    publishers: 1,
                    subscribers: 9,
                },
                (1, 9, 9),
            ),
            (
                Shape::FanIn {
                    publishers: 9,
                    subscribers: 1,
                },
                (9, 1, 1),
            ),
            (
                Shape::Shared {
                    publishers: 4,
                    members: 3,
                },
                (4, 3, 1),
            ),
        ];
        for (shape, expected) in table {
            assert_eq!(
                (shape.publishers(), shape.subscribers(), shape.copies()),
                expected
            );
        }
    }
}
