//! Actor inboxes: a locked queue that wakes its actor once for any number of items.
//!
//! The actix mailbox would add a heap allocation and two scheduler passes per wake-up. An inbox
//! never refuses an item. Its sources are limited instead, by `ServerContext::is_backpressured`,
//! `receiver_window`, the connection's window and `signal_bus`. The next batch accumulates while
//! the actor handles the current one, which is how fan-out gets batched.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicIsize, Ordering};
use std::task::{Context as TaskContext, Poll, Waker};

use actix::fut::ActorFuture;
use actix::{Actor, AsyncContext, Context};
use parking_lot::Mutex;

/// The items that wait for one actor. Every connection has one, and one more word would move it
/// into the allocator's next size class.
#[derive(Debug)]
pub(crate) struct Inbox<T> {
    waiting: Mutex<Waiting<T>>,
}

#[derive(Debug)]
struct Waiting<T> {
    items: Vec<T>,
    /// Wakes the actor. `None` until its first turn, in which it checks the inbox anyway.
    task: Option<Waker>,
}

impl<T> Default for Inbox<T> {
    fn default() -> Self {
        Self {
            waiting: Mutex::new(Waiting {
                items: Vec::new(),
                task: None,
            }),
        }
    }
}

impl<T> Inbox<T> {
    /// Adds items with `add`, and returns the lengths before and after. Only the first item wakes
    /// the actor, which then takes all of them.
    fn add(&self, add: impl FnOnce(&mut Vec<T>)) -> (usize, usize) {
        let (task, lengths) = {
            let mut waiting = self.waiting.lock();
            let Waiting { items, task } = &mut *waiting;
            if items.capacity() == 0 {
                // Most connections never have more than one item waiting.
                items.reserve_exact(1);
            }
            let before = items.len();
            add(items);
            (
                task.as_ref().filter(|_| before == 0).cloned(),
                (before, items.len()),
            )
        };
        if let Some(task) = task {
            task.wake();
        }
        lengths
    }

    /// Sets the task to wake. The actor must call this before it checks for items.
    pub(crate) fn register(&self, task: &Waker) {
        self.waiting.lock().task = Some(task.clone());
    }

    /// Moves all items into `into`, in order. The next push wakes the actor again.
    pub(crate) fn take(&self, into: &mut Vec<T>) {
        let items = &mut self.waiting.lock().items;
        if into.is_empty() {
            std::mem::swap(items, into);
        } else {
            into.append(items);
        }
        if items.capacity() > 4096 {
            items.shrink_to(64);
        }
    }

    /// The number of waiting items.
    pub(crate) fn len(&self) -> usize {
        self.waiting.lock().items.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// Posts items to an actor from any thread.
#[derive(Debug)]
pub struct Mailbox<T> {
    inbox: Arc<Inbox<T>>,
}

impl<T> Clone for Mailbox<T> {
    fn clone(&self) -> Self {
        Self {
            inbox: Arc::clone(&self.inbox),
        }
    }
}

impl<T> Mailbox<T> {
    pub(crate) fn new(inbox: Arc<Inbox<T>>) -> Self {
        Self { inbox }
    }

    /// Adds an item and wakes the actor. Items for a stopped actor are dropped with its inbox.
    pub(crate) fn post(&self, item: T) {
        self.inbox.add(|items| items.push(item));
    }

    /// Like `post`. The actor gets all items in the same turn. The inbox is locked while they are
    /// produced.
    pub(crate) fn post_all(&self, new: impl Iterator<Item = T>) {
        self.inbox.add(|items| items.extend(new));
    }

    pub(crate) fn len(&self) -> usize {
        self.inbox.len()
    }

    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.inbox.is_empty()
    }
}

/// Tracks whether any of several inboxes is over a limit.
///
/// Every client checks this in every turn, and asking each inbox would take one contended lock per
/// core. The counter is written only when an inbox passes the limit, and when it is next emptied.
#[derive(Debug)]
pub(crate) struct InboxPressure {
    items_max: usize,
    /// Inboxes over the limit. Briefly negative if an inbox is emptied before the poster has
    /// incremented this.
    over_limit: AtomicIsize,
}

impl InboxPressure {
    pub(crate) fn new(items_max: usize) -> Self {
        Self {
            items_max,
            over_limit: AtomicIsize::new(0),
        }
    }

    /// Replaces `Mailbox::post`. All items for the inbox must go through it.
    pub(crate) fn post<T>(&self, mailbox: &Mailbox<T>, item: T) {
        self.count(mailbox.inbox.add(|items| items.push(item)));
    }

    /// Replaces `Mailbox::post_all`.
    pub(crate) fn post_all<T>(&self, mailbox: &Mailbox<T>, new: impl Iterator<Item = T>) {
        self.count(mailbox.inbox.add(|items| items.extend(new)));
    }

    fn count(&self, (before, after): (usize, usize)) {
        if before <= self.items_max && after > self.items_max {
            self.over_limit.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Replaces `Inbox::take`.
    pub(crate) fn take<T>(&self, inbox: &Inbox<T>, into: &mut Vec<T>) {
        let before = into.len();
        inbox.take(into);
        if into.len() - before > self.items_max {
            self.over_limit.fetch_sub(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn is_any(&self) -> bool {
        self.over_limit.load(Ordering::Relaxed) > 0
    }
}

/// An actor that receives items through an inbox.
pub(crate) trait InboxHandler: Actor<Context = Context<Self>> + Unpin {
    type Item: 'static;

    fn inbox(&self) -> &Arc<Inbox<Self::Item>>;

    /// Handles the items in the inbox.
    fn on_mail(&mut self, ctx: &mut Context<Self>);
}

/// Calls `on_mail` whenever the actor's inbox has items. Call it once, when the actor starts.
/// As the actor's first future, it takes the items before any other future runs.
pub(crate) fn watch_inbox<A: InboxHandler>(ctx: &mut Context<A>) {
    ctx.spawn(InboxWatcher { task: None });
}

/// Checks the inbox each time the actor's task is woken.
struct InboxWatcher {
    task: Option<Waker>,
}

impl<A: InboxHandler> ActorFuture<A> for InboxWatcher {
    type Output = ();

    fn poll(
        mut self: Pin<&mut Self>,
        actor: &mut A,
        ctx: &mut Context<A>,
        cx: &mut TaskContext<'_>,
    ) -> Poll<()> {
        if self
            .task
            .as_ref()
            .is_none_or(|task| !task.will_wake(cx.waker()))
        {
            self.task = Some(cx.waker().clone());
            actor.inbox().register(cx.waker());
        }
        if !actor.inbox().is_empty() {
            actor.on_mail(ctx);
        }
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicU32;
    use std::task::Wake;

    use super::*;

    #[derive(Default)]
    struct Task {
        woken: AtomicU32,
    }

    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            self.woken.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn an_actor_is_woken_once_for_all_items_since_its_last_poll() {
        let mailbox = Mailbox::new(Arc::new(Inbox::default()));
        let task = Arc::new(Task::default());
        let woken = || task.woken.load(Ordering::Relaxed);
        mailbox.post(0);
        mailbox.inbox.register(&Arc::clone(&task).into());
        assert_eq!(
            (mailbox.len(), woken()),
            (1, 0),
            "in its first turn it looks without being woken"
        );
        let mut taken = Vec::new();
        mailbox.inbox.take(&mut taken);
        for item in 1..=3 {
            mailbox.post(item);
        }
        assert_eq!((mailbox.len(), woken()), (3, 1));
        mailbox.inbox.take(&mut taken);
        assert!(mailbox.is_empty());
        mailbox.post(4);
        mailbox.inbox.take(&mut taken);
        assert_eq!((taken, woken()), (vec![0, 1, 2, 3, 4], 2));
    }

    #[test]
    fn inbox_pressure_lasts_from_the_first_excess_item_until_every_inbox_is_drained() {
        let pressure = InboxPressure::new(2);
        let [one, other] = [(); 2].map(|()| Mailbox::new(Arc::new(Inbox::default())));
        let post = |mailbox: &Mailbox<()>, count: usize| {
            (0..count).for_each(|_| pressure.post(mailbox, ()));
            pressure.is_any()
        };
        let take = |mailbox: &Mailbox<()>| {
            pressure.take(&mailbox.inbox, &mut vec![(); 5]);
            pressure.is_any()
        };
        assert_eq!([post(&one, 2), post(&other, 2), take(&one)], [false; 3]);
        assert_eq!(
            [post(&other, 1), post(&one, 9), take(&other), take(&other)],
            [true; 4]
        );
        assert_eq!(
            [take(&one), post(&one, 2), post(&one, 1)],
            [false, false, true]
        );
    }

    #[test]
    fn items_posted_together_wake_the_actor_once_and_pass_the_limit_once() {
        let mailbox = Mailbox::new(Arc::new(Inbox::default()));
        let task = Arc::new(Task::default());
        mailbox.inbox.register(&Arc::clone(&task).into());
        let pressure = InboxPressure::new(2);
        let mut taken = Vec::new();
        pressure.post_all(&mailbox, 0..4);
        pressure.post_all(&mailbox, 4..6);
        assert_eq!(
            (pressure.is_any(), task.woken.load(Ordering::Relaxed)),
            (true, 1)
        );
        pressure.take(&mailbox.inbox, &mut taken);
        assert_eq!((pressure.is_any(), taken), (false, vec![0, 1, 2, 3, 4, 5]));
    }

    /// Adds up its items, and reports the sum when it receives 0.
    struct Sum {
        inbox: Arc<Inbox<u32>>,
        sum: u32,
        done: Option<tokio::sync::oneshot::Sender<u32>>,
    }

    impl Actor for Sum {
        type Context = Context<Self>;

        fn started(&mut self, ctx: &mut Self::Context) {
            watch_inbox(ctx);
        }
    }

    impl InboxHandler for Sum {
        type Item = u32;

        fn inbox(&self) -> &Arc<Inbox<u32>> {
            &self.inbox
        }

        fn on_mail(&mut self, _: &mut Self::Context) {
            let mut batch = Vec::new();
            self.inbox.take(&mut batch);
            self.sum += batch.iter().sum::<u32>();
            if batch.contains(&0) {
                let _ = self.done.take().map(|done| done.send(self.sum));
            }
        }
    }

    #[test]
    fn nothing_posted_from_another_thread_waits_for_good() {
        const ITEMS: u32 = 50_000;
        let inbox = Arc::new(Inbox::default());
        let mailbox = Mailbox::new(Arc::clone(&inbox));
        let sum = actix_rt::System::new().block_on(async move {
            let (done, answer) = tokio::sync::oneshot::channel();
            Sum {
                inbox,
                sum: 0,
                done: Some(done),
            }
            .start();
            let posting =
                std::thread::spawn(move || (0..=ITEMS).rev().for_each(|item| mailbox.post(item)));
            let sum = answer.await;
            posting.join().unwrap();
            sum
        });
        assert_eq!(sum, Ok(ITEMS * (ITEMS + 1) / 2));
    }
}
