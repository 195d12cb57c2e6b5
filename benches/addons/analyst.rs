//! An add-on topic subscriber that runs on its own thread.

use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::sync::oneshot;
use troupemq_mqtt::packet::{
    Publish, RetainHandling, Subscribe, SubscriptionOptions, SubscriptionRequest,
};
use troupemq_mqtt::{Packet, QoS, UserProperties, codec};

use crate::Failure;
use crate::common::client::{self, Client, VERSION};
use crate::common::new_runtime;

const INBOX_BYTES: usize = 64 * 1024;
/// A session expiry longer than any scene.
pub(crate) const SESSION_S: u32 = 3600;
/// A session that ends with its connection, so its messages are not stored.
pub(crate) const LIVE_S: u32 = 0;
const ANALYST: &str = "analyst";
const POLL: Duration = Duration::from_millis(5);

pub(crate) struct Analyst {
    /// The number of messages for which `counts` returned true.
    counted: Arc<AtomicU64>,
    stop: oneshot::Sender<()>,
    thread: JoinHandle<Result<(), Failure>>,
}

impl Analyst {
    /// Connects with the given session expiry, subscribes with QoS 1 if there is a filter, and
    /// reads until stopped. `counts` sees every message and decides whether to count it.
    pub(crate) fn start(
        server: SocketAddr,
        session_s: u32,
        filter: Option<&'static str>,
        counts: impl FnMut(&Publish) -> bool + Send + 'static,
    ) -> Result<Self, Failure> {
        Self::spawn(
            async move || connected(server, session_s, filter).await,
            counts,
        )
    }

    /// Like `start`, with a clean session that also gets the retained messages. It returns before
    /// the SUBACK.
    pub(crate) fn with_retained(
        server: SocketAddr,
        id: &'static str,
        filters: &'static [&'static str],
        counts: impl FnMut(&Publish) -> bool + Send + 'static,
    ) -> Result<Self, Failure> {
        Self::spawn(async move || subscribing(server, id, filters).await, counts)
    }

    fn spawn(
        connect: impl AsyncFnOnce() -> Result<Client, Failure> + Send + 'static,
        counts: impl FnMut(&Publish) -> bool + Send + 'static,
    ) -> Result<Self, Failure> {
        let counted = Arc::new(AtomicU64::new(0));
        let (stop, stopped) = oneshot::channel();
        let (ready, is_ready) = mpsc::channel();
        let counter = Arc::clone(&counted);
        let thread = thread::spawn(move || {
            let runtime = new_runtime()?;
            runtime.block_on(async {
                let client = match connect().await {
                    Ok(client) => client,
                    Err(error) => {
                        let _ = ready.send(Err(error));
                        return Ok(());
                    }
                };
                let _ = ready.send(Ok(()));
                tokio::select! {
                    _ = stopped => Ok(()),
                    read = read(client, counts, &counter) => read,
                }
            })
        });
        is_ready.recv()??;
        Ok(Self {
            counted,
            stop,
            thread,
        })
    }

    pub(crate) fn counted(&self) -> u64 {
        self.counted.load(Ordering::Acquire)
    }

    /// Waits until `count` messages are counted. Returns the time taken, or `None` on timeout.
    pub(crate) fn wait_for(&self, count: u64, within: Duration) -> Option<Duration> {
        let began = Instant::now();
        while self.counted() < count {
            if began.elapsed() > within || self.thread.is_finished() {
                return None;
            }
            thread::sleep(POLL);
        }
        Some(began.elapsed())
    }

    /// Ends the connection.
    pub(crate) fn finish(self) -> Result<(), Failure> {
        let _ = self.stop.send(());
        self.thread.join().map_err(|_| "the analyst panicked")?
    }
}

/// Subscribes and disconnects, leaving a session that only queues.
pub(crate) async fn away(server: SocketAddr, filter: &str) -> Result<(), Failure> {
    let mut client = client::connect(server, ANALYST, false, SESSION_S).await?;
    client.subscribe(filter, QoS::AtLeastOnce).await?;
    Ok(client.disconnect().await?)
}

async fn connected(
    server: SocketAddr,
    session_s: u32,
    filter: Option<&str>,
) -> Result<Client, Failure> {
    let id = if session_s == LIVE_S {
        "live-analyst"
    } else {
        ANALYST
    };
    let mut client = client::connect(server, id, false, session_s).await?;
    if let Some(filter) = filter {
        client.subscribe(filter, QoS::AtLeastOnce).await?;
    }
    client.inbox.grow_to(INBOX_BYTES);
    Ok(client)
}

async fn subscribing(server: SocketAddr, id: &str, filters: &[&str]) -> Result<Client, Failure> {
    let mut client = client::connect(server, id, true, LIVE_S).await?;
    client.inbox.grow_to(INBOX_BYTES);
    let retain_handling = RetainHandling::Send;
    let options = SubscriptionOptions {
        qos: QoS::AtLeastOnce,
        no_local: false,
        retain_as_published: false,
        retain_handling,
    };
    let subscribe = Subscribe {
        packet_id: NonZeroU16::MIN,
        subscription_identifier: None,
        user_properties: UserProperties::new(),
        filters: filters
            .iter()
            .map(|&filter| SubscriptionRequest {
                filter: filter.into(),
                options,
            })
            .collect(),
    };
    client.send(&Packet::Subscribe(Box::new(subscribe))).await?;
    Ok(client)
}

async fn read(
    mut client: Client,
    mut counts: impl FnMut(&Publish) -> bool,
    counter: &AtomicU64,
) -> Result<(), Failure> {
    let mut acknowledgements = Vec::new();
    loop {
        let mut counted = 0;
        while let Some((frame, bytes)) = client.inbox.take()? {
            let Packet::Publish(publish) =
                codec::decode(frame, Bytes::copy_from_slice(bytes), Some(VERSION))?
            else {
                continue;
            };
            if let Some(id) = publish.packet_id {
                let [high, low] = id.get().to_be_bytes();
                acknowledgements.extend_from_slice(&[0x40, 2, high, low]);
            }
            counted += u64::from(counts(&publish));
        }
        counter.fetch_add(counted, Ordering::Release);
        if !acknowledgements.is_empty() {
            client.stream.write_all(&acknowledgements).await?;
            acknowledgements.clear();
        }
        client.inbox.fill(&mut client.stream).await?;
    }
}
