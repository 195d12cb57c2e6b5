//! `troupemq config import`: converts a Mosquitto configuration.
//!
//! `source` reads the lines and groups them by scope. Each converter takes the lines that it
//! carries over, and `leftover` reports the rest, so no line is dropped silently. `differences`
//! names what clients still see differently.

mod access;
mod bridges;
mod differences;
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) mod fuzz;
mod leftover;
mod limits;
mod listeners;
mod mount_point;
mod output;
mod plugins;
mod proxy;
mod source;
mod xml;

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Args;

use super::{EXIT_CONFIG, print_diagnostics, sections, write_line};
use crate::config::{self, Diagnostic, Level};
use output::Output;
use source::Source;
use xml::Xml;

const CONFIG_FILE: &str = "conf/config.xml";

/// Convert a mosquitto.conf
///
/// Writes config.xml, copies of the password and ACL files, and the bridges into a new folder.
/// Lists each line that is not carried over on standard error. The exit status is 0 if a node would
/// start with the result, and 2 otherwise, for example if a line restricts access and has no
/// equivalent.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
pub struct ImportArgs {
    /// The mosquitto.conf to convert
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    /// The folder to write to
    #[arg(long, short, value_name = "DIR", default_value = "troupemq-config")]
    pub output: PathBuf,
    /// Replace the files of an earlier import
    #[arg(long)]
    pub force: bool,
}

const EXAMPLES: &str = "\
Examples:
  troupemq config import /etc/mosquitto/mosquitto.conf
  troupemq start --config troupemq-config/conf/config.xml";

pub(crate) fn run(arguments: &ImportArgs) -> ExitCode {
    let mut output = Output::default();
    let source = Source::read(&arguments.file, &mut output);
    if !output.has_errors() {
        convert(&arguments.file, source, &mut output);
    }
    print_diagnostics(&output.diagnostics());
    if output.has_errors() {
        write_line(&mut io::stderr(), "Nothing was written.");
        return ExitCode::from(EXIT_CONFIG);
    }
    match output.write(&arguments.output, arguments.force) {
        Ok(paths) => paths.iter().for_each(|path| {
            write_line(&mut io::stdout(), format_args!("Wrote {}", path.display()))
        }),
        Err(error) => {
            print_diagnostics(&[Diagnostic::new(
                Level::Error,
                arguments.output.display().to_string(),
                0,
                &error.to_string(),
            )]);
            return ExitCode::from(EXIT_CONFIG);
        }
    }
    check(&arguments.output.join(CONFIG_FILE))
}

fn convert(file: &Path, mut source: Source, output: &mut Output) {
    let with_control_character = std::mem::take(&mut source.with_control_character);
    differences::report(file, &source, output);
    let listeners = listeners::convert(&mut source, output);
    // A config.xml without listeners would open port 1883 on all interfaces.
    if listeners.is_empty() && !output.has_errors() {
        let message = "no listener can be carried over; add one for TCP or WebSocket";
        output.report(Diagnostic::new(
            Level::Error,
            file.display().to_string(),
            0,
            message,
        ));
    }
    let mut root = Xml::new("hivemq");
    root.push(Xml::with(
        "listeners",
        listeners
            .iter()
            .flat_map(|listener| &listener.sockets)
            .map(|(_, xml)| xml.clone()),
    ));
    // Before the limits, which remove `max_queued_messages`.
    bridges::convert(&mut source, output);
    limits::convert(&mut source, &listeners, &mut root, output);
    let policies = access::convert(&mut source, &listeners, &mut root, output);
    leftover::report(source, output);
    let blockers = output
        .blockers()
        .iter()
        .map(|text| Xml::text("not-imported", text));
    root.push(Xml::with(
        "mosquitto-access",
        policies.into_iter().chain(blockers),
    ));
    output.add_xml(CONFIG_FILE, &root);
    output.refuse_control_characters(file, &with_control_character);
}

/// Loads the result as `troupemq start` would.
fn check(file: &Path) -> ExitCode {
    match sections::schema().load(file, config::process_env) {
        Ok(config) => {
            print_diagnostics(&config.loaded.warnings);
            write_line(
                &mut io::stdout(),
                "Sessions and retained messages are not imported. To copy the retained messages, see docs/migrating.md.",
            );
            write_line(
                &mut io::stdout(),
                format_args!("Start with: troupemq start --config {}", file.display()),
            );
            ExitCode::SUCCESS
        }
        Err(errors) => super::report_config_errors(&errors),
    }
}
