//! `troupemq undelivered`, `audit`, `log-level` and `diagnostics`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use reqwest::Method;
use serde_json::json;

use super::Error;
use super::api::{CommonArgs, LONG, parse, segment};
use super::download::{self, Download};
use super::output::{self, or_dash, time};
use troupemq_admin::rest::model::{AuditItem, DiagnosticArchive, LogLevel};
use troupemq_http::console::model::{UndeliveredKind, UndeliveredReason};

const ARCHIVES: &str = "management/diagnostic-archives";
const LOG_LEVEL: &str = "management/log-level";

#[derive(Debug, Args)]
pub struct UndeliveredArgs {
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Debug, Args)]
pub struct AuditArgs {
    /// The number of entries, newest first; at most 2500
    #[arg(
        long,
        value_name = "NUMBER",
        default_value_t = 100,
        value_parser = clap::value_parser!(u16).range(1..=2500)
    )]
    limit: u16,
    /// Say what each user did, as the console does, instead of showing the request
    #[arg(long)]
    sentences: bool,
    /// Leave out successful logins and logouts, and reads of the audit log
    #[arg(long)]
    no_logins: bool,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Debug, Args)]
#[command(after_long_help = LOG_LEVEL_EXAMPLES)]
pub struct LogLevelArgs {
    /// The new level or per-module filter, as for `start --log`; it lasts until the node restarts
    #[arg(value_name = "LEVEL")]
    level: Option<String>,
    /// Change only this node
    #[arg(long, value_name = "NODE", requires = "level")]
    node: Option<String>,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Debug, Args)]
#[command(after_long_help = DIAGNOSTICS_EXAMPLES)]
pub struct DiagnosticsArgs {
    #[command(flatten)]
    common: CommonArgs,

    #[command(subcommand)]
    command: DiagnosticsCommand,
}

#[derive(Debug, Subcommand)]
enum DiagnosticsCommand {
    /// Collect the status, metrics, settings and recent logs of all nodes, without secrets
    Create {
        /// Also download the zip file to this new file, or to standard output with -
        #[arg(short, long, value_name = "FILE")]
        output: Option<PathBuf>,
    },
    /// List the archives that the nodes hold
    List,
    /// Download an archive
    Download {
        /// The archive's id
        #[arg(value_name = "ID")]
        id: String,
        /// The new file, or - for standard output
        #[arg(short, long, value_name = "FILE")]
        output: PathBuf,
    },
}

const LOG_LEVEL_EXAMPLES: &str = "\
Examples:
  troupemq log-level
  troupemq log-level info,troupemq::cluster=debug --node node2

Exit status: 0 success, 1 refused or no response, 2 usage error.";

const DIAGNOSTICS_EXAMPLES: &str = "\
Examples:
  troupemq diagnostics create --output diagnostics.zip

Exit status: 0 success, 1 refused or no response, 2 usage error.";

pub(super) fn undelivered(arguments: &UndeliveredArgs) -> Result<(), Error> {
    let (api, json) = arguments.common.connect()?;
    let row = |it: UndeliveredReason| {
        let kind = match it.kind {
            UndeliveredKind::Dropped => "dropped",
            UndeliveredKind::Expired => "expired",
            UndeliveredKind::Dead => "dead",
        };
        [
            kind.to_owned(),
            it.reason,
            it.count.to_string(),
            time(it.last_at),
            or_dash(
                it.examples
                    .first()
                    .map(|last| &last.topic)
                    .filter(|topic| !topic.is_empty()),
            ),
        ]
    };
    let titles = ["KIND", "REASON", ">COUNT", "LAST", "LAST TOPIC"];
    output::print_list(
        json,
        &api.list("mqtt/undelivered", &[], None)?,
        titles,
        row,
        "no undelivered messages",
    )
}

pub(super) fn audit(arguments: &AuditArgs) -> Result<(), Error> {
    let (api, json) = arguments.common.connect()?;
    let found = api.list(
        "management/audit-log",
        &[
            ("limit", arguments.limit.to_string()),
            ("logins", (!arguments.no_logins).to_string()),
        ],
        Some(arguments.limit.into()),
    )?;
    let row = |item: AuditItem| {
        let it = item.entry;
        let text = if arguments.sentences {
            item.action.concat()
        } else {
            format!(
                "{} {} {}",
                it.method,
                it.path,
                it.detail.unwrap_or_default()
            )
        };
        [
            time(it.time),
            it.node,
            it.user,
            or_dash(it.address),
            or_dash(it.status),
            text,
        ]
    };
    let title = if arguments.sentences {
        "ACTION"
    } else {
        "REQUEST"
    };
    output::print_list(
        json,
        &found,
        ["TIME", "NODE", "USER", "ADDRESS", "STATUS", title],
        row,
        "no entries",
    )
}

pub(super) fn log_level(
    LogLevelArgs {
        level,
        node,
        common,
    }: &LogLevelArgs,
) -> Result<(), Error> {
    let (api, json) = common.connect()?;
    let found = match level {
        Some(level) => api.json(
            api.request(Method::PUT, LOG_LEVEL)
                .json(&json!({ "level": level, "node": node })),
        )?,
        None => api.list(LOG_LEVEL, &[], None)?,
    };
    let printed = output::print_list(
        json,
        &found,
        ["NODE", "LEVEL"],
        |it: LogLevel| [it.node, it.level],
        "no nodes",
    );
    match found.get("missingNodes").filter(|_| level.is_some()) {
        Some(nodes) => Err(Error::Failed(format!(
            "these nodes did not answer, and may keep their level: {nodes}"
        ))),
        None => printed,
    }
}

pub(super) fn diagnostics(arguments: &DiagnosticsArgs) -> Result<(), Error> {
    let (api, json) = arguments.common.connect()?;
    let file_of =
        |id: &str| segment(id).map(|id| format!("management/files/diagnostic-archives/{id}"));
    match &arguments.command {
        DiagnosticsCommand::Create { output: path } => {
            let download = path.as_deref().map(Download::prepare).transpose()?;
            let answer = api.json(api.request(Method::POST, ARCHIVES).timeout(LONG))?;
            let DiagnosticArchive {
                id,
                node,
                bytes,
                missing_nodes,
                ..
            } = parse(&answer["diagnosticArchive"])?;
            for missing in missing_nodes {
                crate::cli::write_line(
                    &mut std::io::stderr(),
                    format_args!(
                        "troupemq: node {missing:?} did not answer, so its files are missing"
                    ),
                );
            }
            if let Some(download) = download {
                download.run(&api, &file_of(&id)?)?;
            }
            let saved = path
                .as_deref()
                .map(|path| format!("\n{}", download::saved(path)))
                .unwrap_or_default();
            let size = output::bytes(bytes);
            let text = format!("created archive {id} on {node} ({size}){saved}");
            download::report(path.as_deref(), json, &answer, text)
        }
        DiagnosticsCommand::List => {
            let row = |it: DiagnosticArchive| {
                [it.id, time(it.created_at), it.node, output::bytes(it.bytes)]
            };
            output::print_list(
                json,
                &api.list(ARCHIVES, &[], None)?,
                ["ARCHIVE", "CREATED", "NODE", ">SIZE"],
                row,
                "no archives",
            )
        }
        DiagnosticsCommand::Download { id, output } => {
            Download::prepare(output)?.save(&api, &file_of(id)?, json)
        }
    }
}
