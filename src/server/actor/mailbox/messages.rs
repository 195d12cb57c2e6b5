//! The messages that actors post to each other, and their mailboxes.
//!
//! They are defined below `ServerContext`, so that it can hold the mailboxes without depending on
//! the actors.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bytestring::ByteString;
use smallvec::SmallVec;
use tokio::sync::oneshot;

use crate::mqtt::{Delivery, Message, QoS, ReasonCode, SubscriptionIds};
use crate::replica::{ConnectionRef, ShardId};
use crate::signal::ConnectionFacts;

use super::inbox::{InboxPressure, Mailbox};

/// What a client is told by its hub and its queue.
#[derive(Debug)]
pub enum ClientItem {
    Deliver(Box<Delivery>),
    /// PUBREC of this entry was stored on an earlier connection.
    ResumeRelease {
        seq: u64,
    },
    Close {
        reason_code: ReasonCode,
        tell_shard: bool,
    },
    /// The client is kept out from now on.
    Banned {
        reason: String,
    },
    /// Go when what the client sent so far is answered: the node stops, drains or has too many clients.
    Leave,
    /// Read what the client sent, then drop `done`: another connection is to take over.
    Settle {
        done: oneshot::Sender<()>,
    },
    Timeout,
    /// It may be read again.
    Read,
    /// It is not read, but for a little: it may say that it is there.
    Sip,
    /// The last of what the queue handed out at once: it may hand out more.
    HandMore,
}

/// The identity of a registered connection.
#[derive(Debug, Clone)]
pub struct Identity {
    pub shard: ShardId,
    pub persistent: bool,
    /// The session ends with the connection, and there is no Will.
    pub leaves_nothing: bool,
    pub facts: Arc<ConnectionFacts>,
}

impl Identity {
    /// The client id.
    pub fn client(&self) -> &ByteString {
        &self.facts.client_id
    }
}

pub type ClientMailbox = Mailbox<ClientItem>;

/// The way to a hub.
pub struct HubMailbox {
    pub(crate) mail: Mailbox<HubItem>,
    pub(crate) crowding: Arc<InboxPressure>,
}

impl HubMailbox {
    pub fn post(&self, item: HubItem) {
        self.crowding.post(&self.mail, item);
    }

    /// Items waiting.
    pub fn pending(&self) -> usize {
        self.mail.len()
    }
}

/// One local receiver of a fan-out.
#[derive(Debug, Clone)]
pub struct LocalTarget {
    pub connection: u64,
    pub qos: QoS,
    pub retain: bool,
    pub subscription_ids: SubscriptionIds,
}

/// The receivers of a message on one arbiter; most messages have one.
pub type LocalTargets = SmallVec<[LocalTarget; 1]>;

/// The receiver by which a message is counted in transit: one stands for all of its arbiter.
pub(crate) fn counted_receiver(targets: &[LocalTarget]) -> Option<u64> {
    targets.iter().find(|target| target.qos != QoS::AtMostOnce).map(|target| target.connection)
}

/// What a hub is handed.
#[derive(Debug)]
pub enum HubItem {
    /// One message for several connections of this arbiter, counted in `Node::transit`.
    Publish { message: Arc<Message>, targets: LocalTargets },
    /// `seen` is dropped when the connection's queue has seen all that was posted before.
    Barrier { connection: u64, seen: oneshot::Sender<()> },
    /// One delivery for one connection, through its queue.
    Enqueue { connection: u64, delivery: Box<Delivery> },
    /// An entry of a shared subscription, straight to the connection that was chosen.
    Dispatch { connection: u64, delivery: Box<Delivery> },
    /// The connection's replicated queue has new entries.
    Queued { connection: u64 },
    /// The shard's replica was replaced: connections of it that are not their sessions' any more are closed, the others look at their queues.
    Reconcile { shard: ShardId },
    /// The connection is to be taken over: it reads what its client sent, then drops `done`.
    Settle { connection: u64, done: oneshot::Sender<()> },
    /// The shard ended the connection.
    Close { connection: u64, reason_code: ReasonCode },
    /// The connection's client is kept out from now on.
    Banned { connection: u64, reason: String },
    /// Every connection is to be closed: the incarnation is lost, or there is no time left for more than a word.
    CloseAll { reason_code: ReasonCode, tell_shard: bool },
    /// Some connections are to leave: the node stops, drains or has too many. `told` counts them, up to `max`.
    PartWith { count: usize, registered: bool, told: Arc<AtomicU64>, max: u64 },
}

/// What a registered connection's queue starts with.
#[derive(Debug, Clone)]
pub struct Grant {
    pub facts: Arc<ConnectionFacts>,
    pub connection: ConnectionRef,
    pub shard: ShardId,
    /// The session's replicated queue may hold messages: it is persistent, or was until this connection resumed it.
    pub may_have_entries: bool,
    /// Messages of QoS above 0 that may be in flight.
    pub window: u16,
}

impl Grant {
    pub fn client(&self) -> &ByteString {
        &self.facts.client_id
    }
}

pub type ConsumerMailbox = Mailbox<ConsumerItem>;

/// What a taker is told.
#[derive(Debug, Clone, Copy)]
pub enum ConsumerItem {
    /// Some outbox has new events.
    Look,
    Leads(bool),
}

pub type GroupMailbox = Mailbox<GroupItem>;

/// What a shared subscription's actor is told.
#[derive(Debug)]
pub enum GroupItem {
    /// The queue, the members or the leadership changed.
    Look,
    /// Members are done with entries.
    Done(Vec<u64>),
    /// A member has as much as it takes.
    Refused {
        seq: u64,
        member: (u64, u64, u64),
    },
    Stop,
}
