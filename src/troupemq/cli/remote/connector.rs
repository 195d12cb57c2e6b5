//! `troupemq connector`.

use std::io;

use clap::{Args, Subcommand};
use reqwest::Method;
use serde_json::json;

use super::Error;
use super::api::{Api, CommonArgs, LONG, parse, segment};
use super::output;
use super::queue::{Peek, Removal};
use crate::cli::write_line;
use troupemq_admin::rest::model::{Connector, ReplayResult};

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
        /// Show its dead letters instead
        #[arg(long)]
        dead_letters: bool,
        #[command(flatten)]
        peek: Peek,
    },
    /// Delete a connector's backlog, and report its messages on $dropped
    Purge {
        /// The connector's name
        #[arg(value_name = "NAME")]
        name: String,
        /// Delete its dead letters instead
        #[arg(long)]
        dead_letters: bool,
        #[command(flatten)]
        removal: Removal,
    },
    /// Send a connector's dead letters again
    ///
    /// Correct the cause first. A dead letter is deleted once the other system has accepted it, and
    /// stays if it is refused again. The exit status is 1 if any stay.
    Replay {
        /// The connector's name
        #[arg(value_name = "NAME")]
        name: String,
    },
}

const EXAMPLES: &str = "\
Examples:
  troupemq connector list
  troupemq connector peek webhook-orders --limit 5
  troupemq connector peek webhook-orders --dead-letters
  troupemq connector replay webhook-orders

Exit status: 0 success, 1 refused or no response, 2 usage error.";

pub(super) fn run(arguments: &ConnectorArgs) -> Result<(), Error> {
    let (api, json) = arguments.common.connect()?;
    let path = |name: &str, dead_letters: bool| {
        let queue = if dead_letters {
            "dead-letters"
        } else {
            "queue"
        };
        segment(name).map(|name| format!("connectors/{name}/{queue}"))
    };
    match &arguments.command {
        ConnectorCommand::List => {
            let row = |it: Connector| {
                let [backlog, delivered] =
                    [it.backlog, it.delivered].map(|count| count.to_string());
                [
                    it.name,
                    it.state.to_lowercase(),
                    it.node,
                    backlog,
                    delivered,
                    it.dead_letters
                        .map_or_else(|| "-".to_owned(), |count| count.to_string()),
                    it.last_error.unwrap_or_default(),
                ]
            };
            let titles = [
                "CONNECTOR",
                "STATE",
                "NODE",
                ">BACKLOG",
                ">DELIVERED",
                ">DEAD LETTERS",
                "LAST ERROR",
            ];
            output::print_list(
                json,
                &api.list("connectors", &[], None)?,
                titles,
                row,
                "no connectors",
            )
        }
        ConnectorCommand::Peek {
            name,
            dead_letters,
            peek,
        } => peek.run(&api, &path(name, *dead_letters)?, json),
        ConnectorCommand::Purge {
            name,
            dead_letters,
            removal,
        } => removal.purge(&api, &path(name, *dead_letters)?, json),
        ConnectorCommand::Replay { name } => replay(&api, name, json),
    }
}

fn print_progress(total: &ReplayResult) {
    let cause = total.last_error.as_deref().map(output::visible);
    let cause = cause.map_or_else(String::new, |cause| format!(": {cause}"));
    write_line(
        &mut io::stderr(),
        format_args!(
            "so far {} replayed, {} refused{cause}",
            total.replayed, total.refused
        ),
    );
}

fn replay(api: &Api, name: &str, json: bool) -> Result<(), Error> {
    let path = format!("connectors/{}/dead-letters/replay", segment(name)?);
    let mut total = ReplayResult::default();
    loop {
        let request = api
            .request(Method::POST, &path)
            .query(&[("cursor", &total.cursor)])
            .timeout(LONG);
        let answer = api.json(request);
        if answer.is_err() && total.replayed > 0 {
            print_progress(&total);
        }
        let part: ReplayResult = parse(&answer?)?;
        total.replayed += part.replayed;
        total.refused += part.refused;
        total.last_error = part.last_error.or(total.last_error);
        total.remaining = part.remaining;
        total.cursor = part.cursor;
        if total.cursor.is_none() {
            break;
        }
        // The replay goes on, because later dead letters may pass. The user can tell an outage.
        if part.refused > 0 {
            print_progress(&total);
        }
    }
    let ReplayResult {
        replayed,
        refused,
        last_error,
        remaining,
        ..
    } = total;
    let value = json!({"replayed": replayed, "refused": refused, "lastError": last_error});
    output::print(json, &value, || {
        Ok(format!(
            "{replayed} replayed, {} remain",
            remaining.unwrap_or(refused)
        ))
    })?;
    last_error.map_or(Ok(()), |error| {
        Err(Error::Failed(format!(
            "a dead letter was refused again: {}",
            output::visible(&error)
        )))
    })
}
