//! The connections of an arbiter whose reads are paused, with one timer for all of them.
//!
//! Connections paused by backpressure or bandwidth throttling resume in arrival order. Connections
//! without credits resume at the next tick.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use crate::actor::flow::credits::TICK_MS;
use crate::actor::mailbox::clock;
use crate::actor::mailbox::messages::ClientItem;

use super::hub::Local;

/// Interval between checks of whether reads may resume.
pub(crate) const PAUSE: Duration = Duration::from_millis(2);

/// Checks between attempts to resume connections that are not registered yet.
const UNREGISTERED_CHECKS: u32 = 50;

/// Checks between limited reads, which let a PINGREQ through during long backpressure.
const LIMITED_READ_CHECKS: u32 = 500;

/// The paused connections of one arbiter.
#[derive(Debug, Default)]
pub(crate) struct PausedReads {
    waiting: RefCell<VecDeque<u64>>,
    /// Connections that wait for the next tick's credits.
    spent: RefCell<Vec<u64>>,
    /// The task that resumes connections is running.
    running: Cell<bool>,
}

/// Arranges for `ClientItem::Read` to be posted when the connection may read again. Call it once
/// per pause.
pub(crate) fn wait_for_turn(local: &Rc<Local>, connection: u64, is_spent: bool) {
    if is_spent {
        local.paused_reads.spent.borrow_mut().push(connection);
    } else {
        local
            .paused_reads
            .waiting
            .borrow_mut()
            .push_back(connection);
    }
    if !local.paused_reads.running.replace(true) {
        actix_rt::spawn(run(Rc::clone(local)));
    }
}

async fn run(local: Rc<Local>) {
    let mut checks: u32 = 0;
    let mut tick = clock::now().mono_ms / TICK_MS;
    while !local.paused_reads.is_empty() {
        actix_rt::time::sleep(PAUSE).await;
        if std::mem::replace(&mut tick, clock::now().mono_ms / TICK_MS) != tick {
            let spent = std::mem::take(&mut *local.paused_reads.spent.borrow_mut());
            local.notify(&spent, || ClientItem::Read);
        }
        let node = local.node();
        if node.pauses_clients() {
            checks += 1;
            if checks.is_multiple_of(LIMITED_READ_CHECKS) && !node.is_stale() {
                let waiting: Vec<u64> = local
                    .paused_reads
                    .waiting
                    .borrow()
                    .iter()
                    .copied()
                    .collect();
                local.notify(&waiting, || ClientItem::Sip);
            }
            if checks.is_multiple_of(UNREGISTERED_CHECKS) && !node.pauses_new_connections() {
                local.resume_unregistered();
            }
            continue;
        }
        let mut turns = node
            .throttle
            .as_ref()
            .map_or(usize::MAX, |throttle| throttle.turns(clock::now().mono_ms));
        while turns > 0
            && let Some(connection) = local.paused_reads.take_first()
        {
            // A closed connection does not use up a turn.
            if let Some(mailbox) = local.mailbox(connection) {
                mailbox.post(ClientItem::Read);
                turns -= 1;
            }
        }
    }
    local.paused_reads.running.set(false);
}

impl Local {
    fn notify(&self, connections: &[u64], item: impl Fn() -> ClientItem) {
        for mailbox in connections.iter().filter_map(|id| self.mailbox(*id)) {
            mailbox.post(item());
        }
    }

    /// Resumes unregistered connections, so that a node that accepts no clients can refuse them.
    fn resume_unregistered(&self) {
        let waiting = std::mem::take(&mut *self.paused_reads.waiting.borrow_mut());
        let (others, unregistered): (Vec<u64>, Vec<u64>) =
            waiting.into_iter().partition(|id| self.is_registered(*id));
        self.paused_reads.waiting.borrow_mut().extend(others);
        for mailbox in unregistered.into_iter().filter_map(|id| self.mailbox(id)) {
            mailbox.post(ClientItem::Read);
        }
    }
}

impl PausedReads {
    fn is_empty(&self) -> bool {
        self.waiting.borrow().is_empty() && self.spent.borrow().is_empty()
    }

    fn take_first(&self) -> Option<u64> {
        let mut waiting = self.waiting.borrow_mut();
        let first = waiting.pop_front();
        if waiting.is_empty() {
            *waiting = VecDeque::new();
        }
        first
    }
}
