//! Lists, shows, disconnects and deletes clients.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytestring::ByteString;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use troupemq_config::settings::Network;
use troupemq_core::replica::session::StoredSession;
use troupemq_core::replica::{
    Command, ConnectionRef, Identity, NodeId, Outcome, QueueOwner, State, Subject,
};
use troupemq_core::signal::ConnectionFacts;
use troupemq_mqtt::{ReasonCode, codec, topic_filter};
use troupemq_server::actor::mailbox::transport::{CertificateDetails, ProxyDetails, TlsDetails};
use troupemq_server::actor::worker::inspection;
use troupemq_session::mount::{MountPoint, own_client_id};

use super::peers::{Request, TIMEOUT};
use super::scan::{CHUNK_MAX, Chunk, PAGE_BYTES_MAX, Scan};
use super::{Admin, Cursor, Listing, typed_text};
use crate::rest::ApiError;
use crate::rest::model::{
    CertificateInformation, ClientDetails, ClientItem, ConnectionDetails, Deleted, LastConnection,
    ProxyInformation, QueuedMessageStrategy, Restrictions, Subscription, Timestamp, TlsInformation,
    Tlv,
};

/// HiveMQ does not page subscriptions, so a page is large enough for all but extreme clients.
const SUBSCRIPTIONS_PER_PAGE: usize = 10_000;
/// The most keys that are compared with a cursor whose key was cut.
pub(super) const CANDIDATES_MAX: usize = 2_500;
/// A node that does not answer delays a client's details or its deletion by at most this.
const BRIEF_TIMEOUT: Duration = Duration::from_millis(500);

/// Conditions that a client must all meet.
#[derive(Debug, Clone, Default)]
pub(crate) struct ClientSearch {
    /// A part of the client id.
    pub client_id: Option<String>,
    /// A part of the user name.
    pub username: Option<String>,
    pub address: Option<Network>,
    /// A topic that one of its subscriptions matches, or a filter that covers one of them.
    pub topic: Option<String>,
    pub connected: Option<bool>,
    pub node: Option<String>,
    /// The prefix of a tenant.
    pub mount_point: Option<String>,
}

impl ClientSearch {
    fn matches(&self, session: &StoredSession, node: Option<NodeId>) -> bool {
        let facts = &session.facts;
        let subscribes = |topic: &str| {
            session.subscriptions.keys().any(|subscription| {
                subscription.filter == topic
                    || topic_filter::matches(&subscription.filter, topic)
                    || (topic.contains(['+', '#'])
                        && topic_filter::covers(topic, &subscription.filter))
                    || (subscription.share.is_some()
                        && topic.starts_with('$')
                        && subscription.full() == topic)
            })
        };
        self.client_id
            .as_deref()
            .is_none_or(|part| typed_text::contains(&session.client, part))
            && self
                .connected
                .is_none_or(|connected| connected == session.connection.is_some())
            && node.is_none_or(|node| {
                session
                    .connection
                    .is_some_and(|connection| connection.node == node)
            })
            && self.username.as_deref().is_none_or(|part| {
                facts
                    .username
                    .as_ref()
                    .is_some_and(|name| typed_text::contains(name, part))
            })
            && self.address.is_none_or(|network| is_from(session, network))
            && self
                .mount_point
                .as_deref()
                .is_none_or(|prefix| is_mounted_at(session, prefix))
            && self.topic.as_deref().is_none_or(subscribes)
    }
}

/// A copy of the parts of a session that the API shows, taken under the shard's lock.
pub(super) struct Summary {
    pub(super) client: ByteString,
    pub(super) connection: Option<ConnectionRef>,
    facts: Arc<ConnectionFacts>,
    expiry_s: u32,
    queued: usize,
    queue_limit: u32,
    discard_oldest: bool,
    subscriptions: usize,
    has_will: bool,
}

impl Summary {
    fn of(session: &StoredSession) -> Self {
        Self {
            client: session.client.clone(),
            connection: session.connection,
            facts: Arc::clone(&session.facts),
            expiry_s: session.session_expiry_interval_s,
            queued: session.queue.len(),
            queue_limit: session.queue_head.limit,
            discard_oldest: session.queue_head.discard_oldest,
            subscriptions: session.subscriptions.len(),
            has_will: session.will.is_some(),
        }
    }
}

/// What only the node of a connection knows.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct LocalConnection {
    details: ConnectionDetails,
    max_packet_size: u64,
    pub(super) queued: usize,
}

/// Sessions of the broker's own consumers begin with NUL, which no client id can contain.
pub(super) fn is_internal(name: &str) -> bool {
    name.starts_with('\0')
}

/// Whether the session's current or last connection came from a network.
pub(super) fn is_from(session: &StoredSession, network: Network) -> bool {
    session
        .facts
        .client_ip
        .as_ref()
        .and_then(|ip| ip.parse().ok())
        .is_some_and(|ip| network.contains(ip))
}

/// Whether the session has this prefix, whose final `/` may be left out.
fn is_mounted_at(session: &StoredSession, wanted: &str) -> bool {
    session
        .mount_point()
        .is_some_and(|prefix| matches!(prefix.strip_prefix(wanted), Some("" | "/")))
}

/// The id that the client of a session uses, if it has a mount point.
fn mounted_client_id(id: &str, prefix: Option<&str>) -> Option<String> {
    prefix.map(|_| own_client_id(id, prefix).to_owned())
}

/// When an offline session lost its connection. A session from a backup or an older release has no
/// such time, so it is derived from the session's expiry, if there is one.
pub(super) fn disconnected_at(state: &State, session: &StoredSession) -> Option<Timestamp> {
    let from_expiry = || {
        let in_shard_time = session
            .expires_at_ms?
            .checked_sub(u64::from(session.session_expiry_interval_s) * 1000)?;
        in_shard_time
            .saturating_add(state.last_at_local_ms())
            .checked_sub(state.last_at_ms())
    };
    state
        .presence_of(&session.client)
        .map(|it| it.since_ms)
        .filter(|ms| *ms > 0)
        .or_else(from_expiry)
        .map(Timestamp)
}

/// Parses an address or a network.
pub(crate) fn parse_network(text: &str) -> Result<Network, &'static str> {
    text.trim()
        .parse()
        .map_err(|()| "expected an IP address such as 192.0.2.7, or a network such as 192.0.2.0/24")
}

/// The next sessions of a shard for which `select` returns a value.
pub(super) fn sessions<T>(
    state: &State,
    after: Option<&str>,
    select: impl Fn(&StoredSession) -> Option<T>,
) -> Chunk<T> {
    let mut sessions = state.stored_sessions_after(after);
    let mut found = Vec::new();
    let mut last = None;
    for session in sessions.by_ref().take(CHUNK_MAX) {
        last = Some(&session.client);
        if !is_internal(&session.client) {
            found.extend(select(session).map(|value| (session.client.clone(), value)));
        }
    }
    Chunk {
        found,
        through: sessions.next().and(last).cloned(),
    }
}

impl Admin {
    /// Builds the ordered index of the sessions, so that the first page does not have to.
    pub fn prepare_listing(&self) {
        for shard in self.shards() {
            self.cluster.read(shard, |state| {
                state.stored_sessions_after(None).next().is_some()
            });
        }
    }

    /// A page of the clients in the order of their ids.
    pub(crate) async fn clients(
        &self,
        search: &ClientSearch,
        cursor: Option<&Cursor>,
        limit: usize,
        with_details: bool,
    ) -> Result<Listing<ClientItem>, ApiError> {
        self.catch_up(self.shards().filter(|_| cursor.is_none()))
            .await?;
        let node = search
            .node
            .as_deref()
            .map(|name| self.find_node(Some(name)))
            .transpose();
        let node = node.map_err(|_| ApiError::invalid_query("node", "no member has this name"))?;
        let after = cursor
            .map(|cursor| cursor.key(|start| self.client_ids_from(start)))
            .transpose()?;
        let read = |state: &State, after: Option<&str>| {
            sessions(state, after, |session| {
                search.matches(session, node).then(|| Summary::of(session))
            })
        };
        let name_of = self.node_names();
        let view = |session: Summary| {
            let id = session.client.to_string();
            let facts = &session.facts;
            let id_bytes = id.len()
                + facts
                    .mount_point()
                    .map_or(0, |prefix| prefix.len() + id.len());
            let brief = ClientItem {
                mount_point: facts.mount_point().map(str::to_owned),
                client_id: mounted_client_id(&id, facts.mount_point()),
                id,
                ..ClientItem::default()
            };
            if !with_details {
                return (brief, id_bytes);
            }
            let item = ClientItem {
                connected: Some(session.connection.is_some()),
                node: session
                    .connection
                    .map(|connection| name_of(connection.node)),
                username: self.username(facts),
                source_ip: facts.client_ip.as_deref().map(str::to_owned),
                mqtt_version: Some(facts.protocol.name().to_owned()),
                connected_at: Some(Timestamp(facts.connected_at_ms)),
                session_expiry_interval: Some(session.expiry_s.into()),
                message_queue_size: Some(session.queued),
                subscription_count: Some(session.subscriptions),
                ..brief
            };
            (
                item,
                id_bytes + facts.username.as_deref().map_or(0, str::len),
            )
        };
        Scan::new(self, str::cmp, after, read)
            .page(limit, view)
            .await
    }

    pub(super) fn client_ids_from(&self, start: &str) -> Vec<ByteString> {
        let read = |state: &State| -> Vec<ByteString> {
            let ids = state
                .stored_sessions_after(Some(start))
                .map(|session| &session.client);
            ids.take_while(|id| id.starts_with(start))
                .take(CANDIDATES_MAX)
                .cloned()
                .collect()
        };
        self.shards()
            .filter_map(|shard| self.cluster.read(shard, read))
            .flatten()
            .collect()
    }

    /// The mount point of a client's session. Without a session, its id may still name one.
    pub(super) fn mount_point(&self, id: &str) -> Option<MountPoint> {
        let stored = self.cluster.read(self.node.shard_of(id), |state| {
            Some(
                state
                    .stored_session(id)?
                    .mount_point()
                    .and_then(MountPoint::new),
            )
        });
        stored.flatten().unwrap_or_else(|| MountPoint::of_key(id))
    }

    /// The user name, unless it is a credential.
    pub(super) fn username(&self, facts: &ConnectionFacts) -> Option<String> {
        facts
            .username
            .as_deref()
            .filter(|name| !troupemq_session::auth::jwt::is_token(name))
            .map(str::to_owned)
    }

    pub(super) async fn read_session<R>(
        &self,
        id: &str,
        read: impl FnOnce(&StoredSession) -> R,
    ) -> Result<R, ApiError> {
        self.catch_up([self.node.shard_of(id)]).await?;
        let found = self.read(self.node.shard_of(id), |state| {
            state
                .stored_session(id)
                .filter(|_| !is_internal(id))
                .map(read)
        })?;
        found.ok_or_else(|| ApiError::not_found(id))
    }

    pub(super) async fn session(&self, id: &str) -> Result<Summary, ApiError> {
        self.read_session(id, Summary::of).await
    }

    pub(crate) async fn is_connected(&self, id: &str) -> Result<bool, ApiError> {
        self.read_session(id, |session| session.connection.is_some())
            .await
    }

    pub(crate) async fn client(&self, id: &str) -> Result<ClientDetails, ApiError> {
        let session = self.session(id).await?;
        let prefix = session.facts.mount_point();
        let mut client = ClientDetails {
            id: id.to_owned(),
            connected: session.connection.is_some(),
            session_expiry_interval: session.expiry_s.into(),
            connected_at: None,
            message_queue_size: session.queued,
            will_present: session.has_will,
            restrictions: None,
            connection: None,
            mount_point: prefix.map(str::to_owned),
            client_id: mounted_client_id(id, prefix),
            holding_publishers: None,
            grace_ends_at: self.grace_end(&QueueOwner::Session(id.into())),
            last_connection: None,
        };
        let Some(connection) = session.connection else {
            client.last_connection = self.last_connection(id)?;
            return Ok(client);
        };
        // During a fail-over the node is gone, and the replicated details are still useful.
        let local: Option<LocalConnection> = self
            .ask(connection.node, &Request::Connection(connection), TIMEOUT)
            .await
            .ok()
            .flatten();
        client.message_queue_size += local.as_ref().map_or(0, |local| local.queued);
        client.holding_publishers = self.is_holding_publishers(id).await.then_some(true);
        client.connected_at = Some(Timestamp(session.facts.connected_at_ms));
        client.restrictions = Some(Restrictions {
            max_message_size: local.as_ref().map(|local| local.max_packet_size),
            max_queue_size: self.message_limit(id, session.queue_limit),
            queued_message_strategy: if session.discard_oldest {
                QueuedMessageStrategy::DiscardOldest
            } else {
                QueuedMessageStrategy::Discard
            },
        });
        client.connection = Some(ConnectionDetails {
            mqtt_version: session.facts.protocol.name().to_owned(),
            connected_node_id: self.node_names()(connection.node),
            username: self.username(&session.facts),
            source_ip: session.facts.client_ip.as_deref().map(str::to_owned),
            ..local.map(|local| local.details).unwrap_or_default()
        });
        Ok(client)
    }

    /// `None` unless the client has an offline session.
    fn last_connection(&self, id: &str) -> Result<Option<LastConnection>, ApiError> {
        let found = self.read(self.node.shard_of(id), |state| {
            let session = state
                .stored_session(id)
                .filter(|session| session.connection.is_none())?;
            Some((Arc::clone(&session.facts), disconnected_at(state, session)))
        })?;
        Ok(found.map(|(facts, disconnected_at)| LastConnection {
            username: self.username(&facts),
            source_ip: facts.client_ip.as_deref().map(str::to_owned),
            mqtt_version: facts.protocol.name().to_owned(),
            connected_at: Timestamp(facts.connected_at_ms),
            disconnected_at,
        }))
    }

    /// Whether publishers on any node that answers wait for the client.
    pub(crate) async fn is_holding_publishers(&self, id: &str) -> bool {
        let request = Request::IsHoldingPublishers(id.to_owned());
        let asked = self
            .cluster
            .members()
            .into_iter()
            .map(|member| self.ask(member.id, &request, BRIEF_TIMEOUT));
        join_all(asked)
            .await
            .into_iter()
            .any(|answer| answer.unwrap_or(false))
    }

    pub(super) async fn local_connection(
        &self,
        connection: ConnectionRef,
    ) -> Option<LocalConnection> {
        if !self.is_local(connection) {
            return None;
        }
        let view = inspection::connection(&self.node, connection.connection).await?;
        let transport = view.transport.unwrap_or_default();
        let client = self.inspect(connection).await;
        let details = ConnectionDetails {
            counters: client.as_ref().map(super::diagnosis::counters_of),
            keep_alive: Some(view.keep_alive_s),
            clean_start: Some(view.clean_start),
            connected_listener_id: view.listener.map(|listener| listener.name.to_string()),
            proxy_information: transport.proxy.map(proxy_information),
            tls_information: transport.tls.map(tls_information),
            ..ConnectionDetails::default()
        };
        let max_packet_size = view
            .max_packet_size
            .map_or(codec::MAX_PACKET_SIZE as u64, u64::from);
        Some(LocalConnection {
            details,
            max_packet_size,
            queued: view.queued,
        })
    }

    pub(crate) async fn subscriptions(
        &self,
        id: &str,
        cursor: Option<&Cursor>,
    ) -> Result<Listing<Subscription>, ApiError> {
        let skipped = usize::try_from(Cursor::number(cursor)?).unwrap_or(usize::MAX);
        let (records, total) = self
            .read_session(id, |session| {
                let records = session
                    .subscriptions
                    .values()
                    .skip(skipped)
                    .take(SUBSCRIPTIONS_PER_PAGE);
                (
                    records.cloned().collect::<Vec<_>>(),
                    session.subscriptions.len(),
                )
            })
            .await?;
        let mut bytes = 0;
        let items: Vec<Subscription> = (records.iter())
            .map(|record| Subscription::of(&record.filter, record.options, record.identifier))
            .take_while(|item| {
                bytes += item.topic_filter.len();
                bytes <= PAGE_BYTES_MAX
            })
            .collect();
        let listed = skipped.saturating_add(items.len());
        Ok(Listing {
            items,
            next: (listed < total).then(|| Cursor::after_number(listed as u64)),
        })
    }

    /// Ends the client's connection, if it has one, and forgets its cached login. The session stays.
    pub(crate) async fn disconnect(&self, id: &str, send_will: bool) -> Result<(), ApiError> {
        let session = self.session(id).await?;
        // This comes first, because the client may reconnect at once.
        let forgotten = self.forget_login(&session.facts).await;
        if session.connection.is_some() {
            self.kick(session.client, send_will).await?;
        }
        forgotten
    }

    pub(super) async fn kick(&self, client: ByteString, will: bool) -> Result<(), ApiError> {
        let shard = self.node.shard_of(&client);
        if let Some(connection) =
            self.read(shard, |state| state.connection_identity(&client, |_| true))?
        {
            let kick = Command::Kick {
                client,
                reason_code: ReasonCode::AdministrativeAction as u8,
                will,
            };
            self.cluster.submit(shard, connection.guard(kick)).await?;
        }
        Ok(())
    }

    /// Ends the client's connection and its session.
    pub(crate) async fn delete_client(&self, id: &str, will: bool) -> Result<Deleted, ApiError> {
        let session = self.session(id).await?;
        let command = Command::RemoveSession {
            client: session.client,
            reason_code: ReasonCode::AdministrativeAction as u8,
            will,
        };
        let command = self.session_identity(id)?.guard(command);
        let forgotten = self.forget_login(&session.facts).await;
        let mut local: Option<LocalConnection> = None;
        if let Some(connection) = session.connection {
            let request = Request::Connection(connection);
            let answer = self.ask(connection.node, &request, BRIEF_TIMEOUT).await;
            local = answer.unwrap_or(None);
        }
        let deleted = match self.cluster.submit(self.node.shard_of(id), command).await? {
            Outcome::Purged(stored) => Deleted {
                stored,
                in_memory: local.map_or(0, |local| local.queued),
            },
            // Another operator or the client itself has ended the session first.
            _ => Deleted {
                stored: 0,
                in_memory: 0,
            },
        };
        forgotten.map(|()| deleted)
    }

    /// The session that the local replica has for a client id.
    pub(super) fn session_identity(&self, id: &str) -> Result<Identity, ApiError> {
        self.read(self.node.shard_of(id), |state| {
            state.identity(Subject::Session(id.into()))
        })?
        .ok_or_else(|| ApiError::not_found(id))
    }
}

fn proxy_information(proxy: ProxyDetails) -> ProxyInformation {
    let ip = |address: Option<SocketAddr>| {
        address.map(|address| address.ip().to_canonical().to_string())
    };
    ProxyInformation {
        source_ip: ip(proxy.source),
        source_port: proxy.source.map(|address| address.port()),
        destination_ip: ip(proxy.destination),
        destination_port: proxy.destination.map(|address| address.port()),
        tlvs: proxy
            .common_name
            .into_iter()
            .map(|value| Tlv {
                key: "PP2_SUBTYPE_SSL_CN".to_owned(),
                value,
            })
            .collect(),
    }
}

fn tls_information(tls: TlsDetails) -> TlsInformation {
    let time = |seconds: i64| Timestamp(u64::try_from(seconds).unwrap_or(0).saturating_mul(1000));
    let certificate = |certificate: CertificateDetails| CertificateInformation {
        common_name: certificate.common_name,
        organization: certificate.organization,
        organizational_unit: certificate.organizational_unit,
        serial: certificate.serial,
        valid_from: time(certificate.valid_from_s),
        valid_until: time(certificate.valid_until_s),
        country: certificate.country,
        state: certificate.state,
        version: certificate.version.to_string(),
    };
    TlsInformation {
        // The IANA names, which HiveMQ uses, do not mark the suites of TLS 1.3.
        cipher_suite: tls.cipher_suite.replace("TLS13_", "TLS_"),
        tls_version: tls.version.to_owned(),
        certificate_information: tls.certificate.map(|boxed| certificate(*boxed)),
    }
}
