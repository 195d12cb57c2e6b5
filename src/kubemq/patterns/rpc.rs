//! Commands and queries.
//!
//! A request is a QoS 0 message on `$kubemq/<commands or queries>/<channel with slashes>`, and
//! responders are live subscribers of that topic. Its reply channel names the requester's node, to
//! which the response goes directly. Nothing is stored, and the first response wins.
//!
//! Nodes of different releases exchange the structs of this file, so their encodings never change.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use bytestring::ByteString;
use futures_util::future::join_all;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::time::Instant;
use troupemq_core::bounded_cache::BoundedCache;
use troupemq_mqtt::{Message, QoS};
use troupemq_server::actor::mailbox::clock;
use troupemq_server::consumer::{LiveSubscription, SubscribeError, new_message, origin, source_of};
use troupemq_server::internal_client::InternalClient;
use troupemq_session::kubemq::{GRPC_ORIGIN, Pattern, channel};

use super::channels::{Channels, Traffic};
use super::pending::PendingRequests;
use crate::settings::KubeMqSettings;

const RESPONSE_SERVICE: &str = "kubemq.response";
const CACHE_SERVICE: &str = "kubemq.cache";
/// The memory of a cache entry beyond its key and value.
const CACHE_ENTRY_BYTES: usize = 256;
const REPLY_PREFIX: &str = "_INBOX.";
/// How long a response waits until the other nodes have cached it.
const SHARE_TIMEOUT: Duration = Duration::from_millis(250);

/// A command or a query.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Request {
    pub id: ByteString,
    pub client_id: ByteString,
    pub channel: ByteString,
    pub metadata: ByteString,
    pub tags: Vec<(ByteString, ByteString)>,
    pub body: Bytes,
    pub span: Bytes,
    /// Set by [`Rpc::send`].
    pub reply_channel: ByteString,
    pub timeout_ms: u32,
    /// Empty if the response is not to be cached.
    pub cache_key: ByteString,
    pub cache_ttl_s: u32,
}

/// The answer of a responder.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Response {
    pub client_id: ByteString,
    pub metadata: ByteString,
    pub tags: Vec<(ByteString, ByteString)>,
    pub body: Bytes,
    pub span: Bytes,
    pub timestamp_ns: i64,
    pub executed: bool,
    pub error: ByteString,
    pub cache_hit: bool,
}

/// Why a request has no response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RpcError {
    #[error("Error 301: timeout for request message")]
    Timeout,
    #[error("too many requests are pending on this node; try again, or raise <rpc-max-pending>")]
    TooManyPending,
}

fn encode(value: &impl Serialize) -> Bytes {
    // Encoding strings and numbers into a vector cannot fail.
    bincode::serde::encode_to_vec(value, bincode::config::standard())
        .unwrap_or_default()
        .into()
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let config = bincode::config::standard().with_limit::<{ 512 * 1024 * 1024 }>();
    bincode::serde::decode_from_slice(bytes, config)
        .ok()
        .map(|(value, _)| value)
}

fn topic(pattern: Pattern, channel: &str) -> String {
    format!("$kubemq/{}", channel::topic(pattern, channel))
}

/// The request in a message that a responder's subscription received.
pub(crate) fn request_of(message: &Message) -> Option<Request> {
    (source_of(message) == Some(GRPC_ORIGIN))
        .then(|| decode(&message.payload))
        .flatten()
}

struct Tables {
    pending: Mutex<PendingRequests<oneshot::Sender<Response>>>,
    /// Encoded responses by channel and cache key.
    cache: Mutex<BoundedCache<(ByteString, ByteString), Bytes>>,
}

impl Tables {
    fn complete(&self, key: u128, response: Response) {
        if let Some(requester) = self.pending.lock().remove(key) {
            _ = requester.send(response);
        }
    }

    fn cache(&self, (channel, key, ttl_s, response): (ByteString, ByteString, u32, Bytes)) {
        let bytes = channel.len() + key.len() + response.len() + CACHE_ENTRY_BYTES;
        self.cache.lock().insert(
            (channel, key),
            response,
            bytes,
            clock::now().mono_ms,
            u64::from(ttl_s) * 1000,
        );
    }
}

/// Removes a request from the table when its caller stops waiting.
struct Pending(Arc<Tables>, u128);

impl Drop for Pending {
    fn drop(&mut self) {
        self.0.pending.lock().remove(self.1);
    }
}

/// The commands and queries of one node.
#[derive(Clone)]
pub(crate) struct Rpc {
    client: InternalClient,
    channels: Channels,
    tables: Arc<Tables>,
}

impl Rpc {
    pub(super) fn new(
        client: InternalClient,
        channels: Channels,
        settings: &KubeMqSettings,
    ) -> Self {
        let tables = Arc::new(Tables {
            pending: Mutex::new(PendingRequests::new(settings.rpc_pending_max)),
            cache: Mutex::new(BoundedCache::new(usize::MAX, settings.cache_bytes_max)),
        });
        let serve = |service, handle: fn(&Tables, &[u8]) -> Option<()>| {
            let tables = Arc::clone(&tables);
            client.node().serve_calls(service, move |_, body| {
                std::future::ready(
                    handle(&tables, &body)
                        .map(|()| Bytes::new())
                        .ok_or_else(|| "malformed message".to_owned()),
                )
            });
        };
        serve(RESPONSE_SERVICE, |tables, body| {
            decode(body).map(|(key, response)| tables.complete(key, response))
        });
        serve(CACHE_SERVICE, |tables, body| {
            decode(body).map(|entry| tables.cache(entry))
        });
        Self {
            client,
            channels,
            tables,
        }
    }

    /// The cached response to a query.
    pub(crate) fn cached(&self, request: &Request) -> Option<Response> {
        let key = (!request.cache_key.is_empty())
            .then(|| (request.channel.clone(), request.cache_key.clone()))?;
        let cached = self
            .tables
            .cache
            .lock()
            .get(&key, clock::now().mono_ms)
            .cloned()?;
        decode(&cached).map(|response| Response {
            cache_hit: true,
            ..response
        })
    }

    /// Sends a request at once. The future resolves with the first response.
    pub(crate) fn send(
        &self,
        pattern: Pattern,
        mut request: Request,
    ) -> Result<impl Future<Output = Result<Response, RpcError>> + Send + use<>, RpcError> {
        let node = self.client.node();
        let key = rand::random();
        let (requester, response) = oneshot::channel();
        if !self
            .tables
            .pending
            .lock()
            .insert(key, &request.channel, &request.client_id, requester)
        {
            return Err(RpcError::TooManyPending);
        }
        let pending = Pending(Arc::clone(&self.tables), key);
        let deadline = Instant::now() + Duration::from_millis(request.timeout_ms.into());
        request.reply_channel = format!("{REPLY_PREFIX}{:x}.{key:x}", node.id()).into();
        let message = new_message(
            topic(pattern, &request.channel),
            encode(&request),
            QoS::AtMostOnce,
            origin(GRPC_ORIGIN),
        );
        // A request that reaches no responder times out.
        drop(self.client.publish(&Arc::new(message)));
        self.channels.count(
            pattern,
            &request.channel,
            Traffic::incoming(request.body.len()),
        );
        let rpc = self.clone();
        let Request {
            channel,
            cache_key,
            cache_ttl_s,
            ..
        } = request;
        Ok(async move {
            let response = tokio::time::timeout_at(deadline, response).await;
            drop(pending);
            let mut response = response
                .ok()
                .and_then(Result::ok)
                .ok_or(RpcError::Timeout)?;
            rpc.channels.count(pattern, &channel, Traffic::response());
            if pattern == Pattern::Commands {
                (response.body, response.metadata) = Default::default();
            } else if response.executed && !cache_key.is_empty() {
                rpc.share((channel, cache_key, cache_ttl_s, encode(&response)))
                    .await;
            }
            Ok(response)
        })
    }

    /// Caches a response on every node that is reachable.
    async fn share(&self, entry: (ByteString, ByteString, u32, Bytes)) {
        let node = self.client.node();
        let body = encode(&entry);
        self.tables.cache(entry);
        let peers = node
            .cluster()
            .map(troupemq_cluster::Cluster::peers)
            .unwrap_or_default();
        join_all(
            peers
                .into_iter()
                .map(|peer| node.call(peer, CACHE_SERVICE, body.clone(), SHARE_TIMEOUT)),
        )
        .await;
    }

    /// Subscribes a responder. Use [`request_of`] on its messages. `group` may be empty.
    pub(crate) async fn subscribe(
        &self,
        pattern: Pattern,
        channel: &str,
        group: &str,
        bytes_max: usize,
    ) -> Result<LiveSubscription, SubscribeError> {
        let subscription =
            super::subscribe(&self.client, &topic(pattern, channel), group, bytes_max).await?;
        if !channel.contains(['*', '>']) {
            self.channels.count(pattern, channel, Traffic::default());
        }
        Ok(subscription)
    }

    /// Passes a response to its requester. It is dropped if the reply channel is unknown or the
    /// request has ended.
    pub(crate) fn respond(&self, reply_channel: &str, response: Response) {
        let parts = reply_channel
            .strip_prefix(REPLY_PREFIX)
            .and_then(|rest| rest.split_once('.'));
        let Some((Ok(requester), Ok(key))) =
            parts.map(|(node, key)| (u64::from_str_radix(node, 16), u128::from_str_radix(key, 16)))
        else {
            return;
        };
        let node = self.client.node();
        if requester == node.id() {
            self.tables.complete(key, response);
        } else if let Err(error) =
            node.notify(requester, RESPONSE_SERVICE, encode(&(key, response)))
        {
            tracing::debug!(%error, "cannot pass a response to the requester's node");
        }
    }
}

#[cfg(test)]
mod tests {
    use troupemq_mqtt::Origin;

    use super::*;

    /// In bincode's standard format, a length precedes each string and list, and 0xFB a 16-bit
    /// number.
    const REQUEST: &[u8] =
        b"\x01i\x01c\x03a.b\x01m\x01\x01k\x01v\x01b\x01s\x01r\xFB\xE8\x03\x01q\x05";

    fn request() -> Request {
        Request {
            id: "i".into(),
            client_id: "c".into(),
            channel: "a.b".into(),
            metadata: "m".into(),
            tags: vec![("k".into(), "v".into())],
            body: "b".into(),
            span: "s".into(),
            reply_channel: "r".into(),
            timeout_ms: 1000,
            cache_key: "q".into(),
            cache_ttl_s: 5,
        }
    }

    #[test]
    fn the_encodings_between_nodes_do_not_change() {
        assert_eq!(&encode(&request())[..], REQUEST);
        let Request {
            client_id,
            metadata,
            tags,
            body,
            span,
            ..
        } = request();
        let response = Response {
            client_id,
            metadata,
            tags,
            body,
            span,
            timestamp_ns: 3,
            executed: true,
            error: "e".into(),
            cache_hit: false,
        };
        let bytes: &[u8] = b"\x01c\x01m\x01\x01k\x01v\x01b\x01s\x06\x01\x01e\0";
        assert_eq!(&encode(&response)[..], bytes);
        assert_eq!(decode::<Response>(bytes), Some(response));
    }

    #[test]
    fn only_a_whole_request_from_the_broker_reaches_a_responder() {
        let received = |payload: &'static [u8], from: Origin| {
            request_of(&new_message("t", payload.into(), QoS::AtMostOnce, from))
        };
        assert_eq!(received(REQUEST, origin(GRPC_ORIGIN)), Some(request()));
        for from in [
            Origin::Client(GRPC_ORIGIN.into()),
            origin("other"),
            Origin::Broker,
        ] {
            assert_eq!(received(REQUEST, from), None);
        }
        for len in 0..REQUEST.len() {
            assert_eq!(
                received(&REQUEST[..len], origin(GRPC_ORIGIN)),
                None,
                "{len}"
            );
        }
    }
}
