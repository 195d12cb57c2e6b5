//! TLS and SASL.

use std::sync::Arc;

use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::WebPkiClientVerifier;
use tokio_rustls::rustls::version::{TLS12, TLS13};
use tokio_rustls::rustls::{RootCertStore, ServerConfig, SupportedProtocolVersion};
use troupemq_mqtt::QoS::AtLeastOnce;

use super::front::{Front, PASSWORD, USER};
use super::servers::Mock;
use super::support::{connect, wait_drained, wait_failing};
use super::{start, to_kafka};
use crate::mqtt::transports::pki::Pki;

/// A server that requires a client certificate, with a certificate for this name.
fn server(pki: &Pki, name: &str, version: &'static SupportedProtocolVersion) -> Arc<ServerConfig> {
    let (chain, key) = pki.node(&[name.to_owned()]);
    let mut roots = RootCertStore::empty();
    roots
        .add(CertificateDer::from_pem_file(pki.path().join("ca.pem")).unwrap())
        .unwrap();
    let provider = Arc::new(default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(&provider))
        .build()
        .unwrap();
    let chain = CertificateDer::pem_slice_iter(chain.as_bytes())
        .map(Result::unwrap)
        .collect();
    let builder = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[version])
        .unwrap();
    builder
        .with_client_cert_verifier(verifier)
        .with_single_cert(
            chain,
            PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap(),
        )
        .unwrap()
        .into()
}

#[tokio::test]
async fn tls_and_each_sasl_mechanism_work_and_a_weaker_server_is_refused() {
    let mock = Mock::new(1, &[("out", 1)]);
    let pki = Pki::new();
    let stranger = Pki::new();
    let (certificate, key) = pki.client_files("bridge");
    let tls = |trusted: &Pki, more: &str| {
        format!(
            "<tls><enabled>true</enabled><truststore><path>{}</path></truststore><keystore><path>{}</path>\
             <private-key-path>{}</private-key-path></keystore>{more}</tls>",
            trusted.path().join("ca.pem").display(),
            certificate.display(),
            key.display()
        )
    };
    let login = |kind: &str| {
        format!(
            "<authentication><{kind}><username>{USER}</username><password>{PASSWORD}</password></{kind}></authentication>"
        )
    };
    let only_1_3 = "<protocols><protocol>TLSv1.3</protocol></protocols>";
    let suite = |name: &str| {
        format!(
            "<cipher-suites><cipher-suite>TLS_ECDHE_{name}_WITH_AES_256_GCM_SHA384</cipher-suite></cipher-suites>"
        )
    };
    let modern = server(&pki, "127.0.0.1", &TLS13);
    let old = server(&pki, "127.0.0.1", &TLS12);
    let elsewhere = server(&pki, "elsewhere.example", &TLS13);
    // The id, the cluster's settings, the server's TLS, and the expected login or failure.
    let cases = [
        ("plain", login("plain"), None, Ok(Some("PLAIN"))),
        (
            "scram-256",
            login("scram-sha256") + &tls(&pki, only_1_3),
            Some(&modern),
            Ok(Some("SCRAM-SHA-256")),
        ),
        (
            "scram-512",
            login("scram-sha512") + &tls(&pki, &suite("ECDSA")),
            Some(&old),
            Ok(Some("SCRAM-SHA-512")),
        ),
        (
            "any-name",
            tls(&pki, "<hostname-verification>false</hostname-verification>"),
            Some(&elsewhere),
            Ok(None),
        ),
        (
            "wrong-name",
            tls(&pki, ""),
            Some(&elsewhere),
            Err("certificate verify failed"),
        ),
        (
            "untrusted",
            tls(&stranger, ""),
            Some(&modern),
            Err("certificate verify failed"),
        ),
        ("old-version", tls(&pki, only_1_3), Some(&old), Err("alert")),
        (
            "other-suite",
            tls(&pki, &suite("RSA")),
            Some(&old),
            Err("alert"),
        ),
    ];
    let mut clusters = String::new();
    let mut mappings = String::new();
    let mut fronts = Vec::new();
    for (id, settings, tls, expected) in &cases {
        let front = Front::new(&mock);
        front.state().tls = tls.cloned();
        front.state().requires_login = matches!(expected, Ok(Some(_)));
        clusters += &format!(
            "<kafka-cluster><id>c-{id}</id><bootstrap-servers>{}</bootstrap-servers>{settings}</kafka-cluster>",
            front.servers
        );
        mappings += &to_kafka(id, &["n"], "out", "").replace(">main<", &format!(">c-{id}<"));
        fronts.push(front);
    }
    let (node, _extension) = start(&format!(
        "<kafka-configuration><kafka-clusters>{clusters}</kafka-clusters><mqtt-to-kafka-mappings>{mappings}</mqtt-to-kafka-mappings>\
         </kafka-configuration>"
    ));
    connect(node.mqtt(), "sensor")
        .await
        .publish("n", b"0", AtLeastOnce)
        .await;
    for ((id, .., expected), front) in cases.iter().zip(fronts) {
        let connector = format!("kafka/{id}");
        match expected {
            Ok(mechanism) => {
                wait_drained(&node, &connector);
                assert_eq!(front.state().logins.first().map(String::as_str), *mechanism);
            }
            Err(cause) => {
                wait_failing(&node, &connector, cause);
                assert_eq!(front.state().requests.len(), 0, "{id}");
            }
        }
    }
    assert_eq!(node.metric("kafka_extension_total_success_count"), 4.0);
    assert!(!node.stderr().contains(PASSWORD));
}
