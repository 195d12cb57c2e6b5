//! Feeds the store and queue subscriptions of one connection.
//!
//! Each subscription has a task that takes messages from its channel while the subscription has
//! room. A queue message is *leased* until its PUBACK, its timeout or the end of the connection.
//! The PUBACK of a stored event advances the position of a persistent session.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::future::ready;
use std::rc::Rc;
use std::time::Duration;

use bytestring::ByteString;
use futures_util::future::join_all;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::task::AbortOnDropHandle;
use troupemq_mqtt::{PatternSource, ReasonCode};
use troupemq_server::actor::mailbox::patterns::{Answer, Finish};
use troupemq_session::kubemq::{Pattern, Subscribed, marker};
use troupemq_telemetry::{RateLimited, warn_limited};

use super::audit::AuditEvent;
use super::connection::{Session, code_of};
use super::leases::Leases;
use super::message_of;
use super::metrics::{MqttMetrics, Operation, Status};
use super::prefetch::Prefetch;
use crate::patterns::channels::{ChannelError, Content};
use crate::patterns::queue::{Receive, Settlement, Transaction};
use crate::patterns::store::{EventId, Progress};

/// A subscription takes no more messages while this many bytes are unfinished.
const WINDOW_BYTES: usize = 1024 * 1024;
/// The longest wait of one receive from a queue.
const RECEIVE_WAIT_S: u32 = 60;
/// After a timeout, or a message that is too large for the client, the subscription pauses for this
/// long, so that another consumer gets the message.
const YIELD_PAUSE: Duration = Duration::from_millis(500);
/// The pause after a receive has failed.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// How often the grace period looks for other consumers.
const GRACE_POLL: Duration = Duration::from_millis(500);
/// A connection with messages of more queues gets no grace period, which bounds the calls to other
/// nodes.
const GRACE_QUEUES_MAX: usize = 32;

static TIMED_OUT: RateLimited = RateLimited::new(Duration::from_secs(10));

/// The unfinished deliveries of one subscription.
struct Window {
    subscribed: Subscribed,
    messages: Cell<usize>,
    bytes: Cell<usize>,
    freed: Notify,
    must_yield: Notify,
    /// Has a second reference while the subscription waits in a receive.
    receiving: Rc<()>,
    /// Limits only a queue subscription.
    prefetch: RefCell<Prefetch>,
    /// For a store subscription of a persistent session.
    progress: RefCell<Option<Progress>>,
}

impl Window {
    fn track<R>(&self, change: impl FnOnce(&mut Progress) -> R) -> Option<R> {
        self.progress.borrow_mut().as_mut().map(change)
    }
}

/// A delivery that has not finished.
struct Unfinished {
    window: Rc<Window>,
    bytes: usize,
    /// `None` for a queue message.
    event: Option<EventId>,
}

struct Lease {
    /// Dropping the last reference returns whatever a failed settlement has left open.
    transaction: Rc<Transaction>,
    sequence: u64,
}

/// Counts a queue subscription under its group until it is dropped.
struct Counted<'a>(&'a MqttMetrics, String);

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.consumer_left(&self.1);
    }
}

pub(super) struct Feeds {
    session: Session,
    /// By the filter as written.
    tasks: RefCell<HashMap<ByteString, AbortOnDropHandle<()>>>,
    timer: RefCell<Option<AbortOnDropHandle<()>>>,
    last_token: Cell<u64>,
    unfinished: RefCell<HashMap<u64, Unfinished>>,
    leases: RefCell<Leases<Lease>>,
    leased: Notify,
}

/// Settles leases, with one command for each run of them in the same transaction.
fn settle(leases: &[(Lease, Settlement)]) {
    for run in leases.chunk_by(|(one, how), (next, same)| {
        Rc::ptr_eq(&one.transaction, &next.transaction) && how == same
    }) {
        if let [(first, how), ..] = run {
            drop(first.transaction.settle(
                Some(run.iter().map(|(lease, _)| lease.sequence).collect()),
                how.clone(),
            ));
        }
    }
}

impl Feeds {
    pub(super) fn new(session: Session) -> Rc<Self> {
        Rc::new(Self {
            leases: RefCell::new(Leases::new(
                session.front.operations.settings.queue_ack_timeout,
            )),
            session,
            tasks: RefCell::default(),
            timer: RefCell::default(),
            last_token: Cell::new(0),
            unfinished: RefCell::default(),
            leased: Notify::new(),
        })
    }

    /// Starts to feed a subscription, unless that is already done. The answer comes when it is in
    /// effect.
    pub(super) fn start(self: &Rc<Self>, subscribed: &Subscribed) -> Answer {
        if self.tasks.borrow().contains_key(&subscribed.written) {
            return Box::pin(ready(ReasonCode::Success));
        }
        let window = Rc::new(Window {
            subscribed: subscribed.clone(),
            messages: Cell::new(0),
            bytes: Cell::new(0),
            freed: Notify::new(),
            must_yield: Notify::new(),
            receiving: Rc::default(),
            prefetch: RefCell::new(Prefetch::new(
                self.session.front.operations.settings.queue_ack_timeout,
                Instant::now(),
            )),
            progress: RefCell::default(),
        });
        let (started, answer) = oneshot::channel();
        let task = if subscribed.pattern == Some(Pattern::Queues) {
            self.timer.borrow_mut().get_or_insert_with(|| {
                AbortOnDropHandle::new(actix_rt::spawn(Rc::clone(self).time_out_leases()))
            });
            actix_rt::spawn(Rc::clone(self).feed_queue(window, started))
        } else {
            actix_rt::spawn(Rc::clone(self).feed_store(window, started))
        };
        self.tasks
            .borrow_mut()
            .insert(subscribed.written.clone(), AbortOnDropHandle::new(task));
        // A subscription that has been removed again was in effect for no time.
        Box::pin(async { answer.await.unwrap_or(ReasonCode::Success) })
    }

    /// Stops feeding a subscription. The client can still acknowledge what it has received.
    pub(super) fn stop(&self, written: &str) {
        self.tasks.borrow_mut().remove(written);
    }

    /// Stops all tasks, and rejects the leased messages.
    pub(super) fn close(&self) {
        drop((self.tasks.take(), self.timer.take()));
        settle(
            &self
                .leases
                .borrow_mut()
                .take_all()
                .into_iter()
                .map(|lease| (lease, Settlement::Reject))
                .collect::<Vec<_>>(),
        );
    }

    pub(super) fn is_current(&self, token: u64) -> bool {
        let is_store = |unfinished: &Unfinished| unfinished.event.is_some();
        self.leases.borrow().contains(token)
            || self.unfinished.borrow().get(&token).is_some_and(is_store)
    }

    pub(super) fn finished(&self, deliveries: &[(PatternSource, Finish)]) {
        let mut unfinished = self.unfinished.borrow_mut();
        let mut leases = self.leases.borrow_mut();
        let mut settled = Vec::new();
        let mut advanced = Vec::new();
        let now = Instant::now();
        for (source, finish) in deliveries {
            let Some(Unfinished {
                window,
                bytes,
                event,
            }) = unfinished.remove(&source.token)
            else {
                continue;
            };
            window.messages.set(window.messages.get() - 1);
            window.bytes.set(window.bytes.get() - bytes);
            window.freed.notify_one();
            let (status, how) = match finish {
                Finish::Accepted => (Status::Success, Settlement::Ack),
                Finish::Rejected => (Status::Error, Settlement::Reject),
                Finish::TooLarge => {
                    window.must_yield.notify_one();
                    self.audit(
                        &window,
                        &"a message exceeds the client's Maximum Packet Size",
                    );
                    (Status::Error, Settlement::Reject)
                }
                Finish::Unsent => (Status::Dropped, Settlement::Release),
            };
            let is_acknowledged = matches!(finish, Finish::Accepted | Finish::Rejected);
            if is_acknowledged {
                leases.restart_after(source.token, now);
            }
            if let Some(event) = event {
                self.session
                    .front
                    .metrics
                    .count(Operation::DeliverStore, status);
                if *finish != Finish::Unsent
                    && window
                        .track(|progress| progress.acknowledged(event))
                        .is_some()
                {
                    advanced.push(window);
                }
            } else if let Some(lease) = leases.remove(source.token) {
                if is_acknowledged {
                    window.prefetch.borrow_mut().acknowledged(now);
                } else {
                    window.prefetch.borrow_mut().returned();
                }
                self.session
                    .front
                    .metrics
                    .count(Operation::DeliverQueues, status);
                settled.push((lease, how));
            }
        }
        settle(&settled);
        for window in advanced {
            window.track(Progress::save);
        }
    }

    /// Waits until the subscription has room, and returns it in messages and bytes.
    async fn room(&self, window: &Window) -> (usize, usize) {
        let max = self
            .session
            .front
            .operations
            .settings
            .subscription_window
            .min(self.session.entry.client.window);
        let messages = || {
            max.saturating_sub(window.messages.get())
                .min(window.prefetch.borrow().capacity())
        };
        while messages() == 0 || window.bytes.get() >= WINDOW_BYTES {
            window.track(Progress::save);
            window.freed.notified().await;
        }
        (messages(), WINDOW_BYTES - window.bytes.get())
    }

    /// Passes a message to the client actor, and returns its token.
    fn deliver(&self, window: &Rc<Window>, content: &Content, event: Option<EventId>) -> u64 {
        let message = message_of(&window.subscribed.canonical.filter, content);
        let token = self.last_token.get() + 1;
        let bytes = message.memory_bytes();
        self.last_token.set(token);
        window.messages.set(window.messages.get() + 1);
        window.bytes.set(window.bytes.get() + bytes);
        self.unfinished.borrow_mut().insert(
            token,
            Unfinished {
                window: Rc::clone(window),
                bytes,
                event,
            },
        );
        let dup = event
            .and_then(|event| window.track(|progress| progress.sent(event)))
            .unwrap_or(false);
        self.session.entry.outlet.deliver(
            PatternSource {
                filter: window.subscribed.written.clone(),
                token,
            },
            message,
            dup,
        );
        token
    }

    fn audit(&self, window: &Window, error: &impl ToString) {
        self.session.audit(
            AuditEvent::SubscriptionError,
            &[
                ("filter", &window.subscribed.written),
                ("error", &error.to_string()),
            ],
        );
    }

    /// Answers the SUBSCRIBE.
    fn answer<T>(
        &self,
        window: &Window,
        started: oneshot::Sender<ReasonCode>,
        result: Result<T, ChannelError>,
    ) -> Option<T> {
        _ = started.send(result.as_ref().err().map_or(ReasonCode::Success, code_of));
        result.inspect_err(|error| self.audit(window, error)).ok()
    }

    async fn feed_store(self: Rc<Self>, window: Rc<Window>, started: oneshot::Sender<ReasonCode>) {
        let store = self.session.front.operations.channels.store();
        let name = window.subscribed.channel();
        let subscribed = store
            .resume(
                &name,
                self.session.entry.client_id(),
                marker(&window.subscribed.written).filter,
            )
            .await;
        let Some((mut subscription, progress)) = self.answer(&window, started, subscribed) else {
            return;
        };
        window.progress.replace(progress);
        let skipped = window
            .subscribed
            .options
            .no_local
            .then(|| self.session.entry.client_id());
        loop {
            self.room(&window).await;
            match subscription.next().await {
                Ok(events) => {
                    let (channel, _) = subscription.position();
                    for event in &events {
                        if Some(&event.content.client_id) == skipped {
                            window.track(|progress| progress.skipped((channel, event.sequence)));
                        } else {
                            self.room(&window).await;
                            self.deliver(&window, &event.content, Some((channel, event.sequence)));
                        }
                    }
                    window.track(Progress::save);
                }
                // Continuing could hide a gap, so the client has to reconnect.
                Err(error) => {
                    self.audit(&window, &error);
                    return self.session.entry.outlet.close(ReasonCode::ServerBusy);
                }
            }
        }
    }

    async fn feed_queue(self: Rc<Self>, window: Rc<Window>, started: oneshot::Sender<ReasonCode>) {
        let operations = &self.session.front.operations;
        let name = window.subscribed.channel();
        let created = operations.channels.create(Pattern::Queues, &name).await;
        if self.answer(&window, started, created).is_none() {
            return;
        }
        let metrics = &self.session.front.metrics;
        let group = window
            .subscribed
            .canonical
            .share
            .as_deref()
            .unwrap_or_default();
        let _counted = Counted(metrics, metrics.consumer_joined(group));
        self.session.audit(
            AuditEvent::QueueSubscribe,
            &[("channel", &name), ("group", group)],
        );
        loop {
            tokio::select! {
                biased;
                () = window.must_yield.notified() => sleep(YIELD_PAUSE).await,
                leased = self.lease(&window, &name) => {
                    if let Err(error) = leased {
                        if !error.is_transient() {
                            self.audit(&window, &error);
                        }
                        sleep(RETRY_PAUSE).await;
                    }
                }
            }
        }
    }

    /// Receives and delivers one batch. It is cancel safe.
    async fn lease(&self, window: &Rc<Window>, name: &str) -> Result<(), ChannelError> {
        let operations = &self.session.front.operations;
        let (messages, bytes_max) = self.room(window).await;
        let receive = Receive {
            client_id: self.session.entry.client_id().clone(),
            messages_max: u32::try_from(messages).unwrap_or(u32::MAX),
            bytes_max,
            wait: Duration::from_secs(
                RECEIVE_WAIT_S
                    .min(operations.settings.channels.wait_max_s)
                    .into(),
            ),
            ..Receive::default()
        };
        let _receiving = Rc::clone(&window.receiving);
        let received = operations.channels.queues().receive(name, receive).await?;
        let Some(transaction) = received.transaction.map(Rc::new) else {
            return Ok(());
        };
        let now = Instant::now();
        window
            .prefetch
            .borrow_mut()
            .leased(received.messages.len(), now);
        for message in &received.messages {
            let lease = Lease {
                transaction: Rc::clone(&transaction),
                sequence: message.sequence,
            };
            self.leases.borrow_mut().insert(
                self.deliver(window, &message.content, None),
                lease,
                now,
            );
        }
        self.leased.notify_one();
        Ok(())
    }

    async fn time_out_leases(self: Rc<Self>) {
        loop {
            let first = self.leases.borrow().next_deadline();
            match first {
                Some(deadline) => sleep_until(deadline).await,
                None => self.leased.notified().await,
            }
            let now = Instant::now();
            if self.has_grace(now).await {
                sleep(GRACE_POLL).await;
                continue;
            }
            let overdue = self.take_overdue(now);
            if !overdue.is_empty() {
                // Let the subscriptions withdraw their receives, which would get these messages
                // again.
                tokio::task::yield_now().await;
                settle(&overdue);
            }
        }
    }

    /// Whether overdue messages stay with the client, for at most a second timeout. paho's network
    /// thread handles the next message before it writes a PUBACK. Without another consumer,
    /// returning the messages would only repeat them.
    async fn has_grace(&self, now: Instant) -> bool {
        let first = self.leases.borrow().recently_overdue(now);
        if !first.is_some_and(|token| self.unfinished.borrow().contains_key(&(token + 1))) {
            return false;
        }
        let queue_of = |one: &Unfinished| {
            one.event.is_none().then(|| {
                (
                    one.window.subscribed.written.clone(),
                    Rc::clone(&one.window),
                )
            })
        };
        let windows: HashMap<_, _> = self
            .unfinished
            .borrow()
            .values()
            .filter_map(queue_of)
            .collect();
        let operations = &self.session.front.operations;
        let is_wanted = |window: Rc<Window>| async move {
            operations
                .has_other_receivers(
                    &window.subscribed.channel(),
                    Rc::strong_count(&window.receiving) - 1,
                )
                .await
        };
        windows.len() <= GRACE_QUEUES_MAX
            && !join_all(windows.into_values().map(is_wanted))
                .await
                .contains(&true)
    }

    fn take_overdue(&self, now: Instant) -> Vec<(Lease, Settlement)> {
        let mut leases = self.leases.borrow_mut();
        let mut overdue = Vec::new();
        while let Some((token, lease)) = leases.pop_overdue(now) {
            if let Some(Unfinished { window, .. }) = self.unfinished.borrow().get(&token) {
                window.prefetch.borrow_mut().returned();
                window.must_yield.notify_one();
                warn_limited!(
                    TIMED_OUT,
                    client_id = ?self.session.entry.client_id(),
                    channel = ?window.subscribed.channel(),
                    "a queue message got no PUBACK in time and returns to its queue; raise <queue-ack-timeout-seconds> if a job \
                     takes longer"
                );
            }
            self.session
                .front
                .metrics
                .count(Operation::DeliverQueues, Status::Error);
            overdue.push((lease, Settlement::Reject));
        }
        overdue
    }
}
