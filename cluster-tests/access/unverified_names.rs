//! Sessions that were stored while ownership was off, as it was by default up to 0.6.0.

use troupemq_mqtt::QoS::AtLeastOnce;
use troupemq_mqtt::ReasonCode::NotAuthorized;

use super::users::{connack, share_sessions};
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::ports;
use crate::harness::rbac::{PASS_ON, Rbac, User};

#[tokio::test]
async fn a_device_keeps_the_session_of_its_unverified_name_but_gets_none_of_a_user() {
    let _permit = acquire(Weight::Node);
    let users = [User::password("billing", "secret", "all")];
    let rbac = Rbac::new(&users, &[("all", &["#"])], PASS_ON);
    let security = format!(
        "<security><allow-anonymous><enabled>true</enabled></allow-anonymous>{}</security>",
        rbac.element()
    );
    let mut config = Config {
        mqtt_port: ports::reserve(),
        more: security.clone(),
        ..Config::default()
    };
    share_sessions(&mut config);
    let mut node = Node::ready(config);
    let claim = |id: &str, name: &str| Options::v5(id).persistent().username(name).password("x");
    let device = claim("lamp-7", "lamp");
    let backend = claim("backend", "billing").password("secret");
    for options in [&device, &backend] {
        let mut client = Client::connect(node.mqtt(), options).await;
        client.subscribe("news", AtLeastOnce).await;
        client.disconnect().await;
    }
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    publisher.publish("news", b"kept", AtLeastOnce).await;
    publisher.disconnect().await;

    node.stop();
    node.config.more = security;
    node.start();
    assert_eq!(
        connack(node.mqtt(), &claim("backend", "billing")).await,
        NotAuthorized
    );
    for options in [&device, &backend] {
        let mut client = Client::connect(node.mqtt(), options).await;
        assert_eq!(client.text().await, "kept");
    }
}
