//! `troupemq connector`.

use clap::{Args, Subcommand};

use super::Error;
use super::api::{CommonArgs, segment};
use super::output;
use super::queue::{self, Peek};
use crate::edge::rest::model::Connector;

#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES)]
pub struct ConnectorArgs {
    #[command(flatten)]
    common: CommonArgs,

    #[command(subcommand)]
    command: ConnectorCommand,
}

#[derive(Debug, Subcommand)]
enum ConnectorCommand {
    /// List the connectors with their state, backlog and last error
    List,
    /// Show the messages of a connector's backlog, which stay in it
    Peek {
        /// The connector's name
        #[arg(value_name = "NAME")]
        name: String,
        #[command(flatten)]
        peek: Peek,
    },
    /// Delete a connector's backlog, and report its messages on $dropped
    Purge {
        /// The connector's name
        #[arg(value_name = "NAME")]
        name: String,
    },
}

const EXAMPLES: &str = "\
Examples:
  troupemq connector list
  troupemq connector peek webhook-orders --limit 5

Exit status: 0 success, 1 refused or no response, 2 usage error.";

pub(super) fn run(arguments: &ConnectorArgs) -> Result<(), Error> {
    let (api, json) = arguments.common.connect()?;
    let path = |name: &str| segment(name).map(|name| format!("connectors/{name}/queue"));
    match &arguments.command {
        ConnectorCommand::List => {
            let row = |it: Connector| {
                let [backlog, delivered] = [it.backlog, it.delivered].map(|count| count.to_string());
                [it.name, it.state.to_lowercase(), it.node, backlog, delivered, it.last_error.unwrap_or_default()]
            };
            let titles = ["CONNECTOR", "STATE", "NODE", ">BACKLOG", ">DELIVERED", "LAST ERROR"];
            output::print_list(json, &api.list("connectors", &[], None)?, titles, row, "no connectors")
        }
        ConnectorCommand::Peek { name, peek } => peek.run(&api, &path(name)?, json),
        ConnectorCommand::Purge { name } => queue::purge(&api, &path(name)?, json),
    }
}
