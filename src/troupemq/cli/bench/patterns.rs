//! The scenarios for KubeMQ's patterns.

use std::time::Duration;

use clap::{Args, Subcommand};

use super::scenes::FlowArgs;
use super::values::duration;
use super::{OutputArgs, Prepared, ServerArgs, help};
use crate::load::{PatternPlan, PatternScene, ReplayPlan, Shape};

// No doc comment: clap would use it as the description of `bench`.
#[derive(Debug, Clone, PartialEq, Eq, Subcommand)]
pub(crate) enum PatternCommand {
    /// Measure KubeMQ queues
    #[command(after_long_help = help::QUEUE)]
    Queue(QueueArgs),
    /// Measure KubeMQ's events store, with live subscribers
    #[command(after_long_help = help::STORE)]
    Store(StoreArgs),
    /// Measure how fast stored KubeMQ events are written and replayed
    #[command(after_long_help = help::REPLAY)]
    Replay(ReplayArgs),
    /// Measure KubeMQ queries from MQTT clients to gRPC responders
    #[command(after_long_help = help::RPC)]
    Rpc(RpcArgs),
}

const GRPC_DEFAULT: &str = "127.0.0.1:50000";

#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub(crate) struct QueueArgs {
    #[command(flatten)]
    server: ServerArgs,

    #[command(flatten)]
    output: OutputArgs,

    /// Number of publishers
    #[arg(long, value_name = "NUMBER", default_value_t = 100)]
    publishers: usize,

    /// Number of consumers
    #[arg(long, value_name = "NUMBER", default_value_t = 10)]
    members: usize,

    /// Number of queues that the publishers and consumers are spread over
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    queues: usize,

    #[command(flatten)]
    flow: FlowArgs,
}

#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub(crate) struct StoreArgs {
    #[command(flatten)]
    server: ServerArgs,

    #[command(flatten)]
    output: OutputArgs,

    /// Number of publisher-subscriber pairs, each with its own channel
    #[arg(long, value_name = "NUMBER", default_value_t = 100)]
    pairs: usize,

    #[command(flatten)]
    flow: FlowArgs,
}

#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub(crate) struct ReplayArgs {
    #[command(flatten)]
    server: ServerArgs,

    #[command(flatten)]
    output: OutputArgs,

    /// Address of the gRPC port, which must not use TLS; --password is sent as the token
    #[arg(long, value_name = "HOST:PORT", default_value = GRPC_DEFAULT)]
    grpc: String,

    /// Number of events
    #[arg(long, value_name = "NUMBER", default_value_t = 100_000)]
    events: u64,

    /// Payload size in bytes; at least 24
    #[arg(long, value_name = "BYTES", default_value_t = 64)]
    payload: usize,

    /// Maximum unacknowledged events
    #[arg(long, value_name = "NUMBER", default_value_t = 1000)]
    in_flight: u16,

    /// Fail once nothing has arrived for this many seconds
    #[arg(long, value_name = "TIME", default_value = "15", value_parser = duration)]
    drain: Duration,

    /// Topic prefix after store/; by default unique to each run
    #[arg(long, value_name = "PREFIX")]
    topic: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub(crate) struct RpcArgs {
    #[command(flatten)]
    server: ServerArgs,

    #[command(flatten)]
    output: OutputArgs,

    /// Addresses of the gRPC ports, which must not use TLS; --password is sent as the token
    #[arg(long, value_name = "HOST:PORT", default_value = GRPC_DEFAULT, value_delimiter = ',')]
    grpc: Vec<String>,

    /// Number of MQTT clients that send queries
    #[arg(long, value_name = "NUMBER", default_value_t = 32)]
    clients: usize,

    /// Number of gRPC responders, in one group
    #[arg(long, value_name = "NUMBER", default_value_t = 4)]
    responders: usize,

    #[command(flatten)]
    flow: FlowArgs,
}

impl PatternCommand {
    pub(super) fn prepare(&self) -> Prepared<'_, PatternPlan> {
        let (server, output, topic, handshakes, scene) = match self {
            Self::Queue(QueueArgs {
                server,
                output,
                publishers,
                members,
                queues,
                flow,
            }) => {
                let plan = flow.plan_of(
                    Shape::Shared {
                        publishers: *publishers,
                        members: *members,
                    },
                    false,
                );
                (
                    server,
                    output,
                    &flow.topic,
                    Some(flow.handshakes),
                    PatternScene::Queue {
                        flow: plan,
                        queues: *queues,
                    },
                )
            }
            Self::Store(StoreArgs {
                server,
                output,
                pairs,
                flow,
            }) => {
                let plan = flow.plan_of(Shape::Pairs { pairs: *pairs }, false);
                (
                    server,
                    output,
                    &flow.topic,
                    Some(flow.handshakes),
                    PatternScene::Store { flow: plan },
                )
            }
            Self::Replay(ReplayArgs {
                server,
                output,
                grpc,
                events,
                payload,
                in_flight,
                drain,
                topic,
            }) => {
                let plan = ReplayPlan {
                    events: *events,
                    payload_bytes: *payload,
                    in_flight: *in_flight,
                    grpc: grpc.clone(),
                    drain: *drain,
                };
                (server, output, topic, None, PatternScene::Replay(plan))
            }
            Self::Rpc(RpcArgs {
                server,
                output,
                grpc,
                clients,
                responders,
                flow,
            }) => {
                let mut plan = flow.plan_of(Shape::Pairs { pairs: *clients }, false);
                // The PUBACK of a query comes at once, so only the response can pace a closed loop.
                plan.until_received = plan.rate.is_none();
                (
                    server,
                    output,
                    &flow.topic,
                    Some(flow.handshakes),
                    PatternScene::Rpc {
                        flow: plan,
                        grpc: grpc.clone(),
                        responders: *responders,
                    },
                )
            }
        };
        let common = server.common(topic.clone(), handshakes);
        let plan = server.target(output, false).map(|target| PatternPlan {
            target,
            common,
            scene,
        });
        Prepared {
            server,
            output,
            plan,
        }
    }
}
