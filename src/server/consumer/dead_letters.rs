//! Moves the messages that the external system refuses to the connector's dead letters.
//!
//! The dead letters are the queue of a second consumer, which has no filters. So replication,
//! backups, expiry and tenants' shares treat them like any queue, at any cluster version. A message
//! is first copied and then dropped from its queue, and a move that is repeated finds its copy.
//! While the dead letters are full, no move begins.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::future::join_all;
use tokio::sync::watch;
use tokio::time::sleep;

use super::aside::Aside;
use super::durable;
use super::finished::{Finished, publishable};
use super::reader::Reader;
use super::runner::{Interruption, RESUBMIT_PAUSE, Runner};
use super::sink::{DeliveryId, Item};
use crate::mqtt::{Message, QoS, SubscriptionIds};
use crate::replica::backup::{Restore, Step};
use crate::replica::consumer::{self, ConsumerAction, Declaration};
use crate::replica::session::QueueEntry;
use crate::replica::{Command, Outcome};
use crate::signal::DropReason;

/// Follows the connector's name in that of the second consumer. It is part of the data format.
const SUFFIX: &str = " (dead letters)";
/// The last two user properties of a dead letter. They are part of the data format.
const PROPERTIES: [&str; 2] = ["troupemq-delivery-id", "troupemq-drop-detail"];
const MOVE_MESSAGES_MAX: usize = 500;
const MOVE_BYTES_MAX: u64 = 4 << 20;
/// Dead letters stay until an operator acts, so they get only this part of a limit in bytes.
const BYTES_PART: u64 = 4;

/// The name of the consumer that holds a connector's dead letters.
pub fn dead_letter_queue(connector: &str) -> String {
    format!("{connector}{SUFFIX}")
}

/// The inverse of [`dead_letter_queue`].
pub fn connector_of(queue: &str) -> Option<&str> {
    queue.strip_suffix(SUFFIX)
}

/// A refused message that is still in the connector's queue.
#[derive(Clone)]
struct Letter {
    id: DeliveryId,
    stored: Arc<Message>,
    reason: DropReason,
    detail: String,
}

impl Letter {
    fn bytes(&self) -> u64 {
        self.stored.size_bytes() as u64
    }
}

fn stored_form(item: &Item, detail: &str) -> Arc<Message> {
    let mut message = Message::clone(&item.message);
    let values = [item.id.to_string(), publishable(detail)];
    let added = PROPERTIES.into_iter().zip(values);
    message
        .user_properties
        .extend(added.map(|(name, value)| (name.into(), value.into())));
    Arc::new(message)
}

/// The item from which a dead letter was made.
pub(super) fn original(letter: &Message) -> Option<Item> {
    let (own, [(_, id), _]) = letter.user_properties.split_last_chunk::<2>()?;
    let (queue, position) = id.rsplit_once('/')?;
    Some(Item {
        id: DeliveryId {
            queue: queue.into(),
            position: position.parse().ok()?,
        },
        message: Arc::new(Message {
            user_properties: own.to_vec(),
            ..letter.clone()
        }),
    })
}

/// Unlike `Enqueue`, this creates a queue that was removed meanwhile, and takes a large message
/// without a matching filter.
fn append(queue: &str, message: &Arc<Message>) -> Command {
    let entry = QueueEntry {
        seq: 0,
        qos: QoS::AtLeastOnce,
        retain: message.retain,
        retained_origin: false,
        subscription_ids: SubscriptionIds::new(),
        message: Some(Arc::clone(message)),
        routing_ns: None,
    };
    Command::Restore(Box::new(Restore {
        queue_limit: u32::MAX,
        discard_oldest: false,
        steps: vec![Step::Entry {
            client: consumer::client_id(queue),
            entry,
            was_sent: false,
        }],
    }))
}

/// How many messages of these sizes one move takes.
fn one_move(sizes: impl Iterator<Item = u64>) -> usize {
    let mut bytes = 0;
    let fits = |size: &u64| {
        bytes += size;
        bytes == *size || bytes <= MOVE_BYTES_MAX
    };
    sizes.take(MOVE_MESSAGES_MAX).take_while(fits).count()
}

fn next_move(letters: &VecDeque<Letter>) -> usize {
    one_move(letters.iter().map(Letter::bytes))
}

/// The messages whose move has not ended. Other messages are written meanwhile.
#[derive(Default)]
pub(super) struct Moves {
    letters: watch::Sender<VecDeque<Letter>>,
    bytes: AtomicU64,
}

impl Moves {
    fn push(&self, letter: Letter) {
        self.bytes.fetch_add(letter.bytes(), Ordering::Relaxed);
        self.letters.send_modify(|all| all.push_back(letter));
    }

    /// Removes the result of [`Self::next`].
    fn end(&self, moved: &[Letter]) {
        let bytes = moved.iter().map(Letter::bytes).sum();
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.letters
            .send_modify(|all| drop(all.drain(..moved.len())));
    }

    pub(super) async fn wait_for_room(&self) {
        self.until(|letters| next_move(letters) == letters.len())
            .await;
    }

    pub(super) async fn wait_for_all(&self) {
        self.until(VecDeque::is_empty).await;
    }

    async fn until(&self, condition: fn(&VecDeque<Letter>) -> bool) {
        _ = self.letters.subscribe().wait_for(condition).await;
    }

    async fn next(&self) -> Vec<Letter> {
        self.until(|letters| !letters.is_empty()).await;
        let letters = self.letters.borrow();
        letters.range(..next_move(&letters)).cloned().collect()
    }
}

impl Runner<'_> {
    /// Returns false if the message does not fit. A move under way can count twice, which only
    /// delays this one. Empty dead letters take a message of any size, or it would stay for ever.
    pub(super) fn begin_move(&self, item: &Item, reason: DropReason, detail: &str) -> bool {
        let letter = Letter {
            id: item.id.clone(),
            stored: stored_form(item, detail),
            reason,
            detail: detail.to_owned(),
        };
        let held = durable::read(self.cluster, &dead_letter_queue(&self.spec.name));
        let (messages, bytes) = held.map_or((0, 0), |held| (held.messages, held.bytes));
        let messages = messages + self.moves.letters.borrow().len();
        let bytes = bytes + self.moves.bytes.load(Ordering::Relaxed) + letter.bytes();
        let stored_max = self.node.resources().stored_max_bytes.unwrap_or(u64::MAX);
        let bytes_max = self.limits.bytes_max.min(stored_max) / BYTES_PART;
        let fits =
            messages == 0 || (messages < self.limits.messages_max as usize && bytes <= bytes_max);
        if fits {
            self.moves.push(letter);
        }
        fits
    }

    /// Returns only if the connector's queue was removed.
    pub(super) async fn move_dead_letters(&self, epoch: u64) -> Result<(), Interruption> {
        let queue = dead_letter_queue(&self.spec.name);
        let mut known = None;
        loop {
            let letters = self.moves.next().await;
            loop {
                if known.is_none() {
                    known = self.open_dead_letters(&queue).await;
                }
                if let Some(known) = &known
                    && self.copy(&queue, &letters, known).await
                {
                    break;
                }
                known = None;
                sleep(RESUBMIT_PAUSE).await;
            }
            let mut steps = Finished::default();
            for letter in &letters {
                steps.refuse(letter.id.position, letter.reason, &letter.detail);
            }
            self.all_applied(self.submit_steps(epoch, steps)).await?;
            self.moves.end(&letters);
        }
    }

    /// Creates the queue if it is missing, and waits until all nodes have its earlier changes.
    /// `begin_move` applies the limits, because a command's outcome does not show a full queue.
    async fn declare_dead_letters(&self, queue: &str) -> Option<Outcome> {
        let action = ConsumerAction::Declare(Declaration {
            filters: Vec::new(),
            no_local: false,
            messages_max: u32::MAX,
            bytes_max: u64::MAX,
            discard_oldest: false,
        });
        durable::submit(self.cluster, queue, action).await.ok()
    }

    /// Prepares the queue, and returns the messages that an interrupted move may have copied.
    async fn open_dead_letters(&self, queue: &str) -> Option<HashSet<DeliveryId>> {
        self.declare_dead_letters(queue).await?;
        if !durable::set_expiry(self.cluster, queue, self.spec.keep_expired).await {
            return None;
        }
        let shard = durable::shard_of(self.cluster, queue);
        let after = self.cluster.read(shard, |state| {
            let slots = &state
                .stored_session(&consumer::client_id(queue))?
                .queue
                .entries;
            let newest = one_move(slots.iter().rev().map(|slot| slot.bytes()));
            Some(slots.iter().nth_back(newest).map_or(0, |slot| slot.seq()))
        })??;
        let mut reader = self.read_dead_letters(after);
        let mut ids = HashSet::new();
        loop {
            reader.fill(&Aside::default()).await;
            let read = reader.take(reader.items().len());
            if read.is_empty() {
                return Some(ids);
            }
            ids.extend(read.iter().filter_map(|it| Some(original(&it.message)?.id)));
        }
    }

    pub(super) fn read_dead_letters(&self, after: u64) -> Reader<'_> {
        let mut spec = self.spec.clone();
        spec.name = dead_letter_queue(&spec.name);
        Reader::new(self.node, self.cluster, &spec, 0).starting_after(after)
    }

    /// Returns false if a copy may be missing.
    async fn copy(&self, queue: &str, letters: &[Letter], known: &HashSet<DeliveryId>) -> bool {
        if durable::read(self.cluster, queue).is_none() {
            return false;
        }
        let shard = durable::shard_of(self.cluster, queue);
        let mut copies = Vec::new();
        for letter in letters.iter().filter(|it| !known.contains(&it.id)) {
            let command = append(queue, &letter.stored);
            copies.push(self.cluster.submit_everywhere(shard, command));
        }
        // The two queues can be in different shards, and a backup on any node must find one copy.
        let outcomes = join_all(copies).await;
        outcomes.iter().all(|it| matches!(it, Ok(Outcome::Done)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consumer::{new_message, origin};

    #[test]
    fn a_dead_letter_keeps_its_format_and_yields_the_original() {
        let mut message = new_message("t", bytes::Bytes::new(), QoS::AtMostOnce, origin("c"));
        message.user_properties = vec![("troupemq-delivery-id".into(), "own/1".into())];
        let item = Item {
            id: DeliveryId {
                queue: "cluster/kafka/out/5".into(),
                position: 7,
            },
            message: Arc::new(message),
        };
        let stored = stored_form(&item, "too\nlarge");
        let added = stored.user_properties[1..].iter();
        assert_eq!(
            added.map(|(k, v)| format!("{k}={v}")).collect::<Vec<_>>(),
            [
                "troupemq-delivery-id=cluster/kafka/out/5/7",
                "troupemq-drop-detail=too large"
            ]
        );
        assert_eq!(dead_letter_queue("kafka/out"), "kafka/out (dead letters)");
        let found = original(&stored).unwrap();
        assert_eq!((found.id, found.message), (item.id, item.message));
    }
}
