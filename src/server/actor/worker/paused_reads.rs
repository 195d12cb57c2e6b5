//! Connections of an arbiter that are not read for a while, since the node has too much to do or has read its share of bytes
//! (spec/hivemq.md 9.10): in the order in which they came, with one timer for all of them. And those that have spent their credits, until the next
//! tick.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use crate::actor::flow::credits::TICK_MS;
use crate::actor::mailbox::clock;
use crate::actor::mailbox::messages::ClientItem;

use super::hub::Local;

/// Between two looks at whether connections may be read again.
const PAUSE: Duration = Duration::from_millis(2);

/// Between looks at whether those that have not come in may be read, in pauses.
const NEWCOMERS_LOOKS: u32 = 50;

/// Between sips, in pauses: a client whose node has too much to do for longer than that is heard all the same when it says that it is there.
const SIP_LOOKS: u32 = 500;

/// Who waits on an arbiter.
#[derive(Debug, Default)]
pub struct PausedReads {
    waiting: RefCell<VecDeque<u64>>,
    /// For the next tick.
    spent: RefCell<Vec<u64>>,
    /// Somebody looks after them.
    attended: Cell<bool>,
}

/// Has the connection told `ClientItem::Read` when its turn has come, or where it has no credits when it has new ones. To be called once until then.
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
            // The turn of one that is gone is the next one's.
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

    /// Reads from those that have not come in: the node takes no clients, and they are to be told.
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
