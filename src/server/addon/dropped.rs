//! `$dropped/<topic>`: one message for each receiver that missed a message.

use super::counters;
use super::render::{
    Count, Counts, Property, Rendered, annotation, rendered, republish, timestamp,
};
use super::settings::AddonSettings;
use crate::mqtt::{GroupId, QoS};
use crate::signal::namespace::{Annotation, Namespace};
use crate::signal::removal::RemovalReason;
use crate::signal::{DROP_DETAIL, DropReason, Dropped, Receiver};
use crate::telemetry::AddonCounter;

pub(super) fn render(dropped: &Dropped, settings: &AddonSettings, now_ms: u64) -> Rendered {
    let counts = counts(dropped);
    if !settings.dropped {
        return rendered(Ok(None), counts, None);
    }
    let refusal = dropped.refusal();
    let mut properties = properties(
        &dropped.receiver,
        refusal.is_some() || names_member(dropped),
        dropped.reason_text(),
        dropped.at_ms,
    );
    if let Some(refusal) = refusal {
        let code = refusal.reason_code.to_string().into();
        properties.push(("troupemq-reason-code", code));
        properties.extend(
            refusal
                .reason_string
                .clone()
                .map(|it| ("troupemq-reason-string", it)),
        );
    }
    let detail = dropped.detail().map(|text| (DROP_DETAIL, text.into()));
    let outcome = republish(
        Namespace::Dropped,
        &dropped.message,
        dropped.qos,
        detail.into_iter().chain(properties),
        settings,
        now_ms,
    );
    rendered(outcome, counts, Some(created(&dropped.receiver)))
}

/// The shard republishes the messages of an ended shared subscription itself, with this annotation.
pub(crate) fn of_ended_group(
    group: &GroupId,
    settings: &AddonSettings,
    now_ms: u64,
) -> Option<Annotation> {
    let receiver = Receiver::SharedSubscription(group.full());
    settings.dropped.then(|| {
        annotation(
            properties(&receiver, false, RemovalReason::GroupEnded.text(), now_ms),
            settings,
        )
    })
}

/// The counts that apply whether or not a message is published.
pub(super) fn counts(dropped: &Dropped) -> Counts {
    let mut counts = counters::on_dropped(&dropped.message, dropped.reason);
    counts.insert(0, Count::one(AddonCounter::Dropped));
    counts
}

pub(super) fn created(receiver: &Receiver) -> AddonCounter {
    match receiver {
        Receiver::Client(_) => AddonCounter::DroppedTopicCreatedClient,
        Receiver::SharedSubscription(_) | Receiver::SharedSubscriptionMember { .. } => {
            AddonCounter::DroppedTopicCreatedShared
        }
        Receiver::Consumer(_) => AddonCounter::DroppedTopicCreatedConsumer,
    }
}

fn properties(
    receiver: &Receiver,
    names_member: bool,
    reason: &'static str,
    at_ms: u64,
) -> Vec<Property> {
    let mut properties = vec![("hmq-drop-timestamp", timestamp(at_ms))];
    match receiver {
        Receiver::Client(id) => {
            properties.push(("hmq-drop-origin", "client".into()));
            properties.push(("hmq-drop-client", id.clone()));
        }
        Receiver::SharedSubscription(full) => {
            properties.push(("hmq-drop-origin", "shared subscription".into()));
            properties.push(("hmq-drop-shared-subscription", full.clone()));
        }
        Receiver::SharedSubscriptionMember {
            shared_subscription,
            client,
        } => {
            properties.push(("hmq-drop-origin", "shared subscription".into()));
            if names_member {
                properties.push(("hmq-drop-client", client.clone()));
            }
            properties.push(("hmq-drop-shared-subscription", shared_subscription.clone()));
        }
        Receiver::Consumer(id) => {
            properties.push(("hmq-drop-origin", "consumer".into()));
            properties.push(("hmq-drop-consumer", id.clone()));
        }
    }
    properties.push(("hmq-drop-reason", reason.into()));
    properties
}

/// HiveMQ names both the client and the shared subscription only for QoS 0 messages dropped with
/// Internal Error or Not Writable.
fn names_member(dropped: &Dropped) -> bool {
    dropped.qos == QoS::AtMostOnce
        && matches!(
            dropped.reason,
            DropReason::InternalError | DropReason::Qos0ChannelNotWritable
        )
}
