//! The warning and the gauge for changed files that a node refuses.

use std::fs;

use rustix::process::Signal;
use serde_json::json;

use crate::harness::config::Config;
use crate::harness::jwt::Issuer;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::rbac::{Rbac, User};
use crate::harness::{SOON, wait};
use crate::mqtt::transports::pki::Pki;

const BRIDGE: &str = "hivemq-bridge-extension/conf/config.xml";
/// A valid key set, but a node that accepts only ES256 would not start with it.
const HMAC_KEYS: &str = r#"{"keys": [{"kty": "oct", "k": "AQAB"}]}"#;

#[test]
fn each_kind_of_refused_file_is_announced_until_it_is_corrected() {
    let _permit = acquire(Weight::Node);
    let pki = Pki::new();
    let write = |file: &str, content: &str| fs::write(pki.path().join(file), content).unwrap();
    let users = [User::password("ann", "secret", "all")];
    let roles: &[(&str, &[&str])] = &[("all", &["#"])];
    let rbac = Rbac::new(
        &users,
        roles,
        "<listener-names><listener-name>tls</listener-name></listener-names>",
    );
    let write_valid_files = || {
        pki.renew_server();
        rbac.write(&users, roles);
        write(
            "jwks",
            &json!({"keys": [Issuer::new("a").jwk()]}).to_string(),
        );
        write("acl", "topic read #\n");
        write(
            BRIDGE,
            "<hivemq-bridge-extension><bridges/></hivemq-bridge-extension>",
        );
    };
    fs::create_dir_all(pki.path().join(BRIDGE).parent().unwrap()).unwrap();
    write_valid_files();
    let [home, rbac_home] = [pki.path(), rbac.path()].map(std::path::Path::display);
    let mut node = Node::new(Config {
        listeners: format!(
            "<tls-tcp-listener><name>tls</name><port>0</port><bind-address>127.0.0.1</bind-address>\
             <tls><keystore><path>{home}/server.pem</path></keystore></tls></tls-tcp-listener>"
        ),
        more: format!(
            "<security><authentication><file-rbac><folder>{rbac_home}</folder></file-rbac>\
             <jwt><jwks-file>{home}/jwks</jwks-file><algorithm>ES256</algorithm><allow-any-audience>true</allow-any-audience></jwt>\
             </authentication></security>\
             <mosquitto-access><policy><acl-file>{home}/acl</acl-file>\
             <reload-on-sighup-only>true</reload-on-sighup-only></policy></mosquitto-access>"
        ),
        ..Config::default()
    });
    node.env
        .push(("HIVEMQ_EXTENSION_FOLDER".into(), home.to_string()));
    node.start();

    write("server.pem", "no certificate");
    rbac.write_text("<file-rbac>");
    write("jwks", HMAC_KEYS);
    fs::remove_file(pki.path().join("acl")).unwrap();
    write(BRIDGE, "<hivemq-bridge-extension>");
    let all = "refused to reload config.xml at the last SIGHUP, hivemq-bridge-extension, \
               the JWT keys, the TLS files of a listener, the credentials of File RBAC, \
               the password and ACL files:";
    assert_eq!(reload_until(&mut node, |status| status.contains(all)), "6");

    write_valid_files();
    assert_eq!(
        reload_until(&mut node, |status| !status.contains("refused to reload")),
        "0"
    );
}

/// Waits for an output of `cluster status`, and returns the gauge.
fn reload_until(node: &mut Node, is_expected: impl Fn(&str) -> bool) -> String {
    wait::until("the status has the expected warning", SOON, || {
        node.signal(Signal::HUP);
        is_expected(&node.status()?["warnings"].to_string()).then_some(())
    });
    node.metrics()["troupemq_refused_reloads"].to_string()
}
