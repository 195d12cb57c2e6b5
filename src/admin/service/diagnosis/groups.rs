//! The findings about the queues of a client's shared subscriptions.

use troupemq_core::replica::{QueueOwner, State};
use troupemq_mqtt::GroupId;

use super::condition::{FILTER_CHARS_MAX, SUBSCRIPTIONS_MAX};
use crate::rest::model::{ClientFinding, FindingKind, Timestamp};
use crate::service::clients::is_internal;
use crate::service::{Admin, QueueLimit};

impl Admin {
    /// One finding for each queue that is full or in its grace period.
    pub(super) fn group_findings(&self, client_id: &str) -> Vec<ClientFinding> {
        let groups_of = |state: &State| {
            let session = state.stored_session(client_id)?;
            let all = session.subscriptions.values().take(SUBSCRIPTIONS_MAX);
            let groups = all.filter_map(|it| {
                Some(GroupId {
                    share: it.filter.share.clone().filter(|name| !is_internal(name))?,
                    filter: it.filter.filter.clone(),
                })
            });
            Some(Vec::from_iter(groups))
        };
        let groups = self.cluster.read(self.node.shard_of(client_id), groups_of);
        // A group can be in another shard than its member.
        let find = |id: GroupId| {
            let shard = self.node.shard_of_group(&id);
            self.cluster.read(shard, |state| finding(state, &id))?
        };
        let groups = groups.flatten().unwrap_or_default();
        groups.into_iter().filter_map(find).collect()
    }
}

fn finding(state: &State, id: &GroupId) -> Option<ClientFinding> {
    let group = state.group(id)?;
    let messages = group.queue.entries.len();
    let limit = group.queue_head.limit;
    let consequence = match QueueLimit::of(state, &QueueOwner::Group(id.clone())) {
        QueueLimit::NotReached => return None,
        QueueLimit::GraceUntil(end) => format!(
            "Its grace period ends at {}, and messages are then dropped or refused.",
            end.without_fraction()
        ),
        QueueLimit::Full => "It is full, so messages are dropped or refused.".to_owned(),
    };
    let name: String = id.full().chars().take(FILTER_CHARS_MAX).collect();
    Some(ClientFinding {
        kind: FindingKind::QueueFull,
        count: messages as u64,
        last_at: Timestamp::now(),
        detail: format!(
            "The queue of {name} has {messages} messages, and a limit of {limit}. {consequence}"
        ),
        remedy: "Bring members of the shared subscription online, add members, or make them read faster.".into(),
    })
}
