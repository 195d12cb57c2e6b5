//! A deletion of abandoned sessions through a failure.

use super::abandoned::{DELETE, abandon, output, start};
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;
use crate::harness::{SOON, wait};

#[tokio::test]
async fn a_deletion_continues_after_the_loss_of_the_majority() {
    let mut trio = Trio::ready(Weight::Cluster);
    abandon(trio.mqtt(0), 600, 100).await;
    let deletion = start(&trio.nodes[0], DELETE);
    wait::until("the deletion begins", SOON, || {
        let first = output(start(&trio.nodes[0], "client list --limit 1"));
        (!first.contains("device-0000")).then_some(())
    });
    for node in &mut trio.nodes[1..] {
        node.kill();
    }
    wait::until("the node stops serving", SOON, || {
        (trio.nodes[0].status()?["ready"] == false).then_some(())
    });
    for node in &mut trio.nodes[1..] {
        node.launch();
    }
    let printed = output(deletion);
    assert!(printed.contains("Deleted 600 sessions"), "{printed}");
}
