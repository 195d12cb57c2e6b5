//! What a restore has done with each item of a backup.

use std::collections::BTreeMap;

use troupemq_core::replica::backup::Counts;

use super::model::{BackupCounts, ItemKind, LeftOut, LeftOutReason, RestoredUsers};

/// The names that are kept for each kind and reason.
const NAMES_MAX: usize = 20;
const USER_NAMES_MAX: usize = 100;
const NAME_BYTES_MAX: usize = 256;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    Restored,
    /// The cluster has that very item, or it has expired.
    Skipped,
    LeftOut(LeftOutReason),
}

#[derive(Debug, Clone, Default)]
pub(super) struct Report {
    pub restored: Counts,
    pub skipped: Counts,
    pub restored_users: Option<RestoredUsers>,
    /// See `Backup::access_withheld`.
    pub access_withheld: bool,
    restored_access: u64,
    skipped_access: u64,
    /// Only the kinds that a backup counts.
    left_out_counts: Counts,
    left_out: BTreeMap<(ItemKind, LeftOutReason), LeftOut>,
}

impl Report {
    /// `name` is that of the item's client, queue, topic or channel.
    pub(super) fn add(&mut self, kind: ItemKind, name: &str, verdict: Verdict) {
        if (kind, verdict) == (ItemKind::User, Verdict::Restored) {
            let users = self.restored_users.get_or_insert_default();
            users.count += 1;
            if users.names.len() < USER_NAMES_MAX {
                users.names.push(shortened(name).to_owned());
            }
        }
        let counts = match verdict {
            Verdict::Restored => &mut self.restored,
            Verdict::Skipped => &mut self.skipped,
            Verdict::LeftOut(reason) => {
                self.name(kind, reason, name);
                &mut self.left_out_counts
            }
        };
        match kind {
            ItemKind::Session => counts.sessions += 1,
            ItemKind::Subscription => counts.subscriptions += 1,
            ItemKind::QueuedMessage => counts.queued_messages += 1,
            ItemKind::RetainedMessage => counts.retained_messages += 1,
            ItemKind::Will => counts.wills += 1,
            ItemKind::Channel => counts.channels += 1,
            ItemKind::ChannelMessage => counts.channel_messages += 1,
            ItemKind::PacketIdentifier | ItemKind::RetainedDelivery | ItemKind::StorePosition => {}
            ItemKind::User | ItemKind::Role | ItemKind::RevokedCertificate | ItemKind::Ban => {
                self.restored_access += u64::from(verdict == Verdict::Restored);
                self.skipped_access += u64::from(verdict == Verdict::Skipped);
            }
        }
    }

    /// The restored and the skipped items.
    pub(super) fn counts(&self) -> (BackupCounts, BackupCounts) {
        let with = |counts: Counts, access: u64| BackupCounts {
            access_items: (access > 0).then_some(access),
            ..counts.into()
        };
        (
            with(self.restored, self.restored_access),
            with(self.skipped, self.skipped_access),
        )
    }

    fn name(&mut self, kind: ItemKind, reason: LeftOutReason, name: &str) {
        let group = || LeftOut {
            kind,
            reason,
            detail: detail(kind, reason).to_owned(),
            count: 0,
            names: Vec::new(),
        };
        let group = self.left_out.entry((kind, reason)).or_insert_with(group);
        group.count += 1;
        let name = shortened(name);
        if group.names.len() < NAMES_MAX && !group.names.iter().any(|known| known == name) {
            group.names.push(name.to_owned());
        }
    }

    /// The items that have a verdict, of those that a backup counts.
    pub(super) fn total(&self) -> u64 {
        self.restored.total() + self.skipped.total() + self.left_out_counts.total()
    }

    pub(super) fn left_out(&self) -> Vec<LeftOut> {
        self.left_out.values().cloned().collect()
    }

    /// The items that are left out although the cluster has nothing newer in their place.
    pub(super) fn missing(&self) -> u64 {
        self.left_out
            .values()
            .filter(|group| group.reason != LeftOutReason::Superseded)
            .map(|group| group.count)
            .sum()
    }
}

fn shortened(name: &str) -> &str {
    name.get(..name.floor_char_boundary(NAME_BYTES_MAX))
        .unwrap_or_default()
}

fn detail(kind: ItemKind, reason: LeftOutReason) -> &'static str {
    match reason {
        LeftOutReason::Superseded => match kind {
            ItemKind::Session => {
                "the client keeps its present session, which has another Session Expiry Interval"
            }
            ItemKind::Subscription => {
                "the client keeps its present subscription to this filter, which has other options"
            }
            ItemKind::RetainedMessage => "the topic keeps its newer retained message",
            ItemKind::Will => {
                "the client has a later connection, or its user may no longer publish this Will"
            }
            ItemKind::PacketIdentifier => {
                "the client has a later connection, so this unfinished QoS 2 exchange is not resumed"
            }
            ItemKind::RetainedDelivery => {
                "the client has a later connection, and gets these retained messages if it subscribes again"
            }
            ItemKind::StorePosition => "the reader keeps its present position",
            ItemKind::User => "the user keeps its present password, roles and state",
            ItemKind::Role => "the role keeps its present permissions",
            ItemKind::QueuedMessage
            | ItemKind::Channel
            | ItemKind::ChannelMessage
            | ItemKind::RevokedCertificate
            | ItemKind::Ban => "the cluster has something newer in its place",
        },
        LeftOutReason::NoSession => {
            "the client is connected without a persistent session, or has ended it; restore again while the client is offline"
        }
        LeftOutReason::NoMember => {
            "the shared subscription has no member; restore again when it has one"
        }
        LeftOutReason::QueueFull => {
            "the connector's queue is at its byte limit; raise the limit until the whole backlog fits, and restore again"
        }
        LeftOutReason::StoreFull => {
            "the store is at its retention limit and would lose newer events; raise the limit, send an event, and restore again"
        }
        LeftOutReason::TooManyGroups => "the store has reached its limit of groups",
        LeftOutReason::OldClusterVersion => {
            "this needs cluster version 7; restore again when all nodes are upgraded"
        }
        LeftOutReason::ChannelDeleted => {
            "the channel was deleted during the restore; restore again"
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_bounded_and_counts_are_not() {
        let mut report = Report::default();
        for number in 0..100 {
            let name = format!("{}{}", number / 2, "é".repeat(500));
            report.add(
                ItemKind::QueuedMessage,
                &name,
                Verdict::LeftOut(LeftOutReason::NoSession),
            );
        }
        report.add(
            ItemKind::Will,
            "c",
            Verdict::LeftOut(LeftOutReason::Superseded),
        );
        let queued = &report.left_out()[0];
        assert_eq!(
            (
                queued.count,
                queued.names.len(),
                report.total(),
                report.missing()
            ),
            (100, NAMES_MAX, 101, 100)
        );
        assert!(
            queued.names.iter().all(|name| name.len() <= NAME_BYTES_MAX)
                && queued.names[1].starts_with('1')
        );
    }
}
