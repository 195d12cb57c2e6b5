//! Without any setting, no user reaches the topics or the session of another.

use troupemq_mqtt::QoS::AtLeastOnce;
use troupemq_mqtt::ReasonCode::{GrantedQoS1, NotAuthorized, Success};

use super::{connack, login, node, put_role, put_user, share_sessions};
use crate::harness::client::Client;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, wait};

#[tokio::test]
async fn a_name_with_a_slash_gets_no_topics_inside_those_of_another_user() {
    let _permit = acquire(Weight::Node);
    let (node, api) = node(|_| {});
    put_role(&api, "device", &["devices/${{username}}/#", "news"]).await;
    put_user(&api, "plant%2F7", "device").await;
    let mut nested = Client::connect(node.mqtt(), &login("plant/7").named("c")).await;
    assert_eq!(
        nested.subscribe("devices/plant/7/#", AtLeastOnce).await,
        NotAuthorized
    );
    assert_eq!(nested.subscribe("news", AtLeastOnce).await, GrantedQoS1);
    wait::until("the remedy is logged", SOON, || {
        node.stderr()
            .contains("a role with its own topics")
            .then_some(())
    });
}

#[tokio::test]
async fn a_user_can_end_the_session_of_another_only_if_ownership_is_off() {
    let _permit = acquire(Weight::Node);
    for (is_off, expected) in [(false, NotAuthorized), (true, Success)] {
        let (node, api) = node(|config| {
            if is_off {
                share_sessions(config);
            }
        });
        put_role(&api, "all", &["#"]).await;
        for user in ["backend", "lamp"] {
            put_user(&api, user, "all").await;
        }
        let backend = login("backend").persistent();
        Client::connect(node.mqtt(), &backend)
            .await
            .disconnect()
            .await;
        assert_eq!(
            connack(node.mqtt(), &login("lamp").named("backend")).await,
            expected
        );
        if !is_off {
            assert!(
                Client::connect(node.mqtt(), &backend)
                    .await
                    .session_present()
            );
            wait::until("the remedy is logged", SOON, || {
                node.stderr().contains("<session-ownership>").then_some(())
            });
        }
    }
}
