//! `buffer/max-wait-ms`: drops messages that have waited too long for a place in the buffer.
//!
//! The buffer is the head of the replicated queue. The leader notes how far the queue reached at
//! regular times, which gives each message's waiting time without reading it from disk.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use troupemq_cluster::Cluster;
use troupemq_core::replica::command::QueueStep;
use troupemq_core::replica::consumer::{self, ConsumerAction, ConsumerCommand};
use troupemq_core::replica::{Command, State};
use troupemq_core::signal::DropReason;

use super::NAME;
use super::settings::BufferSettings;
use super::sink::shard;

/// The waiting time is exact to this fraction, or to `INTERVAL_MIN`.
const SAMPLES: u32 = 16;
const INTERVAL_MIN: Duration = Duration::from_millis(20);
const DROPS_PER_COMMAND: usize = 1_000;

pub(super) async fn run(cluster: Cluster, buffer: BufferSettings, wait: Duration) {
    let shard = shard(&cluster);
    let client = consumer::client_id(NAME);
    // Times, each with the position that the next message was to get.
    let mut samples: VecDeque<(Instant, u64)> = VecDeque::new();
    loop {
        sleep((wait / SAMPLES).max(INTERVAL_MIN)).await;
        let next = cluster
            .read(shard, |state| {
                Some(state.stored_session(&client)?.queue_head.next_seq)
            })
            .flatten();
        samples.extend(next.map(|next| (Instant::now(), next)));
        let mut overdue_before = None;
        while let Some((_, next)) = samples.pop_front_if(|(at, _)| at.elapsed() >= wait) {
            overdue_before = Some(next);
        }
        while let Some(before) = overdue_before.filter(|_| cluster.leads(shard)) {
            let Some(action) = cluster
                .read(shard, |state| overdue(state, &client, buffer, before))
                .flatten()
            else {
                break;
            };
            let command = Command::Consumer(Box::new(ConsumerCommand {
                name: NAME.into(),
                action,
                drop_detail: None,
            }));
            // After a failure, the next round tries again.
            if cluster.submit(shard, command).await.is_err() {
                break;
            }
        }
    }
}

/// The action that drops the next messages that are outside the buffer and below position `before`.
fn overdue(
    state: &State,
    client: &str,
    buffer: BufferSettings,
    before: u64,
) -> Option<ConsumerAction> {
    let queue = &state.stored_session(client)?.queue;
    let mut buffered = queue.entries.len().min(buffer.capacity as usize);
    if queue.bytes() > buffer.max_bytes {
        let mut bytes = 0;
        let fitting = queue.entries.iter().take(buffered).take_while(|slot| {
            bytes += slot.bytes();
            bytes <= buffer.max_bytes
        });
        // An empty buffer takes a message of any size.
        buffered = fitting.count().max(1);
    }
    let first = queue.entries.get(buffered).map_or(u64::MAX, |it| it.seq());
    let waiting = queue
        .entries
        .starting_at(first)
        .map(|slot| slot.seq())
        .take_while(|seq| *seq < before);
    let steps: Vec<_> = waiting
        .take(DROPS_PER_COMMAND)
        .map(|seq| (seq, QueueStep::Dropped(DropReason::ClientMessageQueueFull)))
        .collect();
    let epoch = state.consumer(NAME)?.epoch;
    (!steps.is_empty()).then_some(ConsumerAction::Acknowledge { epoch, steps })
}
