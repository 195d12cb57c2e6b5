//! The storm of devices while a persistent session reads their events from `$client-events/#`.

use std::thread;
use std::time::Instant;

use bytes::Bytes;
use tokio::time::timeout;
use troupemq_load::{Client, Mark, Session, Target};
use troupemq_mqtt::{Packet, QoS, codec};

use super::devices::{self, ID_PREFIX, SESSION_S};
use super::figure::{self, Round};
use super::loads::DRAIN;
use super::watch::Stage;
use crate::Failure;
use crate::common::new_runtime;

const TOPIC_PREFIX: &str = "$client-events/all/client-id/";
const INBOX_BYTES: usize = 64 * 1024;

pub(crate) fn storm(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    let count = stage.settings.clients;
    let target = Target::find(&stage.target())?;
    let runtime = new_runtime()?;
    let mut reader = runtime.block_on(Client::open(
        &target,
        0,
        "events",
        &Session::kept(SESSION_S),
    ))?;
    runtime.block_on(reader.subscribe("$client-events/#", QoS::AtLeastOnce))?;
    // The thread returns the reader, so that it is still connected when the broker is sampled.
    let mut reading = Some(thread::spawn(move || {
        (runtime.block_on(read(&mut reader, count)), reader, runtime)
    }));
    let (mut connected_at, mut last_event_at) = (None, None);
    let mut round = devices::connect(stage, count, &[], |_, mark| match mark {
        Mark::End => connected_at = Some(Instant::now()),
        Mark::Held => last_event_at = reading.take().map(thread::JoinHandle::join),
        _ => {}
    })?;
    if let Some((connected_at, last_event_at)) = connected_at.zip(last_event_at) {
        let (last_event_at, ..) = last_event_at.map_err(|_| "the reader of the events panicked")?;
        let delay = last_event_at?.saturating_duration_since(connected_at);
        let delay_ms = delay.as_secs_f64() * 1000.0;
        round.values.push((figure::EVENT_DELAY, delay_ms));
    }
    Ok(round)
}

/// Reads until each of the devices has had its event, and returns that time.
async fn read(client: &mut Client, devices: usize) -> Result<Instant, Failure> {
    client.inbox.grow_to(INBOX_BYTES);
    let mut seen = vec![false; devices];
    let mut missing = devices;
    loop {
        let mut acknowledgements = Vec::new();
        while let Some((frame, bytes)) = client.inbox.take()? {
            let Packet::Publish(event) =
                codec::decode(frame, Bytes::copy_from_slice(bytes), Some(client.version))?
            else {
                continue;
            };
            if let Some(id) = event.packet_id {
                let [high, low] = id.get().to_be_bytes();
                acknowledgements.extend([0x40, 2, high, low]);
            }
            let Some(number) = device_of(&event.topic).filter(|number| *number < devices) else {
                continue;
            };
            if std::mem::replace(&mut seen[number], true) {
                return Err(
                    format!("a second event for device {number}, which connected once").into(),
                );
            }
            missing -= 1;
        }
        client.stream.write_all(&acknowledgements).await?;
        if missing == 0 {
            return Ok(Instant::now());
        }
        let filled = timeout(DRAIN, client.inbox.fill(&mut client.stream)).await;
        filled.map_err(|_| format!("{missing} of {devices} connect events did not arrive"))??;
    }
}

fn device_of(topic: &str) -> Option<usize> {
    topic
        .strip_prefix(TOPIC_PREFIX)?
        .strip_prefix(ID_PREFIX)?
        .parse()
        .ok()
}
