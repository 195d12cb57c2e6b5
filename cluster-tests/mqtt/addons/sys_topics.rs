//! `$SYS/broker/…`.

use std::collections::HashMap;
use std::time::Instant;

use troupemq_mqtt::QoS::{AtLeastOnce, AtMostOnce};
use troupemq_mqtt::ReasonCode;

use crate::admin::backup::api as backups;
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::rbac::{Rbac, User};
use crate::harness::trio::Trio;
use crate::harness::{SOON, repository};

const SECTION: &str = "<sys-topics><interval>1</interval></sys-topics>";

/// A subscriber and the last value of each topic.
struct Monitor(Client, HashMap<String, String>);

impl Monitor {
    async fn start(node: &Node, options: Options) -> Self {
        let mut client = Client::connect(node.mqtt(), &options).await;
        assert!(!client.subscribe("$SYS/#", AtMostOnce).await.is_error());
        Self(client, HashMap::new())
    }

    async fn sees(&mut self, expected: &[(&str, &str)]) {
        let began = Instant::now();
        while !expected
            .iter()
            .all(|(topic, value)| self.1.get(*topic).is_some_and(|found| found == value))
        {
            assert!(began.elapsed() < 2 * SOON, "{expected:?}: {:?}", self.1);
            let message = self.0.message().await;
            let topic = message
                .topic
                .strip_prefix("$SYS/broker/")
                .unwrap()
                .to_owned();
            self.1
                .insert(topic, String::from_utf8(message.payload.to_vec()).unwrap());
        }
    }
}

#[tokio::test]
async fn the_topics_cover_the_cluster_and_outlast_their_publisher() {
    let mut trio = Trio::ready_with(Weight::Cluster, |config| {
        config.more = SECTION.to_owned() + &crate::integrations::sse::section("")
    });
    let mut clients = Vec::new();
    for node in &trio.nodes {
        let mut client = Client::connect(node.mqtt(), &Options::v5(&node.name)).await;
        client.publish_retained(&node.name, b"x", AtLeastOnce).await;
        clients.push(client);
    }
    super::offline_subscriber(&trio.nodes[0], "offline", "a").await;
    let _stream = crate::integrations::sse::Reader::of(&trio.nodes[0])
        .stream("")
        .await;
    let leads = |node: &Node| node.metric("troupemq_raft_is_leader{group=\"0\"}") == 1.0;
    let publisher = crate::harness::wait::until("the first shard has a leader", SOON, || {
        trio.nodes.iter().position(leads)
    });
    let mut monitor =
        Monitor::start(&trio.nodes[(publisher + 1) % 3], Options::v3("monitor")).await;
    let counts = [
        ("clients/connected", "4"),
        ("clients/disconnected", "1"),
        ("clients/total", "5"),
        ("subscriptions/count", "2"),
    ];
    monitor.sees(&counts).await;
    monitor
        .sees(&[
            ("publish/messages/received", "3"),
            ("cluster/nodes", "3"),
            ("load/publish/dropped/15min", "0.00"),
        ])
        .await;
    trio.nodes[publisher].kill();
    monitor
        .sees(&[("clients/connected", "3"), ("cluster/nodes", "2")])
        .await;

    let page = std::fs::read_to_string(repository().join("docs/sys-topics.md")).unwrap();
    for topic in monitor.1.keys() {
        let name = topic
            .strip_prefix("load/")
            .map_or(&**topic, |load| load.rsplit_once('/').unwrap().0);
        assert!(
            page.contains(&format!("`{name}`")),
            "{topic} is not documented"
        );
    }
}

#[tokio::test]
async fn the_topics_are_retained_need_their_own_permission_and_are_never_dead() {
    let _permit = acquire(Weight::Node);
    let users = [
        User::password("monitor", "pw", "sys"),
        User::password("device", "pw", "all"),
    ];
    let rbac = Rbac::new(&users, &[("sys", &["$SYS/#"]), ("all", &["#"])], "");
    let node = Node::ready(Config {
        more: format!("<security>{}</security>{SECTION}", rbac.element()),
        addons: false,
        ..Config::default()
    });
    let login = |user: &str| Options::v5(user).username(user).password("pw");
    let mut device = Client::connect(node.mqtt(), &login("device")).await;
    assert_eq!(
        device.subscribe("$SYS/#", AtMostOnce).await,
        ReasonCode::NotAuthorized
    );
    device.subscribe("#", AtMostOnce).await;
    crate::harness::wait::until("values are retained", SOON, || {
        (node.metric("com_hivemq_messages_retained_current") > 40.0).then_some(())
    });
    device.nothing().await;
    assert_eq!(node.metrics()["com_hivemq_messages_dead_count"], 0.0);
    let mut monitor = Monitor::start(&node, login("monitor")).await;
    monitor
        .sees(&[
            (
                "version",
                concat!("troupemq version ", env!("CARGO_PKG_VERSION")),
            ),
            ("clients/connected", "2"),
        ])
        .await;
}

#[tokio::test]
async fn the_topics_are_off_by_default() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    Monitor::start(&node, Options::v5("monitor"))
        .await
        .0
        .nothing()
        .await;
}

#[tokio::test]
async fn a_backup_has_the_state_of_a_bridge_and_no_statistics() {
    let _permit = acquire(Weight::Node);
    let node = backups::lone_node(|config| config.more += SECTION);
    let mut monitor = Monitor::start(&node, Options::v5("monitor")).await;
    monitor.sees(&[("clients/connected", "1")]).await;
    monitor
        .0
        .publish_retained("$SYS/broker/connection/b/state", b"1", AtLeastOnce)
        .await;
    let backup = backups::create(&node);
    assert_eq!(backup["contents"]["retainedMessages"], 1);
    backups::restore(&node, &backup);
}
