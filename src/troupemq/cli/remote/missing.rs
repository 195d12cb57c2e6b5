//! `troupemq client missing`.

use std::io;

use clap::Args;
use serde::Deserialize;
use serde_json::json;

use super::Error;
use super::api::{Api, parse};
use super::output::{self, time};
use crate::cli::write_line;
use troupemq_admin::rest::model::Timestamp;
use troupemq_http::console::model::TimelineEntry;

#[derive(Debug, Args)]
pub(super) struct Missing {
    /// Only the clients of the failover with this number, which `troupemq top` shows
    #[arg(long, value_name = "NUMBER")]
    failover: Option<u64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Item {
    id: String,
    failover: u64,
    node: String,
    started_at: Timestamp,
}

impl Missing {
    pub(super) fn run(&self, api: &Api, json: bool) -> Result<(), Error> {
        let mut failovers: Vec<TimelineEntry> = parse(&api.get("management/failovers")?["items"])?;
        if let Some(wanted) = self.failover {
            failovers.retain(|entry| entry.id == Some(wanted));
            if failovers.is_empty() {
                return Err(Error::Failed(format!(
                    "there is no failover {wanted}; leave out --failover to list the clients of all"
                )));
            }
        }
        let mut items = Vec::new();
        for entry in failovers {
            let (node, started_at) = (&entry.failover.node, entry.failover.started_at);
            if self.is_incomplete(&entry) {
                let warning = format!(
                    "troupemq: not all clients of the failover of {node} at {} are known",
                    time(started_at)
                );
                write_line(&mut io::stderr(), output::visible(&warning));
            }
            let Some(id) = entry.id.filter(|_| entry.clients_missing != Some(0)) else {
                continue;
            };
            let found = api.list(
                &format!("management/failovers/{id}/missing-clients"),
                &[],
                None,
            )?;
            let clients = found["items"].as_array().into_iter().flatten();
            items.extend(clients.map(|client| {
                json!({"id": client["id"], "failover": id, "node": node, "startedAt": started_at})
            }));
        }
        output::print_list(
            json,
            &json!({ "items": items }),
            ["CLIENT", ">FAILOVER", "NODE", "SINCE"],
            |it: Item| [it.id, it.failover.to_string(), it.node, time(it.started_at)],
            "no missing clients",
        )
    }

    /// Whether the list lacks clients of this failover that the user expects.
    fn is_incomplete(&self, entry: &TimelineEntry) -> bool {
        let failover = &entry.failover;
        match (entry.id, entry.clients_missing) {
            // Without a majority, nothing is recorded.
            (None, _) => failover.returned_at.or(failover.removed_at).is_none(),
            // The clients are forgotten after a day.
            (Some(_), None) => self.failover.is_some(),
            (Some(_), Some(_)) => failover.clients.incomplete,
        }
    }
}
