//! Members of a shared subscription that record numbered messages in one log.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use troupemq_mqtt::QoS;

use crate::harness::client::{Client, Options, publish};
use crate::harness::{SOON, wait};

/// The keys of `publish_rounds`. They fit into the broker's Receive Maximum.
pub(crate) const KEYS: usize = 10;

/// For each key, the number of each message and its member, in the order of their arrival.
type Arrivals = BTreeMap<usize, Vec<(usize, &'static str)>>;

#[derive(Default)]
pub(crate) struct Workers(Arc<Mutex<Arrivals>>);

impl Workers {
    pub(crate) async fn join(
        &self,
        address: SocketAddr,
        name: &'static str,
        filter: &str,
        qos: QoS,
    ) {
        self.run(name, member(address, name, filter, qos).await);
    }

    /// Receives and acknowledges messages until the connection ends. Each payload begins with a key
    /// and a number.
    pub(crate) fn run(&self, name: &'static str, mut client: Client) {
        let arrivals = Arc::clone(&self.0);
        tokio::spawn(async move {
            while let Ok(message) = client.try_message(10 * SOON).await {
                let text = str::from_utf8(&message.payload).unwrap();
                let mut numbers = text.split(' ').map(|word| word.parse::<usize>().unwrap());
                arrivals
                    .lock()
                    .unwrap()
                    .entry(numbers.next().unwrap())
                    .or_default()
                    .push((numbers.next().unwrap(), name));
            }
        });
    }

    /// Waits for a key's message with the number `count - 1`, and asserts that all earlier ones
    /// came before it, in order.
    pub(crate) async fn expect_key(&self, key: usize, count: usize) {
        let has_last = |arrivals: &&Vec<(usize, &str)>| {
            arrivals.iter().any(|(number, _)| *number == count - 1)
        };
        let arrived = async || self.0.lock().unwrap().get(&key).filter(has_last).cloned();
        let arrivals = wait::until_async(
            &format!("message {} of key {key}", count - 1),
            SOON,
            arrived,
        )
        .await;
        let mut seen = BTreeSet::new();
        let first_arrivals = arrivals
            .iter()
            .map(|(number, _)| *number)
            .filter(|number| seen.insert(*number));
        assert!(
            first_arrivals.take(count).eq(0..count),
            "key {key}: {arrivals:?}"
        );
    }

    /// Like `expect_key`, for all keys. Returns each key's member, which must be the same in all of
    /// `rounds`.
    pub(crate) async fn owners(&self, rounds: Range<usize>) -> Vec<&'static str> {
        let mut owners = Vec::new();
        for key in 0..KEYS {
            self.expect_key(key, rounds.end).await;
            let arrivals = self.0.lock().unwrap()[&key].clone();
            let names: BTreeSet<_> = arrivals
                .iter()
                .filter(|(number, _)| rounds.contains(number))
                .map(|it| it.1)
                .collect();
            assert_eq!(names.len(), 1, "key {key}: {arrivals:?}");
            owners.extend(names);
        }
        owners
    }

    /// The messages so far, with duplicates.
    pub(crate) fn received(&self) -> usize {
        self.0.lock().unwrap().values().map(Vec::len).sum()
    }
}

/// A member with a window of five messages, which reads nothing yet.
pub(crate) async fn member(address: SocketAddr, name: &str, filter: &str, qos: QoS) -> Client {
    let mut client = Client::connect(
        address,
        &Options::v5(&client_id(name, qos)).receive_maximum(5),
    )
    .await;
    assert!(!client.subscribe(filter, qos).await.is_error());
    client
}

pub(crate) fn client_id(name: &str, qos: QoS) -> String {
    format!("{name}-{}", qos as u8)
}

/// The topic of a key. Each QoS has its own topics.
pub(crate) fn topic(key: usize, qos: QoS) -> String {
    format!("qos{}/{key}", qos as u8)
}

/// Publishes one message for each key in each round, with `padding` further bytes.
pub(crate) async fn publish_rounds(
    publisher: &mut Client,
    rounds: Range<usize>,
    qos: QoS,
    padding: usize,
) {
    for round in rounds {
        let mut ids = Vec::new();
        for key in 0..KEYS {
            let payload = format!("{key} {round} {}", "x".repeat(padding));
            ids.extend(
                publisher
                    .start_publish(publish(&topic(key, qos), payload.as_bytes(), qos))
                    .await
                    .unwrap(),
            );
        }
        for id in ids {
            assert!(!publisher.acknowledgement(id).await.unwrap().is_error());
        }
    }
}
