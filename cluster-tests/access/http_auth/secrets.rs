//! No output for operators has a secret, or a key that is part of a URL.

use reqwest::Method;
use troupemq_mqtt::ReasonCode::ServerUnavailable;

use super::server::Server;
use super::{code, login};
use crate::admin::rest::api::{self, Api, answer};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};

const MARK: &str = "hunter2-hunter2-hunter2-hunter2-hunter2";

#[tokio::test(flavor = "multi_thread")]
async fn neither_the_check_nor_a_diagnostic_archive_has_a_key() {
    let _permit = acquire(Weight::Node);
    let failing = Server::start(|_| (500, String::new())).await;
    let url = format!("{}/{MARK}?code={MARK}", failing.url);
    let more = format!(
        "<security><authentication>\
         <jwt><jwks-url>{url}</jwks-url><secret>{MARK}</secret><issuer>i</issuer><audience>a</audience></jwt>\
         <http><url>{url}</url><authorization>{MARK}</authorization><header><name>h</name><value>{MARK}</value></header>\
         <field><name>f</name><value>{MARK}</value></field><authorize><url>{url}</url></authorize></http>\
         </authentication></security>\
         <webhooks><webhook><name>w</name><url>{url}</url><topic>t</topic></webhook></webhooks>{}",
        api::xml("")
    );
    let node = Node::ready(Config {
        more,
        ..Config::default()
    });
    assert_eq!(code(&node, login("ann", "pw")).await, ServerUnavailable);

    let api = Api::of(&node);
    let (_, created) = answer(api.request(Method::POST, "management/diagnostic-archives")).await;
    let id = created["diagnosticArchive"]["id"].as_str().unwrap();
    let archive = api
        .unzip(&format!("management/files/diagnostic-archives/{id}"))
        .await;
    let check = node.config_check();
    let masked = failing.url.replace("/auth", "/***");
    for text in [
        serde_json::to_string(&archive).unwrap(),
        check.stdout + &check.stderr,
    ] {
        assert!(text.matches(&masked).count() >= 3, "{text:.4000}");
        assert!(!text.contains(MARK), "{text:.4000}");
    }
    assert!(!node.stderr().contains(MARK), "{}", node.stderr());
}
