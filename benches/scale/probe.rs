//! Clients that measure latency through every shard.

use std::cell::Cell;
use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use tokio::time::{sleep, timeout};
use troupemq_core::replica::ShardId;
use troupemq_load::{Client, Session};
use troupemq_mqtt::{Packet, QoS, ReasonCode};

use crate::Failure;
use crate::common::report::Times;
use crate::common::sessions;

/// Persistent, so that messages pass through the shard. The session ends soon after the probe.
const SESSION: Session = Session {
    clean_start: true,
    expiry_s: 1,
    receive_maximum: None,
};
/// The first byte of a PUBACK.
const PUBACK: u8 = 0x40;
const PAUSE: Duration = Duration::from_millis(10);
const ROUND_WITHIN: Duration = Duration::from_secs(30);

/// One client for each node and shard.
pub(crate) struct Probes(Vec<Probe>);

struct Probe {
    client: Client,
    topic: String,
}

impl Probe {
    /// Subscribes, which waits for every live node, and sends a QoS 1 message to itself, which
    /// waits for the shard's leader. Returns the time for both.
    async fn round(&mut self) -> Result<Duration, Failure> {
        let began = Instant::now();
        let round = async {
            self.client.subscribe(&self.topic, QoS::AtLeastOnce).await?;
            self.client
                .publish(&self.topic, NonZeroU16::MIN, b"probe")
                .await?;
            self.await_delivery().await
        };
        timeout(ROUND_WITHIN, round)
            .await
            .map_err(|_| format!("no answer on {} within {ROUND_WITHIN:?}", self.topic))??;
        Ok(began.elapsed())
    }

    /// Waits for the PUBACK and the message, which may arrive in either order.
    async fn await_delivery(&mut self) -> Result<(), Failure> {
        let mut is_acknowledged = false;
        let mut is_delivered = false;
        while !(is_acknowledged && is_delivered) {
            match self.client.next_packet().await? {
                Packet::Puback(ack) if ack.reason_code == ReasonCode::Success => {
                    is_acknowledged = true
                }
                Packet::Publish(publish) => {
                    let [high, low] = publish
                        .packet_id
                        .ok_or("the message lost its QoS")?
                        .get()
                        .to_be_bytes();
                    self.client
                        .stream
                        .write_all(&[PUBACK, 2, high, low])
                        .await?;
                    is_delivered = true;
                }
                other => {
                    return Err(format!(
                        "expected a successful PUBACK or a PUBLISH, got {other:?}"
                    )
                    .into());
                }
            }
        }
        Ok(())
    }
}

impl Probes {
    pub(crate) async fn connect(servers: &[SocketAddr], shards: u16) -> Result<Self, Failure> {
        let target = sessions::target(servers)?;
        let run = rand::random::<u32>();
        let mut probes = Vec::new();
        for server in 0..servers.len() {
            for shard in (0..shards).map(ShardId) {
                let mut ids = (0..u32::MAX).map(|number| format!("probe-{run}-{server}-{number}"));
                let id = ids
                    .find(|id| ShardId::of(id, shards) == shard)
                    .ok_or("no client id belongs to the shard")?;
                probes.push(Probe {
                    client: Client::open(&target, server, &id, &SESSION).await?,
                    topic: format!("probes/{id}"),
                });
            }
        }
        let mut probes = Self(probes);
        probes.round().await?;
        Ok(probes)
    }

    /// Returns when every client has completed one round.
    pub(crate) async fn round(&mut self) -> Result<(), Failure> {
        try_join_all(self.0.iter_mut().map(Probe::round))
            .await
            .map(drop)
    }

    /// Repeats rounds until `event` ends. A round that is in progress then still counts.
    pub(crate) async fn during<T>(
        &mut self,
        event: impl Future<Output = Result<T, Failure>>,
    ) -> Result<(Times, T), Failure> {
        let is_over = &Cell::new(false);
        let rounds = self.0.iter_mut().map(|probe| async move {
            let mut times = Times::default();
            while !is_over.get() {
                times.push(probe.round().await?);
                sleep(PAUSE).await;
            }
            Ok::<_, Failure>(times)
        });
        let event = async {
            let outcome = event.await;
            is_over.set(true);
            outcome
        };
        let (each, outcome) = tokio::try_join!(try_join_all(rounds), event)?;
        let mut all = Times::default();
        each.into_iter().for_each(|times| all.extend(times));
        Ok((all, outcome))
    }

    pub(crate) async fn measure(&mut self, length: Duration) -> Result<Times, Failure> {
        let pause = async {
            sleep(length).await;
            Ok(())
        };
        Ok(self.during(pause).await?.0)
    }
}

pub(crate) fn describe(times: &Times) -> String {
    format!(
        "p50 {:.1}, p99 {:.1}, max {:.0} ms ({} rounds)",
        times.at(0.5),
        times.at(0.99),
        times.at(1.0),
        times.len()
    )
}
