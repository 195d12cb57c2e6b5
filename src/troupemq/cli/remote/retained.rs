//! `troupemq retained`.

use clap::{Args, Subcommand};
use reqwest::Method;
use serde_json::Value;

use super::Error;
use super::api::{CommonArgs, LONG, page_size, parse, segment};
use super::output::{self, table, time, visible};
use super::queue::{self, Removal};
use troupemq_admin::rest::model::{MessageView, Removed};

#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES)]
pub struct RetainedArgs {
    #[command(flatten)]
    common: CommonArgs,

    #[command(subcommand)]
    command: RetainedCommand,
}

#[derive(Debug, Subcommand)]
enum RetainedCommand {
    /// List retained messages with the beginning of their payloads
    List {
        /// A topic, or a filter with + and #
        #[arg(value_name = "FILTER", default_value = "#")]
        filter: String,
        /// Stop after this many messages
        #[arg(long, value_name = "NUMBER")]
        limit: Option<usize>,
    },
    /// Show the retained message of a topic, with its properties and up to 1 MiB of its payload
    Show {
        /// The topic
        #[arg(value_name = "TOPIC")]
        topic: String,
        /// Print only the bytes of the whole payload
        #[arg(long)]
        raw: bool,
    },
    /// Delete the retained message of a topic, or all that match a filter
    Delete {
        /// A topic, or a filter with + and #
        #[arg(value_name = "FILTER")]
        filter: String,
        #[command(flatten)]
        removal: Removal,
    },
}

const EXAMPLES: &str = "\
Examples:
  troupemq retained list 'plant/#'
  troupemq retained delete plant/7/temperature

Exit status: 0 success (also if nothing matches), 1 refused or no response, 2 usage error.";

pub(super) fn run(arguments: &RetainedArgs) -> Result<(), Error> {
    let (api, json) = arguments.common.connect()?;
    match &arguments.command {
        RetainedCommand::List { filter, limit } => {
            let found = api.list(
                "mqtt/retained",
                &[("filter", filter.clone()), page_size(*limit)],
                *limit,
            )?;
            output::print(json, &found, || {
                let row = |it: &MessageView| {
                    [
                        it.topic.clone(),
                        it.qos.to_string(),
                        it.payload_bytes.to_string(),
                        time(it.received_at),
                        output::payload(it),
                    ]
                };
                let messages: Vec<MessageView> = parse(&found["items"])?;
                Ok(table(
                    ["TOPIC", "QOS", ">BYTES", "RECEIVED", "PAYLOAD"],
                    messages.iter().map(row),
                    "no retained messages",
                ))
            })
        }
        RetainedCommand::Show { topic, raw: true } => {
            let request = api.request(Method::GET, "mqtt/retained-payload");
            let payload = api.send(request.query(&[("topic", topic)]))?.bytes();
            output::write(&payload.map_err(|error| api.unreachable(&error))?)
        }
        RetainedCommand::Show { topic, raw: false } => {
            let answer = api.get(&format!("mqtt/retained/{}", segment(topic)?))?;
            output::print(json, &answer, || {
                let line = |(name, value): (&String, &Value)| {
                    format!(
                        "{name}: {}",
                        visible(
                            &value
                                .as_str()
                                .map_or_else(|| value.to_string(), str::to_owned)
                        )
                    )
                };
                Ok(answer["message"]
                    .as_object()
                    .into_iter()
                    .flatten()
                    .map(line)
                    .collect::<Vec<_>>()
                    .join("\n"))
            })
        }
        RetainedCommand::Delete { filter, removal } if removal.dry_run => {
            let request = api.request(Method::GET, "mqtt/retained-count");
            let request = request.query(&[("filter", filter)]).timeout(LONG);
            queue::print_count(json, &api.json(request)?, "")
        }
        RetainedCommand::Delete { filter, removal } => {
            let answer = api.json(
                api.request(Method::DELETE, "mqtt/retained")
                    .query(&[("filter", filter)])
                    .query(&[("upTo", &removal.up_to)])
                    .timeout(LONG),
            )?;
            output::print(json, &answer, || {
                let Removed { removed } = parse(&answer)?;
                Ok(format!(
                    "deleted {removed} retained message{}",
                    if removed == 1 { "" } else { "s" }
                ))
            })
        }
    }
}
