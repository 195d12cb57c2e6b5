//! The scenes for KubeMQ's patterns. They need a listener with KubeMQ's topic grammar.

use std::time::Duration;

use super::{Common, FlowPlan, Plan, Scene, Shape, in_range, invalid, is_payload, is_window};
use crate::failure::Failure;
use crate::mqtt::QoS;
use crate::net::target::TargetPlan;

/// A KubeMQ scene, the servers to run it against, and general options.
#[derive(Debug, Clone)]
pub struct PatternPlan {
    pub target: TargetPlan,
    pub common: Common,
    pub scene: PatternScene,
}

#[derive(Debug, Clone)]
pub enum PatternScene {
    /// The publishers and members of a `Shape::Shared` are spread over this many queues.
    Queue {
        flow: FlowPlan,
        queues: usize,
    },
    /// Each pair of a `Shape::Pairs` has a store.
    Store {
        flow: FlowPlan,
    },
    /// Each publisher sends queries and receives their responses. A group of responders echoes them
    /// over gRPC, at the addresses in turn.
    Rpc {
        flow: FlowPlan,
        grpc: Vec<String>,
        responders: usize,
    },
    Replay(ReplayPlan),
}

/// Events that are stored over MQTT and then replayed over gRPC.
#[derive(Debug, Clone)]
pub struct ReplayPlan {
    pub events: u64,
    pub payload_bytes: usize,
    pub in_flight: u16,
    /// The gRPC address, as HOST:PORT.
    pub grpc: String,
    /// The scene fails after this long without progress.
    pub drain: Duration,
}

impl PatternScene {
    pub fn name(&self) -> &'static str {
        match self {
            Self::Queue { .. } => "queue",
            Self::Store { .. } => "store",
            Self::Rpc { .. } => "rpc",
            Self::Replay(_) => "replay",
        }
    }

    /// The first level of its topics.
    pub(crate) fn prefix(&self) -> &'static str {
        match self {
            Self::Queue { .. } => "queues",
            Self::Store { .. } | Self::Replay(_) => "store",
            Self::Rpc { .. } => "queries",
        }
    }
}

impl PatternPlan {
    /// The plan of a scene that publishes for a fixed time, without its pattern.
    pub(crate) fn flow(&self) -> Option<Plan> {
        let (PatternScene::Queue { flow, .. }
        | PatternScene::Store { flow }
        | PatternScene::Rpc { flow, .. }) = &self.scene
        else {
            return None;
        };
        Some(Plan {
            target: self.target.clone(),
            common: self.common.clone(),
            scene: Scene::Flow(flow.clone()),
        })
    }

    /// # Errors
    /// `Plan`, naming the invalid or conflicting options.
    pub fn check(&self) -> Result<(), Failure> {
        self.flow().map_or(Ok(()), |plan| plan.check())?;
        let needs_mqtt_5 = matches!(
            self.scene,
            PatternScene::Queue { .. } | PatternScene::Rpc { .. }
        );
        if needs_mqtt_5 && !self.target.version.is_v5() {
            return invalid("queues and queries need MQTT 5");
        }
        match &self.scene {
            PatternScene::Queue { flow, .. } | PatternScene::Rpc { flow, .. }
                if flow.qos != QoS::AtLeastOnce =>
            {
                invalid("queue messages and responses are delivered with QoS 1; use --qos 1")
            }
            PatternScene::Queue {
                flow:
                    FlowPlan {
                        shape:
                            Shape::Shared {
                                publishers,
                                members,
                            },
                        ..
                    },
                queues,
            } => in_range(
                "queues (each needs a publisher and a member)",
                *queues,
                *publishers.min(members),
            ),
            PatternScene::Store {
                flow:
                    FlowPlan {
                        shape: Shape::Pairs { .. },
                        ..
                    },
            } => Ok(()),
            PatternScene::Rpc {
                flow:
                    FlowPlan {
                        shape: Shape::Pairs { .. },
                        ..
                    },
                grpc,
                responders,
            } => {
                in_range("gRPC addresses", grpc.len(), 1000)?;
                in_range("responders", *responders, 1000)
            }
            PatternScene::Replay(replay) => {
                in_range(
                    "events",
                    usize::try_from(replay.events).unwrap_or(0),
                    1_000_000_000,
                )?;
                is_payload(replay.payload_bytes)?;
                is_window(replay.in_flight)
            }
            PatternScene::Queue { .. } | PatternScene::Store { .. } | PatternScene::Rpc { .. } => {
                invalid("the shape of the flow does not fit the scenario")
            }
        }
    }
}
