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
use troupemq_server::consumer::{LiveEnd, LiveLimits, LiveSubscription, Overflow, Reporter};
use troupemq_server::internal_client::InternalClient;

use super::router::Router;

/// Messages that wait for the router. The node's memory budget limits their size.
const MESSAGES_MAX: usize = 100_000;
/// Messages passed on before the streams get a turn.
const BATCH: usize = 64;
/// Filters that are added or removed in one step.
const CHANGES_MAX: usize = 1024;
const RETRY: Duration = Duration::from_millis(20);

/// Feeds the router until the future is dropped.
pub(super) async fn run(client: InternalClient, router: Arc<Router>, reporter: Reporter) {
    let limits = LiveLimits {
        name: "sse".into(),
        messages_max: MESSAGES_MAX,
        bytes_max: usize::MAX,
        // After a dropped message, a stream could have a gap and the cache an old value.
        overflow: Overflow::End,
    };
    loop {
        if let Ok(subscription) = client.subscribe(&[""; 0], limits.clone()).await {
            subscription.correct_retained();
            reporter.running();
            let end = follow(&client, subscription, &router).await;
            router.interrupt();
            reporter.failing(&format!("all streams were closed: {end}"));
        }
        tokio::time::sleep(RETRY).await;
    }
}

async fn follow(
    client: &InternalClient,
    mut subscription: LiveSubscription,
    router: &Router,
) -> LiveEnd {
    // The change of filters in progress. One at a time, so that a filter that is removed and added
    // again delivers nothing before its gap.
    let mut changing: FuturesUnordered<BoxFuture<'_, Vec<ByteString>>> = FuturesUnordered::new();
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
            () = router.filters_changed.notified(), if changing.is_empty() => {
                // Messages for a filter that was removed must not reach a stream that adds it
                // again.
                if let Err(end) = dispatch(None, subscription.queued(), &mut subscription, router) {
                    return end;
                }
                changing.push(change_filters(client, &mut subscription, router));
            }
            Some(failed) = changing.next() => {
                subscription.remove_filters(&failed);
                failed.into_iter().for_each(|filter| router.retry(filter));
            }
        }
    }
}

/// Submits the changes, and lets the new streams start once they apply. The future returns the
/// filters that the cluster did not confirm.
fn change_filters<'a>(
    client: &'a InternalClient,
    subscription: &mut LiveSubscription,
    router: &Router,
) -> BoxFuture<'a, Vec<ByteString>> {
    let mut added = Vec::new();
    let mut unused = Vec::new();
    for (filter, is_subscribed) in router.take_changes(CHANGES_MAX) {
        match is_subscribed {
            Some(is_subscribed) => {
                added.push((subscription.add_filter(&filter).ok(), filter, is_subscribed))
            }
            None => unused.push(filter),
        }
    }
    subscription.remove_filters(&unused);
    Box::pin(async move {
        let mut confirmed = Vec::new();
        let mut failed = Vec::new();
        for (in_effect, filter, is_subscribed) in added {
            if let Some(in_effect) = in_effect
                && in_effect.await
            {
                confirmed.push(is_subscribed);
            } else {
                failed.push(filter);
            }
        }
        client.wait_for_retained().await;
        if !unused.is_empty() {
            // The removals have applied now. A retained message that was matched just before is
            // routed a commit later, and must not reach a stream that adds its filter again.
            client.wait_for_retained().await;
        }
        confirmed
            .into_iter()
            .for_each(|is_subscribed| _ = is_subscribed.send_replace(true));
        if !failed.is_empty() {
            tokio::time::sleep(RETRY).await;
        }
        failed
    })
}

/// Passes on `first` and up to `more` waiting messages.
fn dispatch(
    first: Option<Result<Arc<Message>, LiveEnd>>,
    more: usize,
    subscription: &mut LiveSubscription,
    router: &Router,
) -> Result<(), LiveEnd> {
    let mono_ms = clock::now().mono_ms;
    router
        .metrics
        .dropped_overload
        .inc_by(subscription.take_dropped());
    for message in first
        .into_iter()
        .chain(std::iter::from_fn(|| subscription.try_recv()).take(more))
    {
        router.dispatch(message?, mono_ms);
    }
    Ok(())
}
