//! `troupemq channel`.

use clap::{Args, Subcommand};
use reqwest::Method;
use serde_json::json;

use super::api::{CommonArgs, LONG, page_size, parse, segment};
use super::output::{self, table, time, visible};
use super::{Error, queue};
use troupemq_admin::rest::model::{Channel, ChannelMessage};

const CHANNELS: &str = "kubemq/channels";
/// In the order of `ChannelType::ALL`.
const TYPES: [&str; 5] = ["events", "events_store", "queues", "commands", "queries"];
const TITLES: [&str; 8] = [
    "CHANNEL",
    "TYPE",
    ">IN",
    ">OUT",
    ">STORED",
    ">IN FLIGHT",
    ">CONSUMERS",
    "LAST USED",
];

#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES)]
pub struct ChannelArgs {
    #[command(flatten)]
    common: CommonArgs,

    #[command(subcommand)]
    command: ChannelCommand,
}

#[derive(Debug, Subcommand)]
enum ChannelCommand {
    /// List the channels with their counts
    List {
        /// Only channels of this type: events, events_store, queues, commands or queries
        #[arg(
            long = "type",
            value_name = "TYPE",
            value_parser = TYPES,
            hide_possible_values = true
        )]
        only_kind: Option<String>,
        /// Only names that contain this text, or match a pattern with * and >
        #[arg(long, value_name = "TEXT")]
        search: Option<String>,
    },
    /// Show one channel; --json has all of its counts
    Show(Name),
    /// Create a channel, unless it exists
    Create(Name),
    /// Delete a channel and its messages
    Delete(Name),
    /// Show the oldest messages of a queue or a store, which stay in it
    Peek {
        #[command(flatten)]
        channel: Name,
        /// Stop after this many messages
        #[arg(
            long,
            value_name = "NUMBER",
            default_value_t = 100,
            value_parser = clap::value_parser!(u32).range(1..)
        )]
        limit: u32,
    },
    /// Send the messages of a dead-letter queue back to the queues that they came from
    Return {
        #[command(flatten)]
        channel: Name,
        /// Send all of them to this queue instead
        #[arg(long, value_name = "NAME")]
        to: Option<String>,
        #[command(flatten)]
        removal: queue::Removal,
    },
    /// Delete the messages of a queue
    Purge {
        #[command(flatten)]
        channel: Name,
        #[command(flatten)]
        removal: queue::Removal,
    },
}

#[derive(Debug, Args)]
struct Name {
    /// The channel's type: events, events_store, queues, commands or queries
    #[arg(value_name = "TYPE", value_parser = TYPES, hide_possible_values = true)]
    kind: String,
    /// The channel's name
    #[arg(value_name = "NAME")]
    name: String,
}

impl Name {
    fn path(&self, part: &str) -> Result<String, Error> {
        Ok(format!(
            "{CHANNELS}/{}/{}{part}",
            self.kind,
            segment(&self.name)?
        ))
    }
}

const EXAMPLES: &str = "\
Examples:
  troupemq channel list --type queues
  troupemq channel peek queues orders --limit 5
  troupemq channel return queues orders.dead
  troupemq channel purge queues orders

Exit status: 0 success, 1 refused or no response, 2 usage error.";

pub(super) fn run(arguments: &ChannelArgs) -> Result<(), Error> {
    let (api, json) = arguments.common.connect()?;
    let print_one = |answer: serde_json::Value| {
        output::print(json, &answer, || {
            Ok(table(TITLES, [row(parse(&answer["channel"])?)], ""))
        })
    };
    match &arguments.command {
        ChannelCommand::List { only_kind, search } => {
            let given = [("type", only_kind), ("search", search)]
                .into_iter()
                .filter_map(|(name, value)| Some((name, value.clone()?)));
            let query: Vec<_> = given.chain([page_size(None)]).collect();
            output::print_list(
                json,
                &api.list(CHANNELS, &query, None)?,
                TITLES,
                row,
                "no channels",
            )
        }
        ChannelCommand::Show(channel) => print_one(api.get(&channel.path("")?)?),
        ChannelCommand::Create(Name { kind, name }) => print_one(
            api.json(
                api.request(Method::POST, CHANNELS)
                    .json(&json!({ "type": kind, "name": name })),
            )?,
        ),
        ChannelCommand::Delete(channel) => {
            let response = api.send(api.request(Method::DELETE, &channel.path("")?))?;
            let mut deleted =
                json!({ "type": channel.kind, "name": channel.name, "deleted": true });
            let held = queue::held(&response, &mut deleted);
            output::print(json, &deleted, || {
                Ok(format!("deleted channel {}{held}", visible(&channel.name)))
            })
        }
        ChannelCommand::Peek { channel, limit } => {
            let limit = usize::try_from(*limit).ok();
            let found = api.list(&channel.path("/messages")?, &[page_size(limit)], limit)?;
            let row = |it: ChannelMessage| {
                let payload = output::excerpt(&it.payload, it.payload_encoding, it.payload_bytes);
                [
                    it.sequence.to_string(),
                    time(it.received_at),
                    it.client_id,
                    it.payload_bytes.to_string(),
                    payload,
                ]
            };
            output::print_list(
                json,
                &found,
                [">SEQUENCE", "RECEIVED", "SENDER", ">BYTES", "PAYLOAD"],
                row,
                "no messages",
            )
        }
        ChannelCommand::Return {
            channel,
            to,
            removal,
        } if removal.dry_run => {
            let remark = if to.is_some() {
                ""
            } else {
                ", of which only dead letters move"
            };
            queue::print_count(json, &api.get(&channel.path("/messages/count")?)?, remark)
        }
        ChannelCommand::Return {
            channel,
            to,
            removal,
        } => {
            let answer = api.json(
                api.request(Method::POST, &channel.path("/return")?)
                    .query(&[("to", to), ("upTo", &removal.up_to)])
                    .timeout(LONG),
            )?;
            output::print(json, &answer, || {
                let to = answer["to"].as_str();
                let to = to.map(|name| format!(", to the queue {}", visible(name)));
                Ok(format!(
                    "messages sent back: {}{}",
                    answer["returned"],
                    to.unwrap_or_default()
                ))
            })
        }
        ChannelCommand::Purge { channel, removal } => {
            removal.purge(&api, &channel.path("/messages")?, json)
        }
    }
}

fn row(it: Channel) -> [String; 8] {
    let counts = [
        it.incoming_messages,
        it.outgoing_messages,
        it.messages,
        it.in_flight,
        it.consumers,
    ];
    let [incoming, outgoing, stored, in_flight, consumers] = counts.map(|count| count.to_string());
    [
        it.name,
        TYPES[it.kind as usize].to_owned(),
        incoming,
        outgoing,
        stored,
        in_flight,
        consumers,
        time(it.last_activity_at),
    ]
}
