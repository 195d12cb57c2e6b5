//! Tracks the subscriptions of the remote session, in a checkpoint whose JSON is a data format.
//!
//! An MQTT 3.1.1 broker answers each SUBSCRIBE with its retained messages, so the bridge subscribes
//! only to what the session lacks. A CONNECT can replace a lost session with an empty one, which
//! the next CONNACK reports as present. So the checkpoint confirms no subscription from before a
//! CONNECT until its outcome is known.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytestring::ByteString;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use troupemq_core::replica::consumer::Checkpoint;
use troupemq_mqtt::ProtocolVersion;
use troupemq_mqtt::packet::{RetainHandling, SubscriptionOptions, SubscriptionRequest};
use troupemq_server::internal_client::InternalClient;
use xxhash_rust::xxh3::xxh3_64;

use super::settings::Bridge;

const SAVE_WAIT: Duration = Duration::from_secs(15);
const SAVE_ATTEMPTS: usize = 3;

/// The changes that a new connection makes.
pub(super) struct Changes {
    pub subscribe: Vec<SubscriptionRequest>,
    pub unsubscribe: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Known {
    /// A hash of the address and the login that `confirmed` applies to.
    session: u64,
    /// The filters that the session has, each with the requested QoS.
    confirmed: BTreeMap<String, u8>,
    /// The filters that it may have.
    unconfirmed: BTreeSet<String>,
}

impl Known {
    fn has(&self, filter: &str) -> bool {
        self.confirmed.contains_key(filter) || self.unconfirmed.contains(filter)
    }

    fn forget(&mut self) {
        self.unconfirmed
            .extend(std::mem::take(&mut self.confirmed).into_keys());
        self.session = 0;
    }

    /// A removed filter is unsubscribed only once, because a broker may close the connection for
    /// it.
    fn changes(&mut self, wanted: &[SubscriptionRequest]) -> Changes {
        let is_removed = |filter: &&String| {
            wanted
                .iter()
                .all(|request| &*request.filter != filter.as_str())
        };
        let unsubscribe = self
            .confirmed
            .keys()
            .chain(&self.unconfirmed)
            .filter(is_removed)
            .cloned()
            .collect();
        let mut before = std::mem::take(&mut self.confirmed);
        let mut subscribe = Vec::new();
        self.unconfirmed.clear();
        for request in wanted {
            let filter = request.filter.to_string();
            let qos = request.options.qos as u8;
            if before.remove(&filter) == Some(qos) {
                self.confirmed.insert(filter, qos);
            } else {
                self.unconfirmed.insert(filter);
                subscribe.push(request.clone());
            }
        }
        Changes {
            subscribe,
            unsubscribe,
        }
    }

    fn confirm(&mut self, wanted: &[SubscriptionRequest], refused: &[String]) {
        for request in wanted {
            let filter = request.filter.to_string();
            if !refused.contains(&filter) && self.unconfirmed.remove(&filter) {
                self.confirmed.insert(filter, request.options.qos as u8);
            }
        }
    }
}

pub(super) struct Subscriptions {
    client: InternalClient,
    bridge: Arc<Bridge>,
    wanted: Vec<SubscriptionRequest>,
    known: Known,
    /// The checkpoint and its revision. `None` if it must be read.
    stored: Option<(Known, u64)>,
    /// The filters that the checkpoint lacked, until they are answered. The remote session may
    /// still have them.
    unrecorded: BTreeSet<String>,
}

impl Subscriptions {
    pub(crate) fn new(client: InternalClient, bridge: Arc<Bridge>) -> Self {
        let mut wanted: Vec<SubscriptionRequest> = Vec::new();
        for route in &bridge.inbound {
            let options = SubscriptionOptions {
                qos: route.max_qos,
                // [MQTT-3.8.3-4]
                no_local: route.share.is_none(),
                retain_as_published: true,
                retain_handling: RetainHandling::SendIfNew,
            };
            let filter = ByteString::from(route.subscription());
            match wanted.iter_mut().find(|known| known.filter == filter) {
                Some(known) => known.options.qos = known.options.qos.max(options.qos),
                None => wanted.push(SubscriptionRequest { filter, options }),
            }
        }
        Self {
            client,
            bridge,
            wanted,
            known: Known::default(),
            stored: None,
            unrecorded: BTreeSet::new(),
        }
    }

    /// Stores all filters as unconfirmed.
    pub(crate) async fn before_connect(&mut self) -> Result<(), String> {
        for _ in 0..SAVE_ATTEMPTS {
            if self.stored.is_none() {
                let Some(checkpoint) = self.client.checkpoint(&self.bridge.connector_name()) else {
                    break;
                };
                self.known = serde_json::from_str(&checkpoint.text).unwrap_or_default();
                self.stored = Some((self.known.clone(), checkpoint.revision));
                let filters = self.wanted.iter().map(|request| request.filter.to_string());
                self.unrecorded
                    .extend(filters.filter(|filter| !self.known.has(filter)));
            }
            let mut next = self.known.clone();
            next.forget();
            next.unconfirmed
                .extend(self.wanted.iter().map(|request| request.filter.to_string()));
            if self.save(next).await {
                return Ok(());
            }
        }
        Err("cannot store the bridge's subscriptions; check that this node reaches a majority of its cluster".to_owned())
    }

    /// Call this after a CONNECT that got no answer.
    pub(crate) fn forget(&mut self) {
        self.known.forget();
    }

    pub(crate) fn connected(&mut self, address: &str, is_session_present: bool) -> Changes {
        let remote = &self.bridge.remote;
        let session = xxh3_64(
            format!(
                "{:?}",
                (
                    address,
                    &remote.client_id,
                    &remote.username,
                    remote.try_private
                )
            )
            .as_bytes(),
        );
        if !(self.is_tracked() && is_session_present && self.known.session == session) {
            self.known.forget();
        }
        if self.is_tracked() {
            self.known.session = session;
        }
        let mut changes = self.known.changes(&self.wanted);
        // A node that has lost its data lacks the retained messages that the remote session has
        // delivered.
        for request in changes
            .subscribe
            .iter_mut()
            .filter(|request| self.unrecorded.contains(&*request.filter))
        {
            request.options.retain_handling = RetainHandling::Send;
        }
        changes
    }

    /// Stores the result of the changes. If that fails, the next connection subscribes again.
    pub(crate) async fn answered(&mut self, refused: &[String]) {
        self.unrecorded.clear();
        if self.is_tracked() {
            self.known.confirm(&self.wanted, refused);
        }
        self.save(self.known.clone()).await;
    }

    /// MQTT 5 has Retain Handling instead, and MQTT 3.1 does not say whether the session is
    /// present.
    fn is_tracked(&self) -> bool {
        let remote = &self.bridge.remote;
        remote.version == ProtocolVersion::V3_1_1 && !remote.clean_start && !self.wanted.is_empty()
    }

    /// Returns false if the checkpoint must be read again.
    async fn save(&mut self, next: Known) -> bool {
        let Some((stored, revision)) = &self.stored else {
            return false;
        };
        if *stored == next {
            return true;
        }
        let name = self.bridge.connector_name();
        let revision = revision + 1;
        let Ok(text) = serde_json::to_string(&next) else {
            return false;
        };
        let saved = timeout(
            SAVE_WAIT,
            self.client.save_checkpoint(
                &name,
                Checkpoint {
                    revision,
                    text: text.into(),
                },
            ),
        )
        .await;
        self.stored = matches!(saved, Ok(Ok(true))).then_some((next, revision));
        self.stored.is_some()
    }
}

#[cfg(test)]
mod tests {
    use troupemq_mqtt::QoS;

    use super::*;

    fn requests(filters: &[(&str, QoS)]) -> Vec<SubscriptionRequest> {
        let options = |qos| SubscriptionOptions {
            qos,
            no_local: true,
            retain_as_published: true,
            retain_handling: RetainHandling::SendIfNew,
        };
        filters
            .iter()
            .map(|&(filter, qos)| SubscriptionRequest {
                filter: filter.into(),
                options: options(qos),
            })
            .collect()
    }

    fn describe(changes: &Changes) -> String {
        let subscribe = changes
            .subscribe
            .iter()
            .map(|request| format!("+{}", request.filter));
        subscribe
            .chain(
                changes
                    .unsubscribe
                    .iter()
                    .map(|filter| format!("-{filter}")),
            )
            .collect()
    }

    #[test]
    fn only_new_changed_refused_and_removed_filters_are_sent() {
        let low = QoS::AtMostOnce;
        let high = QoS::AtLeastOnce;
        let mut known = Known::default();
        let first = requests(&[("a", low), ("b", low), ("c", low), ("d", low)]);
        assert_eq!(describe(&known.changes(&first)), "+a+b+c+d");
        known.confirm(&first, &["c".to_owned()]);
        let second = requests(&[("a", low), ("b", high), ("c", low), ("e", low)]);
        assert_eq!(describe(&known.changes(&second)), "+b+c+e-d");
        known.confirm(&second, &[]);
        assert_eq!(describe(&known.changes(&second)), "");
        known.forget();
        assert_eq!(describe(&known.changes(&second)), "+a+b+c+e");
    }
}
