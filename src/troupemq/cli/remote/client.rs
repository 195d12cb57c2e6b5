//! `troupemq client`.

use clap::{Args, Subcommand};
use reqwest::Method;
use serde_json::{Value, json};

use super::Error;
use super::abandoned::Abandoned;
use super::api::{Api, CommonArgs, parse, segment};
use super::diagnosis::{Check, Why};
use super::missing::Missing;
use super::output::{self, or_dash, table, time, visible};
use super::queue::{self, Peek, Removal};
use super::reauthorize::Reauthorize;
use troupemq_admin::rest::model::{ClientDetails, ClientItem, MessageView, QosName, Subscription};
use troupemq_http::console::model::{ClientEvent, ClientEventType};

/// `show` prints this many queued messages.
const PEEKED: usize = 10;

#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES)]
pub struct ClientArgs {
    #[command(flatten)]
    common: CommonArgs,

    #[command(subcommand)]
    command: ClientCommand,
}

#[derive(Debug, Subcommand)]
enum ClientCommand {
    /// List connected clients and offline sessions, sorted by client ID
    List(Search),
    /// Show a client's connection, subscriptions, queue and recent events
    Show {
        /// The client ID
        #[arg(value_name = "ID")]
        id: String,
    },
    /// Show why a client gets no messages, or list all clients that have trouble
    Why(Why),
    /// List the clients that a failover of the last day has disconnected, and that are not back
    Missing(Missing),
    /// Show whether a client would receive a message on a topic, or may publish one
    Check(Check),
    /// Ask the HTTP service or the database again, and end the logins and subscriptions that it no
    /// longer allows
    Reauthorize(Reauthorize),
    /// Add a subscription to a client's session
    Subscribe {
        #[command(flatten)]
        subscription: Filter,
        /// The subscription's QoS
        #[arg(
            long,
            value_name = "QOS",
            default_value_t = 1,
            value_parser = clap::value_parser!(u8).range(0..=2)
        )]
        qos: u8,
    },
    /// Remove a subscription from a client's session
    Unsubscribe(Filter),
    /// Close a client's connection, and keep a persistent session
    Disconnect(Ending),
    /// Close a client's connection, and delete its session with all subscriptions and queued
    /// messages
    Delete(Ending),
    /// List or delete the sessions that have been offline for a long time
    Abandoned(Abandoned),
    /// Show a client's queued messages, which stay in the queue
    Peek {
        /// The client ID
        #[arg(value_name = "ID")]
        id: String,
        #[command(flatten)]
        peek: Peek,
    },
    /// Delete a client's queued messages, except those in flight
    Purge {
        /// The client ID
        #[arg(value_name = "ID")]
        id: String,
        #[command(flatten)]
        removal: Removal,
    },
}

#[derive(Debug, Args)]
struct Search {
    /// Only ids that contain this text
    #[arg(long, value_name = "TEXT")]
    client_id: Option<String>,
    /// Only clients with this MQTT user name
    #[arg(long, value_name = "NAME")]
    username: Option<String>,
    /// Only clients from this IP address or network
    #[arg(long, value_name = "ADDRESS")]
    address: Option<String>,
    /// Only clients that subscribe to this topic, or within this filter
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
    /// Only clients that are connected to this node
    #[arg(long, value_name = "NODE")]
    node: Option<String>,
    /// Only the clients of the tenant with this topic prefix
    #[arg(long, value_name = "PREFIX")]
    mount_point: Option<String>,
    /// Only connected clients
    #[arg(long, conflicts_with = "offline")]
    connected: bool,
    /// Only offline sessions
    #[arg(long)]
    offline: bool,
    /// Stop after this many clients
    #[arg(long, value_name = "NUMBER")]
    limit: Option<usize>,
}

#[derive(Debug, Args)]
struct Filter {
    /// The client ID
    #[arg(value_name = "ID")]
    id: String,
    /// The topic filter
    #[arg(value_name = "FILTER")]
    filter: String,
}

impl Filter {
    fn path(&self) -> Result<String, Error> {
        Ok(format!("mqtt/clients/{}/subscriptions", segment(&self.id)?))
    }
}

#[derive(Debug, Args)]
struct Ending {
    /// The client ID
    #[arg(value_name = "ID")]
    id: String,
    /// Do not publish the client's Will
    #[arg(long)]
    prevent_will: bool,
}

const EXAMPLES: &str = "\
Examples:
  troupemq client list --url https://broker.example:8443 --user ann
  troupemq client list --topic plant/7/temperature --json | jq -r '.items[].id'
  troupemq client list --mount-point acme/
  troupemq client show pump-7
  troupemq client show 'mount:acme/#pump-7'
  troupemq client why
  troupemq client why pump-7
  troupemq client missing
  troupemq client check pump-7 plant/7/command
  troupemq client reauthorize --username ann
  troupemq client disconnect pump-7
  troupemq client abandoned --offline-for 30d --client-id 'test-*'

Exit status: 0 success, 1 no such client, refused or no response, 2 usage error.";

pub(super) fn run(arguments: &ClientArgs) -> Result<(), Error> {
    let (api, json) = arguments.common.connect()?;
    match &arguments.command {
        ClientCommand::List(search) => list(&api, search, json),
        ClientCommand::Show { id } => show(&api, id, json),
        ClientCommand::Why(why) => why.run(&api, json),
        ClientCommand::Missing(missing) => missing.run(&api, json),
        ClientCommand::Abandoned(abandoned) => abandoned.run(&api, json),
        ClientCommand::Check(check) => check.run(&api, json),
        ClientCommand::Reauthorize(reauthorize) => reauthorize.run(&api, json),
        ClientCommand::Subscribe {
            subscription: it,
            qos,
        } => {
            let request = api
                .request(Method::POST, &it.path()?)
                .json(&json!({ "topicFilter": it.filter, "qos": qos }));
            let answer = api
                .json(request)
                .map_err(|error| no_session(error, &it.id, None))?;
            super::users::warn(&answer);
            output::print(json, &answer, || {
                Ok(format!(
                    "subscribed {} to {}",
                    output::name(&it.id),
                    output::name(&it.filter)
                ))
            })
        }
        ClientCommand::Unsubscribe(it) => {
            api.send(
                api.request(Method::DELETE, &it.path()?)
                    .query(&[("topicFilter", &it.filter)]),
            )?;
            output::print(json, &json!({ "removed": true }), || {
                Ok(format!(
                    "unsubscribed {} from {}",
                    output::name(&it.id),
                    output::name(&it.filter)
                ))
            })
        }
        ClientCommand::Disconnect(ending) => end(&api, ending, "/connection", "disconnected", json),
        ClientCommand::Delete(ending) => end(&api, ending, "", "deleted", json),
        ClientCommand::Peek { id, peek } => peek
            .run(&api, &queue_of(id)?, json)
            .map_err(|error| no_session(error, id, None)),
        ClientCommand::Purge { id, removal } => removal
            .purge(&api, &queue_of(id)?, json)
            .map_err(|error| no_session(error, id, None)),
    }
}

fn queue_of(id: &str) -> Result<String, Error> {
    Ok(format!("mqtt/clients/{}/queue", segment(id)?))
}

fn list(api: &Api, search: &Search, json: bool) -> Result<(), Error> {
    let conditions = [
        ("clientId", search.client_id.clone()),
        ("username", search.username.clone()),
        ("address", search.address.clone()),
        ("topic", search.topic.clone()),
        ("node", search.node.clone()),
        ("mountPoint", search.mount_point.clone()),
        (
            "connected",
            (search.connected || search.offline).then(|| search.connected.to_string()),
        ),
        ("details", Some("true".to_owned())),
        ("findings", Some("true".to_owned())),
        (
            "limit",
            Some(
                search
                    .limit
                    .unwrap_or(usize::MAX)
                    .clamp(50, 2500)
                    .to_string(),
            ),
        ),
    ];
    let query: Vec<_> = conditions
        .into_iter()
        .filter_map(|(name, value)| Some((name, value?)))
        .collect();
    let found = api.list("mqtt/clients", &query, search.limit)?;
    output::print(json, &found, || {
        let row = |client: ClientItem| {
            let findings: Vec<String> = client.findings.iter().map(ToString::to_string).collect();
            [
                client.id,
                state(client.connected == Some(true)),
                or_dash(client.node),
                or_dash(client.username),
                or_dash(client.source_ip),
                or_dash(client.connected_at.map(time)),
                or_dash(client.subscription_count),
                or_dash(client.message_queue_size),
                findings.join(", "),
            ]
        };
        let titles = [
            "CLIENT",
            "STATE",
            "NODE",
            "USER",
            "ADDRESS",
            "LAST CONNECT",
            ">SUBSCRIPTIONS",
            ">QUEUED",
            "FINDINGS",
        ];
        Ok(table(
            titles,
            parse::<Vec<_>>(&found["items"])?.into_iter().map(row),
            "no clients",
        ))
    })
}

fn show(api: &Api, id: &str, json: bool) -> Result<(), Error> {
    let path = format!("mqtt/clients/{}", segment(id)?);
    let events = match api.list(&format!("{path}/events"), &[], None) {
        // A node without a listener of the API records none.
        Err(Error::Refused { status: 404, .. }) => json!([]),
        list => list?["items"].take(),
    };
    let found = api
        .get(&path)
        .map_err(|error| no_session(error, id, events.get(0)))?;
    let all = json!({
        "client": found["client"],
        "subscriptions": api.list(&format!("{path}/subscriptions"), &[], None)?["items"],
        "queue": api.list(&format!("{path}/queue"), &[("limit", PEEKED.to_string())], Some(PEEKED))?["items"],
        "events": events,
    });
    output::print(json, &all, || {
        let subscriptions = parse::<Vec<Subscription>>(&all["subscriptions"])?
            .into_iter()
            .map(|it| [it.topic_filter, qos(it.qos)]);
        let queued = |message: &MessageView| {
            [
                message.topic.clone(),
                time(message.received_at),
                output::payload(message),
            ]
        };
        let parts = [
            details(parse(&all["client"])?),
            table(["SUBSCRIPTION", "QOS"], subscriptions, "no subscriptions"),
            table(
                ["OLDEST QUEUED", "RECEIVED", "PAYLOAD"],
                parse::<Vec<_>>(&all["queue"])?.iter().map(queued),
                "",
            ),
            table(
                ["TIME", "EVENT", "NODE", "DETAILS"],
                parse::<Vec<_>>(&all["events"])?.into_iter().map(event),
                "",
            ),
        ];
        Ok(parts
            .into_iter()
            .filter(|part| !part.is_empty())
            .collect::<Vec<_>>()
            .join("\n\n"))
    })
}

fn details(client: ClientDetails) -> String {
    let last = client.last_connection.as_ref();
    let connection = client.connection.as_ref();
    let counters = connection.and_then(|it| it.counters);
    let limit = client
        .restrictions
        .as_ref()
        .filter(|limits| limits.max_queue_size > 0)
        .map(|limits| format!(" of {}", limits.max_queue_size))
        .unwrap_or_default();
    let expiry = match client.session_expiry_interval {
        0 => "on disconnect".to_owned(),
        0xFFFF_FFFF.. => "never".to_owned(),
        seconds => format!("{seconds} s after disconnect"),
    };
    let facts = [
        ("client", Some(client.id)),
        ("mount point", client.mount_point),
        ("state", Some(state(client.connected))),
        ("node", connection.map(|it| it.connected_node_id.clone())),
        (
            "since",
            client
                .connected_at
                .or_else(|| last?.disconnected_at)
                .map(time),
        ),
        (
            "address",
            connection
                .and_then(|it| it.source_ip.clone())
                .or_else(|| last?.source_ip.clone()),
        ),
        (
            "user",
            connection
                .and_then(|it| it.username.clone())
                .or_else(|| last?.username.clone()),
        ),
        (
            "protocol",
            connection.map(|it| it.mqtt_version.replace("MQTTv", "MQTT ").replace('_', ".")),
        ),
        (
            "listener",
            connection.and_then(|it| it.connected_listener_id.clone()),
        ),
        (
            "TLS",
            connection
                .and_then(|it| it.tls_information.as_ref())
                .map(|tls| format!("{}, {}", tls.tls_version, tls.cipher_suite)),
        ),
        (
            "Keep Alive",
            connection
                .and_then(|it| it.keep_alive)
                .map(|seconds| format!("{seconds} s")),
        ),
        (
            "last packet",
            counters.and_then(|it| it.last_packet_at).map(time),
        ),
        (
            "messages",
            counters.map(|it| {
                format!(
                    "{} from the client, {} to it, {} unacknowledged",
                    it.received, it.sent, it.in_flight
                )
            }),
        ),
        ("expires", Some(expiry)),
        (
            "will",
            Some(if client.will_present { "yes" } else { "no" }.to_owned()),
        ),
        (
            "queued",
            Some(format!("{}{limit}", client.message_queue_size)),
        ),
        (
            "publishers",
            (client.holding_publishers == Some(true))
                .then(|| "held back by this client's full queue".to_owned()),
        ),
    ];
    facts
        .into_iter()
        .filter_map(|(name, value)| Some(format!("{name:<11} {}", visible(&value?))))
        .collect::<Vec<_>>()
        .join("\n")
}

fn event(event: ClientEvent) -> [String; 4] {
    let (kind, details) = match event.kind {
        ClientEventType::Connected => (
            "connected",
            event.source_ip.map(|address| format!("From {address}")),
        ),
        ClientEventType::Disconnected => ("disconnected", event.reason),
    };
    [
        time(event.at),
        kind.to_owned(),
        event.node,
        details.unwrap_or_default(),
    ]
}

fn end(
    api: &Api,
    Ending { id, prevent_will }: &Ending,
    part: &str,
    done: &str,
    json: bool,
) -> Result<(), Error> {
    let request = api.request(
        Method::DELETE,
        &format!("mqtt/clients/{}{part}", segment(id)?),
    );
    let response = api
        .send(request.query(&[("preventWillMessage", prevent_will)]))
        .map_err(|error| no_session(error, id, None))?;
    let mut result = json!({ "id": id, done: true });
    let held = queue::held(&response, &mut result);
    output::print(json, &result, || {
        Ok(format!("{done} {}{held}", output::name(id)))
    })
}

fn no_session(error: Error, id: &str, last_event: Option<&Value>) -> Error {
    if !matches!(error, Error::Refused { status: 404, .. }) {
        return error;
    }
    let last = last_event.and_then(|event| parse::<ClientEvent>(event).ok());
    let end = last.and_then(|event| {
        Some(format!(
            "its last connection ended at {}: {}",
            time(event.at),
            event.reason?
        ))
    });
    Error::Failed(format!(
        "client {} has no session; {}",
        output::name(id),
        end.as_deref().unwrap_or("see `troupemq client list`")
    ))
}

pub(super) fn state(connected: bool) -> String {
    if connected { "connected" } else { "offline" }.to_owned()
}

pub(super) fn qos(name: QosName) -> String {
    match name {
        QosName::AtMostOnce => "0",
        QosName::AtLeastOnce => "1",
        QosName::ExactlyOnce => "2",
    }
    .to_owned()
}
