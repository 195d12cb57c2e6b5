//! Checks delivery. An acknowledged message reaches each session, and one member of each shared
//! subscription, at least once for QoS 1 and exactly once for QoS 2. Order holds per publisher,
//! topic and QoS, and no message is queued twice.

use std::collections::BTreeMap;

use crate::mqtt::QoS;

use super::super::client::Profile;
use super::expired::Expiries;
use super::{Published, matches};

/// The messages that a session has received.
#[derive(Default)]
struct Session {
    subscribed_ms: Option<u64>,
    /// The packet identifier of each message's first delivery.
    seen: BTreeMap<usize, u16>,
    /// The newest message per publisher, topic, published QoS and granted QoS.
    newest: BTreeMap<(usize, String, u8, u8), usize>,
}

pub(super) struct Deliveries {
    sessions: Vec<Session>,
    /// Clients whose sessions outlive their connections.
    persistent: Vec<bool>,
    /// Each client's share name, if it has a shared subscription.
    shares: Vec<Option<String>>,
    /// Per share name, how often its members received each message.
    shared_seen: BTreeMap<String, BTreeMap<usize, usize>>,
}

fn share_of(profile: &Profile) -> Option<String> {
    profile.filters.iter().find_map(|(filter, _)| Some(filter.strip_prefix("$share/")?.split('/').next()?.to_owned()))
}

impl Deliveries {
    pub(super) fn new(profiles: &[Profile]) -> Self {
        Self {
            sessions: profiles.iter().map(|_| Session::default()).collect(),
            persistent: profiles.iter().map(|profile| profile.persistent).collect(),
            shares: profiles.iter().map(share_of).collect(),
            shared_seen: BTreeMap::new(),
        }
    }

    pub(super) fn session_ended(&mut self, client: usize) {
        self.sessions[client] = Session::default();
    }

    pub(super) fn subscribed(&mut self, client: usize, now_ms: u64) {
        self.sessions[client].subscribed_ms.get_or_insert(now_ms);
    }

    /// Checks a delivery. Returns true for a permitted redelivery.
    pub(super) fn delivered(
        &mut self,
        messages: &[Published],
        client: usize,
        message: usize,
        qos: QoS,
        packet_id: u16,
    ) -> Result<bool, String> {
        let published = &messages[message];
        let session = &mut self.sessions[client];
        if let Some(share) = &self.shares[client] {
            let count = self.shared_seen.entry(share.clone()).or_default().entry(message).or_default();
            *count += 1;
            if qos == QoS::ExactlyOnce && *count > 1 {
                return Err(format!("m{message} (QoS 2) was delivered {count} times to the shared subscription {share}"));
            }
            return Ok(*count > 1);
        }
        if let Some(first) = session.seen.get(&message) {
            return match qos {
                QoS::ExactlyOnce => {
                    Err(format!("m{message} (QoS 2) was delivered twice, with identifiers {first} and {packet_id}"))
                }
                QoS::AtMostOnce => Err(format!("m{message} (QoS 0) was delivered twice")),
                QoS::AtLeastOnce if *first != packet_id && (published.sends == 1 || published.qos == QoS::ExactlyOnce) => {
                    Err(format!("m{message} was queued twice: it was delivered with identifiers {first} and {packet_id}"))
                }
                QoS::AtLeastOnce => Ok(true),
            };
        }
        session.seen.insert(message, packet_id);
        // A resent message is routed again, so it may arrive after later ones. This happens if the
        // client subscribed in between, or if the first copy expired in the queue.
        let is_late = session.subscribed_ms.is_some_and(|at| at >= published.first_sent_ms);
        // It also happens to a non-persistent session, which can lose the first copy when a link
        // fails.
        if published.sends > 1 && (is_late || published.expiry_s.is_some() || !self.persistent[client]) {
            return Ok(false);
        }
        // QoS 0 has no order guarantee across the publisher's connections.
        if published.qos == QoS::AtMostOnce {
            return Ok(false);
        }
        let key = (published.publisher, published.topic.clone(), published.qos as u8, qos as u8);
        if let Some(newest) = session.newest.insert(key, message)
            && newest > message
        {
            return Err(format!("m{message} was delivered after m{newest} of the same publisher, topic and QoS"));
        }
        Ok(false)
    }

    pub(super) fn at_rest(&self, messages: &[Published], profiles: &[Profile], expiries: &Expiries) -> Result<(), String> {
        let kept = |published: &Published| {
            published.qos != QoS::AtMostOnce && !published.retain && (published.expiry_s.is_none() || published.sends == 1)
        };
        for (message, published) in
            messages.iter().enumerate().filter(|(_, published)| kept(published) && published.acked_ms.is_some())
        {
            for (client, profile) in profiles.iter().enumerate().filter(|(_, profile)| profile.persistent) {
                let session = &self.sessions[client];
                let was_subscribed = session.subscribed_ms.is_some_and(|at| at < published.first_sent_ms);
                let wants = |(filter, qos): &(String, QoS)| {
                    let plain =
                        filter.strip_prefix("$share/").map_or(filter.as_str(), |rest| rest.split_once('/').map_or("", |r| r.1));
                    *qos != QoS::AtMostOnce && matches(plain, &published.topic)
                };
                if !was_subscribed || !profile.filters.iter().any(wants) {
                    continue;
                }
                let had = match &self.shares[client] {
                    Some(share) => self.shared_seen.get(share).is_some_and(|seen| seen.contains_key(&message)),
                    None => session.seen.contains_key(&message),
                };
                // A shared message that moved to a member's queue is still reported as expired for
                // the shared subscription.
                let reported = || match &self.shares[client] {
                    Some(_) => profile.filters.iter().any(|(filter, _)| expiries.is_reported(message, filter)),
                    None => expiries.is_reported(message, &profile.id),
                };
                if !had && (published.expiry_s.is_none() || !reported()) {
                    return Err(format!(
                        "m{message} ({:?} by {} on {}) was acknowledged but never delivered to {}",
                        published.qos, profiles[published.publisher].id, published.topic, profile.id
                    ));
                }
            }
        }
        Ok(())
    }
}
