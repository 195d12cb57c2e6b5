//! `troupemq queues`.

use std::process::ExitCode;

use clap::Args;
use troupemq_admin::rest::model::QueueItem;

use super::api::{ApiArgs, parse};
use super::target::{DataDirectory, Target, url_or_data};
use super::{Error, exit_code, output};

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
client ID, shared subscriptions as $share/name/filter. The percentage refers to the limit that a queue is nearest to.

Exit status: 0 success, 1 no response from the node, 2 usage error.";

pub(crate) fn run(arguments: &QueuesArgs) -> ExitCode {
    exit_code(list(arguments))
}

fn list(arguments: &QueuesArgs) -> Result<(), Error> {
    let api = Target::new(&arguments.data, &arguments.api)
        .check_option("--json", arguments.json)?
        .connect()?;
    let top = arguments.top.clamp(1, QUEUES_MAX);
    let found = api.list("mqtt/queues", &[("limit", top.to_string())], Some(top))?;
    output::print(arguments.json, &found, || {
        Ok(describe(&parse::<Vec<_>>(&found["items"])?))
    })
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
            // Its byte limit is the nearer one.
            None if *percent > *messages as u64 * 100 / max_messages.max(&1) => {
                format!("  ({bytes} bytes stored)")
            }
            None => String::new(),
        };
        format!(
            "{percent:>4} %  {messages} of {max_messages}  {}{size}{grace}",
            owner.escape_debug()
        )
    };
    output::lines(queues.iter().map(line), "all queues are empty")
}

#[cfg(test)]
mod tests {
    use super::*;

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
