//! Authorization by an HTTP service, and `<on-denied-publish>`.

mod cache;
mod cluster_withdrawal;
mod decisions;
mod front_ends;
mod logins;
mod outages;
mod rejections;
mod reports;
mod requests;
mod sequences;
mod wills;

use serde_json::{Value, json};
use troupemq_mqtt::QoS::AtLeastOnce;

use crate::access::http_auth::login;
use crate::access::http_auth::server::Server;
use crate::admin::rest::api;
use crate::harness::client::{Client, Options, publish};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::{SOON, wait};
use crate::integrations::sse;

const REFUSE: &str = "<on-denied-publish>refuse</on-denied-publish>";
/// Lets a test hold a request for as long as it needs.
const LONG_TIMEOUT: &str = "<timeout-ms>20000</timeout-ms>";

/// The two endpoints of a backend that was written for EMQX.
struct Backend {
    logins: Server,
    topics: Server,
}

impl Backend {
    async fn start() -> Self {
        Self {
            logins: Server::start(by_user_name).await,
            topics: Server::start(by_first_level).await,
        }
    }

    /// The sections `<security>`, `<sse>` and `<rest-api>`. The arguments are further elements of
    /// `<http>` and `<authorize>`.
    fn sections(&self, http: &str, authorize: &str) -> String {
        let authorize = format!(
            "<authorize><url>{}</url>{authorize}</authorize>",
            self.topics.url
        );
        let http = format!(
            "<http><url>{}</url>{http}{authorize}</http>",
            self.logins.url
        );
        format!(
            "<security>{REFUSE}<authentication>{http}</authentication></security>{}{}",
            sse::section(""),
            api::xml("")
        )
    }

    fn node(&self, authorize: &str) -> Node {
        Node::ready(Config {
            more: self.sections("", authorize),
            ..Config::default()
        })
    }

    /// Denies these topics and filters from now on.
    fn deny(&self, topics: &'static [&'static str]) {
        self.topics.respond(move |request| {
            if topics.iter().any(|topic| request["topic"] == *topic) {
                (403, String::new())
            } else {
                by_first_level(request)
            }
        });
    }

    fn requests_about(&self, topic: &str) -> usize {
        self.topics
            .requests()
            .iter()
            .filter(|(_, body)| body["topic"] == topic)
            .count()
    }

    async fn wait_for_held(&self, count: usize) {
        let are_held = async || (self.topics.open() >= count).then_some(());
        wait::until_async(&format!("{count} requests are held"), SOON, are_held).await;
    }
}

fn by_user_name(request: &Value) -> (u16, String) {
    let answer = match request["username"].as_str() {
        Some("root") => {
            json!({"result": "allow", "is_superuser": true, "client_attrs": {"team": ""}})
        }
        Some("owner") => json!({"result": "allow", "permissions": [{"topic": "+/own"}]}),
        _ => json!({"result": "allow", "is_superuser": false, "client_attrs": {"team": "acme"}}),
    };
    (200, answer.to_string())
}

/// The first level of the topic is the `result`, the status or the whole body of the response.
fn by_first_level(request: &Value) -> (u16, String) {
    let level = request["topic"]
        .as_str()
        .unwrap()
        .split('/')
        .next()
        .unwrap();
    match (level, level.parse()) {
        ("allow" | "deny" | "ignore", _) => (200, json!({"result": level}).to_string()),
        (_, Ok(204)) => (204, String::new()),
        (_, Ok(status)) => (status, json!({"result": "allow"}).to_string()),
        (body, Err(_)) => (200, body.to_owned()),
    }
}

pub(crate) async fn wait_until_offline(api: &api::Api, key: &str) {
    let path = format!("mqtt/clients/{}", api::encoded(key));
    let is_offline = async || (api.json(&path).await["client"]["connected"] == false).then_some(());
    wait::until_async("the client is offline", SOON, is_offline).await;
}

/// Deletes a session, which makes its Will due.
async fn end_session(api: &api::Api, key: &str) {
    assert_eq!(
        api.delete(&format!("mqtt/clients/{}", api::encoded(key)))
            .await
            .0,
        204
    );
}

fn user(name: &str) -> Options {
    login(name, "pw")
}

fn mqtt_3_user(name: &str) -> Options {
    Options::v3(name).username(name).password("pw")
}

/// A superuser that receives all messages.
async fn watcher(node: &Node) -> Client {
    Client::subscribed(node.mqtt(), &user("root"), &["#"]).await
}

/// Publishes numbers in batches, and checks that each is acknowledged and arrives in order.
async fn send_numbers(publisher: &mut Client, subscriber: &mut Client, topic: &str, count: usize) {
    let numbers: Vec<String> = (0..count).map(|number| number.to_string()).collect();
    for batch in numbers.chunks(100) {
        let mut ids = Vec::new();
        for number in batch {
            ids.extend(
                publisher
                    .start_publish(publish(topic, number.as_bytes(), AtLeastOnce))
                    .await
                    .unwrap(),
            );
        }
        for number in batch {
            assert_eq!(subscriber.text().await, *number);
        }
        for id in ids {
            assert!(!publisher.acknowledgement(id).await.unwrap().is_error());
        }
    }
}
