//! The unfinished subscribe calls of one connection. Some SDKs cannot wait for a subscription, so a send
//! waits for the subscribe calls that began before it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// How long after its start a subscribe call delays sends. The Python SDK waits 2 s for the result of a send.
const DELAY_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
struct Calls {
    begun: u64,
    /// The deadline of each unfinished call, by its number. HTTP/2's limit on streams bounds them.
    open: BTreeMap<u64, Instant>,
}

#[derive(Debug, Clone)]
pub(super) struct Subscribing(Arc<watch::Sender<Calls>>);

impl Default for Subscribing {
    fn default() -> Self {
        Self(Arc::new(watch::channel(Calls::default()).0))
    }
}

impl Subscribing {
    /// Registers a subscribe call until the result is dropped.
    pub(super) fn begin(&self) -> SubscribeCall {
        let mut number = 0;
        self.0.send_modify(|calls| {
            calls.begun += 1;
            number = calls.begun;
            calls.open.insert(number, Instant::now() + DELAY_MAX);
        });
        SubscribeCall { calls: Arc::clone(&self.0), number }
    }

    fn latest(&self) -> Option<(u64, Instant)> {
        self.0.borrow().open.last_key_value().map(|(number, deadline)| (*number, *deadline))
    }

    /// Waits for the calls that are unfinished now, but not for later ones.
    pub(super) async fn wait(&self) {
        let Some((latest, deadline)) = self.latest() else { return };
        let mut changes = self.0.subscribe();
        while Instant::now() < deadline && self.has_open_up_to(latest) {
            _ = timeout_at(deadline, changes.changed()).await;
        }
    }

    fn has_open_up_to(&self, number: u64) -> bool {
        self.0.borrow().open.first_key_value().is_some_and(|(first, _)| *first <= number)
    }
}

pub(super) struct SubscribeCall {
    calls: Arc<watch::Sender<Calls>>,
    number: u64,
}

impl Drop for SubscribeCall {
    fn drop(&mut self) {
        let number = self.number;
        self.calls.send_modify(|calls| {
            calls.open.remove(&number);
        });
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_send_waits_for_earlier_subscribe_calls_only() {
        let subscribing = Subscribing::default();
        assert!(subscribing.wait().now_or_never().is_some());
        let (first, second) = (subscribing.begin(), subscribing.begin());
        let mut send = Box::pin(subscribing.wait());
        assert!(send.as_mut().now_or_never().is_none());
        let _later = subscribing.begin();
        drop(second);
        assert!(send.as_mut().now_or_never().is_none());
        drop(first);
        assert!(send.now_or_never().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_subscribe_call_delays_sends_once() {
        let (subscribing, started) = (Subscribing::default(), Instant::now());
        let _slow = subscribing.begin();
        subscribing.wait().await;
        assert!((DELAY_MAX..DELAY_MAX * 2).contains(&started.elapsed()));
        assert!(subscribing.wait().now_or_never().is_some());
    }
}
