//! Authentication by an HTTP service, and JWT keys from a URL.

mod jwks;
mod logins;
mod overload;
mod secrets;
pub(crate) mod server;

use troupemq_mqtt::ReasonCode;

use crate::harness::client::{Client, ConnectError, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;

fn config(authentication: &str) -> Config {
    let more = format!(
        "<security><authentication>{authentication}</authentication></security>{}",
        crate::integrations::sse::section("")
    );
    Config {
        more,
        ..Config::default()
    }
}

/// The client id is the user name.
pub(crate) fn login(user: &str, password: &str) -> Options {
    Options::v5(user).username(user).password(password)
}

/// The reason code of the CONNACK.
pub(crate) async fn code(node: &Node, options: Options) -> ReasonCode {
    match Client::try_connect(node.mqtt(), &options).await {
        Ok(_) => ReasonCode::Success,
        Err(ConnectError::Refused(connack)) => connack.reason_code,
        Err(ConnectError::Socket(error)) => panic!("{error}"),
    }
}
