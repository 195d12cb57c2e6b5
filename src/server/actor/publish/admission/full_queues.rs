//! Finds the stored queues that have no space for a message, and makes publishers wait for room.
//!
//! | Message for a full queue | Outcome |
//! | --- | --- |
//! | Its only receiver acknowledges | The publisher waits. |
//! | MQTT 3, QoS 1 or 2 | The publisher waits. |
//! | MQTT 5, QoS 1 | The publisher is refused, and the other receivers get the message. |
//! | MQTT 5, QoS 2, or from a connector | The publisher is refused, and no receiver gets the message. |
//! | Without an acknowledgement | The queue drops it, and that is reported. |

use std::time::Duration;

use bytestring::ByteString;
use troupemq_core::tenant;

use super::{Admission, AdmissionRefusal, Request, RoomWait};
use crate::actor::context::ServerContext;
use crate::actor::flow::room_waits::Cause;
use crate::actor::mailbox::clock;
use crate::actor::memory::charge::is_uploaded;
use crate::actor::memory::room::NoSpace;
use crate::actor::memory::state::room::Activity;
use crate::actor::publish::is_stored_for;
use crate::actor::publish::probe::{self, Watched};
use crate::mqtt::{Message, QoS};
use crate::replica::{QueueOwner, ShardId, State, consumer};
use crate::routing::Matches;
use crate::session::QuotaCause;
use crate::signal::shortage::Shortage;
use crate::telemetry::RateLimited;

static WAITING: RateLimited = RateLimited::new(Duration::from_secs(10));

/// The receivers are ascending indexes among a message's clients and then its groups.
#[derive(Debug)]
pub(super) struct Shortfall {
    /// The queues for which the publisher waits or is refused.
    pub(super) full: Vec<usize>,
    /// The queues that drop the message, and why.
    pub(super) dropping: Vec<usize>,
    pub(super) shortage: Shortage,
    /// A queue within its limit has no memory for the message, and must not drop it.
    lacks_memory: bool,
    /// A disk is at its reserve. Nearly every queue is full then, but none is the cause.
    is_at_reserve: bool,
}

impl Shortfall {
    /// `None` while no queue can lack space.
    #[inline]
    pub(super) fn of(node: &ServerContext, message: &Message, matches: &Matches) -> Option<Self> {
        let mut queues = stored_queues(message, matches).peekable();
        let room = queues.peek().and_then(|_| node.short_room())?;
        let is_from_client = message.publisher().is_some();
        let is_acknowledged = is_from_client && message.qos != QoS::AtMostOnce;
        let mut found = Self {
            full: Vec::new(),
            dropping: Vec::new(),
            shortage: Shortage::Memory,
            lacks_memory: false,
            is_at_reserve: room.disk.is_some_and(|it| it.left_bytes == 0),
        };
        let mut without_memory = Vec::new();
        for index in queues {
            let owner = owner_at(matches, index)?;
            match node.lack_of_space(&room, &owner, is_from_client) {
                None => {}
                Some(NoSpace::Full(_)) if is_acknowledged => found.full.push(index),
                Some(NoSpace::Full(shortage) | NoSpace::Drops(shortage)) => {
                    found.dropping.push(index);
                    found.shortage = shortage;
                }
                Some(NoSpace::NoMemory(Activity::Connected)) if is_acknowledged => {
                    found.lacks_memory = true;
                }
                Some(NoSpace::NoMemory(_)) => without_memory.push(index),
            }
        }
        // A message that only those queues want is refused, which loses nothing. Idle queues alone
        // refuse none.
        let is_wanted = without_memory.len() < matches.clients.len() + matches.groups.len()
            || room.has_memory(Activity::Away);
        found.lacks_memory |= is_acknowledged
            && !without_memory.is_empty()
            && (!is_wanted || node.resources().reject_when_full);
        found.dropping.extend(without_memory);
        found.dropping.sort_unstable();
        Some(found)
    }

    /// Why no receiver gets the message now, if that is so.
    pub(super) fn refusal(
        &self,
        message: &Message,
        matches: &Matches,
        request: Request<'_>,
    ) -> Option<AdmissionRefusal> {
        // A connector repeats a refused message, which the others would get each time.
        let others_get_it = request.can_reject
            && !message
                .publisher()
                .is_some_and(|it| consumer::is_internal(it))
            && message.qos == QoS::AtLeastOnce
            && self.full.len() < matches.clients.len() + matches.groups.len();
        if !self.full.is_empty() && self.is_at_reserve {
            Some(AdmissionRefusal::DiskReserve)
        } else if !self.full.is_empty() && !others_get_it {
            Some(AdmissionRefusal::QueueFull)
        } else {
            self.lacks_memory.then_some(AdmissionRefusal::QueueMemory)
        }
    }
}

/// The indexes of the receivers that store a message.
pub(super) fn stored_queues(message: &Message, matches: &Matches) -> impl Iterator<Item = usize> {
    let sessions = (0..)
        .zip(&matches.clients)
        .filter(|(_, found)| is_stored_for(message, found))
        .map(|(index, _)| index);
    let groups = (matches.clients.len()..)
        .zip(&matches.groups)
        .filter(|(_, found)| message.qos.min(found.qos) != QoS::AtMostOnce)
        .map(|(index, _)| index);
    sessions.chain(groups)
}

fn owner_at(matches: &Matches, index: usize) -> Option<QueueOwner> {
    Some(match matches.clients.get(index) {
        Some(found) => QueueOwner::Session(found.route.client.clone()),
        None => {
            let found = matches.groups.get(index - matches.clients.len())?;
            QueueOwner::Group(found.group.clone())
        }
    })
}

/// The first receiver whose queue is at its limit, and has the strategy `reject`.
pub(super) fn rejecting(
    node: &ServerContext,
    message: &Message,
    matches: &Matches,
) -> Option<usize> {
    let rejects = |index: usize| match matches.clients.get(index) {
        Some(found) => node.read(ShardId(found.route.shard), |state: &State| {
            state.would_reject(&found.route.client, message)
        }),
        None => {
            let group = &matches.groups.get(index - matches.clients.len())?.group;
            node.read(node.shard_of_group(group), |state: &State| {
                state.group_would_reject(group, message)
            })
        }
    };
    stored_queues(message, matches).find(|index| rejects(*index) == Some(true))
}

/// Makes a publisher wait in place of a refusal, or returns `None`. `full` is a receiver that is
/// the cause.
pub(super) fn wait(
    node: &ServerContext,
    (message, matches): (&Message, &Matches),
    request: Request<'_>,
    (refusal, full): (AdmissionRefusal, Option<usize>),
) -> Option<Admission<'static>> {
    let offer = request.offer.filter(|_| message.qos != QoS::AtMostOnce)?;
    let cause = refusal.cause()?;
    // Nodes that have spare memory will never have more for this payload.
    if cause == QuotaCause::Memory
        && is_uploaded(message.memory_bytes())
        && node.memory_admission().all_have_spare_memory()
    {
        return None;
    }
    let mono_ms = clock::now().mono_ms;
    let is_paced = full.is_some_and(|index| is_paced_by(node, matches, index, mono_ms));
    if request.can_reject && !is_paced {
        return None;
    }
    let tenant = tenant::of_publisher(message);
    let owner = full.and_then(|index| owner_at(matches, index));
    if !is_paced {
        crate::warn_limited!(
            WAITING,
            cause = cause.text(),
            queue = ?owner.as_ref().map(name_of),
            "MQTT 3 publishers wait for room; `troupemq queues` lists the largest queues"
        );
    }
    let is_visible = |owner: &&QueueOwner| match owner {
        QueueOwner::Session(client) => tenant::of_key(client) == tenant,
        // The members of a shared subscription can belong to any tenant.
        QueueOwner::Group(_) | QueueOwner::Backlog(_) => !node.has_tenants(),
    };
    let queue = owner.as_ref().filter(is_visible).map(name_of);
    let tenant = tenant.map(Box::from);
    let key = owner.map_or(Cause::Limit { tenant }, Cause::Queue);
    let waits = &node.limits.room_waits;
    Some(Admission::WaitForRoom(RoomWait {
        wait: waits.wait(key, offer.has_turn, mono_ms),
        is_paced,
        cause,
        queue,
    }))
}

/// Whether a receiver is the only one, has an unlimited queue, and acknowledges. With a limit, that
/// is for backpressure to decide.
fn is_paced_by(node: &ServerContext, matches: &Matches, index: usize, mono_ms: u64) -> bool {
    let is_alone = matches.by_client().take(2).count() + matches.groups.len() == 1;
    let receiver = Watched::at(node, matches, index)
        .map(|(receiver, _)| receiver)
        .filter(|it| is_alone && it.is_connected(node) && it.is_unlimited(node));
    receiver.is_some_and(|receiver| {
        let position = probe::stored(node, &receiver).unwrap_or_default().position;
        (node.limits.room_waits).is_acknowledging(receiver.owner(), position, mono_ms)
    })
}

/// The name under which `troupemq queues` lists a queue.
fn name_of(owner: &QueueOwner) -> ByteString {
    match owner {
        QueueOwner::Session(client) => {
            consumer::name_of(client).map_or_else(|| client.clone(), ByteString::from)
        }
        QueueOwner::Group(group) => group.full(),
        QueueOwner::Backlog(number) => format!("backlog {number}").into(),
    }
}
