//! The status and the queues of connectors.

use troupemq_server::consumer::ConnectorStatus;

use super::Admin;
use crate::rest::ApiError;
use crate::rest::model::{Connector, Timestamp};

impl Admin {
    pub async fn connectors(&self) -> Vec<Connector> {
        let view = |status: ConnectorStatus| Connector {
            name: status.name,
            kind: status.kind,
            node: status.node,
            state: status.state.text().to_uppercase(),
            since: Timestamp(status.since_ms),
            backlog: status.backlog,
            backlog_bytes: status.backlog_bytes,
            backlog_max: status.backlog_max,
            oldest_age_ms: status.oldest_age_ms,
            last_error: status.last_error,
            delivered: status.delivered,
            rejected: status.rejected,
            failures: status.failures,
        };
        self.client.cluster_connectors().await.into_iter().map(view).collect()
    }

    /// Returns the number of messages.
    pub async fn purge_connector(&self, name: &str) -> Result<usize, ApiError> {
        self.check_current()?;
        let removed = self.client.purge_consumer(name).await?.ok_or_else(|| ApiError::not_found(name))?;
        Ok(usize::try_from(removed).unwrap_or(usize::MAX))
    }
}
