//! Clients that record every packet and connect to any node that accepts them.

mod new_topics;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;
use troupemq_mqtt::{Packet, QoS};

use super::history::{ConnectionLog, Recorder};
use super::random::Random;
use super::verifier::ATTEMPT;
use crate::harness::client::{Client, Gone, Options, Session, publish};

/// A client moves to another node after this long without a response.
const PATIENCE: Duration = Duration::from_secs(4);
/// An idle client pings after this long.
const SILENCE: Duration = Duration::from_secs(1);
/// Unacknowledged messages at a time.
const WINDOW: usize = 8;

/// An interrupted publisher drops its connection after one in this many messages.
const INTERRUPTED_AFTER: u64 = 15;

/// How often, and for how long, a connection that was taken over is probed.
const ASKS: Duration = Duration::from_millis(250);
const ASKED_FOR: Duration = Duration::from_secs(5);

/// One client id and its side of the session.
pub(crate) struct RecordedClient {
    pub id: String,
    options: Options,
    addresses: Vec<SocketAddr>,
    recorder: Recorder,
    pub random: Random,
    client: Option<(Client, ConnectionLog)>,
    session: Session,
    /// Number the connection attempts, so that their events can be told apart.
    numbered: bool,
    /// Give each attempt a unique will.
    with_will: bool,
    /// Sometimes drop the connection between a PUBLISH and its acknowledgement.
    interrupted: bool,
    attempts: usize,
    /// The attempts that have failed in a row.
    failures: u64,
    /// The node that the client is, or was last, connected to.
    pub place: Arc<AtomicUsize>,
}

impl RecordedClient {
    pub(crate) fn new(
        options: Options,
        addresses: Vec<SocketAddr>,
        recorder: &Recorder,
        seed: u64,
    ) -> Self {
        let id = options.client_id().to_owned();
        let salt = id.bytes().fold(seed, |salt, byte| {
            salt.wrapping_mul(31).wrapping_add(u64::from(byte))
        });
        Self {
            id,
            options,
            addresses,
            recorder: recorder.clone(),
            random: Random::new(salt),
            client: None,
            session: Session::default(),
            numbered: false,
            with_will: false,
            interrupted: false,
            attempts: 0,
            failures: 0,
            place: Arc::default(),
        }
    }

    /// Has the client's lifecycle events verified.
    pub(crate) fn numbered(mut self) -> Self {
        self.numbered = true;
        self
    }

    /// Gives the client a will without delay.
    pub(crate) fn with_will(mut self) -> Self {
        self.with_will = true;
        self
    }

    /// Has the publisher miss some acknowledgements, so that it sends stored messages again.
    pub(crate) fn interrupted(mut self) -> Self {
        self.interrupted = true;
        self
    }

    /// Returns the client, reconnecting to any node for as long as it takes.
    pub(crate) async fn client(&mut self) -> &mut Client {
        while self.client.is_none() {
            self.attempt().await;
        }
        &mut self.client.as_mut().expect("connected just now").0
    }

    /// Tries to connect, once.
    async fn attempt(&mut self) {
        let node = self.random.index(self.addresses.len());
        let connection_log = self.recorder.connection_log(&self.id);
        let mut options = self
            .options
            .clone()
            .tapped(connection_log.tap())
            .connack_within(PATIENCE);
        if self.numbered {
            options = options.user_property(ATTEMPT, &self.attempts.to_string());
        }
        if self.with_will {
            options = options.will(
                &format!("wills/{}", self.id),
                &format!("will {}/{}", self.id, self.attempts),
                0,
            );
        }
        self.attempts += 1;
        match Client::try_resume(
            self.addresses[node],
            &options,
            std::mem::take(&mut self.session),
        )
        .await
        {
            Ok(mut client) => {
                client.patience = PATIENCE;
                self.failures = 0;
                self.place.store(node, Ordering::Relaxed);
                self.client = Some((client, connection_log));
            }
            Err((_, session)) => {
                connection_log.dropped();
                self.session = session;
                // The back-off leaves the CPU to nodes that restart.
                self.failures += 1;
                let pause =
                    Duration::from_millis(50 + self.random.below(150 * self.failures.min(10)));
                tokio::time::sleep(pause).await;
            }
        }
    }

    /// Closes the socket without DISCONNECT.
    pub(crate) fn drop_connection(&mut self) {
        if let Some((client, connection_log)) = self.client.take() {
            connection_log.dropped();
            self.session = client.into_session();
        }
    }

    pub(crate) async fn disconnect(&mut self) {
        if let Some((client, connection_log)) = self.client.take() {
            self.session = client.disconnect().await;
            connection_log.dropped();
        }
    }

    /// Reconnects with the old connection still open, then probes whether the old one is still
    /// served.
    async fn take_over(&mut self) {
        let Some((mut old, connection_log)) = self.client.take() else {
            return;
        };
        self.session = std::mem::take(&mut old.session);
        self.client().await;
        // Record whatever arrives, without responding.
        let enough = Instant::now() + ASKED_FOR;
        while Instant::now() < enough && old.send(&Packet::Pingreq).await.is_ok() {
            let next = Instant::now() + ASKS;
            let end = loop {
                if let Err(end) = old
                    .next_packet(next.saturating_duration_since(Instant::now()))
                    .await
                {
                    break end;
                }
            };
            if end != Gone::Timeout {
                break;
            }
        }
        connection_log.dropped();
    }

    fn unacknowledged(&self) -> usize {
        self.client
            .as_ref()
            .map_or(&self.session, |(client, _)| &client.session)
            .unacknowledged()
    }

    pub(crate) async fn subscribe(&mut self, filter: &str, qos: QoS) {
        let code = self.client().await.subscribe(filter, qos).await;
        assert!(!code.is_error(), "{filter} is refused with {code:?}");
    }

    /// Publishes numbers until stopped, and waits for all acknowledgements.
    pub(crate) async fn publish_numbers(
        mut self,
        topic: String,
        qos: QoS,
        pace: Duration,
        stop: watch::Receiver<bool>,
    ) {
        let mut next = 0;
        let mut heard = Instant::now();
        loop {
            let enough = *stop.borrow();
            if enough && self.unacknowledged() == 0 {
                break;
            }
            let id = self.id.clone();
            let fresh = self.client.is_none();
            let interrupts = self.interrupted && self.random.below(INTERRUPTED_AFTER) == 0;
            let interruption = interrupts.then(|| pace * self.random.below(100) as u32 / 100);
            let client = self.client().await;
            client.session.acknowledged.clear();
            if fresh {
                heard = Instant::now();
            }
            let mut lost = false;
            if !enough && client.session.unacknowledged() < WINDOW {
                if client.session.unacknowledged() == 0 {
                    heard = Instant::now();
                }
                // Even if the write fails, the message is in the session and is resent on the next
                // connection.
                lost = client
                    .start_publish(publish(&topic, format!("{id}/{next}").as_bytes(), qos))
                    .await
                    .is_err();
                next += 1;
                if let Some(delay) = interruption {
                    tokio::time::sleep(delay).await;
                    lost = true;
                }
            }
            let until = Instant::now() + pace;
            while !lost {
                match client
                    .step(until.saturating_duration_since(Instant::now()))
                    .await
                {
                    Ok(()) => heard = Instant::now(),
                    Err(Gone::Timeout) => break,
                    Err(Gone::Closed(_)) => lost = true,
                }
                lost |= client.disconnect.is_some();
            }
            if lost || (heard.elapsed() > PATIENCE && self.unacknowledged() > 0) {
                self.drop_connection();
            }
        }
        self.disconnect().await;
    }

    /// Receives messages until stopped. If `roam` is set, reconnects at about that interval.
    pub(crate) async fn receive(mut self, roam: Option<Duration>, stop: watch::Receiver<bool>) {
        let mut heard = Instant::now();
        let mut asked = false;
        let mut moves_at = self.next_move(roam);
        while !*stop.borrow() {
            if self.client.is_none() {
                heard = Instant::now();
                asked = false;
            }
            let client = self.client().await;
            match client.step(Duration::from_millis(100)).await {
                Ok(()) => {
                    heard = Instant::now();
                    asked = false;
                    client.session.inbox.clear();
                    if client.disconnect.is_some() {
                        self.drop_connection();
                    }
                }
                Err(Gone::Closed(_)) => self.drop_connection(),
                Err(Gone::Timeout) if heard.elapsed() > PATIENCE => self.drop_connection(),
                Err(Gone::Timeout) if heard.elapsed() > SILENCE && !asked => {
                    asked = true;
                    if client.send(&Packet::Pingreq).await.is_err() {
                        self.drop_connection();
                    }
                }
                Err(Gone::Timeout) => {}
            }
            if moves_at.is_some_and(|at| Instant::now() > at) {
                match self.random.below(3) {
                    0 => self.drop_connection(),
                    1 => self.disconnect().await,
                    _ => self.take_over().await,
                }
                moves_at = self.next_move(roam);
            }
        }
        self.disconnect().await;
    }

    fn next_move(&mut self, roam: Option<Duration>) -> Option<Instant> {
        let roam_ms = u64::try_from(roam?.as_millis()).ok()?;
        Some(Instant::now() + Duration::from_millis(roam_ms / 2 + self.random.below(roam_ms)))
    }

    /// Repeatedly connects, waits, and disconnects in a random way, until stopped.
    pub(crate) async fn come_and_go(mut self, mut stop: watch::Receiver<bool>) {
        while !*stop.borrow() {
            self.attempt().await;
            if self.client.is_none() {
                continue;
            }
            let stay = Duration::from_millis(200 + self.random.below(1_800));
            let client = self.client().await;
            let held = tokio::select! {
                held = client.try_message(stay) => held == Err(Gone::Timeout) && client.disconnect.is_none(),
                _ = stop.wait_for(|stop| *stop) => true,
            };
            match self.random.below(3) {
                _ if !held => self.drop_connection(),
                0 => self.drop_connection(),
                1 => self.take_over().await,
                _ => self.disconnect().await,
            }
        }
        self.disconnect().await;
    }
}
