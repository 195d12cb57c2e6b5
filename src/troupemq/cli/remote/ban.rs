//! `troupemq ban`.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use reqwest::Method;
use serde_json::json;
use troupemq_admin::rest::model::{Ban, BanCause, BanRequest, BanResponse, Timestamp};

use super::api::{Api, ApiArgs, LONG, page_size, parse};
use super::output::{self, or_dash, time};
use super::target::{DataDirectory, Target, url_or_data};
use super::{Error, exit_code};

#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES, mut_args = url_or_data)]
pub struct BanArgs {
    /// Data directory of a node running on this machine
    #[arg(long, global = true, value_name = "DIR", default_value = "./data")]
    pub(super) data: DataDirectory,

    #[command(flatten)]
    pub(super) api: ApiArgs,

    /// With the REST API: print JSON instead of text
    #[arg(long, global = true, help_heading = "REST API")]
    json: bool,

    #[command(subcommand)]
    command: BanCommand,
}

#[derive(Debug, Subcommand)]
enum BanCommand {
    /// List the cluster's bans, with their cause and remaining time
    List,
    /// Remove a ban on all nodes
    #[command(group = clap::ArgGroup::new("target").args(["client_id", "address"]).required(true).multiple(true))]
    Remove {
        /// The banned client ID
        #[arg(long, value_name = "ID")]
        client_id: Option<String>,
        /// The banned address
        #[arg(long, value_name = "ADDRESS")]
        address: Option<String>,
    },
    /// Ban a client ID or an address on all nodes; this always uses the REST API
    Add(NewBan),
}

#[derive(Debug, Args)]
#[group(skip)]
#[command(group = clap::ArgGroup::new("target").args(["client_id", "address"]).required(true))]
struct NewBan {
    /// The client ID to ban
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// The IP address or network to ban
    #[arg(long, value_name = "ADDRESS")]
    address: Option<String>,
    /// Duration in seconds; without it, the ban lasts until it is removed
    #[arg(long, value_name = "SECONDS", value_parser = clap::value_parser!(u32).range(1..))]
    duration: Option<u32>,
    /// A note for other operators
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
}

const EXAMPLES: &str = "\
Examples:
  troupemq ban list --data /var/lib/troupemq
  troupemq ban add --address 192.0.2.0/24 --duration 3600
  troupemq ban remove --client-id pump-7

Bans of unstable clients are configured by security/unstable-clients/ban in config.xml.

Exit status: 0 success, 1 no such ban or no response from the node, 2 usage error.";

pub(crate) fn run(arguments: &BanArgs) -> ExitCode {
    let BanArgs {
        data,
        api,
        json,
        command,
    } = arguments;
    let connect = || {
        Target::new(data, api)
            .check_option("--json", *json)?
            .connect()
    };
    exit_code(match command {
        BanCommand::List => connect().and_then(|api| list(&api, *json)),
        BanCommand::Remove { client_id, address } => {
            connect().and_then(|api| remove(&api, client_id.as_deref(), address.as_deref(), *json))
        }
        BanCommand::Add(_) if data.is_given => Err(Error::Usage(
            "`ban add` uses the REST API; replace --data with --url".to_owned(),
        )),
        BanCommand::Add(ban) => Api::connect(api).and_then(|api| add(&api, ban, *json)),
    })
}

fn add(
    api: &Api,
    NewBan {
        client_id,
        address,
        duration,
        reason,
    }: &NewBan,
    json: bool,
) -> Result<(), Error> {
    let body = BanRequest {
        client_id: client_id.clone(),
        address: address.clone(),
        duration_seconds: *duration,
        reason: reason.clone(),
    };
    let answer = api.json(
        api.request(Method::POST, "mqtt/bans")
            .json(&body)
            .timeout(LONG),
    )?;
    super::users::warn(&answer);
    output::print(json, &answer, || {
        let BanResponse {
            ban,
            disconnected,
            replaced,
            ..
        } = parse(&answer)?;
        let target = output::name(&or_dash(ban.client_id.or(ban.address)));
        let end = ban.expires_at.map(time);
        let replaced = replaced.map(|earlier| {
            format!(
                "\nthis replaces the ban: {}",
                describe(&[earlier], Timestamp::now())
            )
        });
        Ok(format!(
            "banned {target} until {}; closed connections: {disconnected}{}",
            end.as_deref().unwrap_or("it is removed"),
            replaced.unwrap_or_default()
        ))
    })
}

/// It is enough that one of the two is banned.
fn remove(
    api: &Api,
    client_id: Option<&str>,
    address: Option<&str>,
    json: bool,
) -> Result<(), Error> {
    let targets = [("clientId", client_id), ("address", address)];
    let mut is_removed = false;
    for target in targets.iter().filter(|(_, value)| value.is_some()) {
        match api.send(api.request(Method::DELETE, "mqtt/bans").query(&[target])) {
            Ok(_) => is_removed = true,
            Err(Error::Refused { status: 404, .. }) => {}
            Err(error) => return Err(error),
        }
    }
    if !is_removed {
        return Err(Error::Failed(
            "the cluster has no such ban; see `troupemq ban list`".to_owned(),
        ));
    }
    output::print(json, &json!({ "removed": true }), || {
        Ok("removed the ban on all nodes".to_owned())
    })
}

fn list(api: &Api, json: bool) -> Result<(), Error> {
    let found = api.list("mqtt/bans", &[page_size(None)], None)?;
    output::print(json, &found, || {
        Ok(describe(
            &parse::<Vec<_>>(&found["items"])?,
            Timestamp::now(),
        ))
    })
}

fn describe(bans: &[Ban], now: Timestamp) -> String {
    let line = |ban: &Ban| {
        let kind = if ban.client_id.is_some() {
            "client id"
        } else {
            "address"
        };
        let name = ban
            .client_id
            .as_deref()
            .or(ban.address.as_deref())
            .unwrap_or_default();
        let why = match ban.cause {
            BanCause::Operator => "banned by an operator",
            BanCause::Flapping => "connected too often",
            BanCause::Takeovers => "was taken over too often",
        };
        let left = ban
            .expires_at
            .map(|until| format!("{} s left", until.0.saturating_sub(now.0).div_ceil(1000)));
        let by: Vec<String> = [&ban.created_by, &ban.reason]
            .into_iter()
            .flatten()
            .map(|text| text.escape_debug().to_string())
            .collect();
        let by = if by.is_empty() {
            String::new()
        } else {
            format!("  ({})", by.join(": "))
        };
        format!(
            "{kind} {}  {why}, {}{by}",
            output::name(&name.escape_debug().to_string()),
            left.as_deref().unwrap_or("no end")
        )
    };
    output::lines(bans.iter().map(line), "no bans")
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use crate::cli::Cli;

    #[test]
    fn remove_needs_a_target_and_add_exactly_one() {
        for (line, is_valid) in [
            ("list", true),
            ("remove --client-id c --data d", true),
            ("remove --client-id c --address a", true),
            ("remove", false),
            ("add --address a --duration 5", true),
            ("add --client-id c --address a", false),
            ("add", false),
        ] {
            let parsed =
                Cli::try_parse_from(["troupemq", "ban"].into_iter().chain(line.split(' ')));
            assert_eq!(parsed.is_ok(), is_valid, "{line}");
        }
    }
}
