//! A Mosquitto bridge that connects to a node.

use troupemq_mqtt::QoS;

use super::site::{Daemon, Site, listener, local};
use crate::harness::client::{Client, Options};
use crate::harness::permit::{Weight, acquire};
use crate::harness::ports::reserve;
use crate::harness::script::interop_skipped;
use crate::harness::{SOON, wait};

/// Starts Mosquitto with a bridge that has only these options beside its address and topic.
fn start_bridge(site: &Site, port: u16, remote: u16, options: &str) -> Daemon {
    let bridge =
        format!("connection edge\naddress 127.0.0.1:{remote}\ntopic site/# both 1\n{options}");
    site.put(
        "mosquitto.conf",
        format!("user root\nlistener {port} 127.0.0.1\nallow_anonymous true\n{bridge}"),
    );
    site.start_server("mosquitto", "mosquitto -c mosquitto.conf", port)
}

/// Sends a message each way, and checks that each side gets each once.
async fn exchange(near: &mut Client, far: &mut Client) {
    near.subscribe("site/#", QoS::AtLeastOnce).await;
    far.subscribe("site/#", QoS::AtLeastOnce).await;
    // The bridge subscribes before it forwards anything.
    far.publish("site/up", b"up", QoS::AtLeastOnce).await;
    assert_eq!([near.text().await, far.text().await], ["up", "up"]);
    near.publish_retained("site/down", b"down", QoS::AtLeastOnce)
        .await;
    assert_eq!([near.text().await, far.text().await], ["down", "down"]);
    near.nothing().await;
    far.nothing().await;
    far.subscribe("site/down", QoS::AtLeastOnce).await;
    assert!(
        far.message().await.retain,
        "the bridge gets the retain flag as published"
    );
}

#[tokio::test]
async fn a_bridge_with_its_defaults_forwards_without_a_loop_and_reports_its_state() {
    if interop_skipped("mosquitto") {
        return;
    }
    let _permit = acquire(Weight::Node);
    for options in [
        "",
        "bridge_protocol_version mqttv31",
        "bridge_protocol_version mqttv50",
    ] {
        let site = Site::new();
        let ours = reserve();
        let theirs = reserve();
        site.configure(&listener("tcp-listener", ours, ""), "");
        let _node = site.start_node("conf/config.xml");
        let mut watcher = Client::connect(local(ours), &Options::v5("watcher")).await;
        watcher
            .subscribe("$SYS/broker/connection/+/state", QoS::AtLeastOnce)
            .await;
        let bridge = start_bridge(&site, theirs, ours, options);
        assert_eq!(watcher.text().await, "1", "{options}");

        let mut near = Client::connect(local(ours), &Options::v5("near")).await;
        exchange(
            &mut near,
            &mut Client::connect(local(theirs), &Options::v3("far")).await,
        )
        .await;
        drop(bridge);
        assert_eq!(watcher.text().await, "0", "{options}");
        near.subscribe("$SYS/broker/connection/#", QoS::AtLeastOnce)
            .await;
        let state = near.message().await;
        assert!(
            state.retain && state.topic.ends_with(".edge/state") && state.payload == "0",
            "{state:?}"
        );
    }
}

#[tokio::test]
async fn a_bridge_without_permission_for_its_state_topic_still_forwards() {
    if interop_skipped("mosquitto") {
        return;
    }
    let _permit = acquire(Weight::Node);
    let site = Site::new();
    let ours = reserve();
    let theirs = reserve();
    site.configure(&listener("tcp-listener", ours, ""), "");
    let rbac = "extensions/hivemq-file-rbac-extension/conf";
    site.put(
        &format!("{rbac}/config.xml"),
        "<extension-configuration><password-type>PLAIN</password-type></extension-configuration>",
    );
    site.put(
        &format!("{rbac}/credentials.xml"),
        "<file-rbac><users><user><name>u</name><password>p</password><roles><id>r</id></roles></user></users><roles><role><id>r</id>\
         <permissions><permission><topic>site/#</topic></permission><permission><topic>$SYS/#</topic><activity>SUBSCRIBE</activity>\
         </permission></permissions></role></roles></file-rbac>",
    );
    let _node = site.start_node("conf/config.xml");
    let mut near = Client::connect(
        local(ours),
        &Options::v5("near").username("u").password("p"),
    )
    .await;
    near.subscribe("$SYS/broker/connection/+/state", QoS::AtLeastOnce)
        .await;
    let bridge = start_bridge(&site, theirs, ours, "remote_username u\nremote_password p");
    wait::until("the bridge is connected", SOON, || {
        site.event_log().contains(".edge, IP").then_some(())
    });
    exchange(
        &mut near,
        &mut Client::connect(local(theirs), &Options::v3("far")).await,
    )
    .await;
    drop(bridge);
    near.nothing().await;
}
