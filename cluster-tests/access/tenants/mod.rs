//! Tenants by `<mount-point>`. `deploy::migration::mount_points` compares them with Mosquitto's.

mod client_ids;
mod cluster_suites;
mod failover;
mod isolation;
mod logins;
mod management;
mod omissions;
mod reports;
mod shares;
mod sparkplug;
mod streams;
mod topics;

use serde_json::{Value, json};

use crate::access::http_auth::server::Server;
use crate::access::users::allow_without_prefix;
use crate::admin::rest::api;
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::integrations::sse;

const MOUNT_POINT: &str = "<mount-point>${{attr.team}}</mount-point>";

/// The prefixes of two tenants, and that of the backend, which sees all topics.
const ACME: &str = "acme/";
const BOLT: &str = "bolt/";
const BACKEND: &str = "";

/// A node whose HTTP service chooses each client's prefix.
struct Platform {
    node: Node,
    service: Server,
}

impl Platform {
    async fn start() -> Self {
        Self::start_with(|_| {}).await
    }

    async fn start_with(shape: impl FnOnce(&mut Config)) -> Self {
        let service = Server::start(answer).await;
        let security = format!(
            "<security><authentication><http><url>{}</url></http></authentication></security>",
            service.url
        );
        let more = security
            + &sse::section(&format!(
                "{MOUNT_POINT}<payload-envelope>true</payload-envelope>"
            ))
            + &api::xml("");
        let mut config = Config {
            listener_options: MOUNT_POINT.to_owned(),
            more,
            ..Config::default()
        };
        allow_without_prefix(&mut config, &["user", "backend"]);
        shape(&mut config);
        Self {
            node: Node::ready(config),
            service,
        }
    }

    async fn connect(&self, options: Options, filters: &[&str]) -> Client {
        Client::subscribed(self.node.mqtt(), &options, filters).await
    }
}

/// The password is `client_attrs` as JSON. The user `limited` may use `own/#` and its client id,
/// and the others all topics.
fn answer(request: &Value) -> (u16, String) {
    let attributes: Value = serde_json::from_str(request["password"].as_str().unwrap()).unwrap();
    let mut answer = json!({"result": "allow", "client_attrs": attributes});
    if request["username"] == "limited" {
        answer["permissions"] = json!([{"topic": "own/#"}, {"topic": "${{clientid}}"}]);
    } else {
        answer["is_superuser"] = json!(true);
    }
    (200, answer.to_string())
}

fn password(prefix: &str) -> String {
    json!({"team": prefix}).to_string()
}

/// A login that gets this prefix.
fn tenant(prefix: &str, client_id: &str) -> Options {
    Options::v5(client_id)
        .username("user")
        .password(&password(prefix))
}
