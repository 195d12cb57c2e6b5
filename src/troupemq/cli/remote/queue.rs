//! `peek` and `purge`, which clients, shared subscriptions and connectors have in common.

use clap::Args;
use reqwest::Method;

use super::Error;
use super::api::{Api, LONG, page_size, parse};
use super::output::{self, time};
use troupemq_admin::rest::model::{MessageView, Removed};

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

pub(super) fn purge(api: &Api, path: &str, json: bool) -> Result<(), Error> {
    let answer = api.json(api.request(Method::DELETE, path).timeout(LONG))?;
    output::print(json, &answer, || {
        let Removed { removed } = parse(&answer)?;
        Ok(format!(
            "removed {removed} message{}",
            if removed == 1 { "" } else { "s" }
        ))
    })
}
