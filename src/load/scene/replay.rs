//! The `replay` scene: one publisher fills a store, and one subscriber reads it from the start.

use std::time::{Duration, Instant};

use serde_json::json;
use tokio::time::timeout;

use super::Names;
use crate::measure::counters::Counters;
use crate::measure::stamp::{Message, Stamp, Template};
use crate::mqtt::{Packet, QoS};
use crate::net::client::{Client, Session};
use crate::net::grpc::{EventReceive, GrpcClient};
use crate::report::{FigureKey, Outcome};
use crate::{Failure, Mark, Observer, ReplayPlan};

pub(super) async fn run(
    plan: &ReplayPlan,
    names: &Names,
    run: u32,
    outcome: &mut Outcome,
    observer: &mut dyn Observer,
) -> Result<(), Failure> {
    for (name, value) in [
        ("events", json!(plan.events)),
        ("payload_bytes", json!(plan.payload_bytes)),
        ("in_flight", json!(plan.in_flight)),
    ] {
        outcome.settings.insert(name.to_owned(), value);
    }
    let subscriber = GrpcClient::connect(
        &plan.grpc,
        names.client("sub-", 0),
        names.target.password.clone(),
    )
    .await?;
    let mut publisher = names
        .open(
            &Counters::new(),
            0,
            &names.client("pub-", 0),
            &Session::CLEAN,
        )
        .await?
        .client;
    observer.at(Mark::Ready)?;
    let began = Instant::now();
    store(plan, names, run, &mut publisher).await?;
    outcome.add(
        FigureKey::StoredPerS,
        plan.events as f64 / began.elapsed().as_secs_f64(),
    );
    publisher.disconnect().await?;
    observer.at(Mark::Filled)?;

    let began = Instant::now();
    let mut events = within(
        plan.drain,
        "gRPC subscription",
        subscriber.replay(names.channel(0)),
    )
    .await?;
    let mut replayed = 0;
    let mut wrong = 0;
    let mut last = None;
    while replayed < plan.events {
        let event: EventReceive = within(plan.drain, "replayed event", events.next())
            .await?
            .ok_or(Failure::Closed(None))?;
        let follows = last
            .replace(event.sequence)
            .is_none_or(|last| last + 1 == event.sequence);
        // A channel that is named with --topic may hold the events of earlier runs.
        let Some(stamp) = Stamp::read(&event.body).filter(|stamp| stamp.run == run) else {
            continue;
        };
        wrong += u64::from(!follows || stamp.sequence != replayed);
        replayed = stamp.sequence + 1;
    }
    outcome.add(
        FigureKey::ReplayedPerS,
        plan.events as f64 / began.elapsed().as_secs_f64(),
    );
    outcome.add(FigureKey::OutOfOrder, wrong as f64);
    outcome.fault_if(
        wrong,
        "gaps or repeats in the replay; the store's retention must hold all events",
    );
    observer.at(Mark::Drained)
}

async fn store(
    plan: &ReplayPlan,
    names: &Names,
    run: u32,
    client: &mut Client,
) -> Result<(), Failure> {
    let mut template = Template::new(
        names.target.version,
        QoS::AtLeastOnce,
        false,
        &names.topics,
        plan.payload_bytes,
        run,
    );
    let window = u64::from(plan.in_flight.min(client.receive_maximum));
    let mut sent = 0;
    let mut acknowledged = 0;
    let mut out = Vec::new();
    while acknowledged < plan.events {
        // Refills a quarter of the window at a time, so that one write carries many events.
        if sent - acknowledged <= window * 3 / 4 {
            let end = plan.events.min(acknowledged + window);
            for sequence in sent..end {
                let packet_id = u16::try_from(1 + sequence % u64::from(u16::MAX)).unwrap_or(1);
                template.append(
                    &Message {
                        packet_id,
                        dup: false,
                        topic: 0,
                        stream: 0,
                        sequence,
                        at_ns: 0,
                    },
                    &mut out,
                );
            }
            sent = end;
            client.stream.write_all(&out).await?;
            out.clear();
        }
        match within(plan.drain, "PUBACK", client.next_packet()).await? {
            Packet::Puback(ack) if ack.reason_code.is_error() => {
                return Err(Failure::Protocol(format!(
                    "event {acknowledged} was refused: {}",
                    ack.reason_code.name()
                )));
            }
            Packet::Puback(_) => acknowledged += 1,
            _ => {}
        }
    }
    Ok(())
}

async fn within<T>(
    time: Duration,
    what: &'static str,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    timeout(time, work).await.map_err(|_| Failure::Timeout {
        what,
        ms: time.as_millis(),
    })?
}
