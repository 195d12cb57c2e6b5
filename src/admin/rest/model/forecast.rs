//! The stored queues that are full, or will be.

use serde::{Deserialize, Serialize};
use troupemq_core::forecast::{Forecast, Urgency};
use troupemq_server::actor::context::ServerContext;
use utoipa::ToSchema;

use super::QueueItem;

/// The fullest queues, and those that will be full first.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct QueueList {
    /// Fullest first.
    pub items: Vec<QueueItem>,
    /// Nodes that did not answer. The list lacks their items.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_nodes: Vec<String>,
    /// Up to three, earliest first. Only a queue that is full or has grown steadily has one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub forecasts: Vec<QueueForecast>,
}

/// A stored queue that is full, or will be. The publishers of a full queue wait or are refused.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct QueueForecast {
    /// `session`, `shared-subscription`, `connector`, `dead-letters`, or `backlog` for the offline subscribers of a filter.
    pub kind: String,
    /// A client id, `$share/<name>/<filter>`, a connector's name or a topic filter.
    pub name: String,
    /// 0 if it is full.
    pub full_in_seconds: u64,
    /// The shell command that deletes its messages.
    pub command: String,
}

impl QueueForecast {
    pub(crate) fn all(node: &ServerContext) -> Vec<Self> {
        let of = |forecast: &Forecast| Self {
            kind: forecast.receiver.kind().to_owned(),
            name: forecast.receiver.name().to_owned(),
            full_in_seconds: forecast.full_in_s,
            command: forecast.receiver.command(),
        };
        node.queue_forecasts.read().iter().map(of).collect()
    }

    /// The forecasts that need an operator's attention.
    pub fn warnings(node: &ServerContext) -> Vec<Forecast> {
        let mut forecasts = node.queue_forecasts.read().clone();
        forecasts.retain(|it| it.urgency() >= Urgency::Warning);
        forecasts
    }
}
