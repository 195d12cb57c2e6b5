//! A client's recent connects and disconnects, with the reason for each end in words.

use actix_web::get;
use actix_web::web::{Data, Json, Path};
use serde::{Deserialize, Serialize};
use troupemq_cluster::Cluster;
use troupemq_core::signal::Initiator;
use troupemq_mqtt::ReasonCode;
use utoipa::ToSchema;

use super::record::Recorder;
use super::record::connections::{Connection, End};
use super::record::timeline::FailoverCause;
use troupemq_admin::rest::model::{Page, Timestamp};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClientEvent {
    pub at: Timestamp,
    #[serde(rename = "type")]
    pub kind: ClientEventType,
    /// The node that had the connection.
    pub node: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_ip: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub username: Option<String>,
    /// `CLIENT`, `SERVER`, `SESSION_TAKEN_OVER` or `UNSPECIFIED`, as in `$client-events`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub initiator: Option<String>,
    /// The MQTT 5 reason code, also for older clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason_code: Option<u8>,
    /// Why the connection ended, as a sentence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// How long the connection lasted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub connected_ms: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum ClientEventType {
    Connected,
    Disconnected,
}

/// List a client's recent connects and disconnects
///
/// Up to 20 connections of a client are kept in memory, also after its session has ended.
#[utoipa::path(
    tag = "Clients",
    params(("clientId" = String, Path, description = "The client id")),
    responses((status = 200, description = "Newest first. Empty for an unknown client.", body = Page<ClientEvent>))
)]
#[get("/api/v1/mqtt/clients/{clientId}/events")]
pub(super) async fn list_client_events(
    recorder: Data<Recorder>,
    client: Path<String>,
) -> Json<Page<ClientEvent>> {
    let (connections, missing_nodes) = recorder.connections(&client).await;
    let members = recorder
        .context
        .node()
        .cluster()
        .map(Cluster::members)
        .unwrap_or_default();
    let timeline = recorder.possible_failovers();
    let events = connections.iter().flat_map(|record| {
        let member = members
            .iter()
            .find(|member| member.id == record.connection.node);
        let node = member.map_or("a former node", |member| member.name.as_str());
        let mut failovers = timeline.iter().filter(|failover| failover.node == node);
        let failover = record.ended_ms.and_then(|at_ms| {
            failovers.find(|it| it.ended_connection(record.connection.incarnation, at_ms))
        });
        events_of(record, node, failover.map(|failover| failover.cause))
    });
    Json(Page {
        missing_nodes,
        ..Page::of(events.collect())
    })
}

/// The end and the start of a connection, as far as they are known.
fn events_of(
    record: &Connection,
    node: &str,
    failover: Option<FailoverCause>,
) -> impl Iterator<Item = ClientEvent> + use<> {
    let event = |kind, at_ms| ClientEvent {
        at: Timestamp(at_ms),
        kind,
        node: node.to_owned(),
        source_ip: record.source_ip.as_deref().map(str::to_owned),
        username: record.username.as_deref().map(str::to_owned),
        initiator: None,
        reason_code: None,
        reason: None,
        connected_ms: None,
    };
    // A client that returns before its node is declared dead takes over its own dead connection.
    let end = record.end.filter(|end| {
        failover != Some(FailoverCause::Lost) || end.initiator != Initiator::SessionTakenOver
    });
    let ended = record.ended_ms.map(|at_ms| ClientEvent {
        initiator: Some(
            end.map_or(Initiator::Unspecified, |end| end.initiator)
                .text()
                .to_owned(),
        ),
        reason_code: end.and_then(|end| end.reason_code),
        reason: Some(reason(end, node, failover)),
        connected_ms: record
            .connected_ms
            .map(|connected_ms| at_ms.saturating_sub(connected_ms)),
        ..event(ClientEventType::Disconnected, at_ms)
    });
    ended.into_iter().chain(
        record
            .connected_ms
            .map(|at_ms| event(ClientEventType::Connected, at_ms)),
    )
}

fn reason(end: Option<End>, node: &str, failover: Option<FailoverCause>) -> String {
    let code = end
        .and_then(|end| end.reason_code)
        .and_then(ReasonCode::from_byte);
    let sentence = match (end.map(|end| end.initiator), code, failover) {
        (Some(Initiator::Client), None | Some(ReasonCode::Success), _) => {
            "The client sent DISCONNECT."
        }
        (Some(Initiator::Client), Some(code), _) => {
            return format!("The client sent DISCONNECT: {}.", code.name());
        }
        (Some(Initiator::SessionTakenOver), ..) => {
            "Another connection with the same client id took over."
        }
        (_, Some(ReasonCode::KeepAliveTimeout), _) => {
            "The client sent nothing for one and a half times its Keep Alive."
        }
        (_, Some(ReasonCode::AdministrativeAction), _) => {
            "An operator closed the connection (Administrative action)."
        }
        (_, _, Some(FailoverCause::Lost)) => return format!("Its node {node} was lost."),
        (_, _, Some(FailoverCause::Stopped)) => return format!("Its node {node} was stopped."),
        (_, _, Some(FailoverCause::Drained)) => return format!("Its node {node} was drained."),
        (_, Some(code), None) => {
            return format!("The broker closed the connection: {}.", code.name());
        }
        (Some(_), None, None) => "The network connection ended without DISCONNECT.",
        (None, None, None) => {
            return format!("The reason is unknown, because {node} has not reported it.");
        }
    };
    sentence.to_owned()
}

#[cfg(test)]
mod tests {
    use troupemq_core::replica::ConnectionRef;

    use super::*;

    #[test]
    fn each_kind_of_end_is_explained() {
        let end = |initiator, reason_code| {
            Some(End {
                initiator,
                reason_code,
            })
        };
        let taken_over = end(Initiator::SessionTakenOver, Some(0x8E));
        for (end, failover, initiator, expected) in [
            (
                end(Initiator::Client, Some(0)),
                Some(FailoverCause::Drained),
                "CLIENT",
                "The client sent DISCONNECT.",
            ),
            (
                end(Initiator::Server, Some(0x8D)),
                None,
                "SERVER",
                "The client sent nothing for",
            ),
            (
                end(Initiator::Server, Some(0x89)),
                None,
                "SERVER",
                "The broker closed the connection: Server busy.",
            ),
            (
                end(Initiator::Unspecified, None),
                None,
                "UNSPECIFIED",
                "The network connection ended",
            ),
            (taken_over, None, "SESSION_TAKEN_OVER", "Another connection"),
            (
                taken_over,
                Some(FailoverCause::Lost),
                "UNSPECIFIED",
                "Its node n1 was lost.",
            ),
            (
                None,
                Some(FailoverCause::Stopped),
                "UNSPECIFIED",
                "Its node n1 was stopped.",
            ),
            (None, None, "UNSPECIFIED", "The reason is unknown"),
        ] {
            let connection = ConnectionRef {
                node: 1,
                incarnation: 1,
                connection: 1,
            };
            let record = Connection {
                connection,
                connected_ms: Some(5),
                source_ip: None,
                username: None,
                ended_ms: Some(12),
                end,
            };
            let events: Vec<_> = events_of(&record, "n1", failover).collect();
            assert_eq!(
                (
                    events.len(),
                    events[0].initiator.as_deref(),
                    events[0].connected_ms
                ),
                (2, Some(initiator), Some(7))
            );
            assert!(
                events[0].reason.as_ref().unwrap().starts_with(expected),
                "{events:?}"
            );
        }
    }
}
