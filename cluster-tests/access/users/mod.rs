//! Built-in users, roles and revoked certificates, and the diagnosis of a client.

mod changes;
mod client_ids;
mod defaults;
mod diagnosis;
mod file_wills;
mod generated;
mod import;
pub(crate) mod read_check;
mod stored;
mod stored_tenants;

use std::net::SocketAddr;

use serde_json::{Value, json};
use troupemq_mqtt::ReasonCode;

use crate::admin::rest::api::Api;
use crate::harness::client::{Client, ConnectError, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;

/// Adds built-in users and the REST API. `authenticators` are further ones.
pub(crate) fn enable_with(config: &mut Config, authenticators: &str) {
    let port = crate::harness::ports::reserve();
    config.more += &format!(
        "<security><authentication><built-in/>{authenticators}</authentication></security>"
    );
    config.more += &format!(
        "<rest-api><enabled>true</enabled><listeners><http><port>{port}</port></http></listeners></rest-api>"
    );
}

/// Adds `<users-without-prefix>` to the `<security>` of `config`.
pub(crate) fn allow_without_prefix(config: &mut Config, users: &[&str]) {
    let names: Vec<_> = users
        .iter()
        .map(|user| format!("<name>{user}</name>"))
        .collect();
    let list = format!(
        "<users-without-prefix>{}</users-without-prefix></security>",
        names.concat()
    );
    config.more = config.more.replace("</security>", &list);
}

/// Lets a user take the session of another, on a node whose `config` has `<security>`.
pub(crate) fn share_sessions(config: &mut Config) {
    let off = "<session-ownership><enabled>false</enabled></session-ownership></security>";
    config.more = config.more.replace("</security>", off);
}

fn enable(config: &mut Config) {
    enable_with(config, "");
}

fn node(shape: impl FnOnce(&mut Config)) -> (Node, Api) {
    let mut config = Config::default();
    enable(&mut config);
    shape(&mut config);
    let node = Node::ready(config);
    let api = Api::of(&node);
    (node, api)
}

pub(crate) async fn put_role(api: &Api, id: &str, topics: &[&str]) {
    let permissions: Value = topics
        .iter()
        .map(|topic| json!({ "topic": topic }))
        .collect();
    api.put(
        &format!("access/roles/{id}"),
        &json!({ "permissions": permissions }),
    )
    .await;
}

/// Its password is `pw`.
async fn put_user(api: &Api, name: &str, role: &str) {
    api.put(
        &format!("access/users/{name}"),
        &json!({"password": "pw", "roles": [role]}),
    )
    .await;
}

/// The client id is the user name.
fn login(name: &str) -> Options {
    Options::v5(name).username(name).password("pw")
}

pub(crate) async fn connack(address: SocketAddr, options: &Options) -> ReasonCode {
    match Client::try_connect(address, options).await {
        Ok(client) => {
            client.disconnect().await;
            ReasonCode::Success
        }
        Err(ConnectError::Refused(connack)) => connack.reason_code,
        Err(error) => panic!("{error:?}"),
    }
}
