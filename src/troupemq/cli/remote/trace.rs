//! `troupemq trace`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use super::Error;
use super::api::{Api, CommonArgs, parse, segment};
use super::download::Download;
use super::output::{self, table, time};
use troupemq_admin::rest::model::{Timestamp, TraceFilter, TraceRecording, TraceState};

const TRACES: &str = "management/trace-recordings";
const TITLES: [&str; 6] = ["TRACE", "STATE", "START", "END", "CLIENTS", "TOPICS"];
const PACKETS: [&str; 15] = [
    "CONNECT",
    "CONNACK",
    "SUBSCRIBE",
    "SUBACK",
    "PUBLISH",
    "PUBACK",
    "PUBREC",
    "PUBREL",
    "PUBCOMP",
    "UNSUBSCRIBE",
    "UNSUBACK",
    "PINGREQ",
    "PINGRESP",
    "DISCONNECT",
    "AUTH",
];

#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES)]
pub struct TraceArgs {
    #[command(flatten)]
    common: CommonArgs,

    #[command(subcommand)]
    command: TraceCommand,
}

#[derive(Debug, Subcommand)]
enum TraceCommand {
    /// List the recordings
    List,
    /// Start a recording on all nodes
    Start(NewTrace),
    /// Print the latest lines of a recording
    Show {
        /// The recording's name
        #[arg(value_name = "NAME")]
        name: String,
        /// The number of lines, at most 2500
        #[arg(
            long,
            value_name = "NUMBER",
            default_value_t = 100,
            value_parser = clap::value_parser!(u16).range(1..=2500)
        )]
        limit: u16,
    },
    /// Stop a recording, and keep its lines
    Stop {
        /// The recording's name
        #[arg(value_name = "NAME")]
        name: String,
    },
    /// Download a recording as a zip file with one text file for each node
    Download {
        /// The recording's name
        #[arg(value_name = "NAME")]
        name: String,
        /// The new file, or - for standard output
        #[arg(short, long, value_name = "FILE")]
        output: PathBuf,
    },
    /// Delete a recording and its files
    Delete {
        /// The recording's name
        #[arg(value_name = "NAME")]
        name: String,
    },
}

#[derive(Debug, Args)]
struct NewTrace {
    /// A name of 3 to 100 letters, digits, - and _
    #[arg(value_name = "NAME")]
    name: String,
    /// Only client IDs that match this regular expression as a whole; may be repeated
    #[arg(long, value_name = "REGEX")]
    client_id: Vec<String>,
    /// Only topics that match this regular expression as a whole; may be repeated
    #[arg(long, value_name = "REGEX")]
    topic: Vec<String>,
    /// Only packets of this type, such as PUBLISH; may be repeated
    #[arg(long, value_name = "TYPE", value_parser = PACKETS, ignore_case = true)]
    packet: Vec<String>,
    /// Duration in seconds
    #[arg(
        long,
        value_name = "SECONDS",
        default_value_t = 300,
        value_parser = clap::value_parser!(u32).range(1..)
    )]
    duration: u32,
}

const EXAMPLES: &str = "\
Examples:
  troupemq trace start pumps --client-id 'pump-.*' --duration 600
  troupemq trace show pumps
  troupemq trace download pumps --output pumps.zip

All but `list` need the role operator.

Exit status: 0 success, 1 refused or no response, 2 usage error.";

#[derive(Deserialize)]
struct Line {
    time: Timestamp,
    node: String,
    text: String,
}

pub(super) fn run(arguments: &TraceArgs) -> Result<(), Error> {
    let (api, json) = arguments.common.connect()?;
    let path = |name: &str, part: &str| segment(name).map(|name| format!("{TRACES}/{name}{part}"));
    let print_one = |answer: Value| {
        output::print(json, &answer, || {
            Ok(table(TITLES, [row(parse(&answer["traceRecording"])?)], ""))
        })
    };
    match &arguments.command {
        TraceCommand::List => output::print_list(
            json,
            &api.list(TRACES, &[], None)?,
            TITLES,
            row,
            "no recordings",
        ),
        TraceCommand::Start(new) => print_one(start(&api, new).inspect(super::users::warn)?),
        TraceCommand::Show { name, limit } => {
            let found = api.list(
                &path(name, "/lines")?,
                &[("limit", limit.to_string())],
                None,
            )?;
            let row = |line: Line| [line.time.to_string(), line.node, line.text];
            output::print_list(json, &found, ["TIME", "NODE", "PACKET"], row, "no lines")
        }
        TraceCommand::Stop { name } => {
            let body = json!({ "traceRecording": { "state": TraceState::Stopped } });
            print_one(api.json(api.request(Method::PATCH, &path(name, "")?).json(&body))?)
        }
        TraceCommand::Download { name, output } => {
            let download = Download::prepare(output)?;
            // A list warns of the nodes that do not answer.
            api.list(
                &path(name, "/lines")?,
                &[("limit", "1".to_owned())],
                Some(1),
            )?;
            let file = format!("management/files/trace-recordings/{}", segment(name)?);
            download.save(&api, &file, json)
        }
        TraceCommand::Delete { name } => {
            api.send(api.request(Method::DELETE, &path(name, "")?))?;
            output::print(json, &json!({ "name": name, "deleted": true }), || {
                Ok(format!("deleted trace {name}"))
            })
        }
    }
}

fn start(api: &Api, new: &NewTrace) -> Result<Value, Error> {
    let filters = |list: &[String]| {
        list.iter()
            .map(|regex| json!({ "regex": regex }))
            .collect::<Vec<_>>()
    };
    let is_wanted = |packet: &&str| {
        new.packet.is_empty()
            || new
                .packet
                .iter()
                .any(|wanted| wanted.eq_ignore_ascii_case(packet))
    };
    let events: Vec<String> = PACKETS
        .into_iter()
        .filter(is_wanted)
        .map(|packet| format!("MQTT_MESSAGE_{packet}"))
        .collect();
    let now = Timestamp::now();
    let recording = json!({
        "name": new.name,
        "startAt": now,
        "endAt": Timestamp(now.0 + u64::from(new.duration) * 1000),
        "clientIdFilters": filters(&new.client_id),
        "topicFilters": filters(&new.topic),
        "events": events,
    });
    api.json(
        api.request(Method::POST, TRACES)
            .json(&json!({ "traceRecording": recording })),
    )
}

fn row(it: TraceRecording) -> [String; 6] {
    let state = match it.state {
        TraceState::Scheduled => "scheduled",
        TraceState::InProgress => "in progress",
        TraceState::Aborted => "aborted",
        TraceState::Stopped => "stopped",
    };
    let filters = |list: Vec<TraceFilter>| {
        if list.is_empty() {
            "all".to_owned()
        } else {
            list.into_iter()
                .map(|it| it.regex)
                .collect::<Vec<_>>()
                .join(" | ")
        }
    };
    [
        it.name,
        state.to_owned(),
        time(it.start_at),
        time(it.end_at),
        filters(it.client_id_filters),
        filters(it.topic_filters),
    ]
}
