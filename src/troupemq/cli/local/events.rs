//! Prints each event of `$cluster-events` once.
//!
//! It reads the topic from the REST API of all nodes, so that it misses nothing while one is down.
//! An MQTT client would itself appear among the clients that a failover cut off.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::sync::Notify;
use tokio::task::spawn_blocking;

use crate::cli::remote::Payloads;
use crate::telemetry::logging::escaped;

const RETRY: Duration = Duration::from_millis(250);
/// A summary follows the return of the last client by a few seconds.
const SUMMARY_WITHIN: Duration = Duration::from_secs(10);

/// The sequence number of the next event to print, or 0 before the first.
static NEXT: Mutex<u64> = Mutex::new(0);
static SUMMARY_PRINTED: Notify = Notify::const_new();

#[derive(Deserialize)]
struct Event {
    sequence: u64,
    message: String,
    summary: Option<serde::de::IgnoredAny>,
}

/// Subscribes on each node, and then prints in the background.
pub(super) async fn print(consoles: Vec<SocketAddr>, say: fn(&str)) {
    let opened = join_all(consoles.iter().copied().map(subscribe)).await;
    if opened.iter().all(Option::is_none) {
        return say(
            "Cluster events are not shown, because no node has a REST API without a login.",
        );
    }
    for (address, mut opened) in consoles.into_iter().zip(opened) {
        tokio::spawn(async move {
            loop {
                if let Some(payloads) = opened {
                    _ = spawn_blocking(move || print_new(payloads, say)).await;
                }
                tokio::time::sleep(RETRY).await;
                opened = subscribe(address).await;
            }
        });
    }
}

/// Waits briefly for the summary of a failover, unless it has been printed or no event has come.
pub(super) async fn wait_for_summary() {
    let has_events = *NEXT.lock() > 0;
    if has_events {
        _ = tokio::time::timeout(SUMMARY_WITHIN, SUMMARY_PRINTED.notified()).await;
    }
}

/// Prints no further event.
pub(super) fn silence() {
    *NEXT.lock() = u64::MAX;
}

async fn subscribe(address: SocketAddr) -> Option<Payloads> {
    spawn_blocking(move || Payloads::subscribe(address, "$cluster-events/#"))
        .await
        .ok()?
}

fn print_new(payloads: Payloads, say: fn(&str)) {
    for event in payloads.filter_map(|payload| serde_json::from_slice::<Event>(&payload).ok()) {
        let mut next = NEXT.lock();
        if event.sequence >= *next {
            // After all nodes were down, the first events come before a node accepts a subscription.
            if *next > 0 && event.sequence > *next {
                say(
                    "Some events came before this command had reconnected. The console's timeline has the failovers.",
                );
            }
            *next = event.sequence.saturating_add(1);
            say(&format!("Event: {}", escaped(&event.message)));
            if event.summary.is_some() {
                SUMMARY_PRINTED.notify_one();
            }
        }
    }
}
