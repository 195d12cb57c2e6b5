//! `lab analyze`. Reports are written while the file is read, so memory does not grow with it.

use std::collections::BTreeMap;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use troupemq_config::stdio;

use super::say;
use crate::analyze::{Summary, analyze};
use crate::capture::{KeyLog, skipped};
use crate::diagnosis::{Connection, Report, Sink, TimelineLimit};
use crate::event::{Event, Kind};
use crate::text::{clock, counted};

/// So many finished reports wait, so that a small file is listed in the order of the connections'
/// starts.
const SORTED_REPORTS_MAX: usize = 256;

#[derive(Debug, Clone, clap::Args)]
pub(super) struct AnalyzeArgs {
    /// A pcap or pcapng file or a proxy recording, optionally gzip-compressed; - reads standard
    /// input
    file: PathBuf,
    /// Print JSON
    #[arg(long)]
    json: bool,
    /// List every MQTT packet instead of the connections; with --json, one object per line
    #[arg(long)]
    packets: bool,
    /// Read only connections to this broker port; can be repeated [default: any port]
    #[arg(long, value_name = "PORT")]
    port: Vec<u16>,
    /// Decrypt TLS with the secrets in this file, as SSLKEYLOGFILE makes clients write it
    #[arg(long, value_name = "FILE")]
    key_log: Option<PathBuf>,
    /// Report only this client ID
    #[arg(long, value_name = "ID", conflicts_with = "packets")]
    client_id: Option<String>,
    /// Events to keep per connection, or `all`
    #[arg(long, value_name = "COUNT", default_value = "200", value_parser = timeline_len)]
    timeline: usize,
    /// Stop when more connections than this are open at once, because each takes memory
    #[arg(long, value_name = "COUNT", default_value_t = 100_000)]
    max_connections: usize,
}

fn timeline_len(text: &str) -> Result<usize, &'static str> {
    if text == "all" {
        Ok(usize::MAX)
    } else {
        text.parse().map_err(|_| "expected a number or `all`")
    }
}

pub(super) fn run(args: &AnalyzeArgs) -> Result<ExitCode, String> {
    let name = args.file.display();
    if args.file.is_dir() {
        return Err(format!(
            "{name} is a directory; name one capture or recording"
        ));
    }
    let keys = args
        .key_log
        .as_deref()
        .map(read_key_log)
        .transpose()?
        .unwrap_or_default();
    let source = stdio::open(&args.file).map_err(|error| format!("cannot open {name}: {error}"))?;
    let mut output = Output {
        args,
        out: BufWriter::new(io::stdout().lock()),
        waiting: BTreeMap::new(),
        written: 0,
        failure: None,
    };
    let summary = analyze(
        source,
        &args.port,
        &keys,
        TimelineLimit {
            events_max: if args.packets { 0 } else { args.timeline },
        },
        &mut output,
    );
    match output.finish(&summary) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            return Err(format!("cannot write the report: {error}"));
        }
        _ => summary
            .warnings
            .iter()
            .for_each(|warning| say(&format!("warning: {warning}"))),
    }
    let decompressed = if summary.gzip { " (decompressed)" } else { "" };
    let partial = if summary.records > 0 {
        ". The report covers everything before this offset."
    } else {
        ""
    };
    summary.error.map_or(Ok(ExitCode::SUCCESS), |damage| {
        Err(format!("{name}{decompressed}: {damage}{partial}"))
    })
}

fn read_key_log(path: &Path) -> Result<KeyLog, String> {
    let name = path.display();
    let keys = KeyLog::default();
    let file = stdio::open(path).map_err(|error| format!("cannot open {name}: {error}"))?;
    keys.read(file)
        .map_err(|damage| format!("{name}: {damage}"))?;
    if keys.is_empty() {
        return Err(format!(
            "{name} holds no TLS secrets; a key log has lines that start with CLIENT_RANDOM or CLIENT_TRAFFIC_SECRET_0"
        ));
    }
    Ok(keys)
}

struct Output<'a> {
    args: &'a AnalyzeArgs,
    out: BufWriter<io::StdoutLock<'static>>,
    waiting: BTreeMap<u64, Report>,
    written: u64,
    failure: Option<io::Error>,
}

impl Output<'_> {
    fn write_report(&mut self, report: &Report) -> io::Result<()> {
        self.written += 1;
        if !self.args.json {
            return writeln!(self.out, "{report}");
        }
        self.out.write_all(if self.written == 1 {
            b"{\"connections\":[\n"
        } else {
            b",\n"
        })?;
        self.out.write_all(crate::text::json(report)?.as_bytes())
    }

    fn write_packet(&mut self, connection: u64, event: &Event) -> io::Result<()> {
        if self.args.json {
            return writeln!(
                self.out,
                "{}",
                crate::text::json(&crate::recording::Record {
                    connection,
                    event: event.clone()
                })?
            );
        }
        let frame = event
            .frame
            .map(|frame| frame.to_string())
            .unwrap_or_default();
        writeln!(
            self.out,
            "{frame:>7} {} #{connection:<3} {event}",
            clock(event.time_us)
        )
    }

    fn finish(mut self, summary: &Summary) -> io::Result<()> {
        self.failure.take().map_or(Ok(()), Err)?;
        while let Some((_, report)) = self.waiting.pop_first() {
            self.write_report(&report)?;
        }
        if self.args.json && !self.args.packets {
            let start = if self.written == 0 {
                "{\"connections\":["
            } else {
                ""
            };
            // The summary's fields continue the object that holds the connections.
            writeln!(
                self.out,
                "{start}\n],{}",
                &serde_json::to_string(summary)?[1..]
            )?;
        } else if let Some(format) = summary.format.filter(|_| !self.args.packets) {
            let connections = counted(self.written, "connection");
            let records = counted(summary.records, "record");
            let others = counted(summary.other_tcp_connections, "other TCP connection");
            writeln!(
                self.out,
                "{connections} in {records} ({format}); {others}. Times are UTC."
            )?;
            if !summary.skipped_frames.is_empty() {
                writeln!(
                    self.out,
                    "Skipped {}.",
                    skipped::list(&summary.skipped_frames)
                )?;
            }
        }
        self.out.flush()
    }
}

impl Sink for Output<'_> {
    fn event(&mut self, connection: &Connection, event: &Event) {
        if self.args.packets
            && self.failure.is_none()
            && matches!(
                event.kind,
                Kind::Packet(_) | Kind::Injected(_) | Kind::Dropped(_)
            )
        {
            self.failure = self.write_packet(connection.number(), event).err();
        }
    }

    fn report(&mut self, report: Report) {
        if self.args.packets
            || self.args.client_id.is_some() && self.args.client_id != report.client_id
        {
            return;
        }
        // Two runs in one recording repeat connection numbers.
        let replaced = self.waiting.insert(report.connection, report);
        let due = replaced.or_else(|| {
            Some(
                (self.waiting.len() > SORTED_REPORTS_MAX)
                    .then(|| self.waiting.pop_first())??
                    .1,
            )
        });
        if let Some(report) = due.filter(|_| self.failure.is_none()) {
            self.failure = self.write_report(&report).err();
        }
    }

    fn connections_max(&self) -> usize {
        self.args.max_connections
    }

    fn is_closed(&self) -> bool {
        self.failure.is_some()
    }
}
