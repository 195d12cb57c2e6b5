//! `Targets` are stored as one list, in which sessions without a client id are markers.
//!
//! The *drop mark* precedes the receivers that do not get the message. Its only Subscription
//! Identifier is the number of a `Shortage`. The options come last: their Subscription Identifiers
//! are the halves of `newest_session`, and their RETAIN is `is_burst`.

use bytestring::ByteString;
use serde::ser::SerializeSeq;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::mqtt::{QoS, SubscriptionIds};
use crate::replica::command::{RoutingOptions, Target, Targets};
use crate::signal::shortage::Shortage;

fn marker(retain: bool, subscription_ids: SubscriptionIds) -> Target {
    Target::Session {
        client: ByteString::new(),
        qos: QoS::AtMostOnce,
        retain,
        subscription_ids,
        retained_origin: false,
        routing_ns: None,
    }
}

/// The arguments of `marker`.
fn marker_fields(target: &Target) -> Option<(bool, &[u32])> {
    if let Target::Session {
        client,
        qos: QoS::AtMostOnce,
        retain,
        subscription_ids,
        retained_origin: false,
        ..
    } = target
        && client.is_empty()
    {
        return Some((*retain, subscription_ids));
    }
    None
}

fn shortage_of(target: &Target) -> Option<Shortage> {
    let (false, &[number]) = marker_fields(target)? else {
        return None;
    };
    Shortage::ALL.into_iter().find(|it| *it as u32 == number)
}

fn options_of(target: &Target) -> Option<RoutingOptions> {
    let (is_burst, &[high, low]) = marker_fields(target)? else {
        return None;
    };
    Some(RoutingOptions {
        newest_session: (u64::from(high) << 32) | u64::from(low),
        is_burst,
    })
}

impl Serialize for Targets {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let dropped_len = self.dropped.as_ref().map_or(0, |it| 1 + it.targets.len());
        let len = self.queued.len() + dropped_len + usize::from(self.options.is_some());
        let mut list = serializer.serialize_seq(Some(len))?;
        for target in &self.queued {
            list.serialize_element(target)?;
        }
        if let Some(dropped) = &self.dropped {
            list.serialize_element(&marker(false, [dropped.shortage as u32].into()))?;
            for target in &dropped.targets {
                list.serialize_element(target)?;
            }
        }
        if let Some(options) = self.options {
            let half = |bits: u64| u32::try_from(bits & u64::from(u32::MAX)).unwrap_or(u32::MAX);
            let halves = [
                half(options.newest_session >> 32),
                half(options.newest_session),
            ];
            list.serialize_element(&marker(options.is_burst, halves.into()))?;
        }
        list.end()
    }
}

impl<'de> Deserialize<'de> for Targets {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut targets = Self::from(Vec::deserialize(deserializer)?);
        targets.options = targets.queued.last().and_then(options_of);
        if targets.options.is_some() {
            targets.queued.pop();
        }
        let mut list = targets.queued.iter().enumerate();
        if let Some((at, shortage)) = list.find_map(|(at, it)| Some((at, shortage_of(it)?))) {
            let dropped = targets.queued.split_off(at + 1);
            targets.queued.pop();
            targets.set_dropped(shortage, dropped);
        }
        Ok(targets)
    }
}
