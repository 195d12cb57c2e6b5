//! Stores a message once for the offline sessions that share a backlog.
//!
//! The command still names every target, and a session gets the message through a cursor only if that
//! gives exactly its target. So backlogs only compress queues: overlapping filters, No Local,
//! permissions and late routing tables need no rule here.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use ahash::RandomState;
use bytestring::ByteString;

use crate::mqtt::{Message, QoS, SubscriptionFilter, topic_filter};
use crate::replica::apply::scope::Scope;
use crate::replica::command::{RoutingOptions, Target};
use crate::replica::queues::{BacklogName, Cursor, DeliveryOptions, QueueEntry, Queues, Slot};
use crate::replica::records::QueueOwner;
use crate::replica::sessions::{StoredSession, SubscriptionRecord, is_internal};
use crate::replica::since;
use crate::replica::state::State;
use crate::tenant;

// Changing one of these needs a new cluster version.
/// This many offline targets of one command begin a backlog.
const SHARING_MIN: usize = 8;
/// A session with this many cursors joins no further backlog.
const CURSORS_MAX: usize = 16;
/// A backlog with this many sessions takes no more. It bounds the work for one of its entries.
const FOLLOWERS_MAX: usize = 4096;
/// The subscriptions of a session that are searched for a wildcard filter.
const SEARCHED_MAX: usize = 256;

/// The filter by which a restored message is shared, and the options of each target. Those sessions
/// have no subscriptions yet.
pub(in crate::replica::apply) type Restored<'a> = (&'a ByteString, &'a [DeliveryOptions]);

/// A target whose session may have cursors.
#[derive(Clone, Copy)]
struct Candidate<'a> {
    /// Its index among the targets.
    at: usize,
    client: &'a ByteString,
    /// The QoS, RETAIN and Subscription Identifiers that it gets.
    form: (QoS, bool, &'a [u32]),
}

/// The targets that get a message through one backlog.
#[derive(Default)]
struct Use<'a> {
    following: Vec<Candidate<'a>>,
    joining: Vec<(Candidate<'a>, DeliveryOptions)>,
}

impl State {
    /// Queues a message for those targets that can share it. Returns which targets have it, or an
    /// empty list if none has.
    pub(in crate::replica::apply) fn share(
        &mut self,
        scope: &Scope,
        (message, targets): (&Arc<Message>, &[Target]),
        options: RoutingOptions,
        restored: Option<Restored<'_>>,
    ) -> Vec<bool> {
        if targets.len() < SHARING_MIN
            || !(self.rules.has(since::BACKLOGS) && self.rules.unlimited)
            || message.is_expired(scope.now_ms)
        {
            return Vec::new();
        }
        let (mut uses, newcomers) = self.find_followers(scope, (message, targets), options);
        self.place_newcomers(message, newcomers, restored, &mut uses);
        if uses.is_empty() {
            return Vec::new();
        }
        let slot = Slot::new(QueueEntry {
            seq: self.sessions.backlogs.draw_number(&mut self.dirty),
            ..QueueEntry::for_group(message)
        });
        let mut has_it = vec![false; targets.len()];
        for (id, used) in uses {
            let joining = used.joining.iter().map(|(candidate, _)| candidate);
            (used.following.iter().chain(joining)).for_each(|it| has_it[it.at] = true);
            self.append_shared(id, &slot, &used);
        }
        has_it
    }

    /// The targets that have a fitting open cursor, by backlog, and the other offline ones.
    fn find_followers<'a>(
        &self,
        scope: &Scope,
        (message, targets): (&Message, &'a [Target]),
        options: RoutingOptions,
    ) -> (BTreeMap<u64, Use<'a>>, Vec<Candidate<'a>>) {
        let backlogs = &self.sessions.backlogs;
        let mut matching = BTreeMap::new();
        let mut matches = |id: u64| {
            *matching.entry(id).or_insert_with(|| {
                let filter = backlogs.get(id).and_then(|it| it.name.filter.as_ref());
                filter.is_some_and(|filter| topic_filter::matches(filter, &message.topic))
            })
        };
        let mut uses: BTreeMap<u64, Use<'_>> = BTreeMap::new();
        let mut newcomers = Vec::new();
        let mut seen: HashSet<&str, RandomState> = HashSet::default();
        let mut previous = None;
        for candidate in (targets.iter().enumerate()).filter_map(Candidate::of) {
            let client = candidate.client;
            // A session's further copies must follow its first, so only that one is shared.
            if previous.replace(client) == Some(client) {
                continue;
            }
            let stored = self.sessions.table.stored(client).filter(|stored| {
                stored.lifetime.created <= options.newest_session
                    && !stored.session.is_expired(scope.now_ms)
            });
            let Some(session) = stored.map(|stored| &stored.session) else {
                continue;
            };
            let open = session.queue.cursors().iter().rfind(|cursor| {
                cursor.is_open()
                    && cursor.options.gives(message, candidate.form)
                    && matches(cursor.backlog)
            });
            if (open.is_none() && session.connection.is_some())
                || is_internal(client)
                || self.sessions.has_own_limit(client)
            {
                continue;
            }
            seen.reserve(targets.len() * usize::from(seen.is_empty()));
            match (seen.insert(client), open) {
                (false, _) => {}
                (true, Some(open)) => uses
                    .entry(open.backlog)
                    .or_default()
                    .following
                    .push(candidate),
                (true, None) => newcomers.push(candidate),
            }
        }
        // A backlog that gets the message closes its other cursors. So a minority leaves instead.
        let is_minority = |id: &u64, used: &mut Use<'_>| {
            backlogs
                .get(*id)
                .is_none_or(|it| used.following.len() * 2 < it.open_count())
        };
        newcomers.extend((uses.extract_if(.., is_minority)).flat_map(|(_, used)| used.following));
        (uses, newcomers)
    }

    /// Lets offline targets join a backlog that gets the message anyway, or begin one.
    fn place_newcomers<'a>(
        &mut self,
        message: &Message,
        newcomers: Vec<Candidate<'a>>,
        restored: Option<Restored<'_>>,
        uses: &mut BTreeMap<u64, Use<'a>>,
    ) {
        let mut by_name: BTreeMap<(&str, Option<&str>), Vec<_>> = BTreeMap::new();
        for candidate in newcomers {
            let session = (self.sessions.get(candidate.client))
                .filter(|it| it.connection.is_none() && it.queue.cursors().len() < CURSORS_MAX);
            let found = session.and_then(|session| match restored {
                Some((filter, options)) => Some((filter, *options.get(candidate.at)?)),
                None => subscription_for(session, message, candidate),
            });
            if let Some((filter, options)) = found.filter(|(_, it)| *it != DeliveryOptions::OWN) {
                let name = (&**filter, tenant::of_key(candidate.client));
                by_name.entry(name).or_default().push((candidate, options));
            }
        }
        let owned = |(filter, tenant): (&str, Option<&str>)| BacklogName {
            filter: Some(filter.into()),
            tenant: tenant.map(ByteString::from),
        };
        let by_name = by_name.into_iter().map(|(name, all)| (owned(name), all));
        let by_name: Vec<_> = by_name.collect();
        let backlogs = &mut self.sessions.backlogs;
        let roomy = uses.keys().filter_map(|id| {
            let backlog = backlogs.get(*id).filter(|_| !by_name.is_empty())?;
            let room = FOLLOWERS_MAX.saturating_sub(backlog.followers().len());
            (room > 0).then(|| (backlog.name.clone(), (*id, room)))
        });
        let roomy: BTreeMap<_, _> = roomy.collect();
        for (name, mut joining) in by_name {
            if let Some((id, room)) = roomy.get(&name) {
                let rest = joining.split_off(joining.len().min(*room));
                uses.entry(*id).or_default().joining = std::mem::replace(&mut joining, rest);
            }
            for joining in joining.chunks(FOLLOWERS_MAX) {
                if joining.len() >= SHARING_MIN {
                    let id = backlogs.create(name.clone(), &mut self.dirty);
                    uses.entry(id).or_default().joining = joining.to_vec();
                }
            }
        }
    }

    /// Appends an entry for exactly these sessions.
    fn append_shared(&mut self, id: u64, slot: &Slot, used: &Use<'_>) {
        let position = slot.seq();
        let Some(backlog) = self.sessions.backlogs.get(id) else {
            return;
        };
        let tenant = backlog.name.tenant.clone();
        let is_open_here = |cursor: &&mut Cursor| cursor.backlog == id && cursor.is_open();
        if used.following.len() < backlog.open_count() {
            let following: HashSet<_, RandomState> =
                used.following.iter().map(|it| it.client).collect();
            let others = (backlog.followers().iter()).filter(|it| !following.contains(it));
            for client in others.cloned().collect::<Vec<_>>() {
                self.change_cursors(&client, |cursors| {
                    if let Some(open) = cursors.iter_mut().find(is_open_here) {
                        open.end = Some(position);
                    }
                });
            }
        }
        for (Candidate { client, .. }, options) in &used.joining {
            let mut cursor = Cursor::open(id, position, *options);
            cursor.unread = cursor.tally_of(slot);
            self.change_cursors(client, |cursors| cursors.push(cursor));
        }
        for Candidate { client, .. } in &used.following {
            if let Some(session) = self.sessions.get_mut(client) {
                let owner = || QueueOwner::Session(ByteString::clone(client));
                (self.queues).change(&mut session.queue, owner, |it| it.add_unread(id, slot));
            }
        }
        let mut slot = slot.clone();
        let message = slot.message().cloned();
        let publisher = || tenant::of_publisher(message.as_ref()?);
        if let Some(tenant) = tenant.as_deref().or_else(publisher) {
            self.queues.tenants.charge(tenant, &mut slot);
        }
        Queues::count_entry(slot.bytes(), &mut self.dirty, &mut self.payloads);
        self.append_to_backlog(id, slot);
    }
}

impl<'a> Candidate<'a> {
    fn of((at, target): (usize, &'a Target)) -> Option<Self> {
        let Target::Session {
            client,
            qos,
            retain,
            subscription_ids,
            retained_origin: false,
            routing_ns: None,
        } = target
        else {
            return None;
        };
        let form = (*qos, *retain, subscription_ids.as_slice());
        Some(Self { at, client, form })
    }
}

/// A subscription that would by itself give the target.
fn subscription_for<'a>(
    session: &'a StoredSession,
    message: &Message,
    candidate: Candidate<'_>,
) -> Option<(&'a ByteString, DeliveryOptions)> {
    let exact = session.subscriptions.get(&SubscriptionFilter {
        share: None,
        filter: message.topic.clone(),
    });
    let matching = (session.subscriptions.values().take(SEARCHED_MAX)).filter(|it| {
        it.filter.share.is_none() && topic_filter::matches(&it.filter.filter, &message.topic)
    });
    let with_options = |it: &'a SubscriptionRecord| {
        let options = DeliveryOptions::new(
            it.options.qos,
            it.options.retain_as_published,
            it.identifier,
        );
        (&it.filter.filter, options)
    };
    let mut all = exact.into_iter().chain(matching).map(with_options);
    all.find(|(_, options)| options.gives(message, candidate.form))
}
