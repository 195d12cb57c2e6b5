//! The command line: argument definitions, and all commands except `start`.

pub mod bench;
mod completions;
pub(crate) mod health;
mod help;
pub mod import;
mod init;
mod local;
pub mod mongodb;
pub mod reference;
pub(crate) mod remote;
pub mod sections;
pub mod storage;

use std::fmt::Display;
use std::io::{self, IsTerminal, Read, Write};
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use rustix::termios;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::LevelFilter;

use crate::auth::password;
use crate::auth::scram::Mechanism;
use crate::config::{self, ConfigErrors, Diagnostic};

/// Exit status for an invalid configuration or command line.
pub const EXIT_CONFIG: u8 = 2;

/// A clustered MQTT broker.
///
/// Supports MQTT 3.1, 3.1.1 and 5.0 and reads HiveMQ's config.xml. The same program runs a single
/// node or a cluster member.
#[derive(Debug, Parser)]
#[command(
    name = "troupemq",
    version,
    after_long_help = EXAMPLES,
    subcommand_required = true,
    arg_required_else_help = true
)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

// No doc comment: clap would use it as the description of the program.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start a node and run until SIGINT (Ctrl-C) or SIGTERM
    #[command(after_long_help = START_EXAMPLES)]
    Start(StartArgs),
    /// Check or recover the data directory of a stopped node
    #[command(subcommand)]
    Storage(storage::StorageCommand),
    /// Inspect or manage the cluster through a local node
    Cluster(remote::cluster::ClusterArgs),
    /// List, add or remove client bans
    Ban(remote::ban::BanArgs),
    /// Show the fullest queues
    Queues(remote::queues::QueuesArgs),
    /// Check a node's readiness or liveness over HTTP, for container health checks
    Health(health::HealthArgs),
    /// Check a configuration file or print the configuration reference
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Hash client passwords
    #[command(subcommand)]
    Password(PasswordCommand),
    /// Load-test any MQTT broker and verify its deliveries
    Bench(Box<bench::BenchArgs>),
    /// Print the version
    Version,
    /// Print a shell completion script
    Completions(completions::CompletionsArgs),
    /// Diagnose Keep Alive: fault proxy, test client and capture analysis
    Lab(Box<troupemq_lab::LabArgs>),
    /// Replay the dead letters of the MongoDB sink
    #[command(subcommand)]
    Mongodb(mongodb::MongoCommand),
    #[command(flatten)]
    Remote(Box<remote::RemoteCommand>),
    /// Write a first configuration, and print the next commands
    Init(init::InitArgs),
    /// Run three nodes on this machine, and try a failover
    Local(local::LocalArgs),
}

impl Command {
    /// `start` runs a node. It is in the binary, because it takes over the process and its signals.
    pub fn run(self, start: fn(&StartArgs) -> ExitCode) -> ExitCode {
        match self {
            Self::Start(arguments) => start(&arguments),
            Self::Storage(command) => storage::run(&command),
            Self::Cluster(arguments) => remote::cluster::run(&arguments),
            Self::Ban(arguments) => remote::ban::run(&arguments),
            Self::Queues(arguments) => remote::queues::run(&arguments),
            Self::Health(arguments) => health::run(&arguments),
            Self::Config(ConfigCommand::Check { file }) => run_config_check(&file),
            Self::Config(ConfigCommand::Reference) => reference::run(),
            Self::Config(ConfigCommand::Import(arguments)) => import::run(&arguments),
            Self::Password(PasswordCommand::Hash(arguments)) => run_password_hash(&arguments),
            Self::Bench(arguments) => bench::run(&arguments),
            Self::Version => run_version(),
            Self::Completions(arguments) => completions::run(&arguments),
            Self::Lab(arguments) => troupemq_lab::run(&arguments),
            Self::Mongodb(command) => command.run(),
            Self::Remote(command) => command.run(),
            Self::Init(arguments) => init::run(&arguments),
            Self::Local(arguments) => local::run(&arguments),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub struct StartArgs {
    /// Path of config.xml
    ///
    /// Without it, a single node starts on the loopback interface: MQTT on 127.0.0.1:1883,
    /// WebSocket on 127.0.0.1:8000/mqtt, metrics and health on 127.0.0.1:8080, and the web console
    /// and REST API on 127.0.0.1:8888, or on a free port if that is taken. All add-on topics
    /// except $cluster-events are enabled.
    #[arg(long, value_name = "FILE", value_parser = PathBufValueParser::new().try_map(reloadable))]
    pub config: Option<PathBuf>,

    /// Directory for sessions, queued messages and the replication log
    ///
    /// It is created if it does not exist. Each node needs its own directory.
    #[arg(long, value_name = "DIR", default_value = "./data")]
    pub data: PathBuf,

    /// Log level, or a per-module filter
    ///
    /// The levels are error, warn, info, debug, trace and off. A filter is a comma-separated list
    /// of modules and levels, such as info,troupemq::cluster=debug.
    #[arg(long, value_name = "LEVEL", default_value = "info", value_parser = log_filter)]
    pub log: String,
}

#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Check a config.xml and print the effective settings
    ///
    /// Errors and warnings go to standard error, each with its file, line and element. The exit
    /// status is 0 if the file has no errors, even with warnings, and 2 otherwise. A node logs some
    /// errors and still starts: an unknown element in the MongoDB section, and conflicting Kafka
    /// properties. Placeholders such as ${NAME} take their values from the environment, as they do
    /// at startup.
    #[command(after_long_help = CHECK_EXAMPLES)]
    Check {
        /// The config.xml to check, or - for standard input
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
    /// Print the configuration reference as Markdown
    ///
    /// Lists the elements of config.xml and related files, the environment variables and the
    /// command line, each with its type, range, default and meaning. This is the manual's reference
    /// for this version, as one page.
    Reference,
    Import(import::ImportArgs),
}

#[derive(Debug, Clone, PartialEq, Eq, Subcommand)]
pub enum PasswordCommand {
    /// Print a password hash for credentials.xml
    ///
    /// Reads one line from standard input, and prompts for it on a terminal. The password itself is
    /// neither printed nor stored.
    #[command(after_long_help = HASH_EXAMPLES)]
    Hash(HashArgs),
}

#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub struct HashArgs {
    /// Print the value for <scram-sha-256>, for clients that authenticate with SCRAM-SHA-256
    #[arg(long)]
    pub scram_sha_256: bool,

    /// Print the value for <scram-sha-512>, for clients that authenticate with SCRAM-SHA-512
    #[arg(long, conflicts_with = "scram_sha_256")]
    pub scram_sha_512: bool,

    /// Hash iterations; higher values slow down cracking of a stolen file
    ///
    /// For a <password>, the broker repeats them at every login, and 10,000 take a few milliseconds
    /// of CPU time. With SCRAM the client does that work instead. SCRAM requires at least 4,096.
    #[arg(
        long,
        value_name = "NUMBER",
        default_value_t = ITERATIONS,
        value_parser = clap::value_parser!(u32).range(1..=10_000_000)
    )]
    pub iterations: u32,
}

/// HiveMQ's tool defaults to 100, which barely slows down cracking of a stolen file.
const ITERATIONS: u32 = 10_000;
/// RFC 7677 section 4.
const SCRAM_ITERATIONS_MIN: u32 = 4096;
/// Length of a password salt in alphanumeric characters, and of a SCRAM salt in bytes.
const SALT_LEN: usize = 32;
const SCRAM_SALT_LEN: usize = 16;

const HASH_EXAMPLES: &str = "\
Examples:
  troupemq password hash
      Prompt for a password and print its hash for <password>
  troupemq password hash < password.txt
  printf %s \"$PASSWORD\" | troupemq password hash --scram-sha-256

Put the output into extensions/hivemq-file-rbac-extension/conf/credentials.xml:
  <user><name>ann</name><password>PRINTED</password><roles><id>devices</id></roles></user>
  <user><name>bob</name><scram-sha-256>PRINTED</scram-sha-256><roles><id>devices</id></roles></user>

Exit status: 0 success, 1 failure, 2 usage error.";

const EXAMPLES: &str = "\
Examples:
  troupemq start
      Start a single local node with its data in ./data
  troupemq init secure --host mqtt.example.com
      Write a configuration with TLS and logins
  troupemq local
      Start three nodes on this machine
  troupemq local drill
      Kill a node under load, and report whether anything is missing
  troupemq config check config.xml
      Check a configuration file
  troupemq cluster status --data data-cluster/node1
      Show the cluster as the first node sees it
  troupemq bench pubsub --pairs 100 --qos 1
      Measure the message rate of the local broker

In place of a file, - means standard input or standard output.

Exit status: 0 success, 1 failure, 2 configuration or usage error.";

const START_EXAMPLES: &str = "\
Examples:
  troupemq start
  troupemq start --config /etc/troupemq/config.xml --data /var/lib/troupemq
  troupemq start --log debug
  troupemq start --log warn,troupemq::cluster=debug

`troupemq local` starts three nodes on this machine.";

const CHECK_EXAMPLES: &str = "\
Examples:
  troupemq config check config.xml
  NODE_ADDR=10.0.0.1 troupemq config check config.xml";

/// Parses the process arguments. For `--help`, `--version` or a usage error, prints a message and
/// exits. A usage error has exit status 2.
pub fn parse() -> Command {
    Command::from_arg_matches(&definition().get_matches())
        .unwrap_or_else(|error| error.format(&mut definition()).exit())
}

/// The definition of [`Cli`], with the grouped list of commands as its help.
fn definition() -> clap::Command {
    help::group_commands(Cli::command())
}

/// Checks a configuration file. Prints the effective settings to standard output, and errors and
/// warnings to standard error.
fn run_config_check(path: &Path) -> ExitCode {
    ExitCode::from(config_check(
        path,
        &config::process_env,
        &mut io::stdout(),
        &mut io::stderr(),
    ))
}

/// Returns the exit status.
fn config_check(
    path: &Path,
    env: &dyn Fn(&str) -> Option<String>,
    out: &mut impl Write,
    err: &mut impl Write,
) -> u8 {
    match sections::schema().load(path, env) {
        Ok(checked) => {
            write_diagnostics(err, &checked.loaded.warnings);
            write_line(out, checked.render().trim_end());
            if checked
                .loaded
                .warnings
                .iter()
                .any(|found| found.level == config::Level::Error)
            {
                EXIT_CONFIG
            } else {
                0
            }
        }
        Err(errors) => {
            write_diagnostics(err, &errors.warnings);
            write_diagnostics(err, &errors.errors);
            EXIT_CONFIG
        }
    }
}

/// Reads a password and prints its hash.
fn run_password_hash(arguments: &HashArgs) -> ExitCode {
    let mut input = io::stdin().lock();
    let hidden = if input.is_terminal() {
        _ = write!(io::stderr(), "Password: ");
        hide_typing()
    } else {
        None
    };
    let outcome = password_hash(arguments, &mut input);
    if let Some(before) = hidden {
        _ = termios::tcsetattr(io::stdin(), termios::OptionalActions::Now, &before);
        write_line(&mut io::stderr(), "");
    }
    match outcome {
        Ok(text) => {
            write_line(&mut io::stdout(), text);
            ExitCode::SUCCESS
        }
        Err(message) => {
            write_line(&mut io::stderr(), format_args!("troupemq: {message}"));
            ExitCode::FAILURE
        }
    }
}

/// Turns off terminal echo and returns the previous settings.
fn hide_typing() -> Option<termios::Termios> {
    let before = termios::tcgetattr(io::stdin()).ok()?;
    let mut hidden = before.clone();
    hidden.local_modes.remove(termios::LocalModes::ECHO);
    termios::tcsetattr(io::stdin(), termios::OptionalActions::Now, &hidden).ok()?;
    Some(before)
}

fn password_hash(arguments: &HashArgs, input: &mut impl Read) -> Result<String, String> {
    let mut line = Vec::new();
    let limit = u64::try_from(password::PASSWORD_LEN_MAX)
        .unwrap_or(u64::MAX)
        .saturating_add(2);
    let mut input = io::BufReader::new(input.take(limit));
    io::BufRead::read_until(&mut input, b'\n', &mut line)
        .map_err(|error| format!("cannot read the password: {error}"))?;
    let line = line.strip_suffix(b"\n").unwrap_or(&line);
    let password = line.strip_suffix(b"\r").unwrap_or(line);
    if password.is_empty() || password.len() > password::PASSWORD_LEN_MAX {
        return Err(format!(
            "the password must be 1 to {} bytes long",
            password::PASSWORD_LEN_MAX
        ));
    }
    let iterations = NonZeroU32::new(arguments.iterations).unwrap_or(NonZeroU32::MIN);
    if (arguments.scram_sha_256 || arguments.scram_sha_512)
        && arguments.iterations < SCRAM_ITERATIONS_MIN
    {
        return Err(format!(
            "SCRAM requires at least {SCRAM_ITERATIONS_MIN} iterations (RFC 7677); increase --iterations"
        ));
    }
    let mechanism = match (arguments.scram_sha_256, arguments.scram_sha_512) {
        (true, _) => Mechanism::Sha256,
        (_, true) => Mechanism::Sha512,
        _ => {
            use rand::RngExt;
            let salt: String = rand::rng()
                .sample_iter(rand::distr::Alphanumeric)
                .take(SALT_LEN)
                .map(char::from)
                .collect();
            return Ok(password::hash(password, &salt, iterations));
        }
    };
    if !password.iter().all(|byte| (0x20..0x7F).contains(byte)) {
        return Err("SCRAM passwords must be printable ASCII, because clients normalise other characters differently".to_owned());
    }
    let salt: [u8; SCRAM_SALT_LEN] = rand::random();
    Ok(password::scram_text(&password::scram_verifier(
        mechanism, password, &salt, iterations,
    )))
}

/// Prints the problems of an invalid configuration to standard error and returns the exit status.
pub fn report_config_errors(errors: &ConfigErrors) -> ExitCode {
    print_diagnostics(&errors.warnings);
    print_diagnostics(&errors.errors);
    ExitCode::from(EXIT_CONFIG)
}

/// Prints one line per diagnostic to standard error: `warning: FILE:LINE: <element/path>: message`.
pub(crate) fn print_diagnostics(diagnostics: &[Diagnostic]) {
    write_diagnostics(&mut io::stderr(), diagnostics);
}

fn write_diagnostics(to: &mut impl Write, diagnostics: &[Diagnostic]) {
    for diagnostic in diagnostics {
        write_line(to, format_args!("{}: {diagnostic}", diagnostic.level));
    }
}

/// Prints the version.
fn run_version() -> ExitCode {
    write_line(
        &mut io::stdout(),
        concat!("troupemq ", env!("CARGO_PKG_VERSION")),
    );
    ExitCode::SUCCESS
}

/// Writes a line and ignores errors, so that a closed pipe (as with `| head`) is not a failure.
fn write_line(to: &mut impl Write, line: impl Display) {
    _ = writeln!(to, "{line}");
}

fn reloadable(path: PathBuf) -> Result<PathBuf, &'static str> {
    if config::stdio::is_standard(&path) {
        return Err("a running node reads its configuration again, so name a file");
    }
    Ok(path)
}

/// Validates a log filter, so that a mistake is reported before anything starts.
fn log_filter(text: &str) -> Result<String, String> {
    const HINT: &str = "use a level such as info, or a filter such as info,troupemq::cluster=debug";
    // `EnvFilter` treats a bare word as a module name, so the typo `inof` would silence the log.
    let unknown = text.split(',').find(|part| {
        !part.contains('=')
            && (part.trim().is_empty() || part.trim().parse::<LevelFilter>().is_err())
    });
    if let Some(word) = unknown.filter(|_| !text.contains('[')) {
        return Err(format!("{:?} is not a log level; {HINT}", word.trim()));
    }
    EnvFilter::builder()
        .parse(text)
        .map_err(|error| format!("{error}; {HINT}"))?;
    Ok(text.to_owned())
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use clap::error::ErrorKind;

    use super::*;

    fn parse_args(args: &[&str]) -> Result<Command, clap::Error> {
        Cli::try_parse_from(["troupemq"].iter().chain(args)).map(|cli| cli.command)
    }

    #[test]
    fn definition_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn start_has_defaults_and_takes_options() {
        let start = |args: &[&str]| match parse_args(args).unwrap() {
            Command::Start(arguments) => arguments,
            other => panic!("{other:?}"),
        };
        let expected = |config: Option<&str>, data: &str, log: &str| StartArgs {
            config: config.map(PathBuf::from),
            data: data.into(),
            log: log.to_owned(),
        };
        assert_eq!(start(&["start"]), expected(None, "./data", "info"));
        let args = [
            "start",
            "--config",
            "c.xml",
            "--data",
            "d",
            "--log",
            "info,troupemq::cluster=debug",
        ];
        assert_eq!(
            start(&args),
            expected(Some("c.xml"), "d", "info,troupemq::cluster=debug")
        );
        assert_matches!(parse_args(&["version"]), Ok(Command::Version));
        assert_matches!(
            parse_args(&["config", "check", "c.xml"]),
            Ok(Command::Config(ConfigCommand::Check { file })) if file == Path::new("c.xml")
        );
    }

    #[test]
    fn mistakes_end_with_status_2() {
        let cases: [&[&str]; 16] = [
            &["role", "add", "r", "--topic", "#"],
            &["client", "list", "--tenant", "acme/"],
            &["queues", "--url", "u", "--data", "d"],
            &["health", "--url", "127.0.0.1:8080"],
            &["health", "--timeout", "0"],
            &["password"],
            &["password", "hash", "--iterations", "0"],
            &["password", "hash", "--scram-sha-256", "--scram-sha-512"],
            &["begin"],
            &["start", "--config"],
            &["start", "c.xml"],
            &["start", "--log", "loud"],
            &["start", "--log", ""],
            &["start", "--log", "troupemq=louder"],
            &["config"],
            &["config", "check"],
        ];
        for args in cases {
            assert_eq!(
                parse_args(args).unwrap_err().exit_code(),
                i32::from(EXIT_CONFIG),
                "{args:?}"
            );
        }
    }

    #[test]
    fn help_is_complete_and_has_examples() {
        let help = |args: &[&str]| {
            let error = parse_args(args).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::DisplayHelp, "{args:?}");
            error.to_string()
        };
        for (args, words) in [
            (
                &["--help"][..],
                &["start", "config", "version", "Examples:", "Exit status"][..],
            ),
            (
                &["start", "--help"],
                &[
                    "--config <FILE>",
                    "--data <DIR>",
                    "--log <LEVEL>",
                    "[default: ./data]",
                    "[default: info]",
                    "Examples:",
                ],
            ),
            (&["config", "--help"], &["check"]),
            (
                &["config", "check", "--help"],
                &["<FILE>", "exit status", "Examples:"],
            ),
            (
                &["health", "--help"],
                &[
                    "--url <URL>",
                    "--liveness",
                    "[default: http://127.0.0.1:8080]",
                    "Examples:",
                    "Exit status",
                ],
            ),
            (&["password", "--help"], &["hash"]),
            (
                &["password", "hash", "--help"],
                &[
                    "--scram-sha-256",
                    "--scram-sha-512",
                    "--iterations",
                    "[default: 10000]",
                    "Examples:",
                ],
            ),
        ] {
            let text = help(args);
            for word in words {
                assert!(text.contains(word), "{args:?}: no {word} in {text}");
            }
        }
    }

    #[test]
    fn a_printed_hash_matches_only_its_password() {
        let hash = |arguments: &[&str], input: &str| {
            let Command::Password(PasswordCommand::Hash(arguments)) =
                parse_args(&[&["password", "hash", "--iterations", "4096"], arguments].concat())
                    .unwrap()
            else {
                panic!()
            };
            password_hash(&arguments, &mut input.as_bytes())
        };
        let directory = tempfile::tempdir().unwrap();
        for (option, element) in [
            (None, "password"),
            (Some("--scram-sha-256"), "scram-sha-256"),
            (Some("--scram-sha-512"), "scram-sha-512"),
        ] {
            for input in ["secret", "secret\n", "secret\r\nmore"] {
                let text = hash(option.as_slice(), input).unwrap();
                assert_ne!(
                    hash(option.as_slice(), input).unwrap(),
                    text,
                    "another salt each time"
                );
                let xml = format!(
                    "<file-rbac><users><user><name>u</name><{element}>{text}</{element}><roles><id>r</id></roles></user></users>\
                     <roles><role><id>r</id><permissions><permission><topic>#</topic></permission></permissions></role></roles></file-rbac>"
                );
                let folder = directory.path().join("hivemq-file-rbac-extension");
                std::fs::create_dir_all(&folder).unwrap();
                std::fs::write(folder.join("credentials.xml"), xml).unwrap();
                let config = include_str!("../../config/default.xml").replace(
                    "</hivemq>",
                    "<security><authentication><file-rbac><folder>hivemq-file-rbac-extension</folder></file-rbac></authentication></security></hivemq>",
                );
                let file = directory.path().join("config.xml");
                std::fs::write(&file, config).unwrap();
                let loaded = sections::schema().load(&file, |_| None).unwrap().loaded;
                assert!(loaded.warnings.is_empty(), "{:?}", loaded.warnings);
                let rbac = loaded.settings.security.authentication.file_rbac.unwrap();
                let credentials = config::rbac::load(&rbac).unwrap().credentials;
                let user = &credentials.users["u"];
                if let Some(kept) = &user.password {
                    assert!(
                        password::verify(kept, b"secret") && !password::verify(kept, b"secret\n")
                    );
                }
                let scram = user
                    .scram_sha_256
                    .as_ref()
                    .map(|keys| (Mechanism::Sha256, keys));
                if let Some((mechanism, kept)) = scram.or(user
                    .scram_sha_512
                    .as_ref()
                    .map(|keys| (Mechanism::Sha512, keys)))
                {
                    let again = password::scram_verifier(
                        mechanism,
                        b"secret",
                        &kept.salt,
                        NonZeroU32::new(SCRAM_ITERATIONS_MIN).unwrap(),
                    );
                    assert_eq!(
                        (&again.stored_key, &again.server_key),
                        (&kept.stored_key, &kept.server_key)
                    );
                }
            }
        }
        assert!(hash(&[], "").is_err() && hash(&[], "\n").is_err());
        let few = parse_args(&[
            "password",
            "hash",
            "--scram-sha-256",
            "--iterations",
            "4095",
        ])
        .unwrap();
        let Command::Password(PasswordCommand::Hash(few)) = few else {
            panic!()
        };
        assert!(
            password_hash(&few, &mut &b"secret"[..]).is_err_and(|error| error.contains("4096"))
        );
        assert!(hash(&[], &"x".repeat(5000)).is_err());
        assert!(hash(&["--scram-sha-256"], "pässword").is_err());
        assert!(hash(&[], "pässword").is_ok());
    }

    #[test]
    fn the_exit_status_of_check_shows_whether_a_node_would_start() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("config.xml");
        let check = |file: &Path| {
            let mut out = Vec::new();
            let mut err = Vec::new();
            let status = config_check(file, &config::process_env, &mut out, &mut err);
            (
                status,
                String::from_utf8(out).unwrap(),
                String::from_utf8(err).unwrap(),
            )
        };
        let (status, out, err) = check(&file);
        assert_eq!((status, out.as_str()), (2, ""));
        assert!(
            err.starts_with("error: ") && err.contains("config.xml: cannot be read: "),
            "{err}"
        );

        std::fs::write(&file, "<hivemq>\n<x/></hivemq>").unwrap();
        let (status, out, err) = check(&file);
        assert_eq!((status, out.as_str()), (2, ""));
        assert!(
            err.starts_with("warning: ")
                && err.contains("config.xml:2: <x>: ")
                && err.contains("\nerror: "),
            "{err}"
        );

        std::fs::write(&file, include_str!("../../config/default.xml")).unwrap();
        let (status, out, err) = check(&file);
        assert_eq!((status, err.as_str()), (0, ""));
        assert!(out.contains("MQTT over TCP on 127.0.0.1:1883"), "{out}");
    }
}
