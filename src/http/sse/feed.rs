//! The service's one live subscription. Its filters follow those of the open streams, and a message
//! arrives once however many of them match.

use std::sync::Arc;
use std::time::Duration;

use bytestring::ByteString;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use troupemq_mqtt::Message;
use troupemq_server::actor::mailbox::clock;
use troupemq_server::consumer::{LiveEnd, LiveLimits, LiveSubscription, Overflow, Reporter, SubscribeError};
use troupemq_server::internal_client::InternalClient;

use super::router::Router;

/// Messages that wait for the router. The node's memory budget limits their size.
const MESSAGES_MAX: usize = 100_000;
/// Messages passed on before the streams get a turn.
const BATCH: usize = 64;
/// Subscriptions that wait for the cluster at once.
const PENDING_MAX: usize = 1024;
const RETRY: Duration = Duration::from_millis(20);
/// A cluster needs a moment to raise its version after a start. Only a longer wait is reported.
const QUIET_ATTEMPTS: u32 = 250;

/// Feeds the router until the future is dropped.
pub(super) async fn run(client: InternalClient, router: Arc<Router>, reporter: Reporter) {
    let limits =
        LiveLimits { name: "sse".into(), messages_max: MESSAGES_MAX, bytes_max: usize::MAX, overflow: Overflow::DropNewest };
    let mut attempts = 0_u32;
    loop {
        match client.subscribe(&[""; 0], limits.clone()).await {
            Ok(subscription) => {
                attempts = 0;
                reporter.running();
                let end = follow(subscription, &router).await;
                router.interrupt();
                reporter.failing(&format!("all streams were closed: {end}"));
            }
            Err(error @ SubscribeError::OldRelease) => {
                attempts = attempts.saturating_add(1);
                if attempts == QUIET_ATTEMPTS {
                    reporter.failing(&error.to_string());
                }
            }
            Err(_) => {}
        }
        tokio::time::sleep(RETRY).await;
    }
}

async fn follow(mut subscription: LiveSubscription, router: &Router) -> LiveEnd {
    // Each resolves to its filter if the cluster did not confirm it.
    let mut pending: FuturesUnordered<BoxFuture<'static, Option<ByteString>>> = FuturesUnordered::new();
    loop {
        tokio::select! {
            first = subscription.recv() => {
                if let Err(end) = dispatch(Some(first), BATCH, &mut subscription, router) {
                    return end;
                }
                tokio::task::yield_now().await;
            }
            () = router.drain_wanted.notified() => {
                if let Err(end) = router.drain(|| dispatch(None, subscription.queued(), &mut subscription, router)) {
                    return end;
                }
            }
            () = router.filters_changed.notified(), if pending.len() < PENDING_MAX => {
                let mut unused = Vec::new();
                for (filter, is_subscribed) in router.take_changes(PENDING_MAX) {
                    let Some(is_subscribed) = is_subscribed else {
                        unused.push(filter);
                        continue;
                    };
                    let added = subscription.add_filter(&filter).ok();
                    pending.push(Box::pin(async move {
                        if let Some(added) = added && added.await {
                            is_subscribed.send_replace(true);
                            return None;
                        }
                        tokio::time::sleep(RETRY).await;
                        Some(filter)
                    }));
                }
                subscription.remove_filters(&unused);
            }
            Some(failed) = pending.next() => {
                if let Some(filter) = failed {
                    subscription.remove_filters(&[&filter]);
                    router.retry(filter);
                }
            }
        }
    }
}

/// Passes on `first` and up to `more` waiting messages.
fn dispatch(
    first: Option<Result<Arc<Message>, LiveEnd>>,
    more: usize,
    subscription: &mut LiveSubscription,
    router: &Router,
) -> Result<(), LiveEnd> {
    let mono_ms = clock::now().mono_ms;
    router.metrics.dropped_overload.inc_by(subscription.take_dropped());
    for message in first.into_iter().chain(std::iter::from_fn(|| subscription.try_recv()).take(more)) {
        router.dispatch(message?, mono_ms);
    }
    Ok(())
}
