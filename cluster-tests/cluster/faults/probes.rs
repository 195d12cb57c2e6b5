//! Clients that repeat one kind of request and time each response, and clients that make load.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use troupemq_mqtt::packet::Publish;
use troupemq_mqtt::{QoS, ReasonCode};

use super::kit::key_in_shard;
use crate::harness::SOON;
use crate::harness::client::{Client, Gone, Options, publish};
use crate::harness::config::SEVERAL_SHARDS;

/// The pause between a probe's response and its next request.
const PACE: Duration = Duration::from_millis(300);
/// The most unacknowledged messages of a load client.
const WINDOW: usize = 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Request {
    Subscribe,
    /// A retained QoS 1 message.
    Retain,
    /// A QoS 1 message for a persistent session.
    Store,
    Connect,
}

impl Request {
    pub(crate) const ALL: [Self; 4] = [Self::Subscribe, Self::Retain, Self::Store, Self::Connect];
}

/// A client whose requests all go to one shard.
pub(crate) struct Probe {
    request: Request,
    address: SocketAddr,
    /// The client id and the topic.
    key: String,
    client: Client,
    sent: usize,
}

impl Probe {
    pub(crate) async fn connect(
        address: SocketAddr,
        request: Request,
        shard: u16,
        prefix: &str,
    ) -> Self {
        let key = key_in_shard(shard, &format!("{prefix}-{request:?}-{shard}"));
        if request == Request::Store {
            leave_subscribed(address, &key).await;
        }
        let options = match request {
            Request::Subscribe => Options::v5(&key).persistent(),
            _ => Options::v5(&format!("for-{key}")),
        };
        let client = Client::connect(address, &options).await;
        Self {
            request,
            address,
            key,
            client,
            sent: 0,
        }
    }

    /// Sends one request, and returns how long its positive response took.
    pub(crate) async fn time(&mut self) -> Result<Duration, String> {
        self.sent += 1;
        let began = Instant::now();
        let message = publish(&self.key, b"probe", QoS::AtLeastOnce);
        let response = match self.request {
            Request::Subscribe => {
                self.client
                    .try_subscribe(&format!("{}/{}", self.key, self.sent), QoS::AtLeastOnce)
                    .await
            }
            Request::Retain => {
                self.client
                    .try_publish(Publish {
                        retain: true,
                        ..message
                    })
                    .await
            }
            Request::Store => self.client.try_publish(message).await,
            Request::Connect => {
                match Client::try_connect(self.address, &Options::v5(&self.key).persistent()).await
                {
                    Ok(_) => Ok(ReasonCode::Success),
                    Err(error) => Err(Gone::Closed(format!("{error:?}"))),
                }
            }
        };
        match response {
            Ok(code) if !code.is_error() => Ok(began.elapsed()),
            other => Err(format!(
                "{other:?} after {:?}, DISCONNECT {:?}",
                began.elapsed(),
                self.client.disconnect
            )),
        }
    }

    async fn repeat(mut self, stop: watch::Receiver<bool>) -> Report {
        let mut report = Report {
            request: self.request,
            key: self.key.clone(),
            waits: Vec::new(),
            failure: None,
        };
        while !*stop.borrow() && report.failure.is_none() {
            match self.time().await {
                Ok(wait) => report.waits.push(wait),
                Err(failure) => report.failure = Some(failure),
            }
            sleep(PACE).await;
        }
        report
    }
}

/// What one probe saw.
#[derive(Debug)]
pub(crate) struct Report {
    pub request: Request,
    pub key: String,
    pub waits: Vec<Duration>,
    /// The refusal, timeout or closed connection that ended the probe.
    pub failure: Option<String>,
}

/// One running probe for each kind of request and each of up to three shards.
pub(crate) struct Probes {
    stop: watch::Sender<bool>,
    running: JoinSet<Report>,
}

impl Probes {
    /// Spreads the probes over `addresses`.
    pub(crate) async fn start(addresses: &[SocketAddr]) -> Self {
        let (stop, stopped) = watch::channel(false);
        let mut running = JoinSet::new();
        for request in Request::ALL {
            for (shard, address) in (0..SEVERAL_SHARDS).zip(addresses.iter().cycle()) {
                running.spawn(
                    Probe::connect(*address, request, shard, "probe")
                        .await
                        .repeat(stopped.clone()),
                );
            }
        }
        Self { stop, running }
    }

    /// Waits for the requests in progress, prints the times, and asserts that no request failed.
    pub(crate) async fn finish(self, scenario: &str) -> Vec<Report> {
        self.stop.send_replace(true);
        let reports = self.running.join_all().await;
        for request in Request::ALL {
            let of_kind = || reports.iter().filter(|report| report.request == request);
            let mut waits: Vec<Duration> =
                of_kind().flat_map(|report| report.waits.clone()).collect();
            waits.sort();
            let second = of_kind().filter_map(Report::second_longest).max();
            let count = waits.len();
            let median = waits.get(waits.len() / 2);
            let longest = waits.last();
            let [median, longest, second] =
                [median, longest, second.as_ref()].map(|wait| wait.map_or(0, Duration::as_millis));
            println!(
                "{scenario}: {count} {request:?}: median {median} ms, longest {longest} ms, a client's second {second} ms"
            );
        }
        let failures: Vec<_> = reports
            .iter()
            .filter_map(|report| Some((&report.key, report.failure.as_ref()?)))
            .collect();
        assert!(failures.is_empty(), "{scenario}: {failures:#?}");
        reports
    }
}

impl Report {
    pub(crate) fn second_longest(&self) -> Option<Duration> {
        let mut waits = self.waits.clone();
        waits.sort();
        waits.into_iter().nth_back(1)
    }
}

/// Leaves an offline session with the client id `key`, subscribed to the topic `key`.
pub(crate) async fn leave_subscribed(address: SocketAddr, key: &str) {
    let mut subscriber = Client::connect(address, &Options::v5(key).persistent()).await;
    subscriber.subscribe(key, QoS::AtLeastOnce).await;
    subscriber.disconnect().await;
}

/// Publishes QoS 1 messages that start with their number, `pace` apart, until `until`. Returns
/// their count once all are acknowledged.
pub(crate) async fn load(
    mut client: Client,
    topic: String,
    size_bytes: usize,
    pace: Duration,
    until: Instant,
) -> Result<usize, Gone> {
    let mut count = 0;
    let mut due = Instant::now();
    while Instant::now() < until {
        let mut payload = count.to_string().into_bytes();
        payload.resize(size_bytes, b' ');
        client
            .start_publish(publish(&topic, &payload, QoS::AtLeastOnce))
            .await?;
        count += 1;
        acknowledged_but(&mut client, WINDOW - 1).await?;
        due += pace;
        tokio::time::sleep_until(due).await;
    }
    acknowledged_but(&mut client, 0).await?;
    assert!(
        client
            .session
            .acknowledged
            .values()
            .all(|code| *code == ReasonCode::Success),
        "{topic} was refused"
    );
    Ok(count)
}

/// Waits until at most `left` of the client's messages are unacknowledged.
pub(crate) async fn acknowledged_but(client: &mut Client, left: usize) -> Result<(), Gone> {
    while client.session.unacknowledged() > left {
        client.step(SOON).await?;
    }
    Ok(())
}
