//! `$dead`, `$dropped` and `$expired` for tenants.

use troupemq_mqtt::QoS::AtLeastOnce;

use super::{ACME, BACKEND, BOLT, Platform, tenant};
use crate::harness::client::{publish, user_property};
use crate::harness::permit::{Weight, acquire};

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_gets_the_reports_of_its_own_topics_without_the_prefix() {
    let _permit = acquire(Weight::Node);
    let platform = Platform::start().await;
    let filters = ["$dead/#", "$dropped/#", "$share/g/$expired/+"];
    let mut acme = platform.connect(tenant(ACME, "watcher"), &filters).await;
    let mut bolt = platform.connect(tenant(BOLT, "watcher"), &filters).await;
    let mut backend = platform
        .connect(
            tenant(BACKEND, "watcher"),
            &["$dead/acme/#", "$dropped/acme/#", "$expired/acme/#"],
        )
        .await;
    let _small = platform
        .connect(tenant(ACME, "small").maximum_packet_size(200), &["large"])
        .await;
    platform
        .connect(tenant(ACME, "sleeper").persistent(), &["late"])
        .await
        .disconnect()
        .await;
    let mut sender = platform.connect(tenant(ACME, "sender"), &[]).await;
    for (namespace, topic, property, id) in [
        ("$dead", "unread", "hmq-dead-client", "sender"),
        ("$dropped", "large", "hmq-drop-client", "small"),
        ("$expired", "late", "hmq-exp-client", "sleeper"),
    ] {
        let mut packet = publish(topic, &[0; 300], AtLeastOnce);
        packet.properties.message_expiry_interval = (namespace == "$expired").then_some(1);
        sender.try_publish(packet).await.unwrap();
        let own = acme.message().await;
        let full = backend.message().await;
        assert_eq!(
            [&*own.topic, &*full.topic],
            [
                format!("{namespace}/{topic}"),
                format!("{namespace}/acme/{topic}")
            ]
        );
        assert_eq!(user_property(&own, property), Some(id));
        assert_eq!(
            user_property(&full, property),
            Some(&*format!("mount:acme/#{id}"))
        );
    }

    backend.publish("bolt/unread", b"m", AtLeastOnce).await;
    let report = bolt.message().await;
    assert_eq!(
        (&*report.topic, &*report.payload),
        ("$dead/unread", &b"m"[..])
    );
    assert_eq!(user_property(&report, "hmq-dead-client"), None);
}
