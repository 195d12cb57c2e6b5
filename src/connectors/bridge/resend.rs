//! Sends the local retained messages again on each connection, one page at a time.
//!
//! The queue carries changes of the same topics meanwhile. So that no older value follows a newer
//! one, a page is read only when the store has the messages that were sent, waits for the messages
//! that were queued by then, and loses each topic for which the queue sends a later message first.

use std::collections::{HashSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytestring::ByteString;
use tokio::time::{Instant, timeout};
use troupemq_core::replica::{ShardId, consumer};
use troupemq_mqtt::Message;
use troupemq_server::actor::mailbox::clock;
use troupemq_server::consumer::{Cause, Item, LeftOut, Verdict, source_of};
use troupemq_server::internal_client::InternalClient;

use super::settings::Bridge;
use super::topics::Route;

const PAGE_MESSAGES: usize = 500;
const PAGE_BYTES: usize = 4 << 20;
/// The messages of one read of the store, and the most reads for one page.
const READ_MESSAGES: usize = 20;
const READS_MAX: usize = 1_000;
/// The longest time for which reading a page delays the queue. It waits for the other nodes.
const READ_WAIT: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_secs(3);
/// A message is left out after it has failed alone this often.
const ATTEMPTS: u32 = 3;
/// The remaining messages are left out after this many lost connections.
const BREAKS_MAX: u32 = 100;
/// A timeout delays the queue, so it counts as this many lost connections.
const TIMEOUT_BREAKS: u32 = 10;

/// This node's replicas of the retained messages and of the bridge's queue.
pub(super) struct Source {
    client: InternalClient,
    bridge: Arc<Bridge>,
    name: String,
    queue: ByteString,
}

/// Where the next page begins.
#[derive(Debug, Clone, Default)]
struct Cursor {
    route: usize,
    shard: u16,
    after: Option<ByteString>,
}

struct Page {
    messages: VecDeque<Arc<Message>>,
    concurrent: Range<u64>,
    next: Cursor,
}

impl Source {
    pub(crate) fn new(client: InternalClient, bridge: Arc<Bridge>) -> Self {
        let name = bridge.connector_name();
        Self {
            client,
            bridge,
            queue: consumer::client_id(&name),
            name,
        }
    }

    /// The first queued position after `after`.
    pub(crate) fn next_queued(&self, after: u64) -> Option<u64> {
        let node = self.client.node();
        let read = node.cluster()?.read(node.shard_of(&self.queue), |state| {
            state.read_queue(&self.queue, after, 1)
        })?;
        read.found.first().map(|found| found.seq)
    }

    /// The position that the next queued message gets.
    fn queue_end(&self) -> Option<u64> {
        let node = self.client.node();
        node.cluster()?.read(node.shard_of(&self.queue), |state| {
            Some(state.stored_session(&self.queue)?.queue_head.next_seq)
        })?
    }

    /// Leaves out what the bridge has brought in, and what was published since `opened_ms`.
    async fn page(&self, mut next: Cursor, opened_ms: u64) -> Option<Page> {
        let start = self.queue_end()?;
        self.client.wait_for_retained().await;
        let node = self.client.node();
        let routes = &self.bridge.outbound;
        let cluster = node.cluster()?;
        let now_ms = clock::wall_ms();
        let mut messages = VecDeque::new();
        let mut bytes = 0;
        for _ in 0..READS_MAX {
            let has_room = messages.len() < PAGE_MESSAGES && bytes < PAGE_BYTES;
            let Some(route) = routes.get(next.route).filter(|_| has_room) else {
                break;
            };
            let range = cluster.read(ShardId(next.shard), |state| {
                state
                    .search_retained(&route.filter, next.after.as_deref(), READ_MESSAGES, now_ms)
                    .0
            })?;
            for message in range.messages {
                if Route::find(routes, &message.topic)
                    .is_some_and(|first| std::ptr::eq(first, route))
                    && source_of(&message) != Some(self.name.as_str())
                    && !(opened_ms..=now_ms).contains(&message.received_at_ms)
                {
                    bytes += message.memory_bytes();
                    messages.push_back(message);
                }
            }
            next = match range.through {
                Some(topic) => Cursor {
                    after: Some(topic),
                    ..next
                },
                None if next.shard + 1 < cluster.shards() => Cursor {
                    route: next.route,
                    shard: next.shard + 1,
                    after: None,
                },
                None => Cursor {
                    route: next.route + 1,
                    shard: 0,
                    after: None,
                },
            };
        }
        if !messages.is_empty() {
            // The store can have a message before the queue has it.
            self.client.wait_for_retained().await;
        }
        Some(Page {
            messages,
            concurrent: start..self.queue_end()?,
            next,
        })
    }
}

/// One pass over the retained messages.
pub(super) struct Resend {
    next: Cursor,
    page: VecDeque<Arc<Message>>,
    /// The positions that the queue gave out while the page was read.
    concurrent: Range<u64>,
    batch_len: usize,
    /// The end of the queue and the time of the connection when the first page was read.
    began: Option<(u64, u64)>,
    failures_alone: u32,
    breaks: u32,
    /// The last connection ended during a batch.
    has_broken: bool,
    /// No message is known to have ended that connection, so the remote broker may have restarted.
    must_start_again: bool,
    paused_until: Option<Instant>,
}

impl Resend {
    pub(crate) fn new() -> Self {
        Self {
            next: Cursor::default(),
            page: VecDeque::new(),
            concurrent: 0..0,
            batch_len: PAGE_MESSAGES,
            began: None,
            failures_alone: 0,
            breaks: 0,
            has_broken: false,
            must_start_again: false,
            paused_until: None,
        }
    }

    /// Starts again after an attempt to connect. The pass continues if one of its messages may have
    /// ended the last connection, because it would otherwise never get past that message.
    pub(crate) fn reconnected(&mut self, is_connected: bool) {
        if !(std::mem::take(&mut self.has_broken) && is_connected) {
            *self = Self::new();
        }
    }

    /// Whether this pass reads the topic of a retained message from before the connection after it
    /// was stored.
    pub(crate) fn covers(&self, item: &Item) -> bool {
        self.began.is_none_or(|(end, opened_ms)| {
            item.id.position < end && item.message.received_at_ms < opened_ms
        })
    }

    /// Takes the topics out of the page for which the queue is about to send a later message.
    pub(crate) fn supersede(&mut self, batch: &[Item]) {
        if self.page.is_empty() {
            return;
        }
        let later = batch
            .iter()
            .filter(|item| item.message.retain && item.id.position >= self.concurrent.start);
        let topics: HashSet<&str> = later.map(|item| &*item.message.topic).collect();
        self.page
            .retain(|message| !topics.contains(&*message.topic));
    }

    /// The messages to send now, which may be none. `None` if the pass is complete or must wait.
    pub(crate) async fn next_batch(
        &mut self,
        source: &Source,
        opened_ms: u64,
        written_through: u64,
    ) -> Option<Vec<Arc<Message>>> {
        if self
            .paused_until
            .is_some_and(|until| Instant::now() < until)
        {
            return None;
        }
        if self.page.is_empty() {
            if std::mem::take(&mut self.must_start_again) {
                self.next = Cursor::default();
            }
            if self.next.route >= source.bridge.outbound.len() {
                return None;
            }
            let Ok(Some(page)) = timeout(
                READ_WAIT,
                Box::pin(source.page(self.next.clone(), opened_ms)),
            )
            .await
            else {
                self.paused_until = Some(Instant::now() + PAUSE);
                return None;
            };
            self.began.get_or_insert((page.concurrent.start, opened_ms));
            self.page = page.messages;
            self.concurrent = page.concurrent;
            self.next = page.next;
        }
        let must_wait = source
            .next_queued(written_through)
            .is_some_and(|position| position < self.concurrent.end);
        (!must_wait).then(|| self.page.iter().take(self.batch_len).cloned().collect())
    }

    /// Applies the result of the last batch, and returns a reason and a text for each message that
    /// is left out.
    pub(crate) fn record(
        &mut self,
        verdicts: &[Verdict],
        failure: Option<&(Cause, String)>,
        has_ended: bool,
    ) -> Vec<(LeftOut, String)> {
        let cause = failure
            .map(|(cause, _)| *cause)
            .filter(|cause| !matches!(cause, Cause::Outage | Cause::Slow));
        if let ([Verdict::Retry], Some(_)) = (verdicts, cause) {
            self.failures_alone += 1;
        } else {
            self.failures_alone = 0;
        }
        let is_given_up = self.failures_alone >= ATTEMPTS;
        let mut left_out = Vec::new();
        let mut verdicts = verdicts.iter();
        self.page.retain(|message| {
            let (reason, detail) = match verdicts.next() {
                Some(Verdict::Done) => return false,
                Some(Verdict::Rejected { reason, detail }) => {
                    (LeftOut::of_rejection(*reason), detail.as_str())
                }
                Some(Verdict::Retry) if is_given_up => (
                    LeftOut::Refused,
                    failure.map_or("", |(_, text)| text.as_str()),
                ),
                Some(Verdict::Retry) | None => return true,
            };
            left_out.push((
                reason,
                format!(
                    "a retained message is not sent again: {detail} (topic {:?})",
                    message.topic
                ),
            ));
            false
        });
        self.batch_len = if failure.is_some() {
            1
        } else {
            (self.batch_len * 2).min(PAGE_MESSAGES)
        };
        if is_given_up {
            self.failures_alone = 0;
        }
        self.has_broken = has_ended && cause.is_some();
        if self.has_broken {
            self.must_start_again = left_out.is_empty();
            self.breaks += if cause == Some(Cause::TimedOut) {
                TIMEOUT_BREAKS
            } else {
                1
            };
        } else if failure.is_some() {
            self.paused_until = Some(Instant::now() + PAUSE);
        }
        if self.has_broken && self.breaks >= BREAKS_MAX {
            self.page = VecDeque::new();
            self.next.route = usize::MAX;
            self.must_start_again = false;
            let text = "the remaining retained messages are not sent again, because they keep ending the connection; \
                        check the remote broker's log";
            left_out.push((LeftOut::Refused, text.to_owned()));
        }
        left_out
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use troupemq_mqtt::{Origin, QoS};
    use troupemq_server::consumer::{DeliveryId, new_message};

    use super::*;

    fn retained(topic: &str) -> Arc<Message> {
        Arc::new(Message {
            retain: true,
            ..new_message(topic, Bytes::new(), QoS::AtLeastOnce, Origin::Extension)
        })
    }

    fn resend(topics: &[&str]) -> Resend {
        Resend {
            page: topics.iter().map(|topic| retained(topic)).collect(),
            concurrent: 5..7,
            ..Resend::new()
        }
    }

    fn topics(resend: &Resend) -> Vec<&str> {
        resend.page.iter().map(|message| &*message.topic).collect()
    }

    #[test]
    fn a_message_that_was_queued_since_the_page_was_read_replaces_the_retained_one() {
        let mut resend = resend(&["a", "b", "c"]);
        let item = |position, topic| Item {
            id: DeliveryId {
                queue: "q".into(),
                position,
            },
            message: retained(topic),
        };
        resend.supersede(&[item(4, "a"), item(5, "b")]);
        assert_eq!(topics(&resend), ["a", "c"]);
    }

    #[test]
    fn a_pass_covers_only_the_messages_from_before_its_first_page() {
        let item = |position, received_at_ms| Item {
            id: DeliveryId {
                queue: "q".into(),
                position,
            },
            message: Arc::new(Message {
                received_at_ms,
                ..Message::clone(&retained("a"))
            }),
        };
        let items = [item(4, 99), item(5, 99), item(4, 100)];
        let begun = Resend {
            began: Some((5, 100)),
            ..Resend::new()
        };
        assert!(items.iter().all(|item| Resend::new().covers(item)));
        assert_eq!(items.map(|item| begun.covers(&item)), [true, false, false]);
    }

    #[test]
    fn a_retained_message_that_ends_the_connection_is_left_out_alone() {
        let mut resend = resend(&["a", "b", "c"]);
        let closed = (Cause::Unclear, "closed".to_owned());
        assert!(
            resend
                .record(
                    &[Verdict::Done, Verdict::Retry, Verdict::Retry],
                    Some(&closed),
                    true
                )
                .is_empty()
        );
        for attempt in 1..=ATTEMPTS {
            resend.reconnected(true);
            assert_eq!(
                (topics(&resend), resend.batch_len, resend.must_start_again),
                (vec!["b", "c"], 1, true)
            );
            assert_eq!(
                resend.record(&[Verdict::Retry], Some(&closed), true).len(),
                usize::from(attempt == ATTEMPTS)
            );
        }
        resend.reconnected(true);
        assert_eq!(
            (topics(&resend), resend.must_start_again),
            (vec!["c"], false)
        );
        resend.reconnected(true);
        assert!(
            resend.page.is_empty(),
            "another connection starts another pass"
        );
    }
}
