//! `troupemq mongodb`.

use std::io;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};

use super::{EXIT_CONFIG, report_config_errors, sections, write_line};
use crate::config;
use crate::connectors::mongodb::MongoSettings;

#[derive(Debug, Clone, PartialEq, Eq, Subcommand)]
pub enum MongoCommand {
    /// Move dead letters into the collections that refused them
    ///
    /// Correct the dead letters or the collection's validator first. A dead letter is deleted once
    /// its document is stored, and stays if MongoDB refuses it again. No document is replaced. The
    /// command talks to MongoDB directly, so no node needs to run.
    #[command(after_long_help = REPLAY_EXAMPLES)]
    Replay(ReplayArgs),
}

#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub struct ReplayArgs {
    /// The config.xml with the <mongodb> section
    #[arg(long, value_name = "FILE")]
    pub config: PathBuf,

    /// Only this database, instead of those of all <mongo-sink> entries
    #[arg(long, value_name = "NAME")]
    pub database: Option<String>,

    /// Only the dead letters that were meant for this collection
    #[arg(long, value_name = "NAME")]
    pub collection: Option<String>,

    /// Count the dead letters, and change nothing
    #[arg(long)]
    pub dry_run: bool,
}

const REPLAY_EXAMPLES: &str = "\
Examples:
  troupemq mongodb replay --config config.xml --dry-run
  troupemq mongodb replay --config config.xml --collection readings

Exit status: 0 success, 1 dead letters remain or MongoDB failed, 2 configuration or usage error.";

impl MongoCommand {
    pub(crate) fn run(self) -> ExitCode {
        let Self::Replay(arguments) = self;
        let config = match sections::schema().load(&arguments.config, config::process_env) {
            Ok(config) => config,
            Err(errors) => return report_config_errors(&errors),
        };
        match config
            .section::<MongoSettings>()
            .filter(|settings| !settings.targets.is_empty() || arguments.database.is_some())
        {
            Some(settings) => replay(settings, arguments),
            None => usage_error(format_args!(
                "{} has no <mongodb> with a <mongo-sink>",
                arguments.config.display()
            )),
        }
    }
}

fn usage_error(text: impl std::fmt::Display) -> ExitCode {
    write_line(&mut io::stderr(), format_args!("troupemq: {text}"));
    ExitCode::from(EXIT_CONFIG)
}

#[cfg(not(feature = "mongodb"))]
fn replay(_: &MongoSettings, _: ReplayArgs) -> ExitCode {
    usage_error(crate::connectors::mongodb::NOT_BUILT)
}

#[cfg(feature = "mongodb")]
fn replay(settings: &MongoSettings, arguments: ReplayArgs) -> ExitCode {
    use crate::connectors::mongodb::replay::{self, Report, Selection, Unavailable};

    let mut selection = Selection::default();
    let mut report = Report::default();
    selection.database = arguments.database;
    selection.collection = arguments.collection;
    selection.dry_run = arguments.dry_run;
    let result = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Unavailable(error.to_string()))
        .and_then(|runtime| runtime.block_on(replay::run(settings, &selection, &mut report)));
    let replayed = report.replayed;
    let remaining = report.remaining.values().sum::<u64>();
    if selection.dry_run {
        write_line(
            &mut io::stdout(),
            format_args!("{replayed} to replay, {remaining} cannot be replayed"),
        );
    } else {
        write_line(
            &mut io::stdout(),
            format_args!(
                "{replayed} replayed, {} already stored, {remaining} remain",
                report.already_stored
            ),
        );
    }
    for (reason, count) in &report.remaining {
        write_line(
            &mut io::stdout(),
            format_args!("  {count} for {}", reason.replace(char::is_control, " ")),
        );
    }
    if let Err(error) = &result {
        write_line(&mut io::stderr(), format_args!("troupemq: {error}"));
    }
    if result.is_ok() && remaining == 0 {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}
