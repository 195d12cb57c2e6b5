//! `troupemq client why` and `client check`.

use clap::Args;
use reqwest::Method;
use serde_json::json;

use super::api::{Api, parse, segment};
use super::output::{self, table, time, visible};
use super::users::{RULE_TITLES, rule_row};
use super::{Error, period};
use troupemq_admin::rest::model::{
    CheckResponse, ClientCounters, ClientFinding, Diagnosis, FindingList, Timestamp,
};

// No doc comment: clap would use it as the description of the command.
#[derive(Debug, Args)]
#[group(skip)]
pub(super) struct Why {
    /// The client ID, also one that never got in; without it, all clients with findings are listed
    #[arg(value_name = "ID", conflicts_with_all = ["kind", "client_id", "within", "limit"])]
    id: Option<String>,
    /// List only findings of this kind, such as refused-connect
    #[arg(long, value_name = "KIND")]
    kind: Option<String>,
    /// List only ids that contain this text
    #[arg(long, value_name = "TEXT")]
    client_id: Option<String>,
    /// List only findings that occurred within this period, such as 10m or 2h
    #[arg(long, value_name = "PERIOD", value_parser = period::seconds)]
    within: Option<u32>,
    /// List this many clients
    #[arg(
        long,
        value_name = "NUMBER",
        default_value_t = 100,
        value_parser = clap::value_parser!(u32).range(1..=2500)
    )]
    limit: u32,
}

impl Why {
    pub(super) fn run(&self, api: &Api, json: bool) -> Result<(), Error> {
        if let Some(id) = &self.id {
            let answer = api.get(&format!("mqtt/clients/{}/diagnosis", segment(id)?))?;
            return output::print(json, &answer, || {
                let diagnosis: Diagnosis = parse(&answer)?;
                let ended = if diagnosis.connected {
                    None
                } else {
                    last_disconnect(api, id)
                };
                Ok(describe(diagnosis, ended))
            });
        }
        let request = api
            .request(Method::GET, "mqtt/findings")
            .query(&[("kind", &self.kind), ("clientId", &self.client_id)]);
        let answer = api
            .json(request.query(&[("withinSeconds", self.within), ("limit", Some(self.limit))]))?;
        output::print(json, &answer, || parse(&answer).map(describe_list))
    }
}

/// Says when and why the client's last connection ended, if the nodes still know that.
fn last_disconnect(api: &Api, id: &str) -> Option<String> {
    let events = api
        .get(&format!("mqtt/clients/{}/events", segment(id).ok()?))
        .ok()?;
    let last = &events["items"][0];
    let reason = visible(last["reason"].as_str()?);
    let at: Timestamp = parse(&last["at"]).ok()?;
    Some(format!(
        "The client has been offline since {}. {reason}",
        time(at)
    ))
}

fn describe_list(list: FindingList) -> String {
    let kinds = list.kinds.into_iter().map(|it| {
        [
            it.kind.to_string(),
            it.clients.to_string(),
            it.count.to_string(),
        ]
    });
    let rows = list.items.iter().flat_map(|client| {
        client.findings.iter().map(|it| {
            [
                client.client_id.clone(),
                it.kind.to_string(),
                it.count.to_string(),
                time(it.last_at),
                it.detail.clone(),
            ]
        })
    });
    let mut parts = vec![
        table(["KIND", ">CLIENTS", ">COUNT"], kinds, ""),
        table(
            ["CLIENT", "KIND", ">COUNT", "LAST", "DETAIL"],
            rows,
            "no findings",
        ),
    ];
    if list.total > list.items.len() {
        parts.push(format!(
            "These are the latest {} of {} clients. See --limit and --kind.",
            list.items.len(),
            list.total
        ));
    }
    if list.truncated {
        parts.push("Not all findings could be read, so the numbers are lower bounds. See --client-id and --within.".to_owned());
    }
    parts.extend(gaps(&list.missing_nodes, list.evicted_clients));
    parts.extend(list.counted_since.map(|since| {
        format!(
            "Findings are complete only since {}, when a node last started.",
            time(since)
        )
    }));
    if list.total > 0 {
        parts.push("`troupemq client why ID` says what to do.".to_owned());
    }
    parts.join("\n\n").trim_start().to_owned()
}

/// The reasons why findings may be missing.
fn gaps(missing_nodes: &[String], evicted_clients: u64) -> Vec<String> {
    let mut gaps = Vec::new();
    if !missing_nodes.is_empty() {
        gaps.push(visible(&format!(
            "No answer from {}, so findings may be missing.",
            missing_nodes.join(", ")
        )));
    }
    if evicted_clients > 0 {
        gaps.push(format!(
            "The findings of {evicted_clients} client IDs made room for newer ones, so some may be missing."
        ));
    }
    gaps
}

/// It is not a finding, because many clients only publish.
const NO_SUBSCRIPTION: &str = "The client has no subscription, so it receives no messages.
  If it should, make it subscribe after each connect that starts a new session.";

fn describe(it: Diagnosis, last_disconnect: Option<String>) -> String {
    let finding = |it: &ClientFinding| {
        format!(
            "{} ({})\n  {}\n  {}",
            it.kind,
            time(it.last_at),
            visible(&it.detail),
            visible(&it.remedy)
        )
    };
    let mut parts: Vec<String> = it.findings.iter().map(finding).collect();
    parts.extend(last_disconnect);
    if it.subscribed == Some(false) {
        parts.push(NO_SUBSCRIPTION.to_owned());
    }
    if parts.is_empty() {
        parts.push("No problem is known for this client ID. `troupemq client check` tells whether it would receive a message.".to_owned());
    }
    parts.extend(gaps(&it.missing_nodes, it.evicted_clients));
    let ClientCounters {
        received,
        sent,
        in_flight,
        max_in_flight,
        last_packet_at,
    } = it.counters;
    parts.push(match last_packet_at {
        Some(at) => {
            format!(
                "received {received}, sent {sent}, in flight {in_flight} of {max_in_flight}, last packet at {}",
                time(at)
            )
        }
        None if it.connected => "The node of its connection does not answer.".to_owned(),
        None => "The client is not connected.".to_owned(),
    });
    parts.extend(
        it.certificate_sha256
            .map(|sha256| format!("certificate {}", visible(&sha256))),
    );
    let rules = table(
        RULE_TITLES,
        it.permissions
            .rules
            .iter()
            .map(|rule| rule_row(&rule.role, &rule.permission)),
        "",
    );
    parts.push(
        format!("{}\n{rules}", visible(&it.permissions.detail))
            .trim_end()
            .to_owned(),
    );
    parts.join("\n\n")
}

// No doc comment: clap would use it as the description of the command.
#[derive(Debug, Args)]
#[group(skip)]
pub(super) struct Check {
    /// The client ID
    #[arg(value_name = "ID")]
    id: String,
    /// The topic as the client writes it; without --publish, it may be a filter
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
        let Self {
            id,
            topic,
            publish,
            username,
            qos,
            retain,
        } = self;
        let activity = if *publish { "PUBLISH" } else { "SUBSCRIBE" };
        let body = json!({ "clientId": id, "username": username, "topic": topic, "activity": activity, "qos": qos, "retain": retain });
        let answer = api.json(api.request(Method::POST, "access/check").json(&body))?;
        output::print(json, &answer, || {
            let checked: CheckResponse = parse(&answer)?;
            let verdict = format!("{}. {}", checked.answer, checked.explanation);
            let filters = checked
                .matching_subscriptions
                .into_iter()
                .map(|filter| [filter]);
            Ok(format!(
                "{}\n{}",
                visible(&verdict),
                table(["MATCHING SUBSCRIPTION"], filters, "")
            )
            .trim_end()
            .to_owned())
        })
    }
}
