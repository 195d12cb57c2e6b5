//! The complete command line: the commands of [`Cli`], and those added after it was released.
//!
//! [`Command`] is an exhaustive public enum, so a new variant would break programs that match on
//! it. New commands go into [`AddedCommand`].

use std::io;
use std::process::ExitCode;

use clap::{Args, CommandFactory, FromArgMatches, Subcommand};
use clap_complete::Shell;

use super::bench::PatternCommand;
use super::import::{self, ImportArgs};
use super::init::{self, InitArgs};
use super::local::{self, LocalArgs};
use super::storage::{self, RecoverArgs};
use super::{Cli, Command, write_line};

/// The command that the user asked for.
#[derive(Debug)]
pub enum Invocation {
    Base(Command),
    Added(AddedCommand),
}

// No doc comment: clap would use it as the description of the program.
#[derive(Debug, Subcommand)]
pub enum AddedCommand {
    /// Print a shell completion script
    #[command(after_long_help = COMPLETIONS_EXAMPLES)]
    Completions {
        /// The shell to print the script for
        #[arg(value_name = "SHELL")]
        shell: Shell,
    },
    /// Diagnose Keep Alive: fault proxy, test client and capture analysis
    Lab(Box<troupemq_lab::LabArgs>),
    /// Replay the dead letters of the MongoDB sink
    #[command(subcommand)]
    Mongodb(super::mongodb::MongoCommand),
    /// `config import`. [`definition`] adds it below `config`.
    #[command(skip)]
    ConfigImport(ImportArgs),
    #[command(flatten)]
    Remote(Box<super::remote::RemoteCommand>),
    /// A scenario of `bench` that the released `BenchCommand` lacks.
    #[command(skip)]
    Bench(Box<PatternCommand>),
    /// `storage recover --delete`, an option that the released `RecoverArgs` lacks.
    #[command(skip)]
    RecoverAndDelete(RecoverArgs),
    /// Write a first configuration, and print the next commands
    Init(InitArgs),
    /// Run three nodes on this machine, and try a failover
    Local(LocalArgs),
}

const COMPLETIONS_EXAMPLES: &str = "\
Examples:
  source <(troupemq completions bash)
  troupemq completions zsh > /usr/local/share/zsh/site-functions/_troupemq
  troupemq completions fish > ~/.config/fish/completions/troupemq.fish";

/// The clap definition of all commands.
pub fn definition() -> clap::Command {
    let import = ImportArgs::augment_args(clap::Command::new("import"));
    let base = Cli::command().mut_subcommand("bench", PatternCommand::augment_subcommands);
    let base = storage::add_delete_option(super::remote::add_url_options(base));
    let base = base.mut_subcommand("config", |config| config.subcommand(import));
    super::help::group_commands(AddedCommand::augment_subcommands(base))
}

/// Parses the process's arguments. Prints and exits after `--help`, `--version` or an error.
pub fn parse() -> Invocation {
    let matches = definition().get_matches();
    let import = matches
        .subcommand_matches("config")
        .and_then(|config| config.subcommand_matches("import"));
    let bench = matches.subcommand_matches("bench");
    let parsed = if let Some(bench) = bench.filter(|bench| {
        bench
            .subcommand_name()
            .is_some_and(PatternCommand::has_subcommand)
    }) {
        PatternCommand::from_arg_matches(bench)
            .map(|scene| Invocation::Added(AddedCommand::Bench(Box::new(scene))))
    } else if let Some(import) = import {
        ImportArgs::from_arg_matches(import)
            .map(|arguments| Invocation::Added(AddedCommand::ConfigImport(arguments)))
    } else if let Some(recover) = storage::recover_with_delete(&matches) {
        RecoverArgs::from_arg_matches(recover)
            .map(|arguments| Invocation::Added(AddedCommand::RecoverAndDelete(arguments)))
    } else if let Some(parsed) = super::remote::ban_add(&matches) {
        parsed
    } else if matches
        .subcommand_name()
        .is_some_and(AddedCommand::has_subcommand)
    {
        AddedCommand::from_arg_matches(&matches).map(Invocation::Added)
    } else {
        Cli::from_arg_matches(&matches).map(|cli| super::remote::invocation(cli.command, &matches))
    };
    parsed.unwrap_or_else(|error| error.format(&mut definition()).exit())
}

impl AddedCommand {
    pub fn run(self) -> ExitCode {
        match self {
            Self::Completions { shell } => print_completions(shell),
            Self::Init(arguments) => init::run(&arguments),
            Self::Local(arguments) => local::run(&arguments),
            Self::Lab(args) => troupemq_lab::run(&args),
            Self::Mongodb(command) => command.run(),
            Self::ConfigImport(arguments) => import::run(&arguments),
            Self::Remote(command) => command.run(),
            Self::Bench(scene) => scene.run(),
            Self::RecoverAndDelete(arguments) => storage::run_recover_and_delete(&arguments),
        }
    }
}

fn print_completions(shell: Shell) -> ExitCode {
    // clap_complete panics when a write fails, for example into a closed pipe, so it writes to
    // memory.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut definition(), "troupemq", &mut script);
    write_line(
        &mut io::stdout(),
        String::from_utf8_lossy(&script).trim_end(),
    );
    ExitCode::SUCCESS
}
