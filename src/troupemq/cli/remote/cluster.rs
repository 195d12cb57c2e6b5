//! `troupemq cluster`.

use std::io::{self, BufReader, IsTerminal, Write as _};
use std::path::Path;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use reqwest::blocking::Response;
use reqwest::{Method, StatusCode};
use troupemq_admin::rest::model::{CommandEvent, CommandResponse, StatusReport};

use super::api::{Api, ApiArgs, LONG, parse};
use super::status_table::table;
use super::target::{DataDirectory, Target, url_or_data};
use super::{EXIT_CONFIG, Error, exit_code, output, write_line};

#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES, mut_args = url_or_data)]
pub struct ClusterArgs {
    /// Data directory of a node running on this machine
    #[arg(long, global = true, value_name = "DIR", default_value = "./data")]
    pub(super) data: DataDirectory,

    #[command(flatten)]
    pub(super) api: ApiArgs,

    /// With the REST API: the node to act on; with --url, it defaults to the one that answers
    #[arg(
        long = "node",
        global = true,
        value_name = "NODE",
        help_heading = "REST API"
    )]
    target_node: Option<String>,

    #[command(subcommand)]
    command: ClusterSubcommand,
}

#[derive(Debug, Clone, PartialEq, Eq, Subcommand)]
pub(crate) enum ClusterSubcommand {
    /// Show members, Raft groups, quorum margin, memory and readiness
    ///
    /// The exit status is 0 if the node is ready for clients, 1 if it is not, and 2 if it does not
    /// respond.
    Status {
        /// Print JSON instead of a table
        #[arg(long)]
        json: bool,
    },
    /// Move clients and leadership off this node
    ///
    /// Use this before maintenance. The node reports not ready, closes its client ports, and
    /// disconnects its clients at the rate of shutdown/clients-per-second. If it is configured to
    /// redirect, it answers new clients with Use another server (0x9C) instead. It still replicates
    /// and votes. The command waits until the node is drained. The drain lasts until `undrain` or a
    /// restart.
    #[command(
        after_long_help = "Examples:\n  troupemq cluster drain --data /var/lib/troupemq\n\nExit status: 0 drained, 1 refused or unable to finish (the reason is printed)."
    )]
    Drain,
    /// End a drain, so that the node accepts clients and leadership again
    Undrain,
    /// Disconnect excess clients from nodes that have more than their share
    ///
    /// Applies to all live nodes that are not draining, each at the rate of
    /// shutdown/clients-per-second. The clients or the load balancer choose where to reconnect.
    Rebalance,
    /// Remove this node from the cluster permanently and stop it
    ///
    /// The node closes its clients as for a restart, hands over leadership, and no longer counts
    /// towards a majority. The command is refused if the remaining nodes would have no majority. Do
    /// not use it for a restart: a stopped node stays a member. The data directory is unusable
    /// afterwards; to rejoin, start the node with an empty one. On a terminal, the command asks for
    /// confirmation.
    #[command(
        after_long_help = "Examples:\n  troupemq cluster leave --data /var/lib/troupemq\n\nExit status: 0 the node left and is stopping, 1 refused or unfinished (run the command again)."
    )]
    Leave,
    /// Remove a dead member from the cluster
    ///
    /// Use this for a node that will not return under the same name. Until it is removed, it counts
    /// towards the size of a majority. The command is refused while the node is alive. A node with
    /// a new, empty disk does not need this: it rejoins under its name.
    #[command(
        after_long_help = "Examples:\n  troupemq cluster forget node3\n\nExit status: 0 removed, 1 no such member, the member is alive, or unfinished (run the command again)."
    )]
    Forget {
        /// Member name, as shown by `status`
        #[arg(value_name = "NODE")]
        node: String,
    },
    /// Accept the loss of data on lost disks, so that the remaining nodes can continue
    ///
    /// Run this on nodes that lost their data, if `status` shows that they are waiting for a leader
    /// and the nodes that had the data are gone permanently. A node without data cannot vote until
    /// its peers have refilled it, which never happens if too many nodes lost their data. This
    /// command lets it vote anyway. Acknowledged messages, sessions and subscriptions that no
    /// remaining disk holds are lost.
    ///
    /// On a node that TROUPEMQ_BOOTSTRAP keeps from bootstrapping, the command lets the connected
    /// nodes create a new, empty cluster. A node with the old cluster's data cannot join that one.
    #[command(
        after_long_help = "Examples:\n  troupemq cluster accept-loss --yes --data /var/lib/troupemq\n\nExit status: 0 success or nothing to do, 1 nothing was changed (the next step is printed)."
    )]
    AcceptLoss {
        /// Confirm the data loss (required)
        #[arg(long, required = true)]
        yes: bool,
    },
    /// Transfer Raft leadership to other nodes
    ///
    /// Without options, transfers all groups that this node leads. Automatic leader balancing
    /// resumes after ten minutes.
    #[command(
        after_long_help = "Examples:\n  troupemq cluster transfer-leadership\n  troupemq cluster transfer-leadership --to node2 --group meta\n\nExit status: 0 transferred or nothing to transfer, 1 failure (the reason is printed)."
    )]
    TransferLeadership {
        /// The new leader; defaults to the most up-to-date voter
        #[arg(long, value_name = "NODE")]
        to: Option<String>,
        /// The group to transfer, whichever node leads it: meta or a shard number
        #[arg(long, value_name = "GROUP")]
        group: Option<String>,
    },
}

const EXAMPLES: &str = "\
Examples:
  troupemq cluster status --data data-cluster/node1
  troupemq cluster status --json | jq .groups
  troupemq cluster transfer-leadership --to node2
  troupemq cluster forget node3
  troupemq cluster leave --data /var/lib/troupemq

It is safe to repeat a command that did not finish.

Exit status: 0 success, 1 failure (for status: not ready), 2 usage error (for status: no response).";

/// Runs a command. Progress goes to standard error.
pub(crate) fn run(arguments: &ClusterArgs) -> ExitCode {
    send(arguments).unwrap_or_else(|error| {
        let failure = exit_code(Err(error));
        if matches!(arguments.command, ClusterSubcommand::Status { .. }) {
            ExitCode::from(EXIT_CONFIG)
        } else {
            failure
        }
    })
}

fn send(arguments: &ClusterArgs) -> Result<ExitCode, Error> {
    let command = &arguments.command;
    let node = arguments.target_node.as_deref();
    let target =
        Target::new(&arguments.data, &arguments.api).check_option("--node", node.is_some())?;
    // A script that runs in the wrong directory must not drain or remove another node.
    if matches!(target, Target::DefaultUrl(_)) && node.is_none() && changes_receiver(command) {
        return Err(Error::Failed(
            "no node is running with the data directory ./data; name the node with --node, or its directory with --data".to_owned(),
        ));
    }
    if *command == ClusterSubcommand::Leave && !confirm_leave() {
        return Err(Error::Failed("cancelled; nothing was done".to_owned()));
    }
    let api = target.connect()?;
    let confirmed = vec![("confirm", Some("true"))];
    let (name, query) = match command {
        ClusterSubcommand::Status { json } => return Ok(print_status(&status(&api, node)?, *json)),
        ClusterSubcommand::Drain => ("drain", Vec::new()),
        ClusterSubcommand::Undrain => ("undrain", Vec::new()),
        ClusterSubcommand::Rebalance => ("rebalance", Vec::new()),
        ClusterSubcommand::Leave => ("leave", confirmed),
        ClusterSubcommand::AcceptLoss { .. } => ("accept-loss", confirmed),
        ClusterSubcommand::Forget { node } => ("forget", vec![("member", Some(node.as_str()))]),
        ClusterSubcommand::TransferLeadership { to, group } => (
            "transfer-leadership",
            vec![("to", to.as_deref()), ("group", group.as_deref())],
        ),
    };
    let request = api
        .request(Method::POST, &format!("cluster/{name}"))
        .query(&query)
        .query(&[("node", node)]);
    let message = follow(&api, api.send(request.timeout(LONG))?)?;
    write_line(&mut io::stdout(), message);
    Ok(ExitCode::SUCCESS)
}

/// Whether the command changes the node that gets it.
fn changes_receiver(command: &ClusterSubcommand) -> bool {
    match command {
        ClusterSubcommand::Drain
        | ClusterSubcommand::Undrain
        | ClusterSubcommand::Leave
        | ClusterSubcommand::AcceptLoss { .. }
        | ClusterSubcommand::TransferLeadership { .. } => true,
        ClusterSubcommand::Status { .. }
        | ClusterSubcommand::Rebalance
        | ClusterSubcommand::Forget { .. } => false,
    }
}

/// Prints the progress of a command, and returns its message. Only the admin socket sends progress
/// before the command ends.
fn follow(api: &Api, response: Response) -> Result<String, Error> {
    let progress = |line: &str| write_line(&mut io::stderr(), output::visible(line));
    if response.status() != StatusCode::ACCEPTED {
        let finished: CommandResponse = response.json().map_err(|error| api.unreachable(&error))?;
        finished.progress.iter().for_each(|line| progress(line));
        return Ok(finished.message);
    }
    let events = serde_json::Deserializer::from_reader(BufReader::new(response)).into_iter();
    for event in events.map_while(Result::ok) {
        match event {
            CommandEvent::Progress(line) => progress(&line),
            CommandEvent::Done(message) => return Ok(message),
            CommandEvent::Failed(error) => return Err(Error::Failed(error)),
        }
    }
    Err(Error::Unreachable(
        "the node stopped before the command finished; check its log, start it, and run the command again".to_owned(),
    ))
}

fn status(api: &Api, node: Option<&str>) -> Result<StatusReport, Error> {
    parse(&api.json(api.request(Method::GET, "cluster").query(&[("node", node)]))?)
}

/// The status of the node with this data directory, if it answers.
pub(in crate::cli) fn local_status(data: &Path) -> Option<StatusReport> {
    status(&Api::through_socket(data).ok()?, None).ok()
}

fn print_status(status: &StatusReport, json: bool) -> ExitCode {
    let text = if json {
        serde_json::to_string_pretty(status).unwrap_or_default()
    } else {
        table(status)
    };
    write_line(&mut io::stdout(), text.trim_end());
    if status.ready {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

/// Asks only on a terminal, so that scripts keep working.
fn confirm_leave() -> bool {
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return true;
    }
    _ = write!(
        io::stderr(),
        "The node will leave its cluster permanently, and its data will be unusable. Continue? [y/N] "
    );
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).is_ok()
        && ["y", "yes"].contains(&answer.trim().to_lowercase().as_str())
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use clap::error::ErrorKind;

    use super::*;
    use crate::cli::{Cli, Command};

    fn parse_args(args: &[&str]) -> Result<ClusterArgs, clap::Error> {
        let all = ["troupemq", "cluster"].iter().chain(args);
        match Cli::try_parse_from(all)?.command {
            Command::Cluster(arguments) => Ok(arguments),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn commands_are_understood_with_the_directory_before_and_behind() {
        for args in [
            &["--data", "d", "forget", "n3"][..],
            &["forget", "n3", "--data", "d"],
        ] {
            let parsed = parse_args(args).unwrap();
            assert_eq!(parsed.data.path, Path::new("d"));
            assert_eq!(
                parsed.command,
                ClusterSubcommand::Forget {
                    node: "n3".to_owned()
                }
            );
        }
        let parsed = parse_args(&["transfer-leadership", "--to", "n2", "--group", "meta"]).unwrap();
        assert_eq!(parsed.data.path, Path::new("./data"));
        let to = Some("n2".to_owned());
        let group = Some("meta".to_owned());
        assert_eq!(
            parsed.command,
            ClusterSubcommand::TransferLeadership { to, group }
        );
        assert_eq!(
            parse_args(&["leave"]).unwrap().command,
            ClusterSubcommand::Leave
        );
        for args in [
            &["forget"][..],
            &["accept-loss"],
            &["leave", "n1"],
            &["transfer-leadership", "n2"],
            &["dance"],
            &[],
        ] {
            assert_eq!(
                parse_args(args).unwrap_err().exit_code(),
                i32::from(EXIT_CONFIG),
                "{args:?}"
            );
        }
        let help = parse_args(&["--help"]).unwrap_err();
        assert_eq!(help.kind(), ErrorKind::DisplayHelp);
        for word in [
            "status",
            "leave",
            "forget",
            "transfer-leadership",
            "accept-loss",
            "--data <DIR>",
            "Examples:",
            "Exit status",
        ] {
            assert!(help.to_string().contains(word), "no {word} in {help}");
        }
    }
}
