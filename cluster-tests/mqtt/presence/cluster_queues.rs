//! Presence through replicated queues: a webhook and a shared subscription.

use std::time::{Duration, Instant};

use troupemq_mqtt::QoS::{AtLeastOnce, AtMostOnce};

use super::failover::Fleet;
use super::subscriber::{Subscriber, subscribe_together};
use super::table::{Sessions, State, Table};
use super::{ALL, SYNC, enable, start};
use crate::harness::client::{Client, Options};
use crate::harness::config::{Config, NO_MEMBER_WAIT};
use crate::harness::kit::queue_full_at;
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::{Trio, leader_of, wait_balanced};
use crate::harness::{SOON, wait};
use crate::integrations::mongodb::connector;
use crate::integrations::webhook::receiver::Receiver;

/// Waits until the webhook's messages, applied in order, give the versions of this table.
#[track_caller]
fn posted(receiver: &Receiver, expected: &Table) {
    let deadline = Instant::now() + 2 * SOON;
    wait::until("the webhook has the true state", 3 * SOON, || {
        let table: Table = receiver
            .accepted()
            .iter()
            .map(|message| State::parse(message["payload"].as_str().unwrap()))
            .collect();
        let versions = table.versions();
        let expected = expected.versions();
        assert!(
            versions == expected || Instant::now() < deadline,
            "{versions:?} instead of {expected:?}"
        );
        (versions == expected).then_some(())
    });
}

/// Reads from the members until their newest versions are those of the expected table.
async fn share(members: &mut [Client], table: &mut Table, expected: &Table) {
    let mut heard = Instant::now();
    while table.versions() != expected.versions() {
        assert!(
            heard.elapsed() < 2 * SOON,
            "{:?} instead of {:?}",
            table.versions(),
            expected.versions()
        );
        for member in &mut *members {
            while let Ok(message) = member.try_message(Duration::from_millis(20)).await {
                heard = Instant::now();
                let state = State::parse(&message.payload);
                if table.version(&state.client_id) < Some(state.version) {
                    table.apply(state);
                }
            }
        }
    }
    assert_eq!(table.sessions(), expected.sessions());
}

/// The table of a new subscriber, once it has these sessions. Equal sessions alone could hide a
/// reconnect that is not read yet.
async fn true_table(client: Client, sessions: &Sessions) -> (Client, Table) {
    let mut subscriber = Subscriber::new(client, Table::default());
    subscribe_together(
        &mut subscriber.client,
        &[(ALL, AtLeastOnce), (SYNC, AtLeastOnce)],
    )
    .await;
    subscriber.read_first_part().await;
    subscriber.reach(sessions).await;
    subscriber.client.unsubscribe(ALL).await;
    (subscriber.client, subscriber.table)
}

#[tokio::test]
async fn a_webhook_and_a_shared_subscription_end_with_the_true_state_after_a_kill_of_their_leader()
{
    let mut receiver = Receiver::start(|_| (200, ""));
    let webhook = format!(
        "<webhooks><webhook><name>hook</name><url>{}</url><topic>{ALL}</topic><topic>{SYNC}</topic>\
         <retry><initial-delay-ms>20</initial-delay-ms><max-delay-ms>200</max-delay-ms></retry></webhook></webhooks>",
        receiver.url()
    );
    let mut trio = Trio::ready_with(Weight::Cluster, |config| {
        config.more = webhook.clone();
        config.mqtt = queue_full_at(20);
        enable(config);
    });
    wait_balanced(&trio);
    let leader = connector::runner(&trio);
    let survivors = [(leader + 1) % 3, (leader + 2) % 3];
    let mut groups = (0..100).map(|number| format!("$share/group-{number}/{ALL}"));
    let group = groups
        .find(|group| leader_of(&trio.nodes[leader], group) == Some(leader))
        .expect("the node leads a shard");

    let mut fleet = Fleet::default();
    for number in 0..12 {
        fleet
            .connect(&trio, number % 3, &format!("clean-{number}"))
            .await;
        fleet
            .connect(&trio, number % 3, &format!("stored-{number}"))
            .await;
    }
    let mut dropped = Client::connect(trio.mqtt(survivors[0]), &Options::v5("dropped")).await;
    dropped.subscribe("$dropped/#", AtMostOnce).await;
    fleet.note("dropped", true);
    let mut members = Vec::new();
    let mut shared = Table::default();
    for node in survivors {
        let options = Options::v5(&format!("member-{node}"))
            .persistent()
            .receive_maximum(2);
        let mut member = Client::connect(trio.mqtt(node), &options).await;
        subscribe_together(
            &mut member,
            &[
                (&group, AtLeastOnce),
                (&format!("$share/sync/{SYNC}"), AtLeastOnce),
            ],
        )
        .await;
        fleet.note(options.client_id(), true);
        members.push(member);
    }
    // The first part is longer than the group's queue.
    let (dropped, expected) = true_table(dropped, &fleet.sessions).await;
    share(&mut members, &mut shared, &expected).await;
    posted(&receiver, &expected);

    // Nobody reads, so the leader is killed with changes in both queues, and with some that the
    // group has no room for.
    receiver.stop();
    for number in 0..9 {
        fleet.disconnect(&format!("clean-{number}")).await;
        fleet.disconnect(&format!("stored-{number}")).await;
        fleet
            .connect(&trio, number % 3, &format!("before-{number}"))
            .await;
    }
    trio.nodes[leader].kill();
    fleet.note_kill(leader);
    for number in 0..6 {
        fleet
            .connect(&trio, survivors[number % 2], &format!("stored-{number}"))
            .await;
        fleet
            .connect(&trio, survivors[number % 2], &format!("after-{number}"))
            .await;
    }
    fleet.disconnect("after-0").await;
    receiver.listen();
    let (mut dropped, expected) = true_table(dropped, &fleet.sessions).await;
    share(&mut members, &mut shared, &expected).await;
    posted(&receiver, &expected);
    dropped.nothing().await;
}

#[tokio::test]
async fn a_shared_subscription_that_begins_again_at_once_gets_a_new_first_part() {
    let _permit = acquire(Weight::Node);
    let node = start(Config {
        mqtt: NO_MEMBER_WAIT.to_owned(),
        ..Config::default()
    });
    let _device = Client::connect(node.mqtt(), &Options::v5("device")).await;
    for _ in 0..3 {
        // The takeover ends the session of the only member.
        let mut member = Client::connect(node.mqtt(), &Options::v5("member")).await;
        member
            .subscribe("$share/group/$presence/device", AtLeastOnce)
            .await;
        assert_eq!(
            State::parse(member.message().await.payload).short(),
            "device connected"
        );
        member.nothing().await;
    }
}
