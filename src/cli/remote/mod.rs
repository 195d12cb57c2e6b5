//! The commands that use the REST API, and so work from any machine.

mod api;
mod backup;
mod client;
mod messages;
mod output;
mod released;
mod retained;
mod top;

use std::io;
use std::process::ExitCode;

use clap::Subcommand;

use super::{EXIT_CONFIG, write_line};
pub(super) use released::{add_url_options, invocation};

// No doc comment: clap would use it as the description of the program.
#[derive(Debug, Subcommand)]
#[non_exhaustive]
pub enum RemoteCommand {
    /// List, inspect, disconnect or delete the clients of a cluster
    Client(client::ClientArgs),
    /// List or delete retained messages
    Retained(retained::RetainedArgs),
    /// Create, list or restore backups of a running cluster
    Backup(backup::BackupArgs),
    /// Publish a message through the REST API
    Pub(messages::PubArgs),
    /// Print the messages of topic filters as they arrive
    Sub(messages::SubArgs),
    /// Watch the cluster's nodes, rates and failovers
    Top(top::TopArgs),
    /// `cluster`, `ban` or `queues` with `--url`.
    #[command(skip)]
    Released(released::WithUrl),
}

/// Why a command failed. Each text says what to do.
#[derive(Debug, thiserror::Error)]
enum Error {
    /// The command line is wrong.
    #[error("{0}")]
    Usage(String),
    /// The API answered with an error.
    #[error("{message}")]
    Refused { status: u16, message: String },
    /// The node did not answer.
    #[error("{0}")]
    Unreachable(String),
    #[error("{0}")]
    Failed(String),
    /// Standard output was closed, for example by `head`.
    #[error("the output was closed")]
    OutputClosed,
}

impl RemoteCommand {
    pub fn run(self) -> ExitCode {
        exit_code(match self {
            Self::Client(arguments) => client::run(&arguments),
            Self::Retained(arguments) => retained::run(&arguments),
            Self::Backup(arguments) => backup::run(&arguments),
            Self::Pub(arguments) => messages::publish(&arguments),
            Self::Sub(arguments) => messages::subscribe(&arguments),
            Self::Top(arguments) => top::run(&arguments),
            Self::Released(command) => return released::run(command),
        })
    }
}

fn exit_code(outcome: Result<(), Error>) -> ExitCode {
    match outcome {
        Ok(()) | Err(Error::OutputClosed) => ExitCode::SUCCESS,
        Err(error) => {
            write_line(&mut io::stderr(), format_args!("troupemq: {}", output::visible(&error.to_string())));
            if matches!(error, Error::Usage(_)) { ExitCode::from(EXIT_CONFIG) } else { ExitCode::FAILURE }
        }
    }
}
