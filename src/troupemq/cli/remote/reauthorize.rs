//! `troupemq client reauthorize`.

use clap::Args;
use reqwest::Method;

use super::api::{Api, LONG};
use super::{Error, output};

// No doc comment: clap would use it as the description of the command.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
pub(super) struct Reauthorize {
    /// The client ID
    #[arg(value_name = "ID")]
    id: Option<String>,
    /// The clients with this MQTT user name
    #[arg(long, value_name = "NAME")]
    username: Option<String>,
    /// The clients with this topic prefix
    #[arg(long, value_name = "PREFIX")]
    mount_point: Option<String>,
    /// Every client; the service gets a request for each login and subscription
    #[arg(long, conflicts_with_all = ["id", "username", "mount_point"])]
    all: bool,
}

impl Reauthorize {
    pub(super) fn run(&self, api: &Api, json: bool) -> Result<(), Error> {
        let query = [
            ("clientId", &self.id),
            ("username", &self.username),
            ("mountPoint", &self.mount_point),
        ];
        let answer = api.json(
            api.request(Method::DELETE, "access/cache")
                .query(&query)
                .timeout(LONG),
        )?;
        output::print(json, &answer, || {
            let logins = answer["withdrawnLogins"]
                .as_u64()
                .map(|count| format!("; withdrawn logins: {count}"));
            let unchecked = answer["uncheckedLogins"].as_u64().map(|count| format!("\nlogins of offline clients that could not be checked: {count}; to stop their Wills, deny the topics or ban the clients"));
            Ok(format!(
                "checked connections: {}; withdrawn subscriptions: {}{}{}",
                answer["connections"],
                answer["withdrawnSubscriptions"],
                logins.unwrap_or_default(),
                unchecked.unwrap_or_default()
            ))
        })
    }
}
