//! A tenant that uses little is served, whatever another one takes of a common limit.

use troupemq_mqtt::QoS::{AtLeastOnce, ExactlyOnce};
use troupemq_mqtt::ReasonCode::{QuotaExceeded, Success};

use super::{ACME, BACKEND, BOLT, Platform, tenant};
use crate::access::http_auth::server::Server;
use crate::harness::client::{Client, Options, publish};
use crate::harness::config::Config;
use crate::harness::kit::queue_of;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, wait};

const RETAINED_LIMIT: &str =
    "<retained-messages><max-messages>20</max-messages></retained-messages>";
/// Ten of these messages fit `stored-max-bytes`.
static PAYLOAD: [u8; 99_000] = [0; 99_000];

/// Retains messages until one is refused, and returns their number.
async fn retain_all(client: &mut Client, folder: &str) -> usize {
    for count in 0..30 {
        let topic = format!("{folder}/{count}");
        if client.publish_retained(&topic, b"v", AtLeastOnce).await == QuotaExceeded {
            return count;
        }
    }
    panic!("no message was refused");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_retains_half_of_what_the_others_leave_also_after_a_restart() {
    let _permit = acquire(Weight::Node);
    let mut platform = Platform::start_with(|config| config.mqtt += RETAINED_LIMIT).await;
    let mut acme = platform.connect(tenant(ACME, "c"), &[]).await;
    for number in 0..5 {
        acme.publish_retained(&format!("a/{number}"), b"v", AtLeastOnce)
            .await;
    }
    // No replica shows the first of these when the last is admitted.
    let mut ids = Vec::new();
    for number in 5..15 {
        let mut packet = publish(&format!("a/{number}"), b"v", AtLeastOnce);
        packet.retain = true;
        ids.extend(acme.start_publish(packet).await.unwrap());
    }
    for id in ids {
        acme.acknowledgement(id).await.unwrap();
    }
    retain_all(&mut acme, "a").await;

    platform.node.stop();
    platform.node.start();
    let mut acme = platform.connect(tenant(ACME, "d"), &[]).await;
    assert_eq!(retain_all(&mut acme, "b").await, 0);
    assert!(
        !acme
            .publish_retained("a/0", b"w", AtLeastOnce)
            .await
            .is_error()
    );
    acme.publish_retained("a/0", b"", AtLeastOnce).await;
    assert_eq!(retain_all(&mut acme, "b").await, 1);
    for prefix in [BOLT, BACKEND] {
        let mut client = platform.connect(tenant(prefix, "c"), &[]).await;
        assert_eq!(retain_all(&mut client, "a").await, 5, "{prefix}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_mount_points_a_client_with_any_id_gets_the_whole_limit() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config {
        mqtt: RETAINED_LIMIT.to_owned(),
        ..Config::default()
    });
    let mut client = Client::connect(node.mqtt(), &Options::v5("mount:a/#c")).await;
    assert_eq!(retain_all(&mut client, "a").await, 20);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_queued_messages_of_a_tenant_leave_stored_bytes_for_the_others() {
    let _permit = acquire(Weight::Node);
    let platform = Platform::start_with(|config| {
        config.more += "<resources><stored-max-bytes>1MB</stored-max-bytes></resources>";
    })
    .await;
    let mut bolt = platform
        .connect(tenant(BOLT, "c").persistent(), &["t"])
        .await;
    for (from, topic, to, filter) in [
        (ACME, "1", ACME, "1"),
        (ACME, "2", ACME, "$share/g/2"),
        (ACME, "3", BACKEND, "+/3"),
        (BACKEND, "acme/4", ACME, "4"),
        (BACKEND, "acme/5", ACME, "$share/g/5"),
    ] {
        let sleeper = || tenant(to, topic).persistent();
        platform
            .connect(sleeper(), &[filter])
            .await
            .disconnect()
            .await;
        let mut sender = platform.connect(tenant(from, "sender"), &[]).await;
        // The space of the previous round is freed by a later write.
        for _ in 0..5 {
            wait::until_async(filter, SOON, async || {
                (sender.publish(topic, &PAYLOAD, AtLeastOnce).await == Success).then_some(())
            })
            .await;
        }
        assert_eq!(
            sender.publish(topic, &PAYLOAD, ExactlyOnce).await,
            QuotaExceeded,
            "{filter}"
        );
        assert_eq!(bolt.publish("t", b"m", AtLeastOnce).await, Success);
        assert_eq!(bolt.line().await, "t m");

        let mut sleeper = platform.connect(sleeper(), &[]).await;
        for _ in 0..5 {
            sleeper.message().await;
        }
        sleeper.disconnect().await;
    }

    platform
        .connect(tenant(ACME, "reports").persistent(), &["$dead/#"])
        .await
        .disconnect()
        .await;
    let mut watcher = platform
        .connect(tenant(ACME, "watcher"), &["$dead/#"])
        .await;
    for _ in 0..12 {
        watcher.publish("unread", &PAYLOAD, AtLeastOnce).await;
        watcher.message().await;
    }
    assert_eq!(bolt.publish("t", b"m", AtLeastOnce).await, Success);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_that_hangs_for_one_tenant_still_decides_for_another() {
    let _permit = acquire(Weight::Node);
    let service = Server::start(|_| (200, r#"{"result":"allow"}"#.to_owned())).await;
    let authorize = format!(
        "</url><authorize><url>{}</url><max-concurrent-requests>4</max-concurrent-requests></authorize>",
        service.url
    );
    let platform =
        Platform::start_with(|config| config.more = config.more.replacen("</url>", &authorize, 1))
            .await;
    let login = |prefix: &str, id: &str| tenant(prefix, id).username("limited");
    let mut bolt = platform.connect(login(BOLT, "c"), &[]).await;
    service.hold(true);
    let mut devices = Vec::new();
    for number in 0..8 {
        let mut device = platform
            .connect(login(ACME, &number.to_string()), &[])
            .await;
        device
            .start_publish(publish("a", b"m", AtLeastOnce))
            .await
            .unwrap();
        devices.push(device);
    }
    let id = bolt
        .start_publish(publish("b", b"m", AtLeastOnce))
        .await
        .unwrap();
    let position = wait::until("the service is asked", SOON, || {
        service
            .requests()
            .iter()
            .position(|(_, body)| body["topic"] == "b")
    });
    assert!(position <= 2, "{position} requests came first");
    service.hold(false);
    assert!(!bolt.acknowledgement(id.unwrap()).await.unwrap().is_error());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_is_served_after_the_wills_of_another_have_filled_the_stored_bytes() {
    let _permit = acquire(Weight::Node);
    let platform = Platform::start_with(|config| {
        // An unlimited queue would drop Wills before they fill the stored bytes.
        config.mqtt += &queue_of(1_000);
        config.more += "<resources><stored-max-bytes>250kB</stored-max-bytes></resources>";
    })
    .await;
    platform
        .connect(tenant(ACME, "sleeper").persistent(), &["w"])
        .await
        .disconnect()
        .await;
    for number in 0..6 {
        let id = number.to_string();
        platform
            .connect(tenant(ACME, &id).will("w", &id.repeat(60_000), 0), &[])
            .await
            .reset();
    }
    let mut backend = platform
        .connect(tenant(BACKEND, "c").persistent(), &["t"])
        .await;
    wait::until_async("the limit is reached", SOON, async || {
        (backend.publish("t", b"m", AtLeastOnce).await == QuotaExceeded).then_some(())
    })
    .await;
    let mut bolt = platform
        .connect(tenant(BOLT, "c").persistent(), &["t"])
        .await;
    assert_eq!(bolt.publish("t", b"m", AtLeastOnce).await, Success);
    assert_eq!(bolt.line().await, "t m");
    assert_eq!(
        bolt.publish("t", &PAYLOAD, AtLeastOnce).await,
        QuotaExceeded
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn logins_that_hang_leave_requests_for_other_tenants_and_new_users() {
    let _permit = acquire(Weight::Node);
    let limits =
        "</url><max-concurrent-requests>16</max-concurrent-requests><timeout-ms>20000</timeout-ms>";
    let platform =
        Platform::start_with(|config| config.more = config.more.replacen("</url>", limits, 1))
            .await;
    for (prefix, user) in [(ACME, "ann"), (BOLT, "bob")] {
        platform
            .connect(tenant(prefix, "first").username(user), &[])
            .await;
    }
    platform.service.hold(true);
    let mut clients = Vec::new();
    // The unknown user has one first attempt, and half of the remaining seven for its retries.
    for (prefix, user, logins, open) in [
        (ACME, "ann", 20, 8),
        (ACME, "unknown", 20, 13),
        (BOLT, "new", 1, 14),
        (BOLT, "bob", 1, 15),
    ] {
        for number in 0..logins {
            let options = tenant(prefix, &format!("{user}-{number}")).username(user);
            let mut client = Client::raw(platform.node.mqtt(), options.version())
                .await
                .unwrap();
            client.send(&options.packet()).await.unwrap();
            clients.push(client);
        }
        wait::until(user, SOON, || {
            (platform.service.open() == open).then_some(())
        });
    }
    let requests = platform.service.requests();
    let last: Vec<_> = requests[15..]
        .iter()
        .map(|(_, body)| &body["username"])
        .collect();
    assert_eq!(last, ["new", "bob"]);
}
