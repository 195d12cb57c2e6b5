//! The fleet: every device gets one QoS 1 message a second on its own topic. A few publishers send
//! them in an open loop, with a random phase for each device.

use std::cell::{Cell, RefCell};
use std::num::NonZeroU16;
use std::thread;
use std::time::Duration;

use futures_util::TryStreamExt;
use futures_util::future::try_join_all;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use troupemq::load::{Client, Mark, Session, Target, encode, publish};
use troupemq::mqtt::{Packet, QoS};

use super::devices::{Devices, Group, topic};
use super::figure::{self, Round};
use super::loads::DRAIN;
use super::watch::Stage;
use crate::Failure;
use crate::common::new_runtime;
use crate::common::report::Times;

/// Not a multiple of three, so that two thirds of the messages cross between nodes.
const PUBLISHERS: usize = 10;
/// Time for the load threads to start before the first message is due.
const LEAD: Duration = Duration::from_millis(200);
/// The first second of messages does not count for latency.
const WARM_UP_S: usize = 1;

/// When each message is due. Message `n` goes to device `n % devices`, and its payload begins with
/// `n`.
#[derive(Clone, Copy)]
struct Schedule<'a> {
    /// Each device's offset within a second, in ascending order.
    phases: &'a [f64],
    start: Instant,
    devices: usize,
    messages: usize,
    payload_bytes: usize,
}

impl Schedule<'_> {
    fn due(&self, message: usize) -> Instant {
        let second = (message / self.devices) as f64;
        self.start + Duration::from_secs_f64(second + self.phases[message % self.devices])
    }
}

pub fn play(stage: &mut Stage<'_>) -> Result<Round, Failure> {
    let settings = stage.settings;
    let mut devices = Devices::connect(stage, settings.fleet)?;
    let target = &Target::find(&stage.target())?;
    let runtime = new_runtime()?;
    let open = |number| async move {
        Client::open(
            target,
            number,
            &format!("publisher-{number}"),
            &Session::CLEAN,
        )
        .await
    };
    let mut publishers = runtime.block_on(try_join_all((0..PUBLISHERS).map(open)))?;
    stage.sample(Mark::Held)?;
    let mut phases: Vec<f64> = (0..settings.fleet).map(|_| rand::random()).collect();
    phases.sort_by(f64::total_cmp);
    let schedule = Schedule {
        phases: &phases,
        start: Instant::now() + LEAD,
        devices: settings.fleet,
        messages: settings.fleet * (WARM_UP_S + settings.fleet_s),
        payload_bytes: settings.payload_bytes,
    };
    let (sent, received) = thread::scope(|scope| {
        let receiving: Vec<_> = devices
            .groups
            .iter_mut()
            .map(|group| scope.spawn(move || receive_all(group, schedule)))
            .collect();
        let sending = publishers
            .iter_mut()
            .enumerate()
            .map(|(first, client)| send(client, first, schedule));
        let sent = runtime.block_on(try_join_all(sending));
        (
            sent,
            receiving
                .into_iter()
                .map(thread::ScopedJoinHandle::join)
                .collect::<Vec<_>>(),
        )
    });
    let elapsed = schedule.start.elapsed();
    stage.sample(Mark::End)?;
    sent?;
    let mut latencies = Times::default();
    for times in received {
        latencies.extend(times.map_err(|_| "a load thread panicked")??);
    }
    Ok(Round::of(vec![
        (
            figure::CPU_MESSAGE,
            stage.cpu_us(Mark::Held, Mark::End) / schedule.messages as f64,
        ),
        (
            figure::MESSAGES,
            schedule.messages as f64 / elapsed.as_secs_f64(),
        ),
        (figure::P50, latencies.at(0.5)),
        (figure::P99, latencies.at(0.99)),
    ]))
}

/// Sends the messages of every `PUBLISHERS`th device from `first` on, and waits for their PUBACKs.
/// A device has one publisher, so its messages must arrive in order.
async fn send(client: &mut Client, first: usize, schedule: Schedule<'_>) -> Result<(), Failure> {
    let mut messages = (0..schedule.messages)
        .filter(|message| message % schedule.devices % PUBLISHERS == first)
        .peekable();
    let mut free_ids: Vec<NonZeroU16> = (1..=client.receive_maximum)
        .filter_map(NonZeroU16::new)
        .collect();
    let window = free_ids.len();
    let mut payload = vec![0; schedule.payload_bytes];
    loop {
        let now = Instant::now();
        let mut batch = Vec::new();
        while let Some(&id) = free_ids.last()
            && let Some(message) = messages.next_if(|message| schedule.due(*message) <= now)
        {
            free_ids.pop();
            payload[..size_of::<usize>()].copy_from_slice(&message.to_be_bytes());
            let packet = publish(
                &topic(message % schedule.devices),
                QoS::AtLeastOnce,
                id,
                &payload,
            );
            batch.extend_from_slice(&encode(&packet, client.version));
        }
        client.stream.write_all(&batch).await?;
        let next_due = match messages.peek() {
            None if free_ids.len() == window => return Ok(()),
            Some(message) if !free_ids.is_empty() => Some(schedule.due(*message)),
            _ => None,
        };
        tokio::select! {
            () = sleep_until(next_due.unwrap_or(now)), if next_due.is_some() => {}
            packet = timeout(DRAIN, client.next_packet()) => match packet.map_err(|_| "a publisher got no PUBACK")?? {
                Packet::Puback(ack) if (ack.reason_code as u8) < 0x80 => free_ids.push(ack.packet_id),
                other => return Err(format!("a publisher got {other:?}").into()),
            },
        }
    }
}

/// Receives all messages of a group's devices, and returns their latencies.
fn receive_all(group: &mut Group, schedule: Schedule<'_>) -> Result<Times, Failure> {
    let latencies = RefCell::new(Times::default());
    let received = Cell::new(0);
    let expected = group.clients.len() * (schedule.messages / schedule.devices);
    let arrived = |message: usize| {
        received.set(received.get() + 1);
        if message >= WARM_UP_S * schedule.devices {
            latencies.borrow_mut().push(schedule.due(message).elapsed());
        }
    };
    let devices: FuturesUnordered<_> = group
        .clients
        .iter_mut()
        .map(|(number, client)| receive(client, *number, schedule, &arrived))
        .collect();
    let stalled = async {
        loop {
            let before = received.get();
            sleep(DRAIN).await;
            if received.get() == before {
                return Err(format!("{} messages did not arrive", expected - before).into());
            }
        }
    };
    group.runtime.block_on(async {
        tokio::select! {
            all = devices.try_collect::<()>() => all,
            error = stalled => error,
        }
    })?;
    Ok(latencies.take())
}

/// Receives one device's messages in order. QoS 1 allows a message to arrive again.
async fn receive(
    client: &mut Client,
    number: usize,
    schedule: Schedule<'_>,
    arrived: &impl Fn(usize),
) -> Result<(), Failure> {
    let mut expected = number;
    while expected < schedule.messages {
        let payload = client.message().await?;
        let message = usize::from_be_bytes(
            *payload
                .first_chunk()
                .ok_or("a message arrived without its number")?,
        );
        if message > expected || message % schedule.devices != number {
            return Err(
                format!("device {number} got message {message} instead of {expected}").into(),
            );
        }
        if message == expected {
            arrived(message);
            expected += schedule.devices;
        }
    }
    Ok(())
}
