//! The context and helpers that scenarios use.

use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::time::Duration;

use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep};
use troupemq_mqtt::packet::{
    Publish, PublishAck, PublishProperties, RetainHandling, SubscriptionOptions,
};
use troupemq_mqtt::{Packet, ProtocolVersion, QoS, ReasonCode};

use super::Transition;
use crate::harness::SOON;
use crate::harness::client::{Client, Options, Session};

/// Timeout for the second half to begin.
const TRANSITION_WITHIN: Duration = Duration::from_secs(90);
const RETRY: Duration = Duration::from_millis(50);

pub(crate) type Run = fn(Stage) -> Pin<Box<dyn Future<Output = ()> + Send>>;

/// A scenario and the conditions under which it runs.
pub(crate) struct Scenario {
    pub name: &'static str,
    /// The scenario uses features that MQTT 3.1.1 lacks.
    pub only_v5: bool,
    /// The client is offline during the transition.
    pub absent: bool,
    pub run: Run,
}

impl Scenario {
    pub(crate) fn runs_over(&self, transition: Transition) -> bool {
        !self.absent || transition != Transition::SameConnection
    }
}

/// Where the second half takes place.
#[derive(Debug, Clone, Copy)]
pub(crate) struct After {
    pub address: SocketAddr,
}

pub(crate) struct Stage {
    pub transition: Transition,
    pub version: ProtocolVersion,
    /// Prefix for topics and client ids, which isolates the scenarios from each other.
    prefix: String,
    /// The node for the current half.
    address: SocketAddr,
    arrived: Option<oneshot::Sender<()>>,
    go: watch::Receiver<Option<After>>,
}

impl Stage {
    pub(crate) fn new(
        scenario: &str,
        transition: Transition,
        version: ProtocolVersion,
        address: SocketAddr,
        arrived: oneshot::Sender<()>,
        go: watch::Receiver<Option<After>>,
    ) -> Self {
        let prefix = format!("{transition:?}/{version:?}/{scenario}");
        Self {
            transition,
            version,
            prefix,
            address,
            arrived: Some(arrived),
            go,
        }
    }

    pub(crate) fn topic(&self, name: &str) -> String {
        format!("{}/{name}", self.prefix)
    }

    /// A session that outlives its connection.
    pub(crate) fn kept(&self, role: &str) -> Options {
        Options::of(self.version, &self.topic(role)).persistent()
    }

    /// A helper client whose own connection is not under test.
    pub(crate) async fn helper(&self, role: &str) -> Client {
        self.connect(
            &Options::of(self.version, &self.topic(role)),
            Session::default(),
        )
        .await
    }

    /// Connects to the current node. Retries, because a cluster refuses clients briefly after
    /// losing a node.
    pub(crate) async fn connect(&self, options: &Options, mut session: Session) -> Client {
        let deadline = Instant::now() + SOON;
        loop {
            match Client::try_resume(self.address, options, session).await {
                Ok(client) => return client,
                Err((error, kept)) => {
                    assert!(
                        Instant::now() < deadline,
                        "{} is not connected: {error:?}",
                        options.client_id()
                    );
                    session = kept;
                    sleep(RETRY).await;
                }
            }
        }
    }

    /// Takes a connected client through the transition. Returns the same client, or the next
    /// connection of its session.
    pub(crate) async fn pass(&mut self, client: Client, options: &Options) -> Client {
        if self.transition == Transition::SameConnection {
            self.turn().await;
            return client;
        }
        // Cut the connection here, unless a takeover or a node's death is meant to cut it.
        let (client, session) = match self.transition {
            Transition::Reconnect => (None, Some(client.into_session())),
            _ => (Some(client), None),
        };
        self.turn().await;
        let session = session.unwrap_or_default();
        let resumed = self.connect(options, session).await;
        drop(client);
        assert!(
            resumed.session_present(),
            "{} has its session",
            options.client_id()
        );
        resumed
    }

    /// Ends the first half, and returns when the second half may begin.
    pub(crate) async fn turn(&mut self) {
        if let Some(arrived) = self.arrived.take() {
            _ = arrived.send(());
        }
        let waiting =
            tokio::time::timeout(TRANSITION_WITHIN, self.go.wait_for(Option::is_some)).await;
        let after = waiting
            .expect("the transition takes place")
            .expect("the conductor lives");
        self.address = after.expect("waited for").address;
    }

    /// Whether the client's node was killed, losing any data that was not stored yet.
    pub(crate) fn is_killed(&self) -> bool {
        matches!(
            self.transition,
            Transition::NodeKilled | Transition::AllKilled
        )
    }
}

/// The next packet, whatever it is.
pub(crate) async fn packet(client: &mut Client) -> Packet {
    client
        .next_packet(SOON)
        .await
        .unwrap_or_else(|gone| panic!("no packet: {gone:?}, {:?}", client.disconnect))
}

/// Sends PUBACK, PUBREC, PUBREL or PUBCOMP.
pub(crate) async fn send_ack(
    client: &mut Client,
    kind: fn(PublishAck) -> Packet,
    id: u16,
    code: ReasonCode,
) {
    let id = id.try_into().expect("not 0");
    client
        .send(&kind(PublishAck::new(id, code)))
        .await
        .expect("the connection is open");
}

/// Default subscription options.
pub(crate) fn subscription(qos: QoS) -> SubscriptionOptions {
    SubscriptionOptions {
        qos,
        no_local: false,
        retain_as_published: false,
        retain_handling: RetainHandling::Send,
    }
}

/// Seconds elapsed since `then`, as counted by a Message Expiry Interval.
pub(crate) fn seconds_since(then: Instant) -> u32 {
    u32::try_from(then.elapsed().as_secs()).expect("not that long")
}

/// All PUBLISH properties that the broker forwards unchanged.
pub(crate) fn full_properties() -> PublishProperties {
    PublishProperties {
        payload_format_indicator: Some(true),
        response_topic: Some("answers/here".into()),
        correlation_data: Some(b"\x00\xFF\x01".as_slice().into()),
        user_properties: vec![
            ("b".into(), "2".into()),
            ("a".into(), "1".into()),
            ("b".into(), "2".into()),
            ("".into(), "".into()),
        ],
        content_type: Some("text/plain".into()),
        ..PublishProperties::default()
    }
}

/// Completes the acknowledgement of a message.
pub(crate) async fn finish(client: &mut Client, message: &Publish) {
    let id = message.packet_id.expect("above QoS 0").get();
    if message.qos == QoS::AtLeastOnce {
        send_ack(client, Packet::Puback, id, ReasonCode::Success).await;
        return;
    }
    send_ack(client, Packet::Pubrec, id, ReasonCode::Success).await;
    assert!(
        matches!(packet(client).await, Packet::Pubrel(ack) if ack.packet_id.get() == id),
        "PUBREC frees no quota"
    );
    send_ack(client, Packet::Pubcomp, id, ReasonCode::Success).await;
}

/// Gives the broker time to store the client's last acknowledgements and QoS 0 messages, for which
/// it sends no confirmation.
pub(crate) async fn settle() {
    sleep(Duration::from_millis(300)).await;
}
