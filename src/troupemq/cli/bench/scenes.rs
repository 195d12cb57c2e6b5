//! Options of the scenes.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args};

use super::values::{PerSecond, duration, qos};
use super::{MqttCommand, OutputArgs, ServerArgs};
use crate::load::{
    ConnectPace, ConnectPlan, ConnectSteps, FlowPlan, OfflinePlan, RetainedPlan, Shape,
};
use crate::mqtt::QoS;

/// Defaults of `--in-flight` for a closed loop and an open loop.
const IN_FLIGHT_CLOSED: u16 = 16;
const IN_FLIGHT_OPEN: u16 = 1000;
/// Long enough for a `failover` client to reconnect.
const FAILOVER_EXPIRY_S: u32 = 600;

#[derive(Debug, Clone, PartialEq, Eq, Args)]
#[command(group = ArgGroup::new("pace").args(["handshakes", "rate", "burst"]))]
pub(crate) struct ConnectArgs {
    #[command(flatten)]
    pub server: ServerArgs,

    #[command(flatten)]
    pub(super) output: OutputArgs,

    /// Number of clients
    #[arg(long, value_name = "NUMBER", default_value_t = 1000)]
    pub clients: usize,

    /// Closed loop: number of concurrent handshakes; 96 unless --rate or --burst is given
    #[arg(long, value_name = "NUMBER")]
    pub handshakes: Option<usize>,

    /// Open loop: connections started per second, whether or not the server keeps up
    #[arg(long, value_name = "PER-SECOND")]
    pub rate: Option<PerSecond>,

    /// Start all connections at once
    #[arg(long)]
    pub burst: bool,

    /// Use sessions that end with their connections (the default)
    #[arg(long, conflicts_with = "session_expiry")]
    pub clean: bool,

    /// Use persistent sessions with this expiry in seconds (MQTT 3.1.1 sessions do not expire)
    #[arg(long, value_name = "SECONDS")]
    pub session_expiry: Option<u32>,

    /// Create the sessions first, and measure how the clients resume them; a missing session fails
    /// the run
    #[arg(long, requires = "session_expiry")]
    resume: bool,

    /// Subscribe each client to its own topic with QoS 1; a client counts as connected at its
    /// SUBACK
    #[arg(long)]
    subscribe: bool,

    /// Topic prefix of the subscriptions; by default unique to each run
    #[arg(long, value_name = "PREFIX", requires = "subscribe")]
    pub(super) topic: Option<String>,

    /// Time to stay connected, in seconds or with a unit (500ms, 2m)
    #[arg(long, value_name = "TIME", default_value = "5", value_parser = duration)]
    pub hold: Duration,

    /// Leave the sessions on the server, so that a run with the same --client-id resumes them
    #[arg(long, requires = "session_expiry")]
    pub keep: bool,

    /// Retry at another server after this delay, plus up to 50% jitter, if the connection is
    /// refused or lost or the server is busy; in seconds or with a unit (500ms). Latency counts
    /// from the first attempt
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub retry: Option<Duration>,

    /// CSV file with the columns username and password, and a row for each client
    #[arg(long, value_name = "FILE", conflicts_with_all = ["user", "password", "password_file"])]
    pub(super) logins: Option<PathBuf>,

    /// With --tls-resume, get each client's ticket from another server, as before a failover;
    /// servers with different host names need --server-name
    #[arg(long, requires = "tls_resume")]
    tls_other_server: bool,

    /// Do not offer the post-quantum key exchange of TLS, like a device with an older library
    #[arg(long, requires = "tls")]
    no_post_quantum: bool,
}

impl ConnectArgs {
    pub(crate) fn plan(&self) -> ConnectPlan {
        let pace = match (self.handshakes, self.rate, self.burst) {
            (_, Some(rate), _) => ConnectPace::Rate(rate.get()),
            (_, _, true) => ConnectPace::Burst,
            (handshakes, _, _) => ConnectPace::Handshakes(handshakes.unwrap_or(96)),
        };
        ConnectPlan {
            clients: self.clients,
            pace,
            session_expiry_s: self.session_expiry.unwrap_or(0),
            hold: self.hold,
            keep: self.keep,
            retry: self.retry,
            steps: ConnectSteps {
                subscribe: self.subscribe,
                resume: self.resume,
                tls_other_server: self.tls_other_server,
                no_post_quantum: self.no_post_quantum,
            },
        }
    }
}

/// Options of the scenarios that publish for a fixed time.
#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub(crate) struct FlowArgs {
    /// QoS of messages and subscriptions: 0, 1 or 2
    #[arg(long, value_name = "QOS", default_value = "1", value_parser = qos)]
    pub qos: QoS,

    /// Payload size in bytes; at least 24, to hold the sender, sequence number and timestamp
    #[arg(long, value_name = "BYTES", default_value_t = 64)]
    pub payload: usize,

    /// Open loop: total messages per second of all publishers; without it, each publishes as fast
    /// as --in-flight allows (closed loop)
    #[arg(long, value_name = "PER-SECOND")]
    pub rate: Option<PerSecond>,

    /// Maximum unacknowledged messages per publisher (QoS 0: not yet received); default 16, or 1000
    /// with --rate
    #[arg(long, value_name = "NUMBER")]
    pub in_flight: Option<u16>,

    /// Closed loop: count a message as in flight until all its subscribers have received it, which
    /// bounds the server's queues (always on for QoS 0)
    #[arg(long, conflicts_with = "rate")]
    pub until_received: bool,

    /// Use sessions that end with their connections (the default, except in failover)
    #[arg(long, conflicts_with = "session_expiry")]
    pub clean: bool,

    /// Use persistent sessions with this expiry in seconds (failover defaults to 600)
    #[arg(long, value_name = "SECONDS")]
    pub session_expiry: Option<u32>,

    /// Receive Maximum of subscribers (MQTT 5)
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(1..))]
    pub receive_maximum: Option<u16>,

    /// Warm-up time before measuring, in seconds or with a unit (500ms, 2m)
    #[arg(long, value_name = "TIME", default_value = "2", value_parser = duration)]
    pub warm_up: Duration,

    /// Measurement time, in seconds or with a unit (500ms, 2m)
    #[arg(long, value_name = "TIME", default_value = "10", value_parser = duration)]
    pub duration: Duration,

    /// After publishing ends, count missing messages as lost once nothing has arrived for this many
    /// seconds
    #[arg(long, value_name = "TIME", default_value = "5", value_parser = duration)]
    pub drain: Duration,

    /// Concurrent handshakes while clients connect before the run
    #[arg(long, value_name = "NUMBER", default_value_t = 96)]
    pub handshakes: usize,

    /// Topic prefix; by default unique to each run
    #[arg(long, value_name = "PREFIX")]
    pub topic: Option<String>,
}

impl FlowArgs {
    pub(super) fn plan(&self, command: &MqttCommand) -> FlowPlan {
        let shape = match command {
            MqttCommand::Fanout(FanOutArgs {
                publishers,
                subscribers,
                ..
            }) => Shape::FanOut {
                publishers: *publishers,
                subscribers: *subscribers,
            },
            MqttCommand::Fanin(FanInArgs {
                publishers,
                subscribers,
                ..
            }) => Shape::FanIn {
                publishers: *publishers,
                subscribers: *subscribers,
            },
            MqttCommand::Shared(SharedArgs {
                publishers,
                members,
                ..
            }) => Shape::Shared {
                publishers: *publishers,
                members: *members,
            },
            MqttCommand::Pubsub(PubsubArgs { pairs, .. })
            | MqttCommand::Failover(FailoverArgs { pairs, .. }) => Shape::Pairs { pairs: *pairs },
            MqttCommand::Connect(_) | MqttCommand::Retained(_) | MqttCommand::Offline(_) => {
                Shape::Pairs { pairs: 0 }
            }
        };
        self.plan_of(shape, matches!(command, MqttCommand::Failover(_)))
    }

    pub(super) fn plan_of(&self, shape: Shape, failover: bool) -> FlowPlan {
        let expiry_s = if failover && !self.clean {
            FAILOVER_EXPIRY_S
        } else {
            0
        };
        FlowPlan {
            shape,
            qos: self.qos,
            payload_bytes: self.payload,
            rate: self.rate.map(PerSecond::get),
            in_flight: self.in_flight.unwrap_or(if self.rate.is_some() {
                IN_FLIGHT_OPEN
            } else {
                IN_FLIGHT_CLOSED
            }),
            until_received: self.until_received,
            session_expiry_s: self.session_expiry.unwrap_or(expiry_s),
            receive_maximum: self.receive_maximum,
            warm_up: self.warm_up,
            duration: self.duration,
            drain: self.drain,
            failover,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub(crate) struct PubsubArgs {
    #[command(flatten)]
    pub server: ServerArgs,

    #[command(flatten)]
    pub(super) output: OutputArgs,

    /// Number of publisher-subscriber pairs, each with its own topic
    #[arg(long, value_name = "NUMBER", default_value_t = 100)]
    pub pairs: usize,

    #[command(flatten)]
    pub flow: FlowArgs,
}

#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub(crate) struct FanOutArgs {
    #[command(flatten)]
    pub server: ServerArgs,

    #[command(flatten)]
    pub(super) output: OutputArgs,

    /// Number of subscribers; each receives every message
    #[arg(long, value_name = "NUMBER", default_value_t = 1000)]
    pub subscribers: usize,

    /// Number of publishers
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    pub publishers: usize,

    #[command(flatten)]
    pub flow: FlowArgs,
}

#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub(crate) struct FanInArgs {
    #[command(flatten)]
    pub server: ServerArgs,

    #[command(flatten)]
    pub(super) output: OutputArgs,

    /// Number of publishers, each with its own topic
    #[arg(long, value_name = "NUMBER", default_value_t = 1000)]
    pub publishers: usize,

    /// Number of subscribers; each receives every message
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    pub subscribers: usize,

    #[command(flatten)]
    pub flow: FlowArgs,
}

#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub(crate) struct SharedArgs {
    #[command(flatten)]
    pub server: ServerArgs,

    #[command(flatten)]
    pub(super) output: OutputArgs,

    /// Number of publishers, each with its own topic
    #[arg(long, value_name = "NUMBER", default_value_t = 100)]
    pub publishers: usize,

    /// Number of members in the shared subscription
    #[arg(long, value_name = "NUMBER", default_value_t = 10)]
    pub members: usize,

    #[command(flatten)]
    pub flow: FlowArgs,
}

#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub(crate) struct FailoverArgs {
    #[command(flatten)]
    pub server: ServerArgs,

    #[command(flatten)]
    pub(super) output: OutputArgs,

    /// Number of publisher-subscriber pairs; the two clients of a pair use different servers
    #[arg(long, value_name = "NUMBER", default_value_t = 100)]
    pub pairs: usize,

    #[command(flatten)]
    pub flow: FlowArgs,
}

#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub(crate) struct RetainedArgs {
    #[command(flatten)]
    pub server: ServerArgs,

    #[command(flatten)]
    pub(super) output: OutputArgs,

    /// Number of retained messages, each with its own topic
    #[arg(long, value_name = "NUMBER", default_value_t = 100_000)]
    pub messages: usize,

    /// Number of publishers
    #[arg(long, value_name = "NUMBER", default_value_t = 10)]
    pub publishers: usize,

    /// Number of new subscribers; each receives all retained messages
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    pub subscribers: usize,

    /// QoS of the subscriptions: 0, 1 or 2 (messages are published with QoS 1)
    #[arg(long, value_name = "QOS", default_value = "1", value_parser = qos)]
    pub qos: QoS,

    /// Payload size in bytes; at least 24
    #[arg(long, value_name = "BYTES", default_value_t = 64)]
    pub payload: usize,

    /// Maximum unacknowledged messages per publisher
    #[arg(long, value_name = "NUMBER", default_value_t = IN_FLIGHT_CLOSED)]
    pub in_flight: u16,

    /// Receive Maximum of subscribers (MQTT 5)
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(1..))]
    pub receive_maximum: Option<u16>,

    /// Topic prefix; by default unique to each run
    #[arg(long, value_name = "PREFIX")]
    pub topic: Option<String>,

    /// Topic filter of the subscribers, such as #; defaults to PREFIX/#
    #[arg(long, value_name = "FILTER")]
    pub filter: Option<String>,

    /// Leave the retained messages on the server
    #[arg(long)]
    pub keep: bool,

    /// Count missing messages as lost once nothing has arrived for this many seconds
    #[arg(long, value_name = "TIME", default_value = "10", value_parser = duration)]
    pub drain: Duration,
}

impl RetainedArgs {
    pub(crate) fn plan(&self) -> RetainedPlan {
        RetainedPlan {
            messages: self.messages,
            publishers: self.publishers.min(self.messages),
            subscribers: self.subscribers,
            qos: self.qos,
            payload_bytes: self.payload,
            in_flight: self.in_flight,
            filter: self.filter.clone(),
            receive_maximum: self.receive_maximum,
            keep: self.keep,
            drain: self.drain,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub(crate) struct OfflineArgs {
    #[command(flatten)]
    pub server: ServerArgs,

    #[command(flatten)]
    pub(super) output: OutputArgs,

    /// Number of offline sessions, each with its own topic
    #[arg(long, value_name = "NUMBER", default_value_t = 100)]
    pub sessions: usize,

    /// Messages per session; the server's queue limit must allow this many
    #[arg(long, value_name = "NUMBER", default_value_t = 1000)]
    pub messages: usize,

    /// Number of publishers
    #[arg(long, value_name = "NUMBER", default_value_t = 10)]
    pub publishers: usize,

    /// QoS of messages and subscriptions: 1 or 2
    #[arg(long, value_name = "QOS", default_value = "1", value_parser = qos)]
    pub qos: QoS,

    /// Payload size in bytes; at least 24
    #[arg(long, value_name = "BYTES", default_value_t = 64)]
    pub payload: usize,

    /// Maximum unacknowledged messages per publisher
    #[arg(long, value_name = "NUMBER", default_value_t = IN_FLIGHT_CLOSED)]
    pub in_flight: u16,

    /// Receive Maximum of the sessions (MQTT 5)
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(1..))]
    pub receive_maximum: Option<u16>,

    /// Topic prefix; by default unique to each run
    #[arg(long, value_name = "PREFIX")]
    pub topic: Option<String>,

    /// Number of concurrent handshakes
    #[arg(long, value_name = "NUMBER", default_value_t = 96)]
    pub handshakes: usize,

    /// Count missing messages as lost once nothing has arrived for this many seconds
    #[arg(long, value_name = "TIME", default_value = "10", value_parser = duration)]
    pub drain: Duration,
}

impl OfflineArgs {
    pub(crate) fn plan(&self) -> OfflinePlan {
        OfflinePlan {
            sessions: self.sessions,
            messages: self.messages,
            publishers: self.publishers.min(self.sessions),
            qos: self.qos,
            payload_bytes: self.payload,
            in_flight: self.in_flight,
            receive_maximum: self.receive_maximum,
            drain: self.drain,
        }
    }
}
