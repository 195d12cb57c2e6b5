//! The REST API for `cluster`, `ban` and `queues`, which prefer the local admin socket.
//!
//! Their argument structs are released and cannot gain fields. So the options are added to the
//! parser's definition, and read from its matches.

use std::process::ExitCode;

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, FromArgMatches};
use reqwest::Method;
use serde_json::json;

use super::api::{Api, ApiArgs, LONG, parse};
use super::ban::BanCommand;
use super::cluster::{self, ClusterCommand};
use super::output::{self, or_dash, time};
use super::{Error, RemoteCommand, exit_code};
use crate::admin::protocol::WithDetails;
use crate::admin::{self, Answer, listing};
use crate::cli::Command;
use crate::cli::program::{AddedCommand, Invocation};
use troupemq_http::rest::model::{
    BanRequest, BanResponse, ClusterWithZones, CommandResponse, Timestamp,
};

/// The ids of the added options that are not in [`ApiArgs`].
const NODE: &str = "target_node";
const JSON: &str = "json";

/// A released command that goes to the REST API.
#[derive(Debug)]
pub struct WithUrl {
    api: ApiArgs,
    task: Task,
    /// The API stands in for a socket that is not there.
    replaces_socket: bool,
}

#[derive(Debug)]
enum Task {
    Cluster {
        command: ClusterCommand,
        node: Option<String>,
    },
    Ban {
        command: BanCommand,
        json: bool,
    },
    Queues {
        top: usize,
        json: bool,
    },
    AddBan {
        ban: NewBan,
        json: bool,
    },
}

// `ban add`, which the released `BanCommand` lacks. No doc comment: clap would use it as the
// description.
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

pub(in crate::cli) fn add_url_options(program: clap::Command) -> clap::Command {
    let node = Arg::new(NODE).long("node").value_name("NODE").help(
        "With the REST API: the node to act on; with --url, it defaults to the one that answers",
    );
    let json = Arg::new(JSON)
        .long("json")
        .action(ArgAction::SetTrue)
        .help("With the REST API: print JSON instead of text");
    let add = clap::Command::new("add")
        .about("Ban a client ID or an address on all nodes; this always uses the REST API");
    program
        .mut_subcommand("ban", |ban| ban.subcommand(NewBan::augment_args(add)))
        .mut_subcommands(|command| {
            let added = match command.get_name() {
                "cluster" => node.clone(),
                "ban" | "queues" => json.clone(),
                _ => return command,
            };
            let help = "Use the REST API at this URL instead of the local node's socket. If there is no --data and ./data is not a node's data directory, it defaults to TROUPEMQ_URL, or http://127.0.0.1:8888";
            let command =
                ApiArgs::augment_args(command).arg(added.global(true).help_heading("REST API"));
            command.mut_args(|argument| {
                if argument.get_id() == "url" {
                    argument.help(help).conflicts_with("data")
                } else {
                    argument
                }
            })
        })
}

/// Parses `ban add`, if that is the command.
pub(in crate::cli) fn ban_add(matches: &ArgMatches) -> Option<Result<Invocation, clap::Error>> {
    let matches = matches
        .subcommand_matches("ban")?
        .subcommand_matches("add")?;
    if matches.value_source("data") == Some(ValueSource::CommandLine) {
        return Some(Err(clap::Error::raw(
            ErrorKind::ArgumentConflict,
            "`ban add` uses the REST API; replace --data with --url",
        )));
    }
    Some(NewBan::from_arg_matches(matches).and_then(|ban| {
        let api = ApiArgs::from_arg_matches(matches)?;
        let task = Task::AddBan {
            ban,
            json: matches.get_flag(JSON),
        };
        Ok(Invocation::Added(AddedCommand::Remote(Box::new(
            RemoteCommand::Released(WithUrl {
                api,
                task,
                replaces_socket: false,
            }),
        ))))
    }))
}

/// Sends a released command to the REST API if it has `--url`, or if it has no `--data` and `./data` is
/// not a node's data directory.
pub(in crate::cli) fn invocation(command: Command, matches: &ArgMatches) -> Invocation {
    invocation_with(command, matches, ApiArgs::replaces_socket)
}

fn invocation_with(
    command: Command,
    matches: &ArgMatches,
    replaces_socket: impl FnOnce(&ApiArgs) -> bool,
) -> Invocation {
    let Some(("cluster" | "ban" | "queues", matches)) = matches.subcommand() else {
        return Invocation::Base(command);
    };
    let api = ApiArgs::from_arg_matches(matches).unwrap_or_default();
    let node = matches.try_get_one::<String>(NODE).ok().flatten().cloned();
    let json = !matches!(command, Command::Cluster(_)) && matches.get_flag(JSON);
    let replaces_socket = api.url.is_none()
        && matches.value_source("data") != Some(ValueSource::CommandLine)
        && replaces_socket(&api);
    let is_remote = api.url.is_some() || replaces_socket || node.is_some() || json;
    let task = match command {
        Command::Cluster(arguments) if is_remote => Task::Cluster {
            command: arguments.command,
            node,
        },
        Command::Ban(arguments) if is_remote => Task::Ban {
            command: arguments.command,
            json,
        },
        Command::Queues(arguments) if is_remote => Task::Queues {
            top: arguments.top,
            json,
        },
        local => return Invocation::Base(local),
    };
    Invocation::Added(AddedCommand::Remote(Box::new(RemoteCommand::Released(
        WithUrl {
            api,
            task,
            replaces_socket,
        },
    ))))
}

/// Whether the command changes the node that gets it.
fn changes_receiver(command: &ClusterCommand) -> bool {
    match command {
        ClusterCommand::Drain
        | ClusterCommand::Undrain
        | ClusterCommand::Leave
        | ClusterCommand::AcceptLoss { .. }
        | ClusterCommand::TransferLeadership { .. } => true,
        ClusterCommand::Status { .. }
        | ClusterCommand::Rebalance
        | ClusterCommand::Forget { .. } => false,
    }
}

pub(super) fn run(
    WithUrl {
        api,
        task,
        replaces_socket,
    }: WithUrl,
) -> ExitCode {
    // A script that runs in the wrong directory must not drain or remove another node.
    if replaces_socket
        && matches!(&task, Task::Cluster { command, node: None } if changes_receiver(command))
    {
        return exit_code(Err(Error::Failed(
            "no node is running with the data directory ./data; name the node with --node, or its directory with --data".to_owned(),
        )));
    }
    if api.url.is_none() && !replaces_socket && !matches!(task, Task::AddBan { .. }) {
        let option = if matches!(task, Task::Cluster { .. }) {
            "--node"
        } else {
            "--json"
        };
        return exit_code(Err(Error::Usage(format!(
            "{option} needs the REST API; add --url, such as --url http://127.0.0.1:8888"
        ))));
    }
    match task {
        Task::Cluster { command, node } => {
            cluster::run_with_details(command, |command, progress| {
                let answer = Api::connect(&api)
                    .and_then(|api| call_cluster(&api, command, node.as_deref(), progress));
                answer.map_err(|error| output::visible(&error.to_string()))
            })
        }
        Task::Ban { command, json } => {
            exit_code(Api::connect(&api).and_then(|api| ban(&api, &command, json)))
        }
        Task::Queues { top, json } => {
            exit_code(Api::connect(&api).and_then(|api| queues(&api, top, json)))
        }
        Task::AddBan { ban, json } => {
            exit_code(Api::connect(&api).and_then(|api| add_ban(&api, ban, json)))
        }
    }
}

fn call_cluster(
    api: &Api,
    command: admin::Command,
    node: Option<&str>,
    progress: &mut dyn FnMut(&str),
) -> Result<WithDetails<Answer>, Error> {
    let confirmed = || vec![("confirm", Some("true".to_owned()))];
    let (name, query) = match command {
        admin::Command::Status => {
            let report = api.json(api.request(Method::GET, "cluster").query(&[("node", node)]))?;
            let ClusterWithZones {
                cluster,
                zones,
                flushes,
                memory,
                delays,
                cluster_version,
                ..
            } = parse(&report)?;
            return Ok(WithDetails {
                inner: Answer::Status(Box::new(cluster.report)),
                zones,
                flushes,
                memory,
                delays,
                cluster_version,
            });
        }
        admin::Command::Drain => ("drain", Vec::new()),
        admin::Command::Undrain => ("undrain", Vec::new()),
        admin::Command::Rebalance => ("rebalance", Vec::new()),
        admin::Command::Leave => ("leave", confirmed()),
        admin::Command::AcceptLoss => ("accept-loss", confirmed()),
        admin::Command::Forget { node } => ("forget", vec![("member", Some(node))]),
        admin::Command::TransferLeadership { to, group } => {
            ("transfer-leadership", vec![("to", to), ("group", group)])
        }
        other => return Err(Error::Usage(format!("{other:?} is not a cluster command"))),
    };
    let request = api
        .request(Method::POST, &format!("cluster/{name}"))
        .query(&query)
        .query(&[("node", node)]);
    let finished: CommandResponse = parse(&api.json(request.timeout(LONG))?)?;
    finished.progress.iter().for_each(|line| progress(line));
    Ok(Answer::Text(finished.message).into())
}

fn add_ban(
    api: &Api,
    NewBan {
        client_id,
        address,
        duration,
        reason,
    }: NewBan,
    json: bool,
) -> Result<(), Error> {
    let body = BanRequest {
        client_id,
        address,
        duration_seconds: duration,
        reason,
    };
    let answer = api.json(
        api.request(Method::POST, "mqtt/bans")
            .json(&body)
            .timeout(LONG),
    )?;
    output::print(json, &answer, || {
        let BanResponse {
            ban, disconnected, ..
        } = parse(&answer)?;
        let target = output::visible(&or_dash(ban.client_id.or(ban.address)));
        let end = ban.expires_at.map(time);
        Ok(format!(
            "banned {target} until {}; closed connections: {disconnected}",
            end.as_deref().unwrap_or("it is removed")
        ))
    })
}

fn ban(api: &Api, command: &BanCommand, json: bool) -> Result<(), Error> {
    if let BanCommand::Remove { client_id, address } = command {
        let targets = [("clientId", client_id), ("address", address)];
        // As on the local socket, it is enough that one of the two is banned.
        let mut is_removed = false;
        for target in targets.iter().filter(|(_, value)| value.is_some()) {
            match api.send(api.request(Method::DELETE, "mqtt/bans").query(&[target])) {
                Ok(_) => is_removed = true,
                Err(Error::Refused { status: 404, .. }) => {}
                Err(error) => return Err(error),
            }
        }
        if !is_removed {
            return Err(Error::Failed(listing::NO_SUCH_BAN.to_owned()));
        }
        return output::print(json, &json!({ "removed": true }), || {
            Ok(listing::BAN_REMOVED.to_owned())
        });
    }
    let found = api.list("mqtt/bans", &[], None)?;
    output::print(json, &found, || {
        Ok(listing::bans(
            &parse::<Vec<_>>(&found["items"])?,
            Timestamp::now(),
        ))
    })
}

fn queues(api: &Api, top: usize, json: bool) -> Result<(), Error> {
    let top = top.clamp(1, listing::QUEUES_MAX);
    let found = api.list("mqtt/queues", &[("limit", top.to_string())], Some(top))?;
    output::print(json, &found, || {
        Ok(listing::queues(&parse::<Vec<_>>(&found["items"])?))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Cli;
    use crate::cli::program::definition;

    fn is_remote(line: &str, lacks_socket: bool) -> Option<bool> {
        let matches = definition().try_get_matches_from(line.split(' ')).ok()?;
        Some(matches!(
            invocation_with(
                Cli::from_arg_matches(&matches).ok()?.command,
                &matches,
                |_| lacks_socket
            ),
            Invocation::Added(_)
        ))
    }

    #[test]
    fn only_url_takes_a_released_command_off_the_local_socket() {
        definition().debug_assert();
        for (line, expected) in [
            ("troupemq cluster status --json", Some(false)),
            ("troupemq cluster forget node3 --data d", Some(false)),
            ("troupemq cluster --url u status --json", Some(true)),
            (
                "troupemq cluster forget node3 --url u --node node1",
                Some(true),
            ),
            ("troupemq ban list", Some(false)),
            ("troupemq ban list --url u --json", Some(true)),
            ("troupemq queues --url u --token t", Some(true)),
            ("troupemq queues --url u --data d", None),
            ("troupemq health --url http://127.0.0.1:1", Some(false)),
        ] {
            assert_eq!(is_remote(line, false), expected, "{line}");
        }
    }

    #[test]
    fn without_a_socket_only_data_keeps_a_released_command_off_the_api() {
        for (line, expected) in [
            ("troupemq cluster status", true),
            ("troupemq cluster status --data ./data", false),
            ("troupemq cluster --data d status", false),
            ("troupemq ban remove --client-id c", true),
            ("troupemq ban list --data d", false),
            ("troupemq queues", true),
            ("troupemq queues --data d", false),
            ("troupemq health", false),
        ] {
            assert_eq!(is_remote(line, true), Some(expected), "{line}");
        }
    }
}
