//! `peek` and `purge`, which clients, shared subscriptions and connectors have in common.

use clap::Args;
use reqwest::Method;
use reqwest::blocking::Response;
use serde_json::Value;

use super::Error;
use super::api::{Api, LONG, page_size, parse};
use super::output::{self, time};
use troupemq_admin::rest::model::{Deleted, MessageView, Removed, Selection};

// No doc comment: clap would use it as the description of the command.
#[derive(Debug, Args)]
#[group(skip)]
pub(super) struct Peek {
    /// Stop after this many messages, oldest first
    #[arg(long, value_name = "NUMBER", default_value_t = 100)]
    limit: usize,
}

impl Peek {
    pub(super) fn run(&self, api: &Api, path: &str, json: bool) -> Result<(), Error> {
        let found = api.list(path, &[page_size(Some(self.limit))], Some(self.limit))?;
        let row = |it: MessageView| {
            let payload = output::payload(&it);
            [
                it.topic,
                it.qos.to_string(),
                it.payload_bytes.to_string(),
                time(it.received_at),
                payload,
            ]
        };
        output::print_list(
            json,
            &found,
            ["TOPIC", "QOS", ">BYTES", "RECEIVED", "PAYLOAD"],
            row,
            "no messages",
        )
    }
}

// No doc comment, as above.
#[derive(Debug, Args)]
#[group(skip)]
pub(super) struct Removal {
    /// Only count the messages, and print a value for --up-to
    #[arg(long, conflicts_with = "up_to")]
    pub(super) dry_run: bool,
    /// Spare the messages that arrived after the dry run which printed this value
    #[arg(long, value_name = "VALUE")]
    pub(super) up_to: Option<String>,
}

impl Removal {
    pub(super) fn purge(&self, api: &Api, path: &str, json: bool) -> Result<(), Error> {
        if self.dry_run {
            return print_count(json, &api.get(&format!("{path}/count"))?, "");
        }
        let request = api.request(Method::DELETE, path).timeout(LONG);
        let answer = api.json(request.query(&[("upTo", &self.up_to)]))?;
        output::print(json, &answer, || {
            let Removed { removed } = parse(&answer)?;
            Ok(format!("removed {}", messages(removed)))
        })
    }
}

/// `remark` follows the number of messages.
pub(super) fn print_count(json: bool, answer: &Value, remark: &str) -> Result<(), Error> {
    output::print(json, answer, || {
        let Selection { count, up_to } = parse(answer)?;
        Ok(format!(
            "found {}{remark}; to spare later ones, replace --dry-run with --up-to {up_to}",
            messages(count)
        ))
    })
}

/// Completes the result of a request that has deleted a session or a channel. Returns the end of a
/// sentence, which is empty if no messages are known. A node of release 0.6.0 gives no numbers.
pub(super) fn held(response: &Response, result: &mut Value) -> String {
    let mut read = |header: &str, field: &str| {
        let text = response.headers().get(header)?.to_str().ok()?;
        let count: usize = text.parse().ok()?;
        result[field] = count.into();
        (count > 0).then_some(count)
    };
    let stored = read(Deleted::STORED_HEADER, "removed");
    let in_memory = read(Deleted::IN_MEMORY_HEADER, "removedInMemory");
    match (stored, in_memory) {
        (None, None) => String::new(),
        (Some(stored), None) => format!(", which held {}", messages(stored)),
        (stored, Some(in_memory)) => format!(
            ", which held {} on disk and about {in_memory} in memory",
            messages(stored.unwrap_or(0))
        ),
    }
}

fn messages(count: usize) -> String {
    format!("{count} message{}", if count == 1 { "" } else { "s" })
}
