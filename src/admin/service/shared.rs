//! Lists and shows shared subscriptions.

use bytestring::ByteString;
use troupemq_core::replica::{QueueOwner, ShardId, State};
use troupemq_mqtt::GroupId;

use super::clients::{CANDIDATES_MAX, is_internal};
use super::scan::PAGE_BYTES_MAX;
use super::{Admin, Cursor, Listing};
use crate::rest::ApiError;
use crate::rest::model::{SharedMember, SharedSubscription};

const MEMBERS_LISTED_MAX: usize = 1_000;

impl Admin {
    /// All shared subscriptions with their full names, ordered by those.
    pub(super) fn groups(&self) -> Vec<(ByteString, GroupId)> {
        self.groups_after("", usize::MAX)
    }

    /// The first `max` of [`Self::groups`] after a name.
    fn groups_after(&self, after: &str, max: usize) -> Vec<(ByteString, GroupId)> {
        let mut groups = self
            .node
            .routing
            .groups_after(after, max, |group| !is_internal(&group.share));
        // The routing table has no entry for a restored queue that waits for its first member.
        for shard in self.shards() {
            let waiting = |state: &State| {
                groups.extend(
                    state
                        .groups_waiting_for_member()
                        .map(|id| (id.full(), id.clone()))
                        .filter(|(name, _)| &**name > after),
                );
            };
            self.cluster.read(shard, waiting);
        }
        groups.sort_unstable();
        groups.dedup();
        groups.truncate(max);
        groups
    }

    /// The shard of a shared subscription that exists.
    pub(super) async fn check_group(&self, id: &GroupId) -> Result<ShardId, ApiError> {
        let shard = self.node.shard_of(&id.full());
        self.catch_up([shard]).await?;
        let exists = self.node.routing.group_exists(id)
            || self.read(shard, |state| state.waits_for_member(id))?;
        if is_internal(&id.share) || !exists {
            return Err(ApiError::not_found(id.full()));
        }
        Ok(shard)
    }

    pub(crate) async fn shared_subscriptions(
        &self,
        cursor: Option<&Cursor>,
        limit: usize,
    ) -> Result<Listing<SharedSubscription>, ApiError> {
        self.catch_up(self.shards().filter(|_| cursor.is_none()))
            .await?;
        let candidates = |start: &str| {
            self.groups_after(start, CANDIDATES_MAX)
                .into_iter()
                .map(|(name, _)| name)
                .collect()
        };
        let after = cursor.map(|cursor| cursor.key(candidates)).transpose()?;
        let mut items = Vec::<SharedSubscription>::new();
        let mut bytes = 0;
        for (name, id) in &self.groups_after(&after.unwrap_or_default(), limit + 1) {
            if items.len() >= limit || bytes >= PAGE_BYTES_MAX {
                return Ok(Listing {
                    next: items.last().map(|last| Cursor::after(&last.id)),
                    items,
                });
            }
            bytes += name.len() * 2;
            items.push(self.describe_group(id, false)?);
        }
        Ok(Listing { items, next: None })
    }

    pub(crate) async fn shared_subscription(
        &self,
        id: &GroupId,
    ) -> Result<SharedSubscription, ApiError> {
        self.check_group(id).await?;
        self.describe_group(id, true)
    }

    fn describe_group(
        &self,
        id: &GroupId,
        with_members: bool,
    ) -> Result<SharedSubscription, ApiError> {
        let name = id.full();
        let members = self.node.routing.members(id);
        let queue = self.read(self.node.shard_of(&name), |state| {
            state
                .group(id)
                .map(|group| (group.queue.entries.len(), group.queue.bytes()))
        })?;
        let (message_queue_size, queued_bytes) = queue.unwrap_or_default();
        let listed = with_members.then(|| {
            let name_of = self.node_names();
            let clients = members
                .iter()
                .filter(|member| !is_internal(&member.route.client))
                .take(MEMBERS_LISTED_MAX);
            clients
                .map(|member| SharedMember {
                    client_id: member.route.client.to_string(),
                    qos: member.options.qos.into(),
                    node: member
                        .route
                        .state()
                        .connection
                        .map(|(node, ..)| name_of(node)),
                })
                .collect()
        });
        Ok(SharedSubscription {
            id: name.to_string(),
            share_name: id.share.to_string(),
            topic_filter: id.filter.to_string(),
            declared: self.node.routing.is_declared(id),
            member_count: members.len(),
            connected_count: members
                .iter()
                .filter(|member| member.route.state().connection.is_some())
                .count(),
            message_queue_size,
            queued_bytes,
            members: listed,
            grace_ends_at: self.grace_end(&QueueOwner::Group(id.clone())),
        })
    }
}
