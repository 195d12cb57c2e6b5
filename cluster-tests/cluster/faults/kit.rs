//! Helpers shared by the fault tests.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use troupemq_mqtt::QoS;
use troupemq_mqtt::packet::Publish;

use super::net::NODES;
use crate::harness::client::{Client, ConnectError, Gone, Options, Session};
use crate::harness::hashes::{shard_among, shard_of};
use crate::harness::script::Finished;
use crate::harness::trio::{Trio, leaders, shards};
use crate::harness::{SOON, wait};

/// Which node leads each shard.
#[derive(Debug, PartialEq)]
pub(crate) struct Leaders(BTreeMap<String, usize>);

impl Leaders {
    /// Waits until every group has a leader.
    pub(crate) fn of(trio: &Trio, ask: usize) -> Self {
        wait::until("every shard has a leader", SOON, || {
            let groups: BTreeMap<String, usize> = leaders(&trio.nodes[ask])?.into_iter().collect();
            (groups.len() == usize::from(shards(&trio.nodes[ask])?) + 1).then_some(Self(groups))
        })
    }

    pub(crate) fn of_key(&self, key: &str) -> usize {
        self.0[&shard_among(key, self.shards()).to_string()]
    }

    fn shards(&self) -> u16 {
        u16::try_from(self.0.len() - 1).expect("few groups")
    }

    /// A client id with this prefix whose shard `node` leads. If the node leads none, the first id
    /// with the prefix.
    pub(crate) fn client_of(&self, node: usize, prefix: &str) -> String {
        let name = |salt| format!("{prefix}-{salt}");
        (0..200)
            .map(name)
            .find(|id| self.of_key(id) == node)
            .unwrap_or_else(|| name(0))
    }
}

/// The two nodes other than `node`.
pub(crate) fn others(node: usize) -> [usize; 2] {
    [(node + 1) % NODES, (node + 2) % NODES]
}

/// Runs `cluster transfer-leadership` for one group on the node `on`.
pub(crate) fn transfer(trio: &Trio, on: usize, group: &str, to: usize) -> Finished {
    trio.nodes[on].admin(&[
        "transfer-leadership",
        "--to",
        &trio.nodes[to].name,
        "--group",
        group,
    ])
}

/// A client id or topic with this prefix that belongs to the shard, if there are several.
pub(crate) fn key_in_shard(shard: u16, prefix: &str) -> String {
    let mut keys = (0..10_000).map(|salt| format!("{prefix}-{salt}"));
    keys.find(|key| shard_of(key) == shard)
        .expect("keys are spread over all shards")
}

/// Gives `meta` to one node, and the shards to `shards` in turn. The balancer leaves a group alone
/// after a transfer, so a group that is in place already is moved away and back.
pub(crate) fn place_leaders(trio: &Trio, meta: usize, shards: &[usize]) {
    let move_to = |group: &str, to: usize| {
        let what = format!("{} leads group {group}", trio.nodes[to].name);
        wait::until(&what, 3 * SOON, || {
            (transfer(trio, to, group, to).code == Some(0)).then_some(())
        });
    };
    let before = Leaders::of(trio, meta);
    let shards = (0..before.shards())
        .map(|shard| shard.to_string())
        .zip(shards.iter().copied().cycle());
    for (group, to) in shards.chain([("meta".to_owned(), meta)]) {
        if before.0[&group] == to {
            move_to(&group, others(to)[0]);
        }
        move_to(&group, to);
    }
}

/// Asks for each shard that one of two nodes leads to be transferred to the other. Returns the
/// number of transfers that succeeded.
pub(crate) fn swap_shard_leaders(trio: &Trio, [a, b]: [usize; 2]) -> usize {
    let groups = leaders(&trio.nodes[a]).unwrap_or_default();
    let shards = groups
        .iter()
        .filter(|(group, leader)| group != "meta" && [a, b].contains(leader));
    std::thread::scope(|scope| {
        let swap = |group, from| {
            scope.spawn(move || transfer(trio, from, group, if from == a { b } else { a }))
        };
        let transfers: Vec<_> = shards
            .map(|(group, leader)| swap(group.as_str(), *leader))
            .collect();
        transfers
            .into_iter()
            .map(|thread| thread.join().expect("the command ends"))
            .filter(|done| done.code == Some(0))
            .count()
    })
}

/// Resumes a session on the first of `nodes` that accepts it, retrying while groups have no leader.
pub(crate) async fn resume(
    trio: &Trio,
    nodes: &[usize],
    options: &Options,
    mut session: Session,
) -> Client {
    let began = Instant::now();
    let options = options.clone().connack_within(Duration::from_secs(12));
    for attempt in 0.. {
        match Client::try_resume(trio.mqtt(nodes[attempt % nodes.len()]), &options, session).await {
            Ok(client) => return client,
            Err((error, kept)) => {
                assert!(
                    began.elapsed() < 2 * SOON,
                    "{} is not connected: {error:?}",
                    options.client_id()
                );
                session = kept;
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
    unreachable!("attempts do not end")
}

/// Collects messages up to the one with payload `last`, and any that follow within `then`.
pub(crate) async fn until_text(
    client: &mut Client,
    last: &str,
    then: Duration,
) -> Result<Vec<String>, Gone> {
    let mut texts = Vec::new();
    while texts.last().is_none_or(|text| text != last) {
        let message = client.try_message(2 * SOON).await?;
        texts.push(String::from_utf8_lossy(&message.payload).into_owned());
    }
    texts.extend(texts_within(client, then).await);
    Ok(texts)
}

/// Collects messages until none arrives for `silence`.
pub(crate) async fn texts_within(client: &mut Client, silence: Duration) -> Vec<String> {
    messages_within(client, silence)
        .await
        .iter()
        .map(|message| String::from_utf8_lossy(&message.payload).into_owned())
        .collect()
}

pub(crate) async fn messages_within(client: &mut Client, silence: Duration) -> Vec<Publish> {
    let mut messages = Vec::new();
    while let Ok(message) = client.try_message(silence).await {
        messages.push(message);
    }
    messages
}

/// Asserts that a message published on each node reaches a subscriber on each node.
pub(crate) async fn everybody_hears_everybody(trio: &Trio, round: &str) {
    let mut subscribers = Vec::new();
    for node in 0..3 {
        let options = Options::v5(&format!("hears-{round}-{node}"));
        let mut client = resume(trio, &[node], &options, Session::default()).await;
        client
            .subscribe(&format!("all/{round}"), QoS::AtLeastOnce)
            .await;
        subscribers.push(client);
    }
    for node in 0..3 {
        let mut publisher = resume(
            trio,
            &[node],
            &Options::v5(&format!("tells-{round}-{node}")),
            Session::default(),
        )
        .await;
        publisher
            .publish(
                &format!("all/{round}"),
                node.to_string().as_bytes(),
                QoS::AtLeastOnce,
            )
            .await;
        publisher.disconnect().await;
    }
    for (node, subscriber) in subscribers.iter_mut().enumerate() {
        let mut heard = Vec::new();
        for _ in 0..3 {
            heard.push(subscriber.text().await);
        }
        heard.sort();
        assert_eq!(heard, ["0", "1", "2"], "{round}: at node {node}");
    }
    for subscriber in subscribers {
        subscriber.disconnect().await;
    }
}

/// Tries to connect once, with a timeout.
pub(crate) async fn connect_within(
    trio: &Trio,
    node: usize,
    options: &Options,
    within: Duration,
) -> Result<Client, ConnectError> {
    Client::try_connect(trio.mqtt(node), &options.clone().connack_within(within)).await
}
