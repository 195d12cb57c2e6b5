//! Members of a shared subscription that stay connected and acknowledge nothing leave the others
//! their room.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::ops::Range;

use tokio::task::JoinSet;
use troupemq_mqtt::QoS::{self, AtLeastOnce, ExactlyOnce};

use crate::harness::SOON;
use crate::harness::client::{Client, Options, publish};
use crate::harness::config::{Config, NO_GRACE_PERIOD, QUEUE_LIMIT};
use crate::harness::node::Node;
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;
use crate::mqtt::flow::{DROPPED, acknowledged, queues};

const LARGE_WINDOW: &str = "<max-in-flight>1000</max-in-flight>";

#[derive(Clone, Copy)]
struct Case {
    qos: QoS,
    payload_bytes: usize,
    /// The number of hung members, the messages that each of them holds, and the messages that
    /// follow.
    hung: usize,
    each: usize,
    later: usize,
}

const TWO_HOLD_ALL: Case = Case {
    qos: AtLeastOnce,
    payload_bytes: 8,
    hung: 2,
    each: 500,
    later: 1_500,
};

impl Case {
    async fn member(self, node: SocketAddr, options: Options) -> Client {
        let mut client = Client::connect(node, &options).await;
        client.subscribe("$share/workers/jobs", self.qos).await;
        client
    }

    async fn send(self, publisher: &mut Client, numbers: Range<usize>) {
        for number in numbers {
            while publisher.session.unacknowledged() >= 250 {
                publisher.step(SOON).await.unwrap();
            }
            let mut payload = number.to_string().into_bytes();
            payload.resize(self.payload_bytes, b' ');
            publisher
                .start_publish(publish("jobs", &payload, self.qos))
                .await
                .unwrap();
        }
        acknowledged(publisher).await;
    }

    async fn receive(self, member: &mut Client, count: usize) -> BTreeSet<usize> {
        let mut numbers = BTreeSet::new();
        while numbers.len() < count {
            let text = member.text().await;
            assert_eq!(text.len(), self.payload_bytes);
            numbers.insert(text.trim().parse().unwrap());
        }
        numbers
    }

    /// The healthy member gets every later message. At QoS 1 it gets the others when the hung
    /// members leave.
    async fn check(self, nodes: &[Node]) {
        let held = self.hung * self.each;
        let address = |index: usize| nodes[index % nodes.len()].mqtt();
        let mut hung = JoinSet::new();
        for index in 0..self.hung {
            let mut member = self
                .member(
                    address(index),
                    Options::v5("").receive_maximum(u16::MAX).manual_ack(),
                )
                .await;
            hung.spawn(async move {
                self.receive(&mut member, self.each).await;
                member
            });
        }
        let mut publisher = Client::connect(address(0), &Options::v3("source")).await;
        self.send(&mut publisher, 0..held).await;
        let hung = hung.join_all().await;

        let mut healthy = self.member(address(2), Options::v5("healthy")).await;
        let later = held..held + self.later;
        let ((), got) = tokio::join!(
            self.send(&mut publisher, later.clone()),
            self.receive(&mut healthy, self.later)
        );
        assert_eq!(got, later.collect());
        if self.qos == AtLeastOnce {
            drop(hung);
            assert_eq!(self.receive(&mut healthy, held).await, (0..held).collect());
        }
        assert_eq!(
            nodes.iter().map(|node| node.metric(DROPPED)).sum::<f64>(),
            0.0
        );
    }
}

#[tokio::test]
async fn hung_members_with_large_windows_leave_the_queue_to_a_healthy_one() {
    for limit in ["", QUEUE_LIMIT] {
        for qos in [AtLeastOnce, ExactlyOnce] {
            let case = Case {
                qos,
                ..TWO_HOLD_ALL
            };
            case.check(&[Node::ready(queues(limit))]).await;
        }
    }
}

#[tokio::test]
async fn a_hung_member_that_holds_the_whole_queue_stops_no_other() {
    for strategy in ["discard", "discard-oldest", "reject"] {
        let node = Node::ready(queues(&format!(
            "{LARGE_WINDOW}<strategy>{strategy}</strategy>{NO_GRACE_PERIOD}"
        )));
        Case {
            hung: 1,
            each: 1_000,
            ..TWO_HOLD_ALL
        }
        .check(&[node])
        .await;
    }
}

#[tokio::test]
async fn hung_members_use_up_neither_the_bytes_of_the_queue_nor_the_memory_of_the_group() {
    // They hold 12 MiB. The queue takes 8 MiB, and so does the group's share of the memory.
    let more = "<resources><memory-budget>128MiB</memory-budget><queue-max-bytes>8MiB</queue-max-bytes></resources>";
    let node = Node::ready(Config {
        more: more.to_owned(),
        ..queues(QUEUE_LIMIT)
    });
    Case {
        qos: AtLeastOnce,
        payload_bytes: 256 << 10,
        hung: 3,
        each: 16,
        later: 60,
    }
    .check(&[node])
    .await;
}

#[tokio::test]
async fn hung_members_leave_the_queue_to_a_healthy_one_on_three_nodes() {
    let trio = Trio::ready_with(Weight::Cluster, |config| {
        config.mqtt = queues(&format!("{QUEUE_LIMIT}{LARGE_WINDOW}")).mqtt
    });
    TWO_HOLD_ALL.check(&trio.nodes).await;
}
