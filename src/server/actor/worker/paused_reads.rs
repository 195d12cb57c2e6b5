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
const PAUSE: Duration = Duration::from_millis(2);

/// Checks between attempts to resume connections that are not registered yet.
const NEWCOMERS_LOOKS: u32 = 50;

/// Checks between limited reads, which let a PINGREQ through during long backpressure.
const SIP_LOOKS: u32 = 500;

/// The paused connections of one arbiter.
#[derive(Debug, Default)]
pub struct PausedReads {
    waiting: RefCell<VecDeque<u64>>,
    /// Connections that wait for the next tick's credits.
    spent: RefCell<Vec<u64>>,
    /// The task that resumes connections is running.
    attended: Cell<bool>,
}

/// Arranges for `ClientItem::Read` to be posted when the connection may read again. Call it once
/// per pause.
pub fn wait_for_turn(local: &Rc<Local>, connection: u64, is_spent: bool) {
    if is_spent {
        local.holding.spent.borrow_mut().push(connection);
    } else {
        local.holding.waiting.borrow_mut().push_back(connection);
    }
    if !local.holding.attended.replace(true) {
        actix_rt::spawn(attend(Rc::clone(local)));
    }
}

async fn attend(local: Rc<Local>) {
    let mut looks: u32 = 0;
    let mut tick = clock::now().mono_ms / TICK_MS;
    while !local.holding.is_empty() {
        actix_rt::time::sleep(PAUSE).await;
        if std::mem::replace(&mut tick, clock::now().mono_ms / TICK_MS) != tick {
            let spent = std::mem::take(&mut *local.holding.spent.borrow_mut());
            local.tell(&spent, || ClientItem::Read);
        }
        let node = local.node();
        if node.pauses_clients() {
            looks += 1;
            if looks.is_multiple_of(SIP_LOOKS) && !node.is_stale() {
                let waiting: Vec<u64> = local.holding.waiting.borrow().iter().copied().collect();
                local.tell(&waiting, || ClientItem::Sip);
            }
            if looks.is_multiple_of(NEWCOMERS_LOOKS) && !node.pauses_new_connections() {
                local.read_newcomers();
            }
            continue;
        }
        let mut turns = node.throttle.as_ref().map_or(usize::MAX, |throttle| throttle.turns(clock::now().mono_ms));
        while turns > 0
            && let Some(connection) = local.holding.take_first()
        {
            // A closed connection does not use up a turn.
            if let Some(mail) = local.mail(connection) {
                mail.post(ClientItem::Read);
                turns -= 1;
            }
        }
    }
    local.holding.attended.set(false);
}

impl Local {
    fn tell(&self, connections: &[u64], item: impl Fn() -> ClientItem) {
        for mail in connections.iter().filter_map(|id| self.mail(*id)) {
            mail.post(item());
        }
    }

    /// Resumes unregistered connections, so that a node that accepts no clients can refuse them.
    fn read_newcomers(&self) {
        let waiting = std::mem::take(&mut *self.holding.waiting.borrow_mut());
        let (others, newcomers): (Vec<u64>, Vec<u64>) = waiting.into_iter().partition(|id| self.has_come_in(*id));
        self.holding.waiting.borrow_mut().extend(others);
        for mail in newcomers.into_iter().filter_map(|id| self.mail(id)) {
            mail.post(ClientItem::Read);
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
