//! Tests of single sign-on with `oidc-provider` and `oauth2-proxy`. The scripts beside this file
//! run the provider and make the assertions.

use serde_json::{Value, json};
use tokio::process::Command;

use crate::admin::console::browser::drive;
use crate::admin::rest::api::{self, Api, OPERATOR_TOKEN};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::script::interop_skipped;
use crate::harness::trio::Trio;
use crate::harness::{ports, repository, skipped};
use crate::mqtt::interop::javascript::modules;
use crate::mqtt::transports::pki::Pki;

/// It has characters that Basic authentication at the token endpoint must encode.
const CLIENT_SECRET: &str = "client+secret:100%";

#[tokio::test(flavor = "multi_thread")]
async fn only_valid_tokens_and_logins_of_the_provider_open_the_api() {
    if interop_skipped("oidc-provider") {
        return;
    }
    let _permit = acquire(Weight::Node);
    let pki = Pki::new();
    let issuer = format!("https://localhost:{}", ports::reserve());
    let ca = pki.path().join("ca.pem");
    let console = "https://mqtt.example/prefix/console/";
    let more = format!(
        "<header>X-Token</header><tls><truststore><path>{}</path></truststore></tls>",
        ca.display()
    );
    let proxies = "<trusted-proxies><proxy>127.0.0.1</proxy></trusted-proxies>";
    let mut node = Node::new(Config {
        more: api::xml(&(auth(&issuer, console, &more) + proxies)),
        ..Config::default()
    });
    node.log = Some("info,troupemq_admin=debug,troupemq_http=debug,troupemq_connectors=debug");
    node.start();
    let certificate = pki.path().join("server.pem");
    let config = node.data().with_file_name("config.xml");
    let nodes = std::slice::from_mut(&mut node);
    let setup = json!({"issuer": issuer, "consoleUrl": console, "certificate": certificate, "config": config});
    drive(
        script("protocol_checks.mjs", setup, nodes).env("NODE_EXTRA_CA_CERTS", ca),
        nodes,
    )
    .await;
    // Every JWT begins with `eyJ`.
    for secret in ["eyJ", "?code=", CLIENT_SECRET] {
        assert!(!node.stderr().contains(secret), "the log has {secret}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn chromium_logs_in_across_nodes_with_the_button_and_through_oauth2_proxy() {
    if interop_skipped("single sign-on in Chromium") {
        return;
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders = [repository().join(".peers/oauth2-proxy/bin")]
        .into_iter()
        .chain(std::env::split_paths(&path));
    let Some(proxy) = folders
        .map(|folder| folder.join("oauth2-proxy"))
        .find(|program| program.exists())
    else {
        assert!(
            std::env::var_os("CI").is_none(),
            "no oauth2-proxy: run `make test-needs`"
        );
        return skipped::leave_out("oauth2-proxy is not installed");
    };
    // For a browser, the provider is another site. Logins end on the second node.
    let issuer = format!("http://127.0.0.2:{}", ports::reserve());
    let port = ports::reserve();
    let console = format!("http://127.0.0.1:{port}/console/");
    let mut trio = Trio::new(Weight::Cluster, |config| {
        config.more += &api::xml(&auth(&issuer, &console, ""))
    });
    let second = &mut trio.nodes[1].config.more;
    *second = second.replace("<port>0</port>", &format!("<port>{port}</port>"));
    trio.start_all();
    let setup = json!({"issuer": issuer, "consoleUrl": console, "proxyProgram": proxy, "proxyPort": ports::reserve()});
    drive(
        &mut script("browser_checks.mjs", setup, &trio.nodes),
        &mut trio.nodes,
    )
    .await;
}

/// `<auth>` with the provider, and the usual users and tokens.
fn auth(issuer: &str, console: &str, more: &str) -> String {
    let oidc = format!(
        "<auth><oidc><issuer>{issuer}</issuer><client-id>troupemq</client-id><client-secret>{CLIENT_SECRET}</client-secret>\
         <console-url>{console}</console-url><operator>mqtt-admins</operator><viewer>mqtt-readers</viewer>{more}</oidc>"
    );
    api::auth("anns-password").replace("<auth>", &oidc)
}

fn script(name: &str, mut setup: Value, nodes: &[Node]) -> Command {
    setup["nodes"] = nodes.iter().map(|node| Api::of(node).base).collect();
    setup["clientSecret"] = CLIENT_SECRET.into();
    setup["apiToken"] = OPERATOR_TOKEN.into();
    let mut command = Command::new("node");
    command
        .env("NODE_PATH", modules())
        .arg(repository().join("cluster-tests/access/sso").join(name))
        .arg(setup.to_string());
    command
}
