//! The status, the queues and the dead letters of connectors.

use std::collections::BTreeMap;

use bytes::Bytes;
use troupemq_core::replica::consumer;
use troupemq_server::consumer::{ConnectorStatus, Description, dead_letter_queue};

use super::{Admin, Cursor, Listing, QueueOwner};
use crate::rest::ApiError;
use crate::rest::model::{
    Connector, MessageView, PayloadId, ReplayResult, Selection, Timestamp, UpTo,
};

impl Admin {
    pub(crate) async fn connectors(&self) -> Vec<Connector> {
        let dead_letters = self.dead_letter_counts();
        let view = |status: ConnectorStatus| {
            let description = self.describe_connector(&status.name).unwrap_or_default();
            Connector {
                dead_letters: dead_letters.get(&status.name).copied(),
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
                destination: description.destination,
                topics: description.topics,
                can_replay: description.dead_letters.is_some(),
            }
        };
        self.client
            .cluster_connectors()
            .await
            .into_iter()
            .map(view)
            .collect()
    }

    fn describe_connector(&self, name: &str) -> Option<Description> {
        self.client.describe_connector(name)
    }

    /// The connectors that keep dead letters in the broker, and how many each has.
    fn dead_letter_counts(&self) -> BTreeMap<String, u64> {
        let count = |status: ConnectorStatus| Some((status.name, status.dead_letters?));
        self.client
            .connectors()
            .into_iter()
            .filter_map(count)
            .collect()
    }

    /// The queue of a connector's dead letters, unless it is empty.
    pub(crate) fn dead_letters_of(&self, name: &str) -> Result<Option<String>, ApiError> {
        self.check_current()?;
        match self.dead_letter_counts().get(name) {
            Some(count) => Ok((*count > 0).then(|| dead_letter_queue(name))),
            None if self.describe_connector(name).is_none() => Err(ApiError::not_found(name)),
            None => Err(ApiError::invalid_path(
                "name",
                "this connector keeps no dead letters in the broker",
            )),
        }
    }

    pub(crate) async fn replay_dead_letters(
        &self,
        name: &str,
        after: Option<u64>,
    ) -> Result<ReplayResult, ApiError> {
        let Some(description) = self.describe_connector(name) else {
            self.dead_letters_of(name)?;
            let why =
                "the connector is not configured; configure it again to replay its dead letters";
            return Err(ApiError::invalid_path("name", why));
        };
        let dead_letters = description.dead_letters.ok_or_else(|| {
            ApiError::invalid_path("name", "this connector keeps no dead letters")
        })?;
        let done = dead_letters
            .replay(after)
            .await
            .map_err(|failure| ApiError::unavailable(failure.text))?;
        // The connector's node has removed the accepted ones, perhaps before this replica.
        let queue = consumer::client_id(&dead_letter_queue(name));
        let is_current = self.catch_up([self.node.shard_of(&queue)]).await.is_ok();
        let remaining = self.dead_letter_counts().remove(name);
        Ok(ReplayResult {
            replayed: done.stored,
            refused: done.refused,
            last_error: done.last_error,
            remaining: remaining.filter(|_| is_current),
            cursor: done.next.map(|next| next.to_string()),
        })
    }

    /// The oldest messages of a connector's backlog.
    pub(crate) async fn peek_connector(
        &self,
        name: &str,
        cursor: Option<&Cursor>,
        limit: usize,
        payload_bytes_max: usize,
    ) -> Result<Listing<MessageView>, ApiError> {
        let client = consumer::client_id(name);
        let after = Cursor::number(cursor)?;
        let shard = self.node.shard_of(&client);
        self.catch_up([shard]).await?;
        if !self.read(shard, |state| state.consumer(name).is_some())? {
            return Err(ApiError::not_found(name));
        }
        self.peek_at(
            (shard, None),
            &QueueOwner::Client(client),
            after,
            limit,
            payload_bytes_max,
        )
        .await
    }

    /// The whole payload of a message that [`Self::peek_connector`] has listed.
    pub(crate) async fn connector_payload(
        &self,
        name: &str,
        id: PayloadId,
    ) -> Result<Bytes, ApiError> {
        let client = consumer::client_id(name);
        let shard = self.node.shard_of(&client);
        self.catch_up([shard]).await?;
        self.stored_payload(shard, &QueueOwner::Client(client), id)
            .await
    }

    /// The messages of a connector's backlog, including those that it is writing.
    pub(crate) async fn count_connector(&self, name: &str) -> Result<Selection, ApiError> {
        let client = consumer::client_id(name);
        let shard = self.node.shard_of(&client);
        self.catch_up([shard]).await?;
        if !self.read(shard, |state| state.consumer(name).is_some())?
            && !self.dead_letter_counts().contains_key(name)
        {
            return Err(ApiError::not_found(name));
        }
        self.count_stored(shard, &QueueOwner::Client(client))
    }

    /// Returns the number of messages.
    pub(crate) async fn purge_connector(
        &self,
        name: &str,
        up_to: Option<UpTo>,
    ) -> Result<usize, ApiError> {
        let client = consumer::client_id(name);
        let shard = self.node.shard_of(&client);
        self.catch_up([shard]).await?;
        let range = self.purged_range(shard, &QueueOwner::Client(client), up_to)?;
        let removed = self
            .client
            .purge_consumer(name, range.map_or(0, |(_, before_seq)| before_seq))
            .await?
            .or_else(|| self.dead_letter_counts().contains_key(name).then_some(0))
            .ok_or_else(|| ApiError::not_found(name))?;
        Ok(usize::try_from(removed).unwrap_or(usize::MAX))
    }
}
