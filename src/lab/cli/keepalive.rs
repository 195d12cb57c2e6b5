//! `lab keepalive`.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use troupemq_config::stdio;

use super::connection::ConnectionArgs;
use super::say;
use crate::experiment::{self, Setup, html};

#[derive(Debug, Clone, clap::Args)]
pub(super) struct KeepaliveArgs {
    /// Where to write the JSON; without FILE, or with -, it replaces the table on standard output
    #[arg(
        long,
        value_name = "FILE",
        default_value = "keepalive-report.json",
        num_args = 0..=1,
        default_missing_value = "-"
    )]
    json: PathBuf,
    /// Where to write the HTML report; with -, it replaces the table on standard output
    #[arg(long, value_name = "FILE", default_value = "keepalive-report.html")]
    html: PathBuf,
    /// Do not print progress
    #[arg(long, short)]
    quiet: bool,
    #[command(flatten)]
    connection: ConnectionArgs,
}

pub(super) async fn run(args: &KeepaliveArgs) -> Result<ExitCode, String> {
    let client = args.connection.options()?;
    if client.keep_alive == 0 {
        return Err("--keep-alive must be at least 1; the probes cover 0".to_owned());
    }
    let printed = [&args.json, &args.html].map(|path| stdio::is_standard(path));
    if printed == [true; 2] {
        return Err("only one of --json and --html can be -; name a file for the other".to_owned());
    }
    for path in [&args.json, &args.html] {
        if path.is_dir()
            || path
                .parent()
                .is_some_and(|folder| folder != Path::new("") && !folder.is_dir())
        {
            return Err(format!(
                "cannot write {}: name a file in an existing directory",
                path.display()
            ));
        }
    }
    let dialer = args.connection.tls.dialer(&args.connection.broker)?;
    let outcome = experiment::run(&Setup {
        dialer,
        client,
        quiet: args.quiet,
        start_us: crate::clock::now(),
    })
    .await?;
    let json = serde_json::to_string_pretty(&outcome).map_err(|error| error.to_string())? + "\n";
    if printed == [false; 2] {
        let _ = io::stdout().write_all(outcome.text().as_bytes());
    }
    for (path, content) in [(&args.json, json), (&args.html, html::render(&outcome))] {
        match stdio::create(path).and_then(|mut file| file.write_all(content.as_bytes())) {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
                return Err(format!("cannot write {}: {error}", path.display()));
            }
            _ => {}
        }
        if !args.quiet && !stdio::is_standard(path) {
            say(&format!("wrote {}", path.display()));
        }
    }
    Ok(if outcome.passed {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}
