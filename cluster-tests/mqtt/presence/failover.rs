//! Presence on three nodes, through kills and restarts.

use std::collections::{BTreeMap, BTreeSet};

use troupemq_mqtt::QoS::AtLeastOnce;

use super::subscriber::Subscriber;
use super::table::{Sessions, Table};
use super::{enable, split_version};
use crate::cluster::faults::kit::resume;
use crate::harness::client::{Client, Options, Session};
use crate::harness::events::{self, Event};
use crate::harness::node::Node;
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;

/// Clients, and the sessions that the broker must have for them.
#[derive(Default)]
pub(crate) struct Fleet {
    pub sessions: Sessions,
    /// Each connected client with its node.
    clients: BTreeMap<String, (usize, Client)>,
}

impl Fleet {
    /// A client whose id begins with `stored` has a persistent session.
    pub(crate) async fn connect(&mut self, trio: &Trio, node: usize, id: &str) {
        let options = if id.starts_with("stored") {
            Options::v5(id).persistent()
        } else {
            Options::v5(id)
        };
        self.clients.insert(
            id.to_owned(),
            (
                node,
                resume(trio, &[node], &options, Session::default()).await,
            ),
        );
        self.sessions.insert(id.to_owned(), true);
    }

    pub(crate) async fn disconnect(&mut self, id: &str) {
        self.clients
            .remove(id)
            .expect("a connected client")
            .1
            .disconnect()
            .await;
        self.note_disconnect(id);
    }

    pub(crate) fn note_kill(&mut self, killed: usize) {
        let lost: Vec<_> = self
            .clients
            .extract_if(.., |_, (node, _)| *node == killed)
            .collect();
        lost.iter().for_each(|(id, _)| self.note_disconnect(id));
    }

    fn note_disconnect(&mut self, id: &str) {
        self.sessions.remove(id);
        self.sessions
            .extend(id.starts_with("stored").then(|| (id.to_owned(), false)));
    }

    /// Adds a client that the test connects itself.
    pub(crate) fn note(&mut self, id: &str, connected: bool) {
        self.sessions.insert(id.to_owned(), connected);
    }
}

/// Each client id with a version and whether that is a connect, for the clients of a fleet.
fn changes_of(subscriber: &Subscriber) -> BTreeSet<(String, u64, bool)> {
    let of_fleet = subscriber
        .states
        .iter()
        .filter(|state| state.client_id.contains("-car-"));
    of_fleet
        .map(|state| (state.client_id.clone(), state.version, state.connected))
        .collect()
}

#[tokio::test]
async fn versions_and_ended_sessions_are_the_same_on_each_node_through_kills_and_restarts() {
    let mut trio = Trio::ready_with(Weight::Cluster, enable);
    let mut fleet = Fleet::default();
    let mut lifecycle = Client::connect(trio.mqtt(1), &Options::v5("lifecycle")).await;
    lifecycle.subscribe(events::FILTER, AtLeastOnce).await;
    fleet.note("lifecycle", true);
    let mut local = Vec::new();
    for node in 0..3 {
        local.push(
            Subscriber::start(
                trio.mqtt(node),
                &Options::v5(&format!("local-{node}")),
                AtLeastOnce,
            )
            .await,
        );
        fleet.note(&format!("local-{node}"), true);
    }
    for number in 0..12 {
        fleet
            .connect(&trio, number % 3, &format!("clean-car-{number}"))
            .await;
        fleet
            .connect(&trio, number % 3, &format!("stored-car-{number}"))
            .await;
    }
    let backend = Options::v5("backend").persistent();
    let away = Subscriber::start(trio.mqtt(0), &backend, AtLeastOnce).await;
    fleet.note("backend", true);
    assert_eq!(
        away.table.sessions(),
        fleet.sessions,
        "the first part has each client that any node has accepted"
    );
    let table = away.leave().await;

    let come_back = async |trio: &Trio, node: usize, table: Table| {
        let mut back = Subscriber::new(
            resume(trio, &[node], &backend, Session::default()).await,
            table,
        );
        back.read_first_part().await;
        back
    };

    // Sessions end while the backend is away, and it resumes on another node.
    for subscriber in &mut local {
        subscriber
            .reach(
                &fleet
                    .sessions
                    .clone()
                    .into_iter()
                    .chain([("backend".to_owned(), false)])
                    .collect(),
            )
            .await;
    }
    for number in 0..3 {
        fleet.disconnect(&format!("clean-car-{number}")).await;
        fleet.disconnect(&format!("stored-car-{number}")).await;
    }
    let mut back = come_back(&trio, 1, table).await;
    back.reach(&fleet.sessions).await;
    let mut announced = BTreeSet::new();
    while announced.len() < 24 + 6 {
        let message = lifecycle.message().await;
        let Event {
            client_id,
            connected,
            ..
        } = Event::of(&message);
        announced.extend(
            client_id
                .contains("-car-")
                .then(|| (client_id, split_version(&message).1, connected)),
        );
    }
    for subscriber in &mut local {
        subscriber.reach(&fleet.sessions).await;
        assert_eq!(changes_of(subscriber), announced);
    }
    let table = back.leave().await;
    fleet.note("backend", false);

    // The clients of a killed node end, and so do others while that node is down.
    trio.nodes[0].kill();
    fleet.note_kill(0);
    fleet.sessions.remove("local-0");
    local[1].reach(&fleet.sessions).await;
    for id in ["clean-car-4", "clean-car-5"] {
        fleet.disconnect(id).await;
    }
    fleet.connect(&trio, 1, "stored-car-3").await;
    trio.nodes[0].launch();
    trio.wait_ready_one(0);
    let mut back = come_back(&trio, 0, table).await;
    fleet.note("backend", true);
    back.reach(&fleet.sessions).await;
    for subscriber in &mut local[1..] {
        subscriber.reach(&fleet.sessions).await;
        assert_eq!(subscriber.table.versions(), back.table.versions());
    }
    let table = back.leave().await;

    // Now only the disks know that these sessions have ended.
    for id in ["clean-car-7", "clean-car-8"] {
        fleet.disconnect(id).await;
    }
    let mut unchanged = table.versions();
    unchanged.retain(|id, _| !fleet.sessions.get(id).unwrap_or(&true));
    assert_eq!(unchanged.len(), 5, "{unchanged:?}");
    fleet.note("backend", false);
    local[1].reach(&fleet.sessions).await;
    trio.nodes.iter_mut().for_each(Node::kill);
    (0..3).for_each(|node| fleet.note_kill(node));
    fleet.sessions.retain(|id, _| id.starts_with("stored"));
    trio.start_all();
    let mut back = come_back(&trio, 2, table).await;
    fleet.note("backend", true);
    back.reach(&fleet.sessions).await;
    assert!(
        unchanged
            .iter()
            .all(|(id, version)| back.table.version(id) == Some(*version)),
        "{unchanged:?}"
    );
    for id in ["clean-car-7", "clean-car-8"] {
        assert_eq!(back.table.version(id), local[1].table.version(id), "{id}");
    }
    // The subscriber checks that these versions rise.
    for id in ["clean-car-0", "stored-car-0"] {
        fleet.connect(&trio, 0, id).await;
    }
    back.reach(&fleet.sessions).await;
}
