//! The budget for clients' messages that are not stored yet.
//!
//! While it is exceeded, each client may have one message waiting (`client/read/storing_limit.rs`).
//! Many clients could fill the memory with one large message each, so those messages take turns,
//! up to a quarter beyond the budget. A message takes three times its size while it is written: as
//! itself, as a log entry and in the log's buffer.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::byte_budget::{BufferCharge, ByteBudget};

/// The memory that a waiting message takes beyond its content. With it, no message is too small to
/// count.
pub(crate) const OVERHEAD_BYTES: usize = 512;
/// This many clients at the head of the queue check the budget.
const HEAD_CLIENTS: usize = 32;
const CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// Never refuses a message. Publishers are not read instead.
#[derive(Debug)]
pub struct StoringBudget {
    bytes: Arc<ByteBudget>,
    head: Arc<Semaphore>,
}

impl StoringBudget {
    pub(crate) fn new(max: usize) -> Self {
        Self {
            bytes: ByteBudget::new(max),
            head: Arc::new(Semaphore::new(HEAD_CLIENTS)),
        }
    }

    pub fn used(&self) -> usize {
        self.bytes.used()
    }

    pub fn max(&self) -> usize {
        self.bytes.max()
    }

    pub(crate) fn set_max(&self, max: usize) {
        self.bytes.set_max(max);
    }

    pub(crate) fn is_exceeded(&self) -> bool {
        self.bytes.is_exceeded()
    }

    /// Counts a message with this much content until the result is dropped. It counts as at most
    /// three quarters of the budget, so one message of any size slows no other client.
    pub(crate) fn charge(&self, bytes: usize) -> Option<BufferCharge> {
        self.bytes
            .charge(bytes.min(self.max() / 4 * 3) + OVERHEAD_BYTES)
    }

    /// Resolves when a client may read a large message although the budget is exceeded. The next
    /// client moves up when the result is dropped.
    pub(crate) fn turn(&self) -> impl Future<Output = Option<OwnedSemaphorePermit>> + use<> {
        let (bytes, head) = (Arc::clone(&self.bytes), Arc::clone(&self.head));
        async move {
            let place = head.acquire_owned().await.ok();
            // It sleeps first, or a client whose message was just stored would pass the others.
            loop {
                tokio::time::sleep(CHECK_INTERVAL).await;
                if bytes.used() <= bytes.max().saturating_add(bytes.max() / 4) {
                    return place;
                }
            }
        }
    }

    /// Exceeds the budget this many times over, until the result is dropped.
    #[cfg(test)]
    pub(crate) fn exceed(&self, times: usize) -> Option<BufferCharge> {
        self.bytes.charge(times * self.max() + 1)
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    #[test]
    fn an_empty_message_counts_and_one_of_any_size_fits() {
        let budget = StoringBudget::new(1 << 20);
        let _empty = budget.charge(0);
        assert_eq!(budget.used(), OVERHEAD_BYTES);
        let _first = budget.charge(1 << 28);
        assert!(!budget.is_exceeded());
        let _second = budget.charge(1 << 28);
        assert!(budget.is_exceeded());
    }

    #[tokio::test(start_paused = true)]
    async fn large_messages_stay_near_the_budget_and_every_client_gets_its_turn() {
        const CLIENTS: usize = 500;
        const MESSAGE_BYTES: usize = 100_000;
        let budget = StoringBudget::new(1 << 20);
        let turns = Mutex::new(Vec::new());
        let client = async |number: usize| {
            for _ in 0..3 {
                let turn = budget.turn().await;
                let _charge = budget.charge(MESSAGE_BYTES);
                drop(turn);
                assert!(budget.used() <= budget.max() / 4 * 5 + MESSAGE_BYTES + OVERHEAD_BYTES);
                turns.lock().push(number);
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        futures_util::future::join_all((0..CLIENTS).map(client)).await;
        let turns = turns.into_inner();
        let first_turn = |number| turns.iter().position(|it| *it == number).unwrap();
        assert!((0..CLIENTS).all(|number| first_turn(number) < 2 * CLIENTS));
    }
}
