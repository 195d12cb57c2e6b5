//! `troupemq cluster`: sends a command to a node's admin socket and prints the response.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::io::{self, IsTerminal, Write as _};
use std::path::Path;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use indicatif::BinaryBytes;
use reqwest::Method;

use crate::admin::report::{GroupReport, MemberReport, StatusReport};
use crate::admin::{self, Answer, CallError};
use troupemq_http::rest::model::{CommandResponse, QuorumReport};

use super::api::{Api, ApiArgs, LONG, parse};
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
    command: ClusterCommand,
}

#[derive(Debug, Clone, PartialEq, Eq, Subcommand)]
pub enum ClusterCommand {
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
pub fn run(arguments: &ClusterArgs) -> ExitCode {
    let node = arguments.target_node.as_deref();
    let chosen = arguments.command.clone();
    match Target::new(&arguments.data, &arguments.api).check_option("--node", node.is_some()) {
        Err(error) => exit_code(Err(error)),
        // A script that runs in the wrong directory must not drain or remove another node.
        Ok(Target::DefaultUrl(_)) if node.is_none() && changes_receiver(&chosen) => exit_code(Err(Error::Failed(
            "no node is running with the data directory ./data; name the node with --node, or its directory with --data".to_owned(),
        ))),
        Ok(Target::Socket(data)) => run_with(chosen, |command, progress| {
            admin::call(data, command, progress).map_err(|error| with_hint(&error, data))
        }),
        Ok(Target::Url(api) | Target::DefaultUrl(api)) => run_with(chosen, |command, progress| {
            let answer = Api::connect(api).and_then(|api| call_cluster(&api, command, node, progress));
            answer.map_err(|error| output::visible(&error.to_string()))
        }),
    }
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

fn call_cluster(
    api: &Api,
    command: admin::Command,
    node: Option<&str>,
    progress: &mut dyn FnMut(&str),
) -> Result<Answer, Error> {
    let confirmed = || vec![("confirm", Some("true".to_owned()))];
    let (name, query) = match command {
        admin::Command::Status => {
            let report = api.json(api.request(Method::GET, "cluster").query(&[("node", node)]))?;
            return Ok(Answer::Status(parse(&report)?));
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
    Ok(Answer::Text(finished.message))
}

/// Adds other ways to reach a node: the data directories of `troupemq local` or directly below the
/// given one, or else the REST API.
pub(super) fn with_hint(error: &CallError, data: &Path) -> String {
    if !matches!(
        error,
        CallError::NoDirectory { .. } | CallError::NotRunning { .. }
    ) {
        return error.to_string();
    }
    let entries = [data, Path::new("data-cluster")]
        .into_iter()
        .flat_map(|folder| std::fs::read_dir(folder).into_iter().flatten());
    let nodes = entries
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| path != data && path.join("admin.sock").exists());
    let options: BTreeSet<String> = nodes
        .map(|path| format!("--data {}", path.display()))
        .collect();
    if options.is_empty() {
        format!("{error}; for a node on another machine, set --url to its REST API")
    } else {
        format!("{error}; try {}", Vec::from_iter(options).join(" or "))
    }
}

/// Like [`run`], with another way to reach the node. `call` gets a function for progress lines.
fn run_with(
    chosen: ClusterCommand,
    call: impl FnOnce(admin::Command, &mut dyn FnMut(&str)) -> Result<Answer, String>,
) -> ExitCode {
    let json = chosen == ClusterCommand::Status { json: true };
    let is_status = matches!(chosen, ClusterCommand::Status { .. });
    if chosen == ClusterCommand::Leave && !confirm_leave() {
        write_line(&mut io::stderr(), "troupemq: cancelled; nothing was done");
        return ExitCode::FAILURE;
    }
    match call(command(chosen), &mut |text| {
        write_line(&mut io::stderr(), text)
    }) {
        Ok(Answer::Status(status)) => {
            let text = if json {
                serde_json::to_string_pretty(&status).unwrap_or_default()
            } else {
                table(&status)
            };
            write_line(&mut io::stdout(), text.trim_end());
            if status.ready {
                ExitCode::SUCCESS
            } else {
                ExitCode::FAILURE
            }
        }
        Ok(Answer::Text(text)) => {
            write_line(&mut io::stdout(), text);
            ExitCode::SUCCESS
        }
        Err(error) => {
            write_line(&mut io::stderr(), format_args!("troupemq: {error}"));
            if is_status {
                ExitCode::from(EXIT_CONFIG)
            } else {
                ExitCode::FAILURE
            }
        }
    }
}

fn command(command: ClusterCommand) -> admin::Command {
    match command {
        ClusterCommand::Status { .. } => admin::Command::Status,
        ClusterCommand::Drain => admin::Command::Drain,
        ClusterCommand::Undrain => admin::Command::Undrain,
        ClusterCommand::Rebalance => admin::Command::Rebalance,
        ClusterCommand::Leave => admin::Command::Leave,
        ClusterCommand::Forget { node } => admin::Command::Forget { node },
        ClusterCommand::AcceptLoss { .. } => admin::Command::AcceptLoss,
        ClusterCommand::TransferLeadership { to, group } => {
            admin::Command::TransferLeadership { to, group }
        }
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

/// Formats the report as text tables.
fn table(status: &StatusReport) -> String {
    let mut out = String::new();
    write_summary(&mut out, status);
    out.push('\n');
    write_members(&mut out, status);
    out.push('\n');
    write_groups(&mut out, status);
    out
}

fn write_summary(out: &mut String, status: &StatusReport) {
    let id = status.cluster_id.as_deref().unwrap_or("none yet");
    _ = writeln!(
        out,
        "node     {} (TroupeMQ {})\ncluster  {id}",
        status.node, status.version
    );
    if let Some(version) = status.cluster_version {
        _ = writeln!(out, "version  cluster version {version}");
    }
    match &status.waiting_for {
        _ if status.ready => out.push_str("ready    yes\n"),
        Some(waiting) => {
            _ = writeln!(
                out,
                "ready    no, for {} s: waiting for {}",
                waiting.for_ms / 1000,
                waiting.what
            )
        }
        None => out.push_str("ready    no\n"),
    }
    write_memory(out, status);
    if let Some(QuorumReport {
        voters,
        reachable,
        margin,
        ..
    }) = &status.quorum
    {
        _ = writeln!(
            out,
            "quorum   {reachable} of {voters} voters reachable, margin {margin}"
        );
        if status.members.len() == 2 {
            out.push_str(
                "warning  a cluster of two nodes tolerates no failure; add a third node\n",
            );
        }
    }
    status
        .warnings
        .iter()
        .for_each(|warning| _ = writeln!(out, "warning  {warning}"));
}

/// Describes the fullest member, because that one decides what the cluster refuses.
fn write_memory(out: &mut String, status: &StatusReport) {
    let fullest = status
        .memory
        .iter()
        .max_by_key(|(_, it)| (it.full, it.percent));
    let Some((name, memory)) = fullest else {
        return;
    };
    _ = writeln!(
        out,
        "memory   {} % of the mark of {}; {name} uses {} of {}",
        memory.percent,
        BinaryBytes(memory.mark),
        BinaryBytes(memory.used),
        BinaryBytes(memory.limit)
    );
    let mut parts: Vec<_> = memory
        .parts
        .iter()
        .filter(|(_, bytes)| **bytes > 0)
        .collect();
    parts.sort_by_key(|(_, bytes)| Reverse(**bytes));
    let parts: Vec<_> = parts
        .into_iter()
        .map(|(kind, bytes)| format!("{kind} {}", BinaryBytes(*bytes)))
        .collect();
    if !parts.is_empty() {
        _ = writeln!(out, "counted  {}", parts.join(", "));
    }
}

fn write_members(out: &mut String, status: &StatusReport) {
    let zones = &status.zones;
    // The last column stays blank in a cluster without zones.
    let (zone_head, no_zone) = if zones.is_empty() {
        ("", "")
    } else {
        ("ZONE", "-")
    };
    let own_delays = status.delays.get(&status.node);
    let members = status.members.iter().map(|member| {
        let round_trip = own_delays.and_then(|it| it.rtt.get(&member.name));
        let throttled = status.delays.get(&member.name).and_then(|it| it.throttled);
        [
            member.name.clone(),
            if member.address.is_empty() {
                "-".to_owned()
            } else {
                member.address.clone()
            },
            state(member).to_owned(),
            member.version.clone().unwrap_or_else(|| "-".to_owned()),
            member
                .protocol
                .map_or_else(|| "-".to_owned(), |(min, max)| format!("{min}..{max}")),
            member.incarnation.to_string(),
            status
                .flushes
                .get(&member.name)
                .map_or_else(|| "-".to_owned(), |it| format!("{:.1}ms", it.milliseconds)),
            round_trip.map_or_else(|| "-".to_owned(), |ms| format!("{ms:.1}ms")),
            throttled.map_or_else(|| "-".to_owned(), |percent| format!("{percent}%")),
            zones
                .get(&member.name)
                .map_or(no_zone, String::as_str)
                .to_owned(),
        ]
    });
    columns(
        out,
        [
            "MEMBER",
            "ADDRESS",
            "STATE",
            "VERSION",
            "PROTOCOL",
            "INCARNATION",
            "FLUSH",
            "RTT",
            "THROTTLED",
            zone_head,
        ],
        members,
    );
}

fn write_groups(out: &mut String, status: &StatusReport) {
    let groups = status.groups.iter().map(|group| {
        [
            group.name.clone(),
            group.leader.clone().unwrap_or_else(|| "none".to_owned()),
            group.term.to_string(),
            replicas(group),
            group.last_log_index.to_string(),
            group.applied_index.to_string(),
            group.lag.to_string(),
        ]
    });
    columns(
        out,
        [
            "GROUP",
            "LEADER",
            "TERM",
            "VOTERS (LEARNERS)",
            "LOG",
            "APPLIED",
            "LAG",
        ],
        groups,
    );
}

fn state(member: &MemberReport) -> &'static str {
    match (member.alive, member.connected, member.draining) {
        (true, true, true) => "draining",
        (true, true, false) => "alive",
        (true, false, _) => "unreachable",
        (false, true, _) => "starting",
        (false, false, _) => "dead",
    }
}

fn replicas(group: &GroupReport) -> String {
    if group.voters.is_empty() {
        return "unknown".to_owned();
    }
    let voters = group.voters.join(",");
    let all = if group.learners.is_empty() {
        voters
    } else {
        format!("{voters} ({})", group.learners.join(","))
    };
    if group.changing {
        format!("{all}, changing")
    } else {
        all
    }
}

fn columns<const N: usize>(
    out: &mut String,
    head: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
) {
    let rows: Vec<[String; N]> = std::iter::once(head.map(str::to_owned))
        .chain(rows)
        .collect();
    let width = |column: usize| {
        rows.iter()
            .map(|row| row[column].chars().count())
            .max()
            .unwrap_or(0)
    };
    let widths: [usize; N] = std::array::from_fn(width);
    for row in &rows {
        let cells: Vec<String> = row
            .iter()
            .zip(widths)
            .map(|(cell, width)| format!("{cell:<width$}"))
            .collect();
        _ = writeln!(out, "{}", cells.join("  ").trim_end());
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use clap::error::ErrorKind;

    use super::*;
    use crate::admin::report::Waiting;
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
                command(parsed.command),
                admin::Command::Forget {
                    node: "n3".to_owned()
                }
            );
        }
        let parsed = parse_args(&["transfer-leadership", "--to", "n2", "--group", "meta"]).unwrap();
        assert_eq!(parsed.data.path, Path::new("./data"));
        let to = Some("n2".to_owned());
        let group = Some("meta".to_owned());
        assert_eq!(
            command(parsed.command),
            admin::Command::TransferLeadership { to, group }
        );
        assert_eq!(
            command(parse_args(&["leave"]).unwrap().command),
            admin::Command::Leave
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

    #[test]
    fn the_status_table_shows_members_and_groups() {
        let member = |name: &str, alive, connected| MemberReport {
            name: name.to_owned(),
            address: format!("{name}:7000"),
            alive,
            connected,
            version: alive.then(|| "1.2.3".to_owned()),
            protocol: alive.then_some((2, 3)),
            ..MemberReport::default()
        };
        let plain = StatusReport {
            node: "node1".to_owned(),
            waiting_for: Some(Waiting {
                what: "a leader of group 0".to_owned(),
                since_ms: 0,
                for_ms: 61_000,
            }),
            members: vec![
                member("node1", true, true),
                member("a-longer-name", false, false),
            ],
            groups: vec![GroupReport {
                name: "meta".to_owned(),
                voters: vec!["node1".to_owned(), "node2".to_owned()],
                learners: vec!["node6".to_owned()],
                ..GroupReport::default()
            }],
            warnings: vec!["settings differ".to_owned()],
            quorum: Some(QuorumReport {
                voters: 2,
                reachable: 1,
                margin: -1,
                unreachable: vec!["node2".to_owned()],
            }),
            cluster_version: Some(9),
            ..StatusReport::default()
        };
        let flushes = r#"{"node1": {"milliseconds": 4.21, "utilization": 9, "saturated": false}}"#;
        let mut detailed = plain.clone();
        detailed.flushes = serde_json::from_str(flushes).unwrap();
        detailed.zones.insert("node1".to_owned(), "a".to_owned());
        let delays = r#"{"node1": {"throttled": 90, "rtt": {"a-longer-name": 10.04}}}"#;
        detailed.delays = serde_json::from_str(delays).unwrap();
        let zoned = table(&detailed);
        for end in [
            "INCARNATION  FLUSH  RTT     THROTTLED  ZONE",
            "2..3      0            4.2ms  -       90%        a",
            "-         0            -      10.0ms  -          -",
        ] {
            assert!(
                zoned.lines().any(|line| line.ends_with(end)),
                "no {end:?} in\n{zoned}"
            );
        }
        let text = table(&plain);
        for line in [
            "cluster  none yet",
            "version  cluster version 9",
            "ready    no, for 61 s: waiting for a leader of group 0",
            "quorum   1 of 2 voters reachable, margin -1",
            "warning  a cluster of two nodes tolerates no failure; add a third node",
            "warning  settings differ",
            "node1          node1:7000          alive  1.2.3    2..3      0            -      -    -",
            "a-longer-name  a-longer-name:7000  dead   -        -         0            -      -    -",
            "meta   none    0     node1,node2 (node6)  0    0        0",
        ] {
            assert!(
                text.lines().any(|found| found == line),
                "no {line:?} in\n{text}"
            );
        }
    }
}
