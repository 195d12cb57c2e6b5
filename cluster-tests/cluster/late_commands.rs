//! A command that was delayed does not reach a successor of the same name.

use troupemq_mqtt::QoS;

use crate::harness::client::{Client, Options, publish};
use crate::harness::permit::Weight;
use crate::harness::trio::leader_of;
use crate::harness::wire::WiredTrio;
use crate::harness::{SOON, wait};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_does_not_get_a_message_that_was_routed_to_its_predecessor() {
    let wired = WiredTrio::ready(Weight::Cluster, |_| {}).await;
    let trio = &wired.trio;
    let near = wait::until("a leader", SOON, || leader_of(&trio.nodes[0], "device"));
    let far = (near + 1) % 3;
    let device = Options::v5("device").persistent();
    Client::subscribed(trio.mqtt(near), &device, &["old"])
        .await
        .disconnect()
        .await;
    let mut sender = Client::connect(trio.mqtt(far), &Options::v5("sender")).await;

    wired.set_alone(far, true);
    let late = sender
        .start_publish(publish("old", b"late", QoS::AtLeastOnce))
        .await
        .unwrap();
    let mut successor = Client::connect(trio.mqtt(near), &device.clean_start(true)).await;
    wired.set_alone(far, false);
    // The connection ends instead if the node was declared dead meanwhile.
    let _ = sender.acknowledgement(late.unwrap()).await;

    successor.subscribe("new", QoS::AtLeastOnce).await;
    successor.publish("new", b"own", QoS::AtLeastOnce).await;
    assert_eq!(successor.text().await, "own");
}
