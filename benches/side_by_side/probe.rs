//! Measures a failover independently of `troupemq bench fleet`. One client of a surviving node
//! publishes to its own persistent session, and reconnects at once.

use std::num::NonZeroU16;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use troupemq_load::{Client, Session, Target, TargetPlan};
use troupemq_mqtt::{Packet, QoS};

use super::devices::SESSION_S;
use crate::Failure;
use crate::common::new_runtime;

const NAME: &str = "bench-failover-probe";
const INTERVAL: Duration = Duration::from_millis(20);
const FIRST_ANSWER_WITHIN: Duration = Duration::from_secs(30);
/// The probe and the devices wait for different queues, and reconnect at different times.
const TOLERANCE_MS: f64 = 500.0;

pub(crate) struct Probe {
    /// Dropping it ends the thread.
    stop: oneshot::Sender<()>,
    thread: JoinHandle<Duration>,
}

impl Probe {
    /// Returns when the first message is acknowledged.
    pub(crate) fn start(server: &TargetPlan) -> Result<Self, Failure> {
        let target = Target::find(server)?;
        let (stop, stopped) = oneshot::channel();
        let (began, has_begun) = std::sync::mpsc::channel();
        let runtime = new_runtime()?;
        let thread = thread::spawn(move || {
            let (mut longest, mut last) = (Duration::ZERO, None::<Instant>);
            let mut on_puback = || match last.replace(Instant::now()) {
                Some(previous) => longest = longest.max(previous.elapsed()),
                None => _ = began.send(()),
            };
            let publishing = async {
                loop {
                    _ = publish(&target, &mut on_puback).await;
                    sleep(INTERVAL).await;
                }
            };
            runtime.block_on(async {
                tokio::select! {
                    () = publishing => {}
                    _ = stopped => {}
                }
            });
            longest.max(last.map_or(Duration::ZERO, |last| last.elapsed()))
        });
        has_begun
            .recv_timeout(FIRST_ANSWER_WITHIN)
            .map_err(|_| "the probe got no PUBACK before the failure")?;
        Ok(Self { stop, thread })
    }

    /// The longest time without a PUBACK, in milliseconds.
    pub(crate) fn finish(self) -> Result<f64, Failure> {
        drop(self.stop);
        let longest = self.thread.join().map_err(|_| "the probe panicked")?;
        Ok(longest.as_secs_f64() * 1000.0)
    }
}

/// A fault if the fleet has missed most of an outage. Its time may be longer than the probe's,
/// because it is the worst of many devices, and their backend's queue was on the failed node.
pub(crate) fn disagreement(fleet_ms: Option<f64>, probe_ms: f64) -> Option<String> {
    let fleet_ms = fleet_ms.unwrap_or(0.0);
    (fleet_ms + TOLERANCE_MS < probe_ms / 2.0).then(|| {
        format!("the failover time is {fleet_ms:.0} ms, but the probe waited {probe_ms:.0} ms")
    })
}

/// Runs one connection until it fails.
async fn publish(target: &Target, on_puback: &mut impl FnMut()) -> Result<(), Failure> {
    let mut client = Client::open(target, 0, NAME, &Session::kept(SESSION_S)).await?;
    if !client.session_present {
        timeout(
            FIRST_ANSWER_WITHIN,
            client.subscribe(NAME, QoS::AtLeastOnce),
        )
        .await??;
    }
    loop {
        client.publish(NAME, NonZeroU16::MIN, b"probe").await?;
        loop {
            match client.next_packet().await? {
                Packet::Puback(_) => break,
                Packet::Publish(message) => {
                    if let Some(id) = message.packet_id {
                        client.acknowledge(id).await?;
                    }
                }
                _ => {}
            }
        }
        on_puback();
        sleep(INTERVAL).await;
    }
}
