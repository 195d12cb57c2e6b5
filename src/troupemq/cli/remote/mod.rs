//! The commands that use the REST API, and so work from any machine.

mod abandoned;
mod api;
mod backup;
pub(crate) mod ban;
mod channel;
mod client;
pub(crate) mod cluster;
mod connector;
mod console;
mod diagnosis;
mod download;
mod management;
mod messages;
mod missing;
mod output;
mod payloads;
mod period;
mod queue;
pub(crate) mod queues;
mod reauthorize;
mod retained;
mod socket_error;
mod status_table;
mod subscriptions;
mod target;
mod top;
mod trace;
mod users;

use std::io;
use std::process::ExitCode;

use clap::Subcommand;

use super::{EXIT_CONFIG, write_line};
pub(super) use api::ApiArgs;
pub(super) use payloads::Payloads;

// No doc comment: clap would use it as the description of the program.
#[derive(Debug, Subcommand)]
pub enum RemoteCommand {
    /// List, diagnose, change or delete the clients of a cluster
    Client(client::ClientArgs),
    /// Manage and import the built-in users
    User(users::UserArgs),
    /// Manage the roles of the built-in users
    Role(users::RoleArgs),
    /// Revoke client certificates
    Certificate(users::CertificateArgs),
    /// List or delete retained messages
    Retained(retained::RetainedArgs),
    /// Create, list, restore, download or delete backups of a running cluster
    Backup(backup::BackupArgs),
    /// Publish a message through the REST API
    Pub(messages::PubArgs),
    /// Print the messages of topic filters as they arrive
    Sub(messages::SubArgs),
    /// Watch the cluster's nodes, rates and failovers
    Top(top::TopArgs),
    /// Print a link that opens the web console, with the node's token if it needs one
    Console(console::ConsoleArgs),
    /// List the subscriptions of all clients, or those that overlap a topic filter
    Subscriptions(subscriptions::SubscriptionsArgs),
    /// List shared subscriptions, and inspect or purge one
    Shared(subscriptions::SharedArgs),
    /// List connectors, inspect or purge a backlog, and replay dead letters
    Connector(connector::ConnectorArgs),
    /// Manage KubeMQ channels
    Channel(channel::ChannelArgs),
    /// Record the MQTT packets of chosen clients and topics
    Trace(trace::TraceArgs),
    /// Count the dropped, expired and dead messages by reason
    Undelivered(management::UndeliveredArgs),
    /// Show the latest entries of the audit log
    Audit(management::AuditArgs),
    /// Show or change the log level of running nodes
    LogLevel(management::LogLevelArgs),
    /// Create, list or download diagnostic archives
    Diagnostics(management::DiagnosticsArgs),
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
    pub(crate) fn run(self) -> ExitCode {
        exit_code(match self {
            Self::Client(arguments) => client::run(&arguments),
            Self::User(arguments) => users::user(&arguments),
            Self::Role(arguments) => users::role(&arguments),
            Self::Certificate(arguments) => users::certificate(&arguments),
            Self::Retained(arguments) => retained::run(&arguments),
            Self::Backup(arguments) => backup::run(&arguments),
            Self::Pub(arguments) => messages::publish(&arguments),
            Self::Sub(arguments) => messages::subscribe(&arguments),
            Self::Top(arguments) => top::run(&arguments),
            Self::Console(arguments) => console::run(&arguments),
            Self::Subscriptions(arguments) => subscriptions::search(&arguments),
            Self::Shared(arguments) => subscriptions::shared(&arguments),
            Self::Connector(arguments) => connector::run(&arguments),
            Self::Channel(arguments) => channel::run(&arguments),
            Self::Trace(arguments) => trace::run(&arguments),
            Self::Undelivered(arguments) => management::undelivered(&arguments),
            Self::Audit(arguments) => management::audit(&arguments),
            Self::LogLevel(arguments) => management::log_level(&arguments),
            Self::Diagnostics(arguments) => management::diagnostics(&arguments),
        })
    }
}

fn exit_code(outcome: Result<(), Error>) -> ExitCode {
    match outcome {
        Ok(()) | Err(Error::OutputClosed) => ExitCode::SUCCESS,
        Err(error) => {
            write_line(
                &mut io::stderr(),
                format_args!("troupemq: {}", output::visible(&error.to_string())),
            );
            if matches!(error, Error::Usage(_)) {
                ExitCode::from(EXIT_CONFIG)
            } else {
                ExitCode::FAILURE
            }
        }
    }
}
