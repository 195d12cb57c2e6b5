//! Queues without a limit: one long queue, and broadcasts to stored sessions.
//!
//! CPU time is the sum over the nodes, and memory and disk are the growth on one node. The waiting
//! time is that of another client's stored messages. It is measured apart from the CPU time.

use std::net::SocketAddr;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::time::timeout;
use troupemq_load::{Mark, Session, show};
use troupemq_mqtt::{Packet, QoS};

use super::figure::{CPU_DELIVER, CPU_STORE, Figure, Round, lower};
use super::settings::Settings;
use super::watch::Stage;
use crate::Failure;
use crate::common::blocking_client::Client;
use crate::common::environment::pick;
use crate::common::measure::poll;
use crate::common::nodes::{Node, Trio};
use crate::common::{new_runtime, sessions};

pub(crate) const CPU_COPY: Figure = lower("CPU per recipient", "µs");
const MEMORY: Figure = lower("resident memory of a node", "MiB");
const ALLOCATED: Figure = lower("allocated memory of a node", "MiB");
const DISK: Figure = lower("disk of a node at rest", "MiB");
const BACKUP: Figure = lower("backup", "MiB");
const WAIT: Figure = lower("longest wait of another client", "ms");
const FIRST_WAIT: Figure = lower("longest wait, first broadcast", "ms");

const TOPIC: &str = "all";
const BACKEND: &str = "backend";
const BYSTANDER: &str = "bystander";
const QUEUE_BYTES: &str = r#"troupemq_memory_counted_bytes{kind="queues"}"#;
const MIB: f64 = 1024.0 * 1024.0;
/// The messages that expire in the middle of a queue.
const EXPIRING: usize = 5_000;
/// The large broadcasts whose CPU time is measured.
const LARGE_BROADCASTS: usize = 5;
/// The time limit for the deletion of a long queue, and for the delivery of a broadcast.
const WITHIN: Duration = Duration::from_secs(300);

/// The sessions of the scene with many broadcasts.
fn fleet() -> usize {
    pick(5_000, 50)
}

/// The loads, as the report describes them.
pub(crate) fn description(settings: &Settings) -> String {
    let [long, sessions, broadcasts, offline, connected] = [
        settings.long_queue,
        fleet(),
        settings.broadcasts,
        settings.recipients,
        settings.clients,
    ]
    .map(|number| show(number as f64));
    format!(
        "Long queue: {long} messages, or a fifth of that where some expire. Many broadcasts: {broadcasts} to {sessions} \
         offline sessions. Large broadcast: {offline} offline or {connected} connected sessions. These use MQTT 5."
    )
}

/// Fills one queue, and checks that all messages arrive in order.
pub(crate) fn fill_and_drain(
    stage: &mut Stage<'_>,
    expiry_s: Option<u32>,
) -> Result<Round, Failure> {
    checked(|| {
        let count = stage.settings.long_queue;
        let servers = trio(stage)?.mqtt();
        leave_subscribed(servers[0], BACKEND, TOPIC);
        let mut publisher = Client::connect(servers[1], "publisher", false);
        publisher.expiry_s = expiry_s;
        let allocated_before = allocated_mib(trio(stage)?);
        stage.exclude_idle_cpu()?;
        stage.sample(Mark::Begin)?;
        publish(&mut publisher, 0..count);
        stage.sample(Mark::Filled)?;
        let mut values = grown_memory(stage, allocated_before)?;
        stage.sample(Mark::Connected)?;
        receive(servers[2], BACKEND, count);
        stage.sample(Mark::Drained)?;
        let each_us = |from, to| stage.cpu_us(from, to) / count as f64;
        values.extend([
            (CPU_STORE, each_us(Mark::Begin, Mark::Filled)),
            (CPU_DELIVER, each_us(Mark::Connected, Mark::Drained)),
        ]);
        Ok(values)
    })
}

/// Ends a session with a long queue by a Clean Start.
pub(crate) fn end_session(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    checked(|| {
        let servers = trio(stage)?.mqtt();
        leave_subscribed(servers[0], BACKEND, TOPIC);
        let mut publisher = Client::connect(servers[1], "publisher", false);
        publish(&mut publisher, 0..stage.settings.long_queue);
        let rest = stage.settings.rest;
        let wait_ms = longest_wait_ms(stage, |trio| {
            Client::connect(servers[0], BACKEND, false).disconnect();
            // The entries are deleted in steps, and the state is compacted afterwards.
            let queue_bytes = |node: &Node| node.samples().get(QUEUE_BYTES).copied();
            let is_deleted = || trio.nodes.iter().filter_map(queue_bytes).sum::<f64>() < MIB;
            let interval = Duration::from_secs(1);
            poll("the queue is deleted", WITHIN, interval, is_deleted).expect("a deletion");
            thread::sleep(rest);
        })?;
        Ok(vec![(WAIT, wait_ms)])
    })
}

/// Lets messages expire in the middle of a long queue.
pub(crate) fn expire_inside(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    checked(|| {
        let half = stage.settings.long_queue / 10;
        let servers = trio(stage)?.mqtt();
        leave_subscribed(servers[0], BACKEND, TOPIC);
        let mut publisher = Client::connect(servers[1], "publisher", false);
        let began = Instant::now();
        publish(&mut publisher, 0..half);
        // The second half must be queued, and the nodes idle, before the first message expires.
        let expiry_s = 2 * u32::try_from(began.elapsed().as_secs())? + pick(15, 5);
        publisher.expiry_s = Some(expiry_s);
        let first_due = Instant::now() + Duration::from_secs(expiry_s.into());
        publish(&mut publisher, 0..EXPIRING.min(half));
        let last_due = Instant::now() + Duration::from_secs(expiry_s.into());
        publisher.expiry_s = None;
        publish(&mut publisher, half..2 * half);
        let wait_ms = longest_wait_ms(stage, |_| {
            assert!(Instant::now() < first_due, "the messages expired too early");
            thread::sleep(last_due.saturating_duration_since(Instant::now()));
            thread::sleep(pick(5, 2) * Duration::from_secs(1));
        })?;
        receive(servers[2], BACKEND, 2 * half);
        Ok(vec![(WAIT, wait_ms)])
    })
}

/// Many broadcasts to offline sessions, one of which returns.
pub(crate) fn many_broadcasts(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    checked(|| {
        let (count, broadcasts) = (fleet(), stage.settings.broadcasts);
        let servers = trio(stage)?.mqtt();
        new_runtime()?.block_on(sessions::store_subscribed(&servers, 0..count, |_| {
            TOPIC.to_owned()
        }))?;
        let mut publisher = Client::connect(servers[1], "publisher", false);
        publisher.window = 8;
        // The log of the connects would otherwise be purged during the measurement.
        thread::sleep(stage.settings.rest / 2);
        let allocated_before = allocated_mib(trio(stage)?);
        let disk_before = disk_mib(trio(stage)?);
        stage.exclude_idle_cpu()?;
        stage.sample(Mark::Begin)?;
        publish(&mut publisher, 0..broadcasts);
        stage.sample(Mark::Filled)?;
        let mut values = grown_memory(stage, allocated_before)?;
        let grown_disk_mib = disk_mib(trio(stage)?) - disk_before;
        let backup_bytes = trio(stage)?.nodes[0].backup_bytes()?;
        receive(servers[2], &sessions::client_id(count - 1), broadcasts);
        let copies = (count * broadcasts) as f64;
        values.extend([
            (CPU_COPY, stage.cpu_us(Mark::Begin, Mark::Filled) / copies),
            (DISK, grown_disk_mib.max(0.0)),
            (BACKUP, backup_bytes as f64 / MIB),
        ]);
        Ok(values)
    })
}

/// Single broadcasts to very many offline sessions.
pub(crate) fn large_broadcast(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    checked(|| {
        let count = stage.settings.recipients;
        let servers = trio(stage)?.mqtt();
        new_runtime()?.block_on(sessions::store_subscribed(&servers, 0..count, |_| {
            TOPIC.to_owned()
        }))?;
        let mut publisher = Client::connect(servers[1], "publisher", false);
        publisher.window = 1;
        let first_wait_ms = longest_wait_ms(stage, |_| publish(&mut publisher, 0..1))?;
        let wait_ms = longest_wait_ms(stage, |_| publish(&mut publisher, 1..2))?;
        stage.exclude_idle_cpu()?;
        stage.sample(Mark::Begin)?;
        publish(&mut publisher, 2..2 + LARGE_BROADCASTS);
        stage.sample(Mark::Filled)?;
        for number in [0, count - 1] {
            let id = sessions::client_id(number);
            receive(servers[2], &id, 2 + LARGE_BROADCASTS);
        }
        let copies = (count * LARGE_BROADCASTS) as f64;
        Ok(vec![
            (CPU_COPY, stage.cpu_us(Mark::Begin, Mark::Filled) / copies),
            (WAIT, wait_ms),
            (FIRST_WAIT, first_wait_ms),
        ])
    })
}

/// A broadcast to connected persistent sessions, which all acknowledge it.
pub(crate) fn connected_broadcast(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    checked(|| {
        let servers = trio(stage)?.mqtt();
        let target = sessions::target(&servers)?;
        let subscribe = async |number| {
            let (id, session) = (
                sessions::client_id(number),
                Session::kept(sessions::EXPIRY_S),
            );
            let mut client = troupemq_load::Client::open(&target, number, &id, &session).await?;
            client.subscribe(TOPIC, QoS::AtLeastOnce).await?;
            Ok::<_, Failure>(client)
        };
        let runtime = new_runtime()?;
        let connects = stream::iter(0..stage.settings.clients).map(subscribe);
        let connects = connects.buffer_unordered(stage.settings.handshakes);
        let mut devices: Vec<_> = runtime.block_on(connects.try_collect())?;
        let mut publisher = Client::connect(servers[1], "publisher", false);
        let wait_ms = longest_wait_ms(stage, |_| {
            publish(&mut publisher, 0..1);
            runtime
                .block_on(async { timeout(WITHIN, acknowledge_one(&mut devices)).await })
                .expect("the broadcast before the timeout")
                .expect("the broadcast");
        })?;
        Ok(vec![(WAIT, wait_ms)])
    })
}

async fn acknowledge_one(devices: &mut [troupemq_load::Client]) -> Result<(), Failure> {
    for device in devices {
        let Packet::Publish(message) = device.next_packet().await? else {
            return Err("a device got another packet than PUBLISH".into());
        };
        let id = message.packet_id.ok_or("a message arrived with QoS 0")?;
        device.acknowledge(id).await?;
    }
    Ok(())
}

/// The blocking client panics at a refusal or a wrong message, which fails only this round.
fn checked(play: impl FnOnce() -> Result<Vec<(Figure, f64)>, Failure>) -> Result<Round, Failure> {
    catch_unwind(AssertUnwindSafe(play))
        .map_err(|_| "a client was refused or missed a message; its error is printed above")?
        .map(Round::of)
}

fn trio<'a>(stage: &'a Stage<'_>) -> Result<&'a Trio, Failure> {
    Ok(stage.trio().ok_or("the scene needs three nodes")?)
}

fn leave_subscribed(server: SocketAddr, id: &str, filter: &str) {
    let mut client = Client::connect(server, id, true);
    client.subscribe(filter);
    client.disconnect();
}

fn payload(number: usize) -> String {
    format!("{number:064}")
}

fn publish(publisher: &mut Client, numbers: Range<usize>) {
    numbers.for_each(|number| publisher.publish(TOPIC, payload(number).as_bytes()));
    publisher.await_acknowledgements();
}

/// Checks that a session gets the numbers below `count`, in order.
fn receive(server: SocketAddr, id: &str, count: usize) {
    let mut client = Client::connect(server, id, true);
    let mut next = 0;
    client.receive(count, |_, bytes| {
        assert!(bytes == payload(next).as_bytes(), "{id} misses {next}");
        next += 1;
    });
    client.disconnect();
}

/// The growth of a node's memory since [`Mark::Begin`], once it is at rest.
fn grown_memory(
    stage: &mut Stage<'_>,
    allocated_before: Option<f64>,
) -> Result<Vec<(Figure, f64)>, Failure> {
    thread::sleep(stage.settings.rest);
    stage.sample(Mark::End)?;
    let trio = trio(stage)?;
    let resident_mib = stage.grown_bytes(Mark::Begin, Mark::End) / trio.nodes.len() as f64 / MIB;
    let mut values = vec![(MEMORY, resident_mib)];
    if let (Some(before), Some(after)) = (allocated_before, allocated_mib(trio)) {
        values.push((ALLOCATED, (after - before).max(0.0)));
    }
    Ok(values)
}

/// Releases up to 0.6.0 do not report it.
fn allocated_mib(trio: &Trio) -> Option<f64> {
    let bytes = trio.sum("troupemq_memory_allocated_bytes");
    (bytes > 0.0).then(|| bytes / trio.nodes.len() as f64 / MIB)
}

fn disk_mib(trio: &Trio) -> f64 {
    let bytes = trio.sum("troupemq_storage_state_bytes") + trio.sum("troupemq_storage_log_bytes");
    bytes / trio.nodes.len() as f64 / MIB
}

/// The longest time that a stored message of another client takes to be acknowledged, during `work`
/// and for a second afterwards.
fn longest_wait_ms(stage: &mut Stage<'_>, work: impl FnOnce(&Trio)) -> Result<f64, Failure> {
    let server = trio(stage)?.mqtt()[2];
    // A queue with a limit could be full from an earlier measurement.
    Client::connect(server, BYSTANDER, false).disconnect();
    leave_subscribed(server, BYSTANDER, BYSTANDER);
    let mut bystander = Client::connect(server, "sender", false);
    stage.reset()?;
    let trio = trio(stage)?;
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        let waits = scope.spawn(|| {
            let mut longest = Duration::ZERO;
            while !is_done.load(Ordering::Relaxed) {
                let sent = Instant::now();
                assert!(bystander.is_accepted(BYSTANDER, b"small"));
                longest = longest.max(sent.elapsed());
                thread::sleep(Duration::from_millis(5));
            }
            longest
        });
        let worked = catch_unwind(AssertUnwindSafe(|| work(trio)));
        thread::sleep(Duration::from_secs(1));
        is_done.store(true, Ordering::Relaxed);
        let longest = worked.and(waits.join());
        Ok(longest
            .map_err(|_| "a client failed; its error is printed above")?
            .as_secs_f64()
            * 1000.0)
    })
}
