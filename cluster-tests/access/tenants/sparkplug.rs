//! Sparkplug below a mount point.

use troupemq_mqtt::QoS::{AtLeastOnce, AtMostOnce};

use super::{ACME, BACKEND, BOLT, Platform, tenant};
use crate::harness::permit::{Weight, acquire};

const BIRTH: &str = "spBv1.0/g/NBIRTH/e";
const DEATH: &str = "spBv1.0/g/NDEATH/e";

#[tokio::test(flavor = "multi_thread")]
async fn a_host_with_a_full_window_gets_a_death_before_the_next_birth() {
    let _permit = acquire(Weight::Node);
    let platform = Platform::start().await;
    let mut hosts = Vec::new();
    for options in [
        tenant(ACME, "clean"),
        tenant(ACME, "stored").persistent(),
        tenant(BACKEND, "all"),
    ] {
        hosts.push(
            platform
                .connect(options.receive_maximum(1).manual_ack(), &["#"])
                .await,
        );
    }
    let mut former = platform
        .connect(tenant(ACME, "edge").will(DEATH, "death", 0), &[])
        .await;
    former.publish("t", b"first", AtLeastOnce).await;
    let mut edge = platform.connect(tenant(ACME, "edge"), &[]).await;
    edge.publish(BIRTH, b"birth", AtMostOnce).await;
    edge.publish("t", b"last", AtLeastOnce).await;
    for mut host in hosts {
        for expected in ["first", "death"] {
            let message = host.message().await;
            assert_eq!(message.payload, expected);
            host.puback(&message).await;
        }
        let rest = [host.text().await, host.text().await];
        assert!(rest.contains(&"birth".to_owned()), "{rest:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_gets_only_its_own_certificates() {
    let _permit = acquire(Weight::Node);
    let platform = Platform::start_with(crate::integrations::sparkplug::make_aware).await;
    for prefix in [ACME, BOLT] {
        let mut edge = platform.connect(tenant(prefix, "edge"), &[]).await;
        edge.publish(&format!("copy/{BIRTH}"), b"no birth", AtLeastOnce)
            .await;
        edge.publish(BIRTH, prefix.as_bytes(), AtLeastOnce).await;
    }
    for (prefix, start) in [
        (ACME, "$sparkplug/certificates/"),
        (BACKEND, "$sparkplug/certificates/acme/"),
    ] {
        let mut host = platform
            .connect(tenant(prefix, "host"), &[&format!("{start}#")])
            .await;
        assert_eq!(host.line().await, format!("{start}{BIRTH} acme/"));
        host.nothing().await;
    }
}
