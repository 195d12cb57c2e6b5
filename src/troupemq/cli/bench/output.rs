//! Prints results, and writes them as JSON and HTML.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::Args;

use super::{EXIT_CONFIG, EXIT_FAULT, write_line};
use crate::config::stdio;
use crate::load::{self, Failure, RunResult};

// The options of all scenarios that name the run, its page and its password file.
#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub(super) struct OutputArgs {
    /// Write the result as one HTML page with charts to a file, or to standard output with -
    #[arg(long, value_name = "FILE", help_heading = "Tool")]
    pub(super) html: Option<PathBuf>,

    /// Name of the run in the result, such as the broker and its version
    #[arg(long, value_name = "TEXT", help_heading = "Tool")]
    pub(super) label: Option<String>,

    /// File that contains the password for all clients
    #[arg(
        long,
        value_name = "FILE",
        conflicts_with = "password",
        help_heading = "Connection"
    )]
    pub(super) password_file: Option<PathBuf>,
}

/// The open destinations of `--json` and `--html`.
pub(super) struct Outputs {
    json: Option<Destination>,
    html: Option<Destination>,
}

enum Destination {
    StandardOutput,
    File(File),
}

impl Outputs {
    pub(super) fn open(json: Option<&Path>, html: Option<&Path>) -> Result<Self, Failure> {
        check_page_path(html, json)?;
        Ok(Self {
            html: html.map(Destination::open).transpose()?,
            json: json.map(Destination::open).transpose()?,
        })
    }

    /// Prints the table and writes the files. A failure of one file does not prevent the other.
    pub(super) fn write(
        self,
        runs: &[RunResult],
        out: &mut impl Write,
        err: &mut impl Write,
    ) -> Result<(), Failure> {
        let table = load::text_report(runs);
        let uses_out = self
            .json
            .iter()
            .chain(&self.html)
            .any(|to| matches!(to, Destination::StandardOutput));
        _ = if uses_out {
            write!(err, "{table}")
        } else {
            write!(out, "{table}")
        };
        let json = self
            .json
            .zip(runs.first())
            .map(|(to, run)| to.write("write the JSON", &format!("{:#}", run.json()), out));
        let html = self
            .html
            .map(|to| to.write("write the HTML page", &load::html_report(runs), out));
        json.into_iter().chain(html).collect()
    }
}

impl Destination {
    fn open(path: &Path) -> Result<Self, Failure> {
        if stdio::is_standard(path) {
            return Ok(Self::StandardOutput);
        }
        let failed =
            |error: io::Error| Failure::Plan(format!("cannot write {}: {error}", path.display()));
        Ok(Self::File(File::create(path).map_err(failed)?))
    }

    fn write(self, what: &'static str, text: &str, out: &mut impl Write) -> Result<(), Failure> {
        match self {
            Self::StandardOutput => writeln!(out, "{text}").or_else(|error| {
                // `| head` is no failure.
                if error.kind() == io::ErrorKind::BrokenPipe {
                    Ok(())
                } else {
                    Err(error)
                }
            }),
            Self::File(mut file) => writeln!(file, "{text}"),
        }
        .map_err(|error| Failure::Local {
            what,
            reason: error.to_string(),
        })
    }
}

/// Refuses a page that would replace a result file, as in `report --html *.json`.
pub(super) fn check_page_path(page: Option<&Path>, result: Option<&Path>) -> Result<(), Failure> {
    let Some(page) = page else { return Ok(()) };
    if stdio::is_standard(page) && result.is_some_and(stdio::is_standard) {
        return Err(Failure::Plan(
            "only one of --html and --json can use standard output; give the other its own file"
                .into(),
        ));
    }
    let resolve = |path: &Path| {
        fs::canonicalize(path)
            .or_else(|_| std::path::absolute(path))
            .unwrap_or_default()
    };
    if page
        .extension()
        .is_some_and(|extension| extension == "json")
        || result.map(resolve) == Some(resolve(page))
    {
        let page = page.display();
        return Err(Failure::Plan(format!(
            "--html {page} names a JSON result; give the page its own file, such as result.html"
        )));
    }
    Ok(())
}

/// Prints the failure and returns its exit status.
pub(super) fn fail(failure: &Failure, err: &mut impl Write) -> u8 {
    write_line(err, format_args!("troupemq: {failure}"));
    if matches!(failure, Failure::Plan(_)) {
        EXIT_CONFIG
    } else {
        EXIT_FAULT
    }
}
