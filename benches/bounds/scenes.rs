//! The scenes that need no privileges.

use std::thread;
use std::time::{Duration, Instant};

use super::loads::{self, QUEUED_BYTES, SESSIONS};
use super::{QUEUE_MAX, divisor};
use crate::common::Failure;
use crate::common::blocking_client::Client;
use crate::common::environment::pick;
use crate::common::measure::{self, MIB};
use crate::common::nodes::Node;
use crate::common::suite::Run;

pub(crate) const QUEUED: &str = "com_hivemq_messages_queued_count";
/// 1 GB in messages of `QUEUED_BYTES`.
pub(crate) const GIGABYTE: usize = 5_000;

const BUDGET_AND_REPORTS: &str = "<resources><memory-budget>384MiB</memory-budget></resources>\
    <mqtt-addons><dropped-messages-topic><enabled>true</enabled></dropped-messages-topic></mqtt-addons>";

/// One message of 1 MB for many offline sessions.
pub(crate) fn firmware(run: &mut Run<'_>) -> Result<(), Failure> {
    for sessions in [4_000, 40_000].map(|sessions| sessions / divisor()) {
        let trio = run.start(QUEUE_MAX, "")?;
        let nodes = trio.mqtt();
        loads::sessions(&nodes, "firmware", sessions, true);
        measure::settle(&trio);
        let idle = measure::memory(&trio);
        let before = measure::disk(&trio);
        let (disk, peak) = measure::peak(&trio, || {
            let firmware = loads::publish_firmware(nodes[0], "firmware");
            measure::settle(&trio);
            // Negative if a node purges the log of the sessions meanwhile.
            let disk = measure::disk(&trio).cast_signed() - before.cast_signed();
            loads::receive_firmware(&nodes, "firmware", sessions, &firmware);
            Ok(disk)
        })?;
        let above = peak.saturating_sub(idle);
        let disk_max = (20 * MIB + 200 * sessions as u64).cast_signed();
        let value = format!(
            "{} MiB above idle, {:+} KiB of disk, all received",
            above / MIB,
            disk / 1024
        );
        let goal = format!("100 MiB, {} KiB", disk_max / 1024);
        run.add_goal(
            &format!("1 MB for {sessions} offline sessions"),
            value,
            &goal,
            above <= 100 * MIB && disk <= disk_max,
        );
    }
    Ok(())
}

/// 1 GB of queued messages expire in the same second.
pub(crate) fn expiry(run: &mut Run<'_>) -> Result<(), Failure> {
    let messages = GIGABYTE / divisor();
    for is_stopped in [false, true] {
        let mut trio = run.start(QUEUE_MAX, "")?;
        loads::sessions(&trio.mqtt(), "expiry", SESSIONS, false);
        let idle = measure::memory(&trio);
        let deadline = Instant::now()
            + Duration::from_secs(5 + (10 + 15 * run.nodes as u64) / divisor() as u64);
        loads::queue(trio.mqtt()[0], "expiry", messages, Some(deadline));
        if Instant::now() >= deadline {
            return Err("the messages began to expire before all were queued".into());
        }
        if is_stopped {
            trio.nodes.iter_mut().for_each(Node::reap);
            thread::sleep(
                deadline.saturating_duration_since(Instant::now()) + Duration::from_secs(2),
            );
            trio.start_all()?;
        }
        let ((), peak) = measure::peak(&trio, || {
            trio.wait_ready()?;
            trio.wait_leaders()?;
            measure::until("all messages expire", || {
                Instant::now() > deadline && trio.sum(QUEUED) == 0.0
            })?;
            measure::settle(&trio);
            Ok(())
        })?;
        let above = peak.saturating_sub(idle);
        let what = format!(
            "{} MB expire {}",
            messages / 5,
            if is_stopped {
                "while stopped"
            } else {
                "while running"
            }
        );
        run.add_goal(
            &what,
            format!("{} MiB above idle", above / MIB),
            "200 MiB",
            above <= 200 * MIB,
        );
    }
    Ok(())
}

/// Ten clean sessions stop reading. The budget is the default for a memory limit of 512 MiB.
pub(crate) fn stalled(run: &mut Run<'_>) -> Result<(), Failure> {
    let trio = run.start(QUEUE_MAX, BUDGET_AND_REPORTS)?;
    let messages = 900 / divisor();
    let mut watcher = Client::connect(trio.mqtt()[0], "watcher", false);
    watcher.subscribe("$dropped/stalled/0");
    let watching = thread::spawn(move || watcher.glance(|_, _| {}));
    let ((), peak) = measure::peak(&trio, || {
        drop(loads::stall(&trio.mqtt(), messages));
        Ok(())
    })?;
    let dropped = trio.sum("com_hivemq_messages_dropped_count");
    let is_reported = watching.join().is_ok();
    let value = format!("{} MiB, {dropped} dropped", peak / MIB);
    let what = format!("10 stalled subscribers, {messages} messages of 500 kB each");
    run.add_goal(
        &what,
        value,
        "384 MiB, drops on `$dropped`",
        peak <= 384 * MIB && is_reported,
    );
    Ok(())
}

/// Publishers at full speed, compared with publishers that wait for the consumer.
pub(crate) fn backpressure(run: &mut Run<'_>) -> Result<(), Failure> {
    let trio = run.start(QUEUE_MAX, "")?;
    let seconds = pick(5, 1);
    let consumers = [
        ("persistent consumer", "fanin --session-expiry 60"),
        ("shared group", "shared"),
        ("clean consumer", "fanin"),
    ];
    for (consumer, scene) in consumers {
        let (paced, _) = loads::flood(
            run.program,
            &trio.mqtt(),
            &format!("{scene} --warm-up 1 --until-received --in-flight 5"),
            seconds,
        )?;
        let (full, lost) = loads::flood(
            run.program,
            &trio.mqtt(),
            &format!("{scene} --warm-up 1"),
            seconds,
        )?;
        let value = format!(
            "{full:.0}/s, {:.0} % of paced, {lost} lost",
            100.0 * full / paced
        );
        run.add_goal(
            &format!("100 publishers to a {consumer}"),
            value,
            "80 %, 0 lost",
            full >= 0.8 * paced && lost == 0.0,
        );
    }
    Ok(())
}

/// A healthy subscriber beside a watcher of `#` that takes 40 messages a second, compared with one
/// alone.
pub(crate) fn watcher(run: &mut Run<'_>) -> Result<(), Failure> {
    let trio = run.start(QUEUE_MAX, "")?;
    let seconds = pick(2, 1);
    let program = run.program;
    let nodes = trio.mqtt();
    // Single runs at full speed vary by a third on a virtual machine, so many short ones alternate.
    for (load, rate, pairs) in [
        ("5,000 messages/s", "--rate 5000", 1),
        ("Full speed", "", pick(20, 1)),
    ] {
        let flood = |warm_up: &str| {
            loads::flood(
                program,
                &nodes,
                &format!("fanin --warm-up {warm_up} {rate}"),
                seconds,
            )
        };
        for (kind, is_persistent) in [("clean", false), ("persistent", true)] {
            let mut watcher = Client::connect(nodes[nodes.len() - 1], "watcher", is_persistent);
            // In the runs without it, the watcher has no subscription and acknowledges nothing.
            let mut measure = |is_watched, warm_up| {
                watcher.set_subscribed("#", is_watched);
                thread::scope(|scope| {
                    let flooding = scope.spawn(|| flood(warm_up));
                    while is_watched && !flooding.is_finished() {
                        watcher.receive(1, |_, _| {});
                        thread::sleep(Duration::from_millis(25));
                    }
                    flooding.join().unwrap()
                })
            };
            // In this run, publishers stop waiting for the watcher.
            let mut sums = [0.0; 2];
            let mut lost = measure(true, "2")?.1;
            for is_watched in [true, false, false, true]
                .into_iter()
                .cycle()
                .take(2 * pairs)
            {
                let (received, missing) = measure(is_watched, "500ms")?;
                sums[usize::from(is_watched)] += received;
                lost += missing;
            }
            // Clean Start ends the watcher's session.
            Client::connect(nodes[0], "watcher", false).disconnect();
            let beside = sums[1] / pairs as f64;
            let ratio = sums[1] / sums[0];
            let mean = if pairs > 1 {
                format!(" (means of {pairs} runs each)")
            } else {
                String::new()
            };
            let value = format!(
                "{beside:.0}/s, {:.0} % of the rate without it{mean}, {lost} lost",
                100.0 * ratio
            );
            run.add_goal(
                &format!("{load} beside a slow {kind} watcher"),
                value,
                "90 %, 0 lost",
                ratio >= 0.9 && lost == 0.0,
            );
        }
    }
    Ok(())
}

/// Bytes written per byte of payload, including the log and compaction.
pub(crate) fn writes(run: &mut Run<'_>) -> Result<(), Failure> {
    let mut factors = Vec::new();
    let sizes = [GIGABYTE / 10, GIGABYTE].map(|messages| messages / divisor());
    for messages in sizes {
        let trio = run.start(QUEUE_MAX, "")?;
        loads::sessions(&trio.mqtt(), "writes", SESSIONS, false);
        measure::settle(&trio);
        let before = measure::written(&trio);
        loads::queue(trio.mqtt()[0], "writes", messages, None);
        measure::settle(&trio);
        factors.push((measure::written(&trio) - before) as f64 / (messages * QUEUED_BYTES) as f64);
    }
    let small = factors[0];
    let large = factors[1];
    let value = format!(
        "{small:.1} times the payload at {} MB, {large:.1} at {} MB",
        sizes[0] / 5,
        sizes[1] / 5
    );
    run.add_goal(
        "Bytes written for messages of 200 kB",
        value,
        "4, growing by at most a quarter",
        large <= 4.0 && large <= 1.25 * small,
    );
    Ok(())
}
