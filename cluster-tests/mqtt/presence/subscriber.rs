//! An MQTT subscriber of presence that keeps a table.

use std::assert_matches;
use std::net::SocketAddr;
use std::time::Duration;

use troupemq_mqtt::packet::{
    Publish, RetainHandling, Subscribe, SubscriptionOptions, SubscriptionRequest,
};
use troupemq_mqtt::{Packet, QoS};

use super::table::{Sessions, State, Table};
use super::{ALL, SYNC};
use crate::harness::SOON;
use crate::harness::client::{Client, Options};

pub(crate) fn options(qos: QoS, retain_handling: RetainHandling) -> SubscriptionOptions {
    SubscriptionOptions {
        qos,
        no_local: false,
        retain_as_published: false,
        retain_handling,
    }
}

/// Subscribes to the filters in one SUBSCRIBE.
pub(crate) async fn subscribe_together(client: &mut Client, filters: &[(&str, QoS)]) {
    let request = |(filter, qos): &(&str, QoS)| SubscriptionRequest {
        filter: (*filter).into(),
        options: options(*qos, RetainHandling::Send),
    };
    let packet_id = client.session.next_id();
    let filters = filters.iter().map(request).collect();
    let packet = Subscribe {
        packet_id,
        subscription_identifier: None,
        user_properties: Vec::new(),
        filters,
    };
    client
        .send(&Packet::Subscribe(Box::new(packet)))
        .await
        .expect("the connection is open");
    let answer = client.answer(packet_id).await;
    assert_matches!(&answer, Ok(Packet::Suback(suback)) if !suback.reason_codes.iter().any(|code| code.is_error()));
}

/// The messages before the next `$presence-sync`, which must give their number, and that message.
pub(crate) async fn until_sync(client: &mut Client) -> (Vec<Publish>, Publish) {
    let mut messages = Vec::new();
    loop {
        let message = client.message().await;
        if &*message.topic == SYNC {
            assert_eq!(
                String::from_utf8_lossy(&message.payload),
                format!("{{\"messages\":{}}}", messages.len())
            );
            return (messages, message);
        }
        messages.push(message);
    }
}

pub(crate) struct Subscriber {
    pub client: Client,
    pub table: Table,
    /// The states of this connection, in order.
    pub states: Vec<State>,
    /// The same states, to check that the versions of a connection rise.
    of_connection: Table,
}

impl Subscriber {
    /// `table` is what it knows from earlier connections.
    pub(crate) fn new(client: Client, table: Table) -> Self {
        Self {
            client,
            table,
            states: Vec::new(),
            of_connection: Table::default(),
        }
    }

    /// Subscribes to all clients, and reads the first part.
    pub(crate) async fn start(address: SocketAddr, options: &Options, qos: QoS) -> Self {
        let mut subscriber = Self::new(Client::connect(address, options).await, Table::default());
        subscribe_together(&mut subscriber.client, &[(ALL, qos), (SYNC, qos)]).await;
        subscriber.read_first_part().await;
        subscriber
    }

    pub(crate) async fn read_first_part(&mut self) {
        for message in until_sync(&mut self.client).await.0 {
            assert!(message.retain, "{message:?}");
            self.apply(&message);
        }
    }

    pub(crate) fn apply(&mut self, message: &Publish) -> State {
        let state = State::parse(&message.payload);
        let id = &state.client_id;
        let version = Some(state.version);
        assert!(
            self.of_connection.apply(state.clone()) < version,
            "{id}: {version:?} does not rise within the connection"
        );
        assert!(
            self.table.apply(state.clone()) <= version,
            "{id}: {version:?} is below that of an earlier connection"
        );
        self.states.push(state.clone());
        state
    }

    /// The next message, which must be a change.
    pub(crate) async fn change(&mut self) -> State {
        let message = self.client.message().await;
        assert!(!message.retain, "{message:?}");
        self.apply(&message)
    }

    /// The short form of the next changes.
    pub(crate) async fn changes(&mut self, count: usize) -> Vec<String> {
        let mut changes = Vec::new();
        for _ in 0..count {
            changes.push(self.change().await.short());
        }
        changes
    }

    /// Reads until the table has exactly these sessions.
    #[track_caller]
    pub(crate) fn reach(&mut self, expected: &Sessions) -> impl Future<Output = ()> {
        let caller = std::panic::Location::caller();
        async move {
            while self.table.sessions() != *expected {
                let message = self.client.try_message(SOON).await.unwrap_or_else(|gone| {
                    panic!(
                        "{gone:?} at {caller}, {:?}: {:#?}",
                        self.client.disconnect,
                        self.table.differences(expected)
                    )
                });
                self.apply(&message);
                while let Ok(message) = self.client.try_message(Duration::ZERO).await {
                    self.apply(&message);
                }
            }
        }
    }

    /// Disconnects, and returns the table.
    pub(crate) async fn leave(self) -> Table {
        self.client.disconnect().await;
        self.table
    }
}
