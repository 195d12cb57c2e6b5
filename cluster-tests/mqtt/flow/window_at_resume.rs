//! A message of a shared subscription that is sent right behind CONNACK does not shrink the
//! connection's window.

use troupemq_mqtt::QoS::AtLeastOnce;

use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};

#[tokio::test]
async fn a_member_that_resumes_with_a_window_of_one_gets_its_other_messages_too() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    // The message does not always arrive that early.
    for round in 0..10 {
        let job = format!("jobs/{round}");
        let own = format!("own/{round}");
        let options = Options::v5(&own).persistent().receive_maximum(1);
        let mut member = Client::connect(node.mqtt(), &options).await;
        for filter in [&format!("$share/g/{job}"), &own] {
            member.subscribe(filter, AtLeastOnce).await;
        }
        member.disconnect().await;
        publisher.publish(&job, b"job", AtLeastOnce).await;
        let mut member = Client::connect(node.mqtt(), &options).await;
        assert_eq!(member.text().await, "job");
        publisher.publish(&own, b"own", AtLeastOnce).await;
        assert_eq!(member.text().await, "own");
    }
}
