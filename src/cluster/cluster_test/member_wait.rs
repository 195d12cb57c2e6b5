//! A shared subscription that waits for a member while its node restarts.

use crate::mqtt::packet::SubscriptionOptions;
use crate::mqtt::{QoS, SubscriptionFilter};
use crate::replica::command::SubscriptionRecord;
use crate::replica::{Command, ConnectionRef, ShardId, State};
use crate::storage::Mode;

use super::kit::{Plan, connect_command, wait_for};

const SHARD: ShardId = ShardId(0);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wait_in_an_idle_shard_restarts_with_the_node_and_not_at_its_deadline() {
    let plan = Plan::new(1, Mode::File);
    let node = plan.start(0).await;
    node.ready().await;
    let connection = ConnectionRef {
        node: node.cluster.node(),
        incarnation: node.cluster.incarnation(),
        connection: 1,
    };
    let subscription = SubscriptionRecord {
        filter: SubscriptionFilter {
            share: Some("workers".into()),
            filter: "jobs".into(),
        },
        options: SubscriptionOptions {
            qos: QoS::AtLeastOnce,
            no_local: false,
            retain_as_published: false,
            retain_handling: Default::default(),
        },
        identifier: None,
    };
    let commands: [Command; 4] = [
        Command::SetMemberWait { seconds: 3600 },
        connect_command(connection),
        Command::Subscribe {
            client: "client".into(),
            connection,
            subscriptions: vec![subscription],
        },
        Command::AwaitMember {
            client: "client".into(),
        },
    ];
    for command in commands {
        node.cluster.submit(SHARD, command).await.unwrap();
    }
    node.cluster.shutdown().await;
    drop(node);

    // The first start ends the old connection. The second has nothing else to submit.
    for _ in 0..2 {
        let node = plan.start(0).await;
        node.ready().await;
        let has_restarted = |state: &State| {
            state.waiting_groups().count() == 1
                && state.incarnations().is_empty()
                && state.newest_incarnation(connection.node) == node.cluster.incarnation()
        };
        wait_for(
            "restarted wait",
            || node.cluster.read(SHARD, has_restarted) == Some(true),
            String::new,
        )
        .await;
        node.cluster.shutdown().await;
    }
}
