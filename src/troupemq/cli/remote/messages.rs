//! `troupemq pub` and `troupemq sub`. Their short options are those of Mosquitto's clients.

use std::ffi::OsString;
use std::io::{self, BufRead, BufReader, IsTerminal};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::{ArgGroup, Args};
use reqwest::Method;
use serde_json::{Value, json};

use super::Error;
use super::api::{Api, ApiArgs, parse};
use super::output::{self, visible};
use crate::cli::write_line;
use crate::config::stdio;
use troupemq_admin::rest::model::{MessageView, PayloadEncoding, escape_json};
use troupemq_admin::service::padding_warning;
use troupemq_http::console::model::{PAYLOAD_BYTES_MAX, decode_payload, encode_base64};

#[derive(Debug, Args)]
#[command(
    after_long_help = PUB_EXAMPLES,
    group = ArgGroup::new("where").required(true),
    group = ArgGroup::new("what").required(true)
)]
pub struct PubArgs {
    /// The topic
    #[arg(value_name = "TOPIC", group = "where")]
    topic_operand: Option<String>,
    /// The payload
    #[arg(value_name = "MESSAGE", group = "what", allow_negative_numbers = true)]
    message_operand: Option<OsString>,
    /// The topic, as an option
    #[arg(short, long, value_name = "TOPIC", group = "where")]
    topic: Option<String>,
    /// The payload, as an option
    #[arg(
        short,
        long,
        value_name = "MESSAGE",
        group = "what",
        allow_hyphen_values = true
    )]
    message: Option<OsString>,
    /// Read the payload from a file, or from standard input with -
    #[arg(short, long, value_name = "FILE", group = "what")]
    file: Option<PathBuf>,
    /// Quality of Service; with 1 or 2, the command waits until the message is stored
    #[arg(
        short,
        long,
        value_name = "QOS",
        default_value_t = 1,
        value_parser = clap::value_parser!(u8).range(0..=2)
    )]
    qos: u8,
    /// Retain the message; an empty one deletes the topic's retained message
    #[arg(short, long)]
    retain: bool,
    /// Message Expiry Interval in seconds
    #[arg(long, value_name = "SECONDS")]
    expiry: Option<u32>,
    /// Content Type
    #[arg(long, value_name = "TYPE")]
    content_type: Option<String>,
    /// A User Property; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = property)]
    property: Vec<(String, String)>,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    api: ApiArgs,
}

#[derive(Debug, Args)]
#[command(
    after_long_help = SUB_EXAMPLES,
    group = ArgGroup::new("filters").required(true).multiple(true)
)]
pub struct SubArgs {
    /// Topic filters
    #[arg(value_name = "FILTER", group = "filters")]
    filter_operands: Vec<String>,
    /// A topic filter, as an option; may be repeated
    #[arg(short, long, value_name = "FILTER", group = "filters")]
    topic: Vec<String>,
    /// Exit after this many messages
    #[arg(
        short = 'C',
        long,
        value_name = "NUMBER",
        value_parser = clap::value_parser!(u64).range(1..)
    )]
    count: Option<u64>,
    /// Exit after this many seconds; it is a failure if --count was not reached
    #[arg(
        short = 'W',
        long,
        value_name = "SECONDS",
        value_parser = clap::value_parser!(u32).range(1..)
    )]
    timeout: Option<u32>,
    /// Print only the payloads, without their topics
    #[arg(long, conflicts_with = "json")]
    payload_only: bool,
    /// Print each message with its properties as one line of JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    api: ApiArgs,
}

const PUB_EXAMPLES: &str = "\
Examples:
  troupemq pub plant/7/temperature 21.5
  troupemq pub -t plant/7/config -f config.json --retain

Needs the role operator. A payload may have up to 1 MiB.

Exit status: 0 published, 1 refused or no response, 2 usage error.";

const SUB_EXAMPLES: &str = "\
Examples:
  troupemq sub 'plant/#' '$dropped/#'
  troupemq sub -t 'plant/+/temperature' --count 10 --json

Shows messages from the moment of the subscription, so no earlier retained ones. It never slows publishers down: if it \
falls behind, messages are skipped, and standard error says how many. Payloads are cut after 1 MiB.

Exit status: 0 success, 1 refused, interrupted or --count not reached, 2 usage error.";

pub(super) fn publish(arguments: &PubArgs) -> Result<(), Error> {
    let bytes = payload(arguments)?;
    // JSON spends six bytes on a control character, which could exceed the limit of a request.
    let is_text = bytes
        .iter()
        .filter(|byte| byte.is_ascii_control() || b"\"\\".contains(byte))
        .count()
        <= PAYLOAD_BYTES_MAX / 8;
    let (payload, encoding) = if is_text {
        PayloadEncoding::encode(&bytes, bytes.len())
    } else {
        encode_base64(&bytes)
    };
    let properties: Vec<Value> = arguments
        .property
        .iter()
        .map(|(name, value)| json!({ "name": name, "value": value }))
        .collect();
    let topic = arguments
        .topic
        .as_ref()
        .or(arguments.topic_operand.as_ref());
    if let Some(topic) = topic {
        warn_of_padding("topic", topic);
    }
    let body = json!({
        "topic": topic,
        "payload": payload,
        "payloadEncoding": encoding,
        "qos": arguments.qos,
        "retain": arguments.retain,
        "messageExpiryInterval": arguments.expiry,
        "contentType": arguments.content_type,
        "userProperties": properties,
    });
    let api = Api::connect(&arguments.api)?;
    let answer = api.json(api.request(Method::POST, "mqtt/publish").json(&body))?;
    let text = if answer["deletedRetained"] == true {
        "published, and deleted the topic's retained message"
    } else if answer["matched"] == false {
        "published; no subscription matched"
    } else {
        "published"
    };
    output::print(arguments.json, &answer, || Ok(text.to_owned()))
}

fn warn_of_padding(kind: &str, text: &str) {
    if let Some(warning) = padding_warning(kind, text) {
        write_line(
            &mut io::stderr(),
            format_args!("troupemq: warning: {warning}"),
        );
    }
}

fn payload(arguments: &PubArgs) -> Result<Vec<u8>, Error> {
    let Some(path) = &arguments.file else {
        let message = arguments
            .message
            .as_ref()
            .or(arguments.message_operand.as_ref());
        return Ok(message
            .map(|message| message.as_bytes().to_vec())
            .unwrap_or_default());
    };
    match stdio::read(path, PAYLOAD_BYTES_MAX as u64) {
        Err(error) => Err(Error::Usage(format!(
            "cannot read {}: {error}",
            path.display()
        ))),
        Ok(bytes) if bytes.len() <= PAYLOAD_BYTES_MAX => Ok(bytes),
        Ok(_) => Err(Error::Usage(format!(
            "{} is larger than 1 MiB; publish it with an MQTT client",
            path.display()
        ))),
    }
}

fn property(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=')
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .ok_or("write it as NAME=VALUE")
}

pub(super) fn subscribe(arguments: &SubArgs) -> Result<(), Error> {
    let api = Api::connect(&arguments.api)?;
    let filters: Vec<_> = arguments
        .filter_operands
        .iter()
        .chain(&arguments.topic)
        .map(|filter| ("topic", filter))
        .collect();
    for (_, filter) in &filters {
        warn_of_padding("topic filter", filter);
    }
    let mut request = api
        .request(Method::GET, "mqtt/subscribe")
        .query(&filters)
        .query(&[("payloadBytes", PAYLOAD_BYTES_MAX)]);
    let allowed = arguments
        .timeout
        .map(|seconds| Duration::from_secs(seconds.into()));
    let started = Instant::now();
    if let Some(allowed) = allowed {
        request = request.timeout(allowed);
    }
    let mut event = String::new();
    let mut received = 0;
    for line in BufReader::new(api.send(request)?).lines() {
        let line = match (line, arguments.count) {
            (Ok(line), _) => line,
            (Err(error), _) if allowed.is_none_or(|allowed| started.elapsed() < allowed) => {
                return Err(api.unreachable(&error));
            }
            (Err(_), Some(count)) => {
                return Err(Error::Failed(format!(
                    "timed out after {received} of {count} messages"
                )));
            }
            (Err(_), None) => return Ok(()),
        };
        if let Some(name) = line.strip_prefix("event: ") {
            name.clone_into(&mut event);
        }
        let Some(text) = line.strip_prefix("data: ") else {
            continue;
        };
        let data: Value = serde_json::from_str(text).unwrap_or_default();
        match event.as_str() {
            "subscribed" => write_line(&mut io::stderr(), "subscribed; waiting for messages"),
            "skipped" => write_line(
                &mut io::stderr(),
                format_args!(
                    "troupemq: fell behind and skipped {} messages",
                    data["count"]
                ),
            ),
            "end" => {
                return Err(Error::Failed(format!(
                    "the subscription ended: {}",
                    data["reason"].as_str().unwrap_or_default()
                )));
            }
            "message" => {
                if arguments.json {
                    output::line(&escape_json(text))
                } else {
                    print_message(&parse(&data)?, arguments.payload_only)
                }?;
                received += 1;
                if arguments.count == Some(received) {
                    return Ok(());
                }
            }
            _ => {}
        }
    }
    Err(Error::Failed("the node closed the subscription".to_owned()))
}

/// A terminal gets the payload escaped. A pipe or file gets its exact bytes.
fn print_message(message: &MessageView, payload_only: bool) -> Result<(), Error> {
    let payload = decode_payload(message)
        .ok_or_else(|| Error::Failed("the node sent an invalid payload".to_owned()))?;
    let topic = visible(&message.topic);
    if payload.len() < message.payload_bytes {
        let shown = payload.len();
        let all = message.payload_bytes;
        write_line(
            &mut io::stderr(),
            format_args!("troupemq: the payload of {topic} is cut after {shown} of {all} bytes"),
        );
    }
    let mut line = if payload_only {
        Vec::new()
    } else {
        format!("{topic} ").into_bytes()
    };
    line.extend(match str::from_utf8(&payload) {
        _ if !io::stdout().is_terminal() => payload,
        Ok(text) => visible(text).into_bytes(),
        Err(_) => payload.escape_ascii().collect(),
    });
    line.push(b'\n');
    output::write(&line)
}
