//! Measures the snapshot of many stored sessions on `$presence/#`, against as many retained
//! messages with the same payloads and topics of the same length. A clean session reads both, with
//! QoS 1.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::sleep;
use std::time::{Duration, Instant};

use bytes::Bytes;
use troupemq_mqtt::{Packet, QoS};

use super::analyst::Analyst;
use super::settings::{Settings, addon};
use crate::Failure;
use crate::common::client::{self, VERSION};
use crate::common::new_runtime;
use crate::common::nodes::{Shape, Trio};
use crate::common::report::Report;
use crate::common::rounds::{alternate, median};
use crate::common::{proc, sessions};

const PRESENCE: &[&str] = &["$presence/#"];
const RETAINED: &[&str] = &["_presence/#"];
const WITHIN: Duration = Duration::from_secs(120);
/// How often the node's memory is read.
const SAMPLE: Duration = Duration::from_millis(10);
/// The time that the slow subscriber takes for a message.
const SLOW: Duration = Duration::from_millis(1);
/// Large enough for the subscribers' Receive Maximum.
const QUEUE: usize = 10_000;
const PUBLISH_WINDOW: usize = 500;
const MIB: f64 = 1024.0 * 1024.0;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Variant {
    Presence,
    Retained,
    PresenceBesideSlow,
}

struct Reading {
    /// From the connect to the last message.
    ms: f64,
    /// The node's highest anonymous memory, minus that before the subscription.
    growth_mib: f64,
}

/// Payloads by client id.
type Messages = HashMap<String, Bytes>;

pub(crate) fn run(settings: &Settings, nodes: usize, report: &mut Report) -> Result<(), Failure> {
    let more = addon("presence-topic", true);
    let count = settings.snapshot;
    let trio = Trio::start_as(
        &settings.program,
        &Shape {
            nodes,
            queue_max: QUEUE,
            more: &more,
            ..Shape::default()
        },
    )?;
    trio.wait_spread()?;
    let node = &trio.nodes[nodes - 1];
    let server = node.mqtt;
    let pid = node.pid().ok_or("the node is not running")?;
    let runtime = new_runtime()?;
    runtime.block_on(sessions::store(&trio.mqtt(), 0..count))?;
    let read = |variant| {
        // The allocator would otherwise reuse what the previous step has freed, and hide the
        // growth.
        sleep(Duration::from_secs(if settings.quick { 1 } else { 12 }));
        let (reading, messages) = measure(server, pid, variant, count)?;
        eprintln!(
            "      {variant:?}: {:.0} ms, {:.1} MiB",
            reading.ms, reading.growth_mib
        );
        Ok::<_, Failure>((reading, messages))
    };
    let (first, states) = read(Variant::Presence)?;
    runtime.block_on(retain(server, &states))?;
    let variants = [
        Variant::Presence,
        Variant::Retained,
        Variant::PresenceBesideSlow,
    ];
    let readings = alternate(settings.rounds, variants, |variant| Ok(read(variant)?.0))?;
    let [presence, retained, beside_slow] = readings.map(|readings| {
        let of = |what: fn(&Reading) -> f64| median(&readings.iter().map(what).collect::<Vec<_>>());
        Reading {
            ms: of(|reading| reading.ms),
            growth_mib: of(|reading| reading.growth_mib),
        }
    });

    let mut add = |what: &str, reading: &Reading, goal| {
        let value = format!(
            "{:.0} ms; memory grows by {:.1} MiB",
            reading.ms, reading.growth_mib
        );
        report.add(&format!("{what}, {nodes} node(s)"), "TroupeMQ", value, goal);
    };
    let snapshot = format!("`$presence/#`, snapshot of {count} sessions");
    add(
        &format!("{count} retained messages of the same size"),
        &retained,
        None,
    );
    add(
        &snapshot,
        &presence,
        Some((
            format!("<= {:.0} ms", retained.ms),
            presence.ms <= retained.ms,
        )),
    );
    add(
        &format!("{snapshot}, the first since the start"),
        &first,
        None,
    );
    add(
        &format!("{snapshot}, beside a slow subscriber"),
        &beside_slow,
        None,
    );
    Ok(())
}

fn measure(
    server: SocketAddr,
    pid: u32,
    variant: Variant,
    count: usize,
) -> Result<(Reading, Messages), Failure> {
    let before = proc::user_bytes(pid)?;
    let is_slow = Arc::new(AtomicBool::new(true));
    let slow = (variant == Variant::PresenceBesideSlow)
        .then(|| start_slow(server, Arc::clone(&is_slow)))
        .transpose()?;
    let received = Arc::new(Mutex::new(Vec::with_capacity(count)));
    let kept = Arc::clone(&received);
    let began = Instant::now();
    let filters = if variant == Variant::Retained {
        RETAINED
    } else {
        PRESENCE
    };
    let analyst = Analyst::with_retained(server, "reader", filters, move |message| {
        let is_device = message.retain && message.topic.contains("/device-");
        if is_device {
            kept.lock().unwrap().push((
                message.topic.clone(),
                message.payload.clone(),
                Instant::now(),
            ));
        }
        is_device
    })?;
    let mut highest = before;
    while analyst.counted() < count as u64 && began.elapsed() < WITHIN {
        sleep(SAMPLE);
        highest = highest.max(proc::user_bytes(pid)?);
    }
    analyst.finish()?;
    is_slow.store(false, Ordering::Relaxed);
    slow.map(Analyst::finish).transpose()?;

    let received = received.lock().unwrap();
    let messages: Messages = received
        .iter()
        .filter_map(|(topic, payload, _)| {
            Some((topic.split_once('/')?.1.to_owned(), payload.clone()))
        })
        .collect();
    let missing = (0..count)
        .filter(|number| !messages.contains_key(&sessions::client_id(*number)))
        .count();
    match received.last() {
        Some((_, _, at)) if missing == 0 && received.len() == count => Ok((
            Reading {
                ms: (*at - began).as_secs_f64() * 1000.0,
                growth_mib: (highest - before) as f64 / MIB,
            },
            messages,
        )),
        _ => Err(format!(
            "{variant:?}: {} messages for {count} clients, of which {missing} are missing",
            received.len()
        )
        .into()),
    }
}

/// Returns when the subscriber has its first message.
fn start_slow(server: SocketAddr, is_slow: Arc<AtomicBool>) -> Result<Analyst, Failure> {
    let (reading, is_reading) = std::sync::mpsc::channel();
    let slow = Analyst::with_retained(server, "slow-reader", PRESENCE, move |_| {
        let _ = reading.send(());
        if is_slow.load(Ordering::Relaxed) {
            sleep(SLOW);
        }
        true
    })?;
    is_reading
        .recv_timeout(WITHIN)
        .map_err(|_| "the slow subscriber gets no message")?;
    Ok(slow)
}

async fn retain(server: SocketAddr, states: &Messages) -> Result<(), Failure> {
    let mut publisher = client::connect(server, "publisher", true, 0).await?;
    for window in states.iter().collect::<Vec<_>>().chunks(PUBLISH_WINDOW) {
        let mut out = Vec::new();
        for (id, (client, payload)) in (1..=u16::MAX).filter_map(NonZeroU16::new).zip(window) {
            let mut packet = client::publish(
                &format!("_presence/{client}"),
                QoS::AtLeastOnce,
                id,
                payload,
            );
            if let Packet::Publish(publish) = &mut packet {
                publish.retain = true;
            }
            out.extend_from_slice(&client::encode(&packet, VERSION));
        }
        publisher.stream.write_all(&out).await?;
        for _ in window {
            match publisher.next_packet().await? {
                Packet::Puback(ack) if !ack.reason_code.is_error() => {}
                other => return Err(format!("a retained message got {other:?}").into()),
            }
        }
    }
    Ok(publisher.disconnect().await?)
}
