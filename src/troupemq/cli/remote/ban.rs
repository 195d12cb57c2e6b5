//! `troupemq ban` and `troupemq queues`, which use a running node's admin socket.

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};

use super::write_line;
use crate::admin::{self, Answer};

#[derive(Debug, Clone, PartialEq, Eq, Args)]
#[command(after_long_help = BAN_EXAMPLES)]
pub struct BanArgs {
    /// Data directory of a node running on this machine
    #[arg(long, global = true, value_name = "DIR", default_value = "./data")]
    pub data: PathBuf,

    #[command(subcommand)]
    pub command: BanCommand,
}

#[derive(Debug, Clone, PartialEq, Eq, Subcommand)]
pub enum BanCommand {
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
}

#[derive(Debug, Clone, PartialEq, Eq, Args)]
#[command(after_long_help = QUEUES_EXAMPLES)]
pub struct QueuesArgs {
    /// Data directory of a node running on this machine
    #[arg(long, value_name = "DIR", default_value = "./data")]
    pub data: PathBuf,

    /// Number of queues to show, fullest first; at most 1000
    #[arg(long, value_name = "NUMBER", default_value_t = 20)]
    pub top: usize,
}

const BAN_EXAMPLES: &str = "\
Examples:
  troupemq ban list --data /var/lib/troupemq
  troupemq ban add --address 192.0.2.0/24 --duration 3600
  troupemq ban remove --client-id pump-7

Bans of unstable clients are configured by security/unstable-clients/ban in config.xml.

Exit status: 0 success, 1 no such ban or no response from the node, 2 usage error.";

const QUEUES_EXAMPLES: &str = "\
Examples:
  troupemq queues --data /var/lib/troupemq --top 5

Shows the length and limit of the queues in the whole cluster. Sessions appear by \
client ID, shared subscriptions as $share/name/filter. The percentage refers to the limit that a queue is nearest to.

Exit status: 0 success, 1 no response from the node, 2 usage error.";

pub fn run_ban(arguments: BanArgs) -> ExitCode {
    query(&arguments.data, ban_command(arguments.command))
}

pub fn run_queues(arguments: &QueuesArgs) -> ExitCode {
    query(
        &arguments.data,
        admin::Command::Queues { top: arguments.top },
    )
}

fn ban_command(command: BanCommand) -> admin::Command {
    match command {
        BanCommand::List => admin::Command::Bans,
        BanCommand::Remove { client_id, address } => admin::Command::Pardon { client_id, address },
    }
}

fn query(data: &Path, command: admin::Command) -> ExitCode {
    match admin::call(data, command, |text| write_line(&mut io::stderr(), text)) {
        Ok(Answer::Text(text)) => {
            write_line(&mut io::stdout(), text);
            ExitCode::SUCCESS
        }
        Ok(Answer::Status(_)) => {
            write_line(
                &mut io::stderr(),
                "troupemq: unexpected response from the node",
            );
            ExitCode::FAILURE
        }
        Err(error) => {
            let error = super::cluster::with_hint(&error, data);
            write_line(&mut io::stderr(), format_args!("troupemq: {error}"));
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::cli::{Cli, Command};

    fn parse(args: &[&str]) -> Option<admin::Command> {
        match Cli::try_parse_from(["troupemq"].iter().chain(args))
            .ok()?
            .command
        {
            Command::Ban(arguments) => Some(ban_command(arguments.command)),
            Command::Queues(arguments) => Some(admin::Command::Queues { top: arguments.top }),
            _ => None,
        }
    }

    #[test]
    fn commands_are_parsed_and_ban_remove_needs_a_target() {
        let pardon = |client_id: Option<&str>, address: Option<&str>| {
            let client_id = client_id.map(ToOwned::to_owned);
            let address = address.map(ToOwned::to_owned);
            Some(admin::Command::Pardon { client_id, address })
        };
        let table: [(&[&str], _); 8] = [
            (&["ban", "list"], Some(admin::Command::Bans)),
            (&["ban", "--data", "d", "list"], Some(admin::Command::Bans)),
            (
                &["ban", "remove", "--client-id", "c", "--data", "d"],
                pardon(Some("c"), None),
            ),
            (
                &["ban", "remove", "--client-id", "c", "--address", "a"],
                pardon(Some("c"), Some("a")),
            ),
            (&["ban", "remove"], None),
            (&["ban"], None),
            (&["queues"], Some(admin::Command::Queues { top: 20 })),
            (
                &["queues", "--top", "3"],
                Some(admin::Command::Queues { top: 3 }),
            ),
        ];
        for (args, expected) in table {
            assert_eq!(parse(args), expected, "{args:?}");
        }
    }
}
