//! Checks the queues that end during a run: accepted = delivered + waiting + reported.
//!
//! Nothing waits in an idle cluster, which `replica_checks` verifies. Removals are reported as
//! numbers, and a client cannot always tell whether a message was queued. So each number must lie
//! between the messages that are certainly missing and those that may be. `delivery` checks the
//! queues that never end, message by message.

use std::collections::{BTreeMap, BTreeSet};

use crate::mqtt::QoS;
use troupemq_core::signal::removal::RemovalReason;

use super::{Ending, Published, matches};
use crate::sim::clients::workload::{Profile, Role};
use crate::sim::oracle::removals::{RemovalKey, Removed};

/// Allows for the drift of clocks and the resolution of expiry.
const EXPIRY_MARGIN_MS: u64 = 500;

/// The queue of one client, through all its sessions.
#[derive(Default)]
struct Account {
    /// The times in which the queue certainly existed. Each SUBACK begins one, which is open until
    /// the client does something to end the queue.
    periods: Vec<(u64, u64)>,
    delivered: BTreeSet<usize>,
    /// Deliveries whose PUBACK the broker may not have stored when their connection ended.
    unconfirmed: u64,
    /// The client has ended one of its connections with DISCONNECT.
    has_left: bool,
    /// When it last asked for a new session, if the queue is the session's own.
    clean_start_ms: u64,
}

impl Account {
    fn end_periods(&mut self, now_ms: u64) {
        for (_, until_ms) in &mut self.periods {
            *until_ms = now_ms.min(*until_ms);
        }
    }

    /// A QoS 2 message may reach the queues after its PUBREC.
    fn has_accepted(&self, published: &Published) -> bool {
        let covers = |(from_ms, until_ms): &(u64, u64)| {
            *from_ms < published.first_sent_ms
                && published
                    .acked_ms
                    .is_some_and(|acked_ms| acked_ms < *until_ms)
        };
        published.qos == QoS::AtLeastOnce
            && published.expiry_s.is_none()
            && self.periods.iter().any(covers)
    }
}

pub(super) struct Accounts {
    /// By client.
    accounts: BTreeMap<usize, Account>,
    removals: BTreeMap<RemovalKey, Removed>,
    overflowed: BTreeSet<(usize, String)>,
}

/// The name of the client's queue in reports, and the Topic Filter.
fn queue_of(profile: &Profile) -> (&str, &str) {
    let filter = &profile.filters[0].0;
    let shared = filter
        .strip_prefix("$share/")
        .and_then(|rest| rest.split_once('/'));
    shared.map_or((&profile.id, filter), |(_, plain)| (filter, plain))
}

impl Accounts {
    pub(super) fn new(profiles: &[Profile]) -> Self {
        let ending = profiles
            .iter()
            .enumerate()
            .filter(|(_, profile)| profile.ending_queue.is_some());
        Self {
            accounts: ending
                .map(|(client, _)| (client, Account::default()))
                .collect(),
            removals: BTreeMap::new(),
            overflowed: BTreeSet::new(),
        }
    }

    pub(super) fn has(&self, client: usize) -> bool {
        self.accounts.contains_key(&client)
    }

    pub(super) fn subscribed(&mut self, client: usize, profile: &Profile, now_ms: u64) {
        let Some((account, queue)) = self.accounts.get_mut(&client).zip(profile.ending_queue)
        else {
            return;
        };
        let lasts_ms = (u64::from(queue.session_expiry_s) * 1000).checked_sub(EXPIRY_MARGIN_MS);
        account.periods.push((
            now_ms,
            lasts_ms.map_or(u64::MAX, |lasts_ms| now_ms + lasts_ms),
        ));
    }

    /// Clean Start ends a session's own queue.
    pub(super) fn connecting(&mut self, client: usize, profile: &Profile, now_ms: u64) {
        if let Some(account) = self
            .accounts
            .get_mut(&client)
            .filter(|_| !profile.persistent && queue_of(profile).0 == profile.id)
        {
            account.clean_start_ms = now_ms;
            account.end_periods(now_ms);
        }
    }

    /// A shared subscription outlives a connection that ends without DISCONNECT, if its member
    /// returns. After a DISCONNECT it may be empty, and then ends.
    pub(super) fn ended(&mut self, client: usize, profile: &Profile, how: Ending, now_ms: u64) {
        let Some((account, queue)) = self.accounts.get_mut(&client).zip(profile.ending_queue)
        else {
            return;
        };
        // The window, and the acknowledgements that a node may hold back.
        account.unconfirmed += 2 * u64::from(profile.receive_maximum.unwrap_or(0));
        account.has_left |= how == Ending::Disconnect;
        if (how == Ending::Disconnect || profile.role == Role::Guest) && queue.session_expiry_s == 0
        {
            account.end_periods(now_ms);
        }
    }

    /// A new session must get nothing from the queue of an earlier one with its name.
    pub(super) fn delivered(
        &mut self,
        client: usize,
        message: usize,
        published: &Published,
    ) -> Result<(), String> {
        let Some(account) = self.accounts.get_mut(&client) else {
            return Ok(());
        };
        account.delivered.insert(message);
        let is_older = published
            .acked_ms
            .is_some_and(|at| at < account.clean_start_ms);
        if is_older && published.qos == QoS::AtLeastOnce && published.sends == 1 {
            return Err(format!(
                "m{message} was acknowledged before the Clean Start, but reached the new session"
            ));
        }
        Ok(())
    }

    /// Records that a full queue has not accepted a message, or has dropped it.
    pub(super) fn overflowed(&mut self, message: usize, queue: &str) {
        self.overflowed.insert((message, queue.to_owned()));
    }

    /// All nodes must see the same number, and together count no more. One entry can have the purges
    /// of two nodes, and each counts its own.
    pub(super) fn removed(&mut self, key: RemovalKey, removed: Removed) -> Result<(), String> {
        let known = self.removals.entry(key.clone()).or_insert(Removed {
            counted: 0,
            ..removed
        });
        if known.messages != removed.messages || known.counted + removed.counted > known.messages {
            return Err(format!(
                "{key:?} was reported as {known:?}, and again as {removed:?}"
            ));
        }
        known.counted += removed.counted;
        Ok(())
    }

    pub(super) fn reported(&self, is_wanted: impl Fn(&str, RemovalReason) -> bool) -> u64 {
        let wanted = self
            .removals
            .iter()
            .filter(|((_, queue, reason), _)| is_wanted(queue, *reason));
        wanted.map(|(_, removed)| removed.messages).sum()
    }

    /// `is_dropped` says whether `$dropped` has reported a message for a queue.
    pub(super) fn at_rest(
        &self,
        messages: &[Published],
        profiles: &[Profile],
        is_dropped: impl Fn(usize, &str) -> bool,
    ) -> Result<(), String> {
        for (client, account) in &self.accounts {
            let profile = &profiles[*client];
            let (queue, filter) = queue_of(profile);
            let is_stored = |published: &Published| {
                published.qos != QoS::AtMostOnce && matches(filter, &published.topic)
            };
            let matching = || {
                messages
                    .iter()
                    .enumerate()
                    .filter(|(_, published)| is_stored(published))
            };
            let accepted = || {
                matching()
                    .filter(|(_, published)| account.has_accepted(published))
                    .map(|(message, _)| message)
                    .filter(|message| !self.overflowed.contains(&(*message, queue.to_owned())))
            };
            let missing: Vec<usize> = accepted()
                .filter(|message| !account.delivered.contains(message))
                .collect();
            let reported = self.reported(|name, _| name == queue);
            if reported < missing.len() as u64 {
                let accepted = accepted().count();
                let delivered = accepted - missing.len();
                return Err(format!(
                    "{queue} accepted {accepted} messages, but delivered {delivered} and reported {reported}"
                ));
            }
            let undelivered_copies = |(message, published): (usize, &Published)| {
                u64::from(published.sends) - u64::from(account.delivered.contains(&message))
            };
            let possible = matching().map(undelivered_copies).sum::<u64>() + account.unconfirmed;
            if reported > possible {
                return Err(format!(
                    "{queue} reported {reported} messages, but can have lost only {possible}"
                ));
            }
            if queue == profile.id {
                continue;
            }
            if let Some(message) = missing.iter().find(|message| !is_dropped(**message, queue)) {
                return Err(format!(
                    "m{message} ended with {queue}, but is not on $dropped"
                ));
            }
            let has_lost_backlog = profile.role == Role::Sleeper && !missing.is_empty();
            let never_left = profile.role == Role::Steady && !account.has_left;
            if has_lost_backlog || (never_left && reported > 0) {
                return Err(format!(
                    "{queue} did not wait for its member, and lost {reported} messages"
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;
    use crate::sim::Scenario;
    use crate::sim::clients::workload;

    #[test]
    fn a_disconnect_can_end_a_shared_queue_that_outlived_an_earlier_connection() {
        let mut rng = SeedableRng::seed_from_u64(1);
        let profiles = workload::profiles(&Scenario::EndingQueues.plan(&mut rng), 3, &mut rng);
        let client = profiles.iter().position(|it| it.id == "returns").unwrap();
        let mut accounts = Accounts::new(&profiles);
        for (now_ms, how) in [(10, Ending::ByNode), (30, Ending::Disconnect)] {
            accounts.subscribed(client, &profiles[client], now_ms);
            accounts.ended(client, &profiles[client], how, now_ms + 10);
        }
        assert_eq!(accounts.accounts[&client].periods, [(10, 40), (30, 40)]);
    }

    #[test]
    fn two_nodes_may_count_parts_of_a_removal_but_no_message_twice() {
        let mut accounts = Accounts::new(&[]);
        let report = |counted| {
            let entry = (crate::replica::ShardId(0), 1);
            let key = (entry, "device".to_owned(), RemovalReason::Purged);
            let messages = 8;
            accounts.removed(key, Removed { messages, counted }).is_ok()
        };
        assert_eq!([5, 0, 3, 1].map(report), [true, true, true, false]);
    }
}
