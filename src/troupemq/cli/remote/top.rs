//! `troupemq top`: the cluster's state, redrawn until Ctrl-C.

use std::io::{self, IsTerminal};
use std::time::Duration;

use clap::Args;
use indicatif::BinaryBytes;
use reqwest::Method;
use rustix::termios;
use serde_json::Value;

use super::Error;
use super::api::{Api, ApiArgs, parse};
use super::output::{self, duration, or_dash, table, time, visible};
use troupemq_admin::rest::model::{MemoryReport, Timestamp, escape_json};
use troupemq_http::console::model::{
    Attention, ConnectRates, FailoverCause, FailoverStart, Health, NodeState, Overview,
    OverviewNode, Reading, TimelineEntry,
};

/// The timeline's resolution.
const RESOLUTION_MS: u64 = 50;
/// A node that is frozen must not leave its last update on the screen for long.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(5);
const UNKNOWN: &str = "unknown";
/// The failovers that are still shown after a rolling restart, which adds one for each node.
const EARLIER_FAILOVERS: usize = 3;
/// The most that the API returns.
const FAILOVERS_MAX: usize = 100;

#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES)]
pub struct TopArgs {
    /// Seconds between updates
    #[arg(
        long,
        value_name = "SECONDS",
        default_value_t = 1,
        value_parser = clap::value_parser!(u16).range(1..=3600)
    )]
    interval: u16,
    /// Exit after this many updates
    #[arg(
        short = 'n',
        long,
        value_name = "NUMBER",
        value_parser = clap::value_parser!(u64).range(1..)
    )]
    count: Option<u64>,
    /// Print one update and exit
    #[arg(long, conflicts_with = "count")]
    once: bool,
    /// Print each update as one line of JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    api: ApiArgs,
}

const EXAMPLES: &str = "\
Examples:
  troupemq top --url http://127.0.0.1:8889
  troupemq top --once --json | jq .health

A terminal is redrawn; a pipe gets one update after another. If the node stops answering, the command keeps trying, unless \
--count is set.

Exit status: 0 success, 1 refused or no response, 2 usage error.";

pub(super) fn run(arguments: &TopArgs) -> Result<(), Error> {
    let api = Api::connect(&arguments.api)?;
    let count = arguments.count.or_else(|| arguments.once.then_some(1));
    let redraws = io::stdout().is_terminal() && !arguments.json && count != Some(1);
    for update in 0..count.unwrap_or(u64::MAX) {
        if update > 0 {
            #[expect(clippy::disallowed_methods, reason = "the user sets the interval")]
            std::thread::sleep(Duration::from_secs(arguments.interval.into()));
        }
        let keeps_trying = update > 0 && count.is_none();
        let text = match read(&api, keeps_trying.then_some(UPDATE_TIMEOUT)) {
            Ok(state) if arguments.json => escape_json(&state.to_string()),
            Ok(state) => {
                let failovers: Vec<TimelineEntry> = parse(&state["failovers"])?;
                frame(api.base(), &parse(&state)?, &failovers)
            }
            Err(error @ (Error::Unreachable(_) | Error::Refused { status: 503, .. }))
                if keeps_trying =>
            {
                if arguments.json {
                    serde_json::json!({ "error": error.to_string() }).to_string()
                } else {
                    format!("{error}\n")
                }
            }
            Err(error) => return Err(error),
        };
        if redraws {
            output::write(redrawn(&text).as_bytes())
        } else {
            output::line(&text)
        }?;
    }
    Ok(())
}

/// The overview, with the last failovers.
fn read(api: &Api, timeout: Option<Duration>) -> Result<Value, Error> {
    let get = |path: &str| match timeout {
        Some(timeout) => api.json(api.request(Method::GET, path).timeout(timeout)),
        None => api.get(path),
    };
    let mut state = get("management/overview")?;
    let nodes = state["nodes"].as_array().map_or(0, Vec::len);
    let limit = (EARLIER_FAILOVERS + nodes).min(FAILOVERS_MAX);
    if let Some(fields) = state.as_object_mut() {
        fields.insert(
            "failovers".to_owned(),
            get(&format!("management/failovers?limit={limit}"))?["items"].clone(),
        );
    }
    Ok(state)
}

/// Overwrites the screen line by line, which does not flicker.
fn redrawn(text: &str) -> String {
    let size = termios::tcgetwinsize(io::stdout())
        .ok()
        .filter(|size| size.ws_row > 1 && size.ws_col > 1);
    let (rows, columns) = size.map_or((usize::MAX, usize::MAX), |size| {
        (usize::from(size.ws_row), usize::from(size.ws_col))
    });
    let lines = fitted(text, columns - 1).into_iter().take(rows - 1);
    format!(
        "\x1b[H{}\x1b[J",
        lines.map(|line| line + "\x1b[K\n").collect::<String>()
    )
}

/// Wraps the first paragraph, whose sentences end with advice, and cuts the tables below it.
fn fitted(text: &str, width: usize) -> Vec<String> {
    let mut lines = Vec::new();
    for sentence in text.lines().take_while(|line| !line.is_empty()) {
        let mut line = String::new();
        for word in sentence.split_inclusive(' ') {
            if !line.is_empty() && line.chars().count() + word.trim_end().chars().count() > width {
                lines.push(std::mem::take(&mut line));
            }
            line.push_str(word);
        }
        lines.push(line);
    }
    let tables = text.lines().skip_while(|line| !line.is_empty());
    lines
        .iter()
        .map(|line| line.trim_end())
        .chain(tables)
        .map(|line| line.chars().take(width).collect())
        .collect()
}

fn frame(url: &str, overview: &Overview, failovers: &[TimelineEntry]) -> String {
    let head = heading(url, overview);
    let titles = [
        "NODE",
        "STATE",
        ">CLIENTS",
        ">IN/S",
        ">OUT/S",
        ">MEMORY",
        ">DISK FREE",
        ">UPTIME",
        "LEADS",
    ];
    let rows = overview
        .nodes
        .iter()
        .map(|node| node_row(node, overview.memory.get(&node.name)));
    let nodes = table(titles, rows, "no nodes");
    let titles = [
        "FAILOVER",
        "NODE",
        "CAUSE",
        ">LEADERS",
        ">CLIENTS BACK",
        ">NODE BACK",
        ">MISSING",
        ">DROPPED",
    ];
    let notes: String = failovers
        .iter()
        .flat_map(failover_notes)
        .map(|note| visible(&note) + "\n")
        .collect();
    format!(
        "{head}\n\n{nodes}\n\n{}\n{notes}",
        table(titles, failovers.iter().map(failover_row), "no failovers")
    )
}

/// The lines below the table that explain the start and the losses of a failover.
fn failover_notes(entry: &TimelineEntry) -> impl Iterator<Item = String> {
    let start = entry.start.map(|start| {
        String::from(match start {
            FailoverStart::Estimated => "the start is an estimate, so the times are upper bounds",
            FailoverStart::MajorityLost => "the node kept running, but reached no majority",
        })
    });
    let reasons = entry.dropped_by_reason.iter();
    let reasons: Vec<String> = reasons
        .map(|(reason, count)| format!("{count} {reason}"))
        .collect();
    let dropped = (!reasons.is_empty())
        .then(|| format!("the whole cluster meanwhile dropped {}", reasons.join(", ")));
    let ended = entry
        .sessions_ended
        .filter(|count| *count > 0)
        .map(|count| {
            let sessions = if count == 1 { "session" } else { "sessions" };
            format!(
                "{count} clean {sessions} ended; DROPPED omits what they had in flight or missed while away"
            )
        });
    let missing = entry
        .id
        .filter(|_| entry.clients_missing > Some(0))
        .map(|id| format!("`troupemq client missing --failover {id}` lists the missing clients"));
    let name = format!(
        "{} {}",
        time(entry.failover.started_at),
        entry.failover.node
    );
    [start, dropped, ended, missing]
        .into_iter()
        .flatten()
        .map(move |note| format!("{name}: {note}"))
}

/// The lines above the tables: health, warnings and totals.
fn heading(url: &str, overview: &Overview) -> String {
    let Overview {
        attention,
        missing_nodes,
        node,
        summary,
        totals,
        per_second,
        ..
    } = overview;
    let health = match overview.health {
        Health::Healthy if !attention.is_empty() => "NEEDS ATTENTION",
        Health::Healthy => "HEALTHY",
        Health::Degraded => "DEGRADED",
        Health::Down => "DOWN",
    };
    let is_healthy = matches!(overview.health, Health::Healthy);
    let summary = attention
        .first()
        .filter(|_| is_healthy)
        .map_or(summary, |first| &first.message);
    let mut lines = vec![
        format!("{node} at {url}, {}", time(Timestamp::now())),
        format!("{health}: {summary}"),
    ];
    lines.extend(
        overview
            .warnings
            .iter()
            .map(|warning| format!("warning: {warning}")),
    );
    for Attention { message, names, .. } in attention {
        lines.push(
            format!("attention: {message} {}", names.join(", "))
                .trim_end()
                .to_owned(),
        );
    }
    if !attention.is_empty() {
        lines.push("`troupemq client why` lists the clients that have trouble".to_owned());
    }
    if !missing_nodes.is_empty() {
        lines.push(format!(
            "no report from {}: the figures below are incomplete",
            missing_nodes.join(", ")
        ));
    }
    lines.extend([
        String::new(),
        format!(
            "clients     {} connected, {} sessions, {} subscriptions",
            totals.connections, totals.sessions, totals.subscriptions
        ),
        format!(
            "messages    {} queued, {} retained",
            totals.queued, totals.retained
        ),
        format!(
            "per second  {:.0} in, {:.0} out, {:.0} dropped, {:.0} expired, {:.0} dead",
            per_second.messages_in,
            per_second.messages_out,
            per_second.dropped,
            per_second.expired,
            per_second.dead
        ),
    ]);
    let ConnectRates { accepted, refused } = overview.connects_per_second;
    lines.push(format!(
        "connects/s  {accepted:.0} accepted, {refused:.0} refused"
    ));
    lines
        .iter()
        .map(|line| visible(line))
        .collect::<Vec<_>>()
        .join("\n")
}

fn node_row(node: &OverviewNode, memory: Option<&MemoryReport>) -> [String; 9] {
    let measured = |value: fn(&Reading) -> String| {
        node.reading
            .as_ref()
            .map_or_else(|| UNKNOWN.to_owned(), value)
    };
    let leads = node.leads.iter().map(|group| {
        if group == "meta" {
            group.clone()
        } else {
            format!("shard {group}")
        }
    });
    [
        node.name.clone(),
        node.state.text().to_owned(),
        if matches!(node.state, NodeState::Unreachable | NodeState::Down) {
            UNKNOWN.to_owned()
        } else {
            node.connections.to_string()
        },
        measured(|it| format!("{:.0}", it.per_second.messages_in)),
        measured(|it| format!("{:.0}", it.per_second.messages_out)),
        memory.filter(|_| node.reading.is_some()).map_or_else(
            || measured(|it| BinaryBytes(it.memory_bytes).to_string()),
            |memory| BinaryBytes(memory.used).to_string(),
        ),
        measured(|it| output::bytes(it.disk_free_bytes)),
        measured(|it| {
            if it.uptime_seconds < 10 {
                format!("{} s", it.uptime_seconds)
            } else {
                duration(it.uptime_seconds * 1000)
            }
        }),
        leads.collect::<Vec<_>>().join(", "),
    ]
}

fn failover_row(entry: &TimelineEntry) -> [String; 8] {
    let failover = &entry.failover;
    let after = |at: Option<Timestamp>| {
        let ms = at?.0.saturating_sub(failover.started_at.0);
        Some(if ms < RESOLUTION_MS {
            format!("under {RESOLUTION_MS} ms")
        } else if entry.start == Some(FailoverStart::Estimated) {
            format!("at most {}", duration(ms))
        } else {
            duration(ms)
        })
    };
    let cause = match failover.cause {
        FailoverCause::Lost => "lost",
        FailoverCause::Drained => "drained",
        FailoverCause::Stopped => "stopped",
    };
    let elected: Option<Vec<Timestamp>> =
        failover.leadership.iter().map(|change| change.at).collect();
    let clients = &failover.clients;
    let last = after(clients.last_reconnected_at)
        .map(|last| format!(" in {last}"))
        .unwrap_or_default();
    [
        time(failover.started_at),
        failover.node.clone(),
        cause.to_owned(),
        or_dash(after(elected.and_then(|times| times.into_iter().max()))),
        if clients.incomplete && clients.disconnected == 0 {
            UNKNOWN.to_owned()
        } else {
            format!("{} of {}{last}", clients.reconnected, clients.disconnected)
        },
        after(failover.returned_at).unwrap_or_else(|| {
            if failover.removed_at.is_some() {
                "removed"
            } else {
                "not yet"
            }
            .to_owned()
        }),
        or_dash(entry.clients_missing.map(|count| count.to_string())),
        or_dash(entry.messages_dropped.map(|count| count.to_string())),
    ]
}

#[cfg(test)]
mod tests {
    use super::fitted;

    #[test]
    fn a_narrow_terminal_wraps_warnings_and_cuts_tables() {
        let text = "DOWN\nwarning: start node3 now\n\nNODE   STATE  CLIENTS\n";
        assert_eq!(
            fitted(text, 14),
            ["DOWN", "warning: start", "node3 now", "", "NODE   STATE  "]
        );
    }
}
