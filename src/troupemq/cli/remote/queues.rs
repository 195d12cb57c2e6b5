//! `troupemq queues`.

use std::process::ExitCode;

use clap::Args;
use indicatif::BinaryBytes;
use reqwest::Method;
use troupemq_admin::rest::model::{QueueForecast, QueueItem, QueueList};
use troupemq_core::forecast::rounded;

use super::api::{ApiArgs, parse};
use super::target::{DataDirectory, Target, url_or_data};
use super::{Error, exit_code, output, write_line};

const QUEUES_MAX: usize = 1_000;

#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES, mut_args = url_or_data)]
pub struct QueuesArgs {
    /// Data directory of a node running on this machine
    #[arg(long, value_name = "DIR", default_value = "./data")]
    pub(super) data: DataDirectory,

    /// Number of queues to show, fullest first; at most 1000
    #[arg(long, value_name = "NUMBER", default_value_t = 20)]
    top: usize,

    #[command(flatten)]
    pub(super) api: ApiArgs,

    /// With the REST API: print JSON instead of text
    #[arg(long, help_heading = "REST API")]
    json: bool,
}

const EXAMPLES: &str = "\
Examples:
  troupemq queues --data /var/lib/troupemq --top 5

Shows the length and limit of the queues in the whole cluster. Sessions appear by \
client ID, shared subscriptions as $share/name/filter. The percentage refers to the limit that a queue is nearest to, or to the room that is left.

A queue that is full or grows steadily is also listed with the time at which it will be full, and with the command that deletes its messages.

Exit status: 0 success, 1 no response from the node, 2 usage error.";

pub(crate) fn run(arguments: &QueuesArgs) -> ExitCode {
    exit_code(list(arguments))
}

fn list(arguments: &QueuesArgs) -> Result<(), Error> {
    let api = Target::new(&arguments.data, &arguments.api)
        .check_option("--json", arguments.json)?
        .connect()?;
    let top = arguments.top.clamp(1, QUEUES_MAX);
    let request = api.request(Method::GET, "mqtt/queues");
    let found = api.json(request.query(&[("limit", top)]))?;
    let list: QueueList = parse(&found)?;
    for node in &list.missing_nodes {
        let node = output::visible(node);
        let warning = format!("troupemq: node {node} did not answer, so its items are missing");
        write_line(&mut std::io::stderr(), warning);
    }
    output::print(arguments.json, &found, || Ok(text(&list)))
}

fn text(list: &QueueList) -> String {
    // A connector's queue has a forecast, but is no item.
    let has_items = !list.items.is_empty() || list.forecasts.is_empty();
    let items = has_items.then(|| describe(&list.items));
    let forecasts = list.forecasts.iter().map(describe_forecast);
    Vec::from_iter(items.into_iter().chain(forecasts)).join("\n\n")
}

fn describe_forecast(forecast: &QueueForecast) -> String {
    let state = match forecast.full_in_seconds {
        0 => "is full, so its publishers wait or are refused".to_owned(),
        seconds => format!("will be full in about {}", rounded(seconds)),
    };
    format!(
        "The queue of {} ({}) {state}. To delete its messages:\n  {}",
        forecast.name.escape_debug(),
        output::visible(&forecast.kind),
        output::visible(&forecast.command)
    )
}

fn describe(queues: &[QueueItem]) -> String {
    let line = |listed: &QueueItem| {
        let QueueItem {
            owner,
            messages,
            max_messages,
            bytes,
            percent,
            node,
            ..
        } = listed;
        let grace = listed.grace_ends_at.map_or_else(String::new, |end| {
            format!(
                "  (grace period; drops messages from {})",
                end.without_fraction()
            )
        });
        let size = match node {
            Some(_) => format!("  ({bytes} bytes in memory)"),
            None if *max_messages == 0 => format!("  ({} stored)", BinaryBytes(*bytes)),
            // Its byte limit is the nearer one.
            None if *percent > *messages as u64 * 100 / max_messages => {
                format!("  ({bytes} bytes stored)")
            }
            None => String::new(),
        };
        let limit = match max_messages {
            0 => String::new(),
            limit => format!(" of {limit}"),
        };
        format!(
            "{percent:>4} %  {messages}{limit}  {}{size}{grace}",
            owner.escape_debug()
        )
    };
    output::lines(queues.iter().map(line), "all queues are empty")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unlimited_queue_shows_its_size_and_a_forecast_its_command() {
        let json = serde_json::json!({
            "items": [{"owner": "old", "kind": "SESSION", "messages": 9, "maxMessages": 0, "bytes": 2048, "percent": 4}],
            "forecasts": [{"kind": "session", "name": "old", "fullInSeconds": 260_000, "command": "troupemq client delete old"}],
        });
        assert_eq!(
            text(&serde_json::from_value(json).unwrap()),
            "   4 %  9  old  (2.00 KiB stored)\n\nThe queue of old (session) will be full in about 3 days. \
             To delete its messages:\n  troupemq client delete old"
        );
    }

    #[test]
    fn a_stored_queue_shows_its_size_if_that_is_nearer_to_its_limit() {
        let queue = |owner: &str, percent: u64| -> QueueItem {
            let json = serde_json::json!({
                "owner": owner, "kind": "SESSION", "messages": 3, "maxMessages": 10, "bytes": 900, "percent": percent,
            });
            serde_json::from_value(json).unwrap()
        };
        assert_eq!(
            describe(&[queue("line\nbreak", 90), queue("c", 30)]),
            "  90 %  3 of 10  line\\nbreak  (900 bytes stored)\n  30 %  3 of 10  c"
        );
    }
}
