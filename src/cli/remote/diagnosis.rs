//! `troupemq client why` and `client check`.

use clap::Args;
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use super::Error;
use super::api::{Api, parse, segment};
use super::output::{self, table, time, visible};
use super::users::{RULE_TITLES, rule_row};
use crate::edge::rest::model::Timestamp;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Diagnosis {
    findings: Vec<Finding>,
    connected: bool,
    counters: Counters,
    permissions: Permissions,
    certificate_sha256: Option<String>,
    evicted_clients: u64,
    #[serde(default)]
    missing_nodes: Vec<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Finding {
    kind: String,
    last_at: Timestamp,
    detail: String,
    remedy: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Counters {
    received: u64,
    sent: u64,
    in_flight: u64,
    max_in_flight: u64,
    last_packet_at: Option<Timestamp>,
}

#[derive(Deserialize)]
struct Permissions {
    detail: String,
    rules: Vec<Value>,
}

pub(super) fn why(api: &Api, id: &str, json: bool) -> Result<(), Error> {
    let answer = api.get(&format!("mqtt/clients/{}/diagnosis", segment(id)?))?;
    output::print(json, &answer, || parse(&answer).map(describe))
}

fn describe(it: Diagnosis) -> String {
    let finding = |it: &Finding| {
        format!("{} ({})\n  {}\n  {}", visible(&it.kind), time(it.last_at), visible(&it.detail), visible(&it.remedy))
    };
    let mut parts: Vec<String> = it.findings.iter().map(finding).collect();
    if parts.is_empty() {
        parts.push(
            "No problem is known for this client id. `troupemq client check` tells whether it subscribes to a topic.".to_owned(),
        );
    }
    if !it.missing_nodes.is_empty() {
        parts.push(visible(&format!("No answer from {}, so findings may be missing.", it.missing_nodes.join(", "))));
    }
    if it.evicted_clients > 0 {
        parts
            .push(format!("The findings of {} client ids made room for newer ones, so some may be missing.", it.evicted_clients));
    }
    let Counters { received, sent, in_flight, max_in_flight, last_packet_at } = it.counters;
    parts.push(match last_packet_at {
        Some(at) => {
            format!("received {received}, sent {sent}, in flight {in_flight} of {max_in_flight}, last packet at {}", time(at))
        }
        None if it.connected => "The node of its connection does not answer.".to_owned(),
        None => "The client is not connected.".to_owned(),
    });
    parts.extend(it.certificate_sha256.map(|sha256| format!("certificate {}", visible(&sha256))));
    let rules = table(RULE_TITLES, it.permissions.rules.iter().map(|rule| rule_row(&rule["role"], rule)), "");
    parts.push(format!("{}\n{rules}", visible(&it.permissions.detail)).trim_end().to_owned());
    parts.join("\n\n")
}

// No doc comment: clap would use it as the description of the command.
#[derive(Debug, Args)]
#[group(skip)]
pub(super) struct Check {
    /// The client id
    #[arg(value_name = "ID")]
    id: String,
    /// The topic; without --publish, it may be a filter
    #[arg(value_name = "TOPIC")]
    topic: String,
    /// Check publishing instead of subscribing
    #[arg(long)]
    publish: bool,
    /// The MQTT user; defaults to that of the client's session
    #[arg(long, value_name = "NAME")]
    username: Option<String>,
    /// Check only this QoS
    #[arg(long, value_name = "QOS", value_parser = clap::value_parser!(u8).range(0..=2))]
    qos: Option<u8>,
    /// Check a message with the Retain flag
    #[arg(long, requires = "publish")]
    retain: bool,
}

impl Check {
    pub(super) fn run(&self, api: &Api, json: bool) -> Result<(), Error> {
        let Self { id, topic, publish, username, qos, retain } = self;
        let activity = if *publish { "PUBLISH" } else { "SUBSCRIBE" };
        let body =
            json!({ "clientId": id, "username": username, "topic": topic, "activity": activity, "qos": qos, "retain": retain });
        let answer = api.json(api.request(Method::POST, "access/check").json(&body))?;
        output::print(json, &answer, || {
            let otherwise = if answer["known"] == true { "not allowed" } else { "unknown" };
            let (verdict, detail) =
                (if answer["allowed"] == true { "allowed" } else { otherwise }, parse::<String>(&answer["detail"])?);
            let filters = parse::<Vec<String>>(&answer["matchingSubscriptions"])?.into_iter().map(|filter| [filter]);
            Ok(format!(
                "{verdict}: {}\n{}",
                visible(&detail),
                table(["MATCHING SUBSCRIPTION"], filters, "no subscription matches")
            ))
        })
    }
}
