//! Devices that share a user and an address, while some of them still have an old password.

use tokio::task::JoinSet;
use troupemq_mqtt::ReasonCode;

use crate::harness::client::{Client, ConnectError, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::rbac::{Rbac, User};
use crate::harness::{SOON, wait};

fn device(password: &str) -> Options {
    Options::v3("device").username("fleet").password(password)
}

/// Retries a wrong password until the node refuses it without a check.
async fn fail_until_blocked(node: &Node, password: &str) {
    let options = device(password);
    wait::until_async("a login is refused with return code 3", SOON, async || {
        // Refusals are delayed after many failures, so several attempts run at once.
        let attempt = |_| {
            let (address, options) = (node.mqtt(), options.clone());
            async move { Client::try_connect(address, &options).await }
        };
        let attempts: JoinSet<_> = (0..5).map(attempt).collect();
        let mut is_blocked = false;
        for outcome in attempts.join_all().await {
            let Err(ConnectError::Refused(connack)) = outcome else {
                panic!("a wrong password is not refused");
            };
            is_blocked |= connack.reason_code == ReasonCode::ServerUnavailable;
        }
        is_blocked.then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_repeated_old_password_blocks_only_itself() {
    let _permit = acquire(Weight::Node);
    let users = [User::password("fleet", "new", "all")];
    let rbac = Rbac::new(&users, &[("all", &["#"])], "");
    let node = Node::ready(Config {
        more: format!("<security>{}</security>", rbac.element()),
        ..Config::default()
    });
    for old in ["old", "older"] {
        fail_until_blocked(&node, old).await;
        let mut updated = Client::connect(node.mqtt(), &device("new")).await;
        updated.ping().await;
    }
}
