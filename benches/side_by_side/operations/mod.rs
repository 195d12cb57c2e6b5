//! Bursts of a gateway, large messages, large groups and large sessions. Each scene reports the
//! broker's cost as a ratio to a control of the same round.

mod connection;

use std::ops::Range;

use super::figure::{Figure, Round, lower};
use super::watch::Stage;
use crate::common::environment::pick;
use crate::common::measure::settle;
use crate::common::{Failure, proc};
use connection::{Connection, PUBACK, PUBLISH, SUBACK, UNSUBACK, publish, subscribe, unsubscribe};

const ENTRIES: Figure = lower("log entries", "per packet");
const UNSUBSCRIBE_ENTRIES: Figure = lower("log entries, with UNSUBSCRIBE", "per packet");
const TO_CLEAN: Figure = lower("CPU", "times a clean session");
const TO_SORTED: Figure = lower("CPU", "times all SUBSCRIBEs first");
const TO_SMALL_GROUP: Figure = lower("CPU with 30 times the members", "times");
const TO_SMALL_SESSION: Figure = lower("CPU with 10 times the subscriptions", "times");
/// The size in KiB, the CPU time of a stored message, and its ratio to a clean session's.
const LARGE: [(usize, Figure, Figure); 3] = [
    (
        64,
        lower("CPU for 64 KiB", "µs"),
        lower("64 KiB", TIMES_CLEAN),
    ),
    (
        1_024,
        lower("CPU for 1 MiB", "µs"),
        lower("1 MiB", TIMES_CLEAN),
    ),
    (
        10_240,
        lower("CPU for 10 MiB", "µs"),
        lower("10 MiB", TIMES_CLEAN),
    ),
];
const TIMES_CLEAN: &str = TO_CLEAN.unit;

/// The cost of one operation on all nodes.
struct Cost {
    cpu_us: f64,
    /// The entries that one node adds to its logs. NaN without a cluster.
    entries: f64,
}

fn cost(
    stage: &Stage<'_>,
    count: usize,
    work: impl FnOnce() -> Result<(), Failure>,
) -> Result<Cost, Failure> {
    let entries = || stage.raft_entries().unwrap_or(f64::NAN);
    let cpu_us = || {
        let of = |pid| Ok(proc::precise_cpu_time(pid)?.as_secs_f64() * 1e6);
        stage
            .pids()
            .into_iter()
            .map(of)
            .sum::<Result<f64, Failure>>()
    };
    let (first_entry, first_us) = (entries(), cpu_us()?);
    work()?;
    Ok(Cost {
        cpu_us: (cpu_us()? - first_us) / count as f64,
        entries: (entries() - first_entry) / count as f64,
    })
}

fn open(stage: &Stage<'_>, id: &str, is_persistent: bool) -> Result<Connection, Failure> {
    Connection::open(stage.target().servers[0].parse()?, id, is_persistent)
}

/// The devices behind a gateway.
fn devices() -> usize {
    pick(2_000, 200)
}

/// A burst of SUBSCRIBEs that each find a retained message.
pub(crate) fn retained(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    let count = devices();
    let topic = |n| format!("config/{n}");
    let messages: Vec<_> = (0..count)
        .map(|n| publish(n, &topic(n), 64, true))
        .collect();
    open(stage, "source", false)?.exchange(&messages, &[(PUBACK, count)])?;
    let measure = |id, is_persistent, count, burst: &[_]| {
        let mut gateway = open(stage, id, is_persistent)?;
        let answers = [
            (SUBACK, count),
            (PUBLISH, count),
            (UNSUBACK, burst.len() - count),
        ];
        cost(stage, burst.len(), || gateway.exchange(burst, &answers))
    };
    let burst: Vec<_> = (0..count).map(|n| subscribe(n, [topic(n)])).collect();
    let persistent = measure("persistent", true, count, &burst)?;
    let clean = measure("clean", false, count, &burst)?;
    let read = |n| [subscribe(n, [topic(n)]), unsubscribe(count + n, &topic(n))];
    // An UNSUBSCRIBE may cancel the message of a client that has over 1,024 waiting.
    let few = count / 4;
    let reads: Vec<_> = (0..few).flat_map(read).collect();
    Ok(Round::of(vec![
        (ENTRIES, persistent.entries),
        (
            UNSUBSCRIBE_ENTRIES,
            measure("reader", true, few, &reads)?.entries,
        ),
        (TO_CLEAN, persistent.cpu_us / clean.cpu_us),
    ]))
}

/// SUBSCRIBE and PUBLISH in turn, and then UNSUBSCRIBE and PUBLISH.
pub(crate) fn in_turn(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    let count = devices();
    let measure = |hub: &mut Connection, id: &str, answer, is_sorted| {
        let pair = |n| {
            let filter = format!("{id}/{n}/set");
            let change = match answer {
                SUBACK => subscribe(n, [filter]),
                _ => unsubscribe(n, &filter),
            };
            [change, publish(count + n, &format!("{id}/{n}"), 64, true)]
        };
        let mut burst: Vec<_> = (0..count).flat_map(pair).collect();
        if is_sorted {
            burst.sort_by_key(|packet| packet[0] >> 4 == PUBLISH);
        }
        cost(stage, burst.len(), || {
            hub.exchange(&burst, &[(answer, count), (PUBACK, count)])
        })
    };
    let mut hub = open(stage, "hub", false)?;
    let mut control = open(stage, "control", false)?;
    let in_turn = measure(&mut hub, "hub", SUBACK, false)?;
    let sorted = measure(&mut control, "control", SUBACK, true)?;
    let leaving = measure(&mut hub, "hub", UNSUBACK, false)?;
    Ok(Round::of(vec![
        (ENTRIES, in_turn.entries),
        (UNSUBSCRIBE_ENTRIES, leaving.entries),
        (TO_SORTED, in_turn.cpu_us / sorted.cpu_us),
    ]))
}

/// Large messages, one at a time.
pub(crate) fn large(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    let subscribed = |id: &str, is_persistent| {
        let mut client = open(stage, id, is_persistent)?;
        client.exchange(&[subscribe(0, [id.to_owned()])], &[(SUBACK, 1)])?;
        Ok::<_, Failure>(client)
    };
    let mut source = open(stage, "source", false)?;
    let mut persistent = subscribed("persistent", true)?;
    let mut clean = subscribed("clean", false)?;
    let mut values = Vec::new();
    for (kib, cpu, ratio) in LARGE {
        let count = (pick(102_400, 10_240) / kib).min(500);
        let mut measure = |topic, subscriber: &mut Connection| {
            let message = [publish(0, topic, kib * 1024, false)];
            cost(stage, count, || {
                (0..count).try_for_each(|_| {
                    source.exchange(&message, &[(PUBACK, 1)])?;
                    subscriber.exchange(&[], &[(PUBLISH, 1)])
                })
            })
        };
        let stored_us = measure("persistent", &mut persistent)?.cpu_us;
        let clean_us = measure("clean", &mut clean)?.cpu_us;
        values.extend([(cpu, stored_us), (ratio, stored_us / clean_us)]);
    }
    Ok(Round::of(values))
}

/// A member joins a group, one message passes, and the member leaves.
pub(crate) fn join(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    const GROUP: &str = "$share/pool/job";
    const CHANGES: usize = 200;
    let few = pick(100, 10);
    let joining = [subscribe(0, [GROUP.to_owned()])];
    let mut joiner = open(stage, "joiner", false)?;
    let mut members = Vec::new();
    let mut measure = |count: usize| {
        while members.len() < count {
            let id = format!("worker-{}", members.len());
            let mut member = open(stage, &id, false)?;
            member.exchange(&joining, &[(SUBACK, 1)])?;
            members.push(member);
        }
        // The members leave their few messages unacknowledged. Those make the dispatcher run.
        cost(stage, CHANGES, || {
            (0..CHANGES).try_for_each(|_| {
                joiner.exchange(&joining, &[(SUBACK, 1)])?;
                joiner.exchange(&[publish(1, "job", 64, false)], &[(PUBACK, 1)])?;
                joiner.exchange(&[unsubscribe(2, GROUP)], &[(UNSUBACK, 1)])
            })
        })
    };
    let small_us = measure(few)?.cpu_us;
    let ratio = measure(30 * few)?.cpu_us / small_us;
    Ok(Round::of(vec![(TO_SMALL_GROUP, ratio)]))
}

/// `troupemq subscriptions` searches those of one session.
pub(crate) fn search(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    const SEARCHES: usize = 10;
    let few = pick(9_000, 1_000);
    let trio = stage.trio().ok_or("the scene needs a cluster")?;
    let mut gateway = open(stage, "gateway", true)?;
    let mut measure = |added: Range<usize>| {
        for first in added.step_by(1_000) {
            let filters = (first..first + 1_000).map(|n| format!("device/{n}"));
            gateway.exchange(&[subscribe(0, filters)], &[(SUBACK, 1)])?;
        }
        settle(trio);
        cost(stage, SEARCHES, || {
            (0..SEARCHES).try_for_each(|_| {
                let found = trio.nodes[0].run_command(["subscriptions", "device/7"])?;
                assert!(found.contains("device/7"), "{found}");
                Ok(())
            })
        })
    };
    let small_us = measure(0..few)?.cpu_us;
    let ratio = measure(few..10 * few)?.cpu_us / small_us;
    Ok(Round::of(vec![(TO_SMALL_SESSION, ratio)]))
}
