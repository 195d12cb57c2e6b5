//! Answers whether a client would get, or may publish, a message on a topic. This module is pure.

use troupemq_mqtt::{QoS, SubscriptionFilter, topic_filter};

use crate::rest::model::{CheckRequest, CheckResponse, CheckedActivity};

/// What decides a delivery besides the permissions.
#[derive(Debug, Clone, Default)]
pub(super) struct Situation {
    pub(super) has_session: bool,
    pub(super) is_connected: bool,
    /// The queue is full, and keeps its oldest messages.
    pub(super) refuses_messages: bool,
    /// A rule of `<prevented-messages>` matches.
    pub(super) is_prevented: bool,
    /// Why the broker accepts no such message from anyone.
    pub(super) refusal: Option<&'static str>,
    pub(super) matching: Vec<(SubscriptionFilter, QoS)>,
}

/// Adds the answer to the result of the permission check.
pub(super) fn complete(
    request: &CheckRequest,
    situation: &Situation,
    permission: CheckResponse,
) -> CheckResponse {
    let is_publish = request.activity == CheckedActivity::Publish;
    let outcome = if let Some(refusal) = situation.refusal {
        Err(refusal.to_owned())
    } else if situation.is_prevented {
        Err("A rule of <prevented-messages> discards it.".to_owned())
    } else if is_publish {
        Ok(String::new())
    } else {
        delivery(request, situation)
    };
    let detail = &permission.detail;
    let (succeeds, explanation) = match outcome {
        Ok(how) if permission.allowed => (
            Some(true),
            format!("{how} {detail}").trim_start().to_owned(),
        ),
        Ok(_) => (permission.known.then_some(false), detail.clone()),
        Err(why) if permission.allowed => (
            Some(false),
            format!("{why} The permissions would allow it."),
        ),
        Err(why) if permission.known => (Some(false), format!("{detail} {why}")),
        Err(why) => (Some(false), why),
    };
    let answer = match (succeeds, is_publish) {
        (Some(true), false) => "Would receive it",
        (Some(false), false) => "Would not receive it",
        (Some(true), true) => "May publish it",
        (Some(false), true) => "May not publish it",
        (None, _) => "Not known",
    };
    let matching_subscriptions = situation
        .matching
        .iter()
        .map(|(filter, _)| filter.full().to_string())
        .collect();
    CheckResponse {
        answer: answer.to_owned(),
        succeeds,
        explanation,
        matching_subscriptions,
        ..permission
    }
}

/// How a permitted message would reach the client, or why it would not.
fn delivery(request: &CheckRequest, situation: &Situation) -> Result<String, String> {
    if !situation.has_session {
        return Err("The client has no session, and so no subscription.".to_owned());
    }
    let best = situation.matching.iter().max_by_key(|(it, qos)| {
        (
            situation.is_connected || *qos != QoS::AtMostOnce,
            it.share.is_none(),
            *qos,
        )
    });
    let (filter, qos) = best.ok_or("None of its subscriptions matches the topic.")?;
    let is_whole =
        request.topic == *filter.full() || topic_filter::covers(&filter.filter, &request.topic);
    let matches = format!(
        "The subscription {} matches{}",
        filter.full(),
        if is_whole {
            ""
        } else {
            " some of these topics"
        }
    );
    let is_stored = *qos != QoS::AtMostOnce && request.qos != Some(0);
    match situation.is_connected {
        false if *qos == QoS::AtMostOnce => Err(format!(
            "{matches}, but it has QoS 0, so it queues nothing while the client is offline."
        )),
        false if !is_stored => Err(format!(
            "{matches}, but a QoS 0 message is not queued while the client is offline."
        )),
        false if filter.share.is_some() => Ok(format!(
            "{matches}. The client is offline, so it gets the message only if no other member takes it first."
        )),
        true if filter.share.is_some() => Ok(format!(
            "{matches}. Each message goes to only one of its members."
        )),
        _ if is_stored && situation.refuses_messages => {
            Err(format!("{matches}, but the client's queue is full."))
        }
        false => Ok(format!(
            "{matches}. The client is offline, so a message with QoS 1 or 2 waits in its queue."
        )),
        true if *qos == QoS::AtMostOnce => Ok(format!(
            "{matches}. It has QoS 0, so it queues nothing while the client is offline."
        )),
        true => Ok(format!("{matches}.")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn the_answer_follows_from_the_subscription_the_queue_and_the_permission() {
        let offline = |filter: &str, qos| Situation {
            has_session: true,
            matching: vec![(SubscriptionFilter::parse(&filter.into()).unwrap(), qos)],
            ..Situation::default()
        };
        let stored = || offline("a/#", QoS::AtLeastOnce);
        let request = from_value(json!({"topic": "a/b", "activity": "SUBSCRIBE"})).unwrap();
        for (situation, allowed, succeeds, reason) in [
            (Situation::default(), None, Some(false), "no session"),
            (
                Situation {
                    matching: Vec::new(),
                    ..stored()
                },
                Some(true),
                Some(false),
                "None of its subscriptions",
            ),
            (
                offline("a/#", QoS::AtMostOnce),
                Some(true),
                Some(false),
                "queues nothing",
            ),
            (
                Situation {
                    is_connected: true,
                    ..offline("a/#", QoS::AtMostOnce)
                },
                Some(true),
                Some(true),
                "queues nothing",
            ),
            (
                offline("$share/g/a/b", QoS::AtLeastOnce),
                Some(true),
                Some(true),
                "no other member",
            ),
            (
                Situation {
                    refuses_messages: true,
                    ..stored()
                },
                Some(true),
                Some(false),
                "queue is full",
            ),
            (
                Situation {
                    is_prevented: true,
                    ..stored()
                },
                Some(true),
                Some(false),
                "prevented-messages",
            ),
            (
                stored(),
                Some(true),
                Some(true),
                "a/# matches. The client is offline",
            ),
            (
                Situation {
                    refusal: Some("Too long."),
                    ..stored()
                },
                Some(true),
                Some(false),
                "Too long.",
            ),
            (stored(), Some(false), Some(false), "Detail."),
            (stored(), None, None, "Detail."),
        ] {
            let permission = CheckResponse {
                allowed: allowed == Some(true),
                known: allowed.is_some(),
                detail: "Detail.".to_owned(),
                ..CheckResponse::default()
            };
            let response = complete(&request, &situation, permission);
            assert!(
                response.succeeds == succeeds && response.explanation.contains(reason),
                "{response:?}"
            );
        }
    }
}
