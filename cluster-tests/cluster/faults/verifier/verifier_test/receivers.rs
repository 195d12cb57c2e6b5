//! Valid and doctored histories of queues, stores and connectors, and of too little traffic.

use troupemq_mqtt::QoS;

use super::{SETTING, Story, message, pair, puback, pubrec};
use crate::cluster::faults::history::What;
use crate::cluster::faults::verifier::{Receiver, Rule, Setting, verify};

/// The workers of a queue, or the members of a store group.
const GROUP: Receiver = Receiver::unordered(&["a", "b"], "t");
/// A connector's other system, or a subscriber of a store.
const SINGLE: Receiver = Receiver::ordered(&["a"], "t");

impl Story {
    fn produced(self, topic: &str, payload: &str) -> Self {
        self.add(
            "sender",
            0,
            What::Produced {
                topic: topic.to_owned(),
                payload: payload.to_owned(),
            },
        )
    }

    /// Sent without MQTT, and acknowledged.
    fn confirmed(self, payload: &str) -> Self {
        self.produced("t", payload)
            .add("sender", 0, What::Confirmed(payload.to_owned()))
    }

    fn consumed(self, client: &str, payload: &str, stored_as: u32) -> Self {
        self.add(
            client,
            0,
            What::Consumed {
                payload: payload.to_owned(),
                stored_as: stored_as.to_string(),
            },
        )
    }

    fn rules_for(&self, receiver: Receiver, traffic_min: usize) -> Vec<Rule> {
        let setting = Setting {
            receivers: vec![receiver],
            traffic_min,
            ..SETTING
        };
        verify(&self.records, &setting)
            .into_iter()
            .map(|fault| fault.rule)
            .collect()
    }

    #[track_caller]
    fn gives(&self, receiver: Receiver, rules: &[Rule]) {
        assert_eq!(self.rules_for(receiver, 0), rules);
    }
}

/// A message that its publisher sends again on a second connection.
fn resent(qos: QoS) -> Story {
    let acknowledgement = if qos == QoS::ExactlyOnce {
        pubrec(1)
    } else {
        puback(1)
    };
    let first = Story::default()
        .connected("p", 1, false)
        .sent("p", 1, message("p/0", qos, 1, false))
        .dropped("p", 1);
    first
        .connected("p", 2, true)
        .sent("p", 2, message("p/0", qos, 1, true))
        .got("p", 2, acknowledgement)
}

#[test]
fn an_acknowledged_message_reaches_some_member_at_least_once() {
    let by_mqtt = Story::default()
        .connected("p", 1, false)
        .published("p", 1, "m", 1);
    for sent in [Story::default().confirmed("m"), by_mqtt] {
        sent.gives(GROUP, &[Rule::Lost]);
        sent.clone().consumed("b", "m", 1).gives(GROUP, &[]);
        sent.clone()
            .consumed("b", "m", 1)
            .consumed("a", "m", 1)
            .gives(GROUP, &[]);
        sent.clone()
            .consumed("another receiver", "m", 1)
            .gives(GROUP, &[Rule::Lost]);
        sent.clone()
            .consumed("a", "damaged", 1)
            .gives(GROUP, &[Rule::Lost]);
        sent.gives(Receiver::unordered(&["a"], "another topic"), &[]);
    }
}

#[test]
fn a_message_without_an_acknowledgement_is_stored_at_most_once() {
    let unknown = Story::default().produced("t", "m");
    unknown.gives(GROUP, &[]);
    let once = unknown.consumed("a", "m", 1);
    once.gives(GROUP, &[]);
    once.consumed("a", "m", 2)
        .gives(GROUP, &[Rule::StoredTwice]);
}

#[test]
fn qos_2_is_stored_once_and_qos_1_as_often_as_it_was_sent() {
    let once = resent(QoS::ExactlyOnce)
        .consumed("a", "p/0", 1)
        .consumed("b", "p/0", 1);
    once.gives(GROUP, &[]);
    once.consumed("b", "p/0", 2)
        .gives(GROUP, &[Rule::StoredTwice]);
    let twice = resent(QoS::AtLeastOnce)
        .consumed("a", "p/0", 1)
        .consumed("b", "p/0", 2);
    twice.gives(GROUP, &[]);
    twice
        .consumed("a", "p/0", 3)
        .gives(GROUP, &[Rule::StoredTwice]);
}

#[test]
fn two_messages_never_have_one_sequence() {
    let first = Story::default()
        .confirmed("0")
        .confirmed("1")
        .consumed("a", "0", 1);
    first.clone().consumed("b", "1", 2).gives(GROUP, &[]);
    first.consumed("b", "1", 1).gives(GROUP, &[Rule::SameId]);
}

#[test]
fn an_ordered_source_may_repeat_a_batch_but_not_reorder_first_occurrences() {
    let sent = Story::default().confirmed("0").confirmed("1");
    sent.clone()
        .consumed("a", "0", 1)
        .consumed("a", "1", 2)
        .consumed("a", "0", 1)
        .gives(SINGLE, &[]);
    let swapped = sent
        .consumed("a", "1", 2)
        .consumed("a", "0", 1)
        .consumed("a", "1", 2);
    swapped.gives(SINGLE, &[Rule::Order]);
    swapped.gives(GROUP, &[]);
    let abandoned = Story::default().produced("t", "0").confirmed("1");
    abandoned
        .consumed("a", "1", 1)
        .consumed("a", "0", 2)
        .gives(SINGLE, &[]);
}

#[test]
fn an_mqtt_subscriber_of_a_store_or_connector_may_get_repeats_but_misses_nothing() {
    let sent = Story::default()
        .subscribed("a", 1, "t", QoS::AtLeastOnce)
        .confirmed("0")
        .confirmed("1");
    let repeated = sent
        .clone()
        .delivered("a", 1, "0", 1)
        .delivered("a", 1, "1", 2)
        .delivered("a", 1, "0", 3);
    repeated.gives(SINGLE, &[]);
    repeated.gives(Receiver::subscribed(&["a"]), &[Rule::Twice]);
    sent.clone()
        .delivered("a", 1, "1", 1)
        .gives(SINGLE, &[Rule::Lost]);
    sent.delivered("a", 1, "1", 1)
        .delivered("a", 1, "0", 2)
        .gives(SINGLE, &[Rule::Order]);
}

#[test]
fn each_receiver_needs_enough_different_acknowledged_messages() {
    let one = Story::default().confirmed("0").consumed("a", "0", 1);
    assert_eq!(
        one.clone()
            .confirmed("1")
            .consumed("b", "1", 2)
            .rules_for(GROUP, 2),
        []
    );
    assert_eq!(
        one.clone().consumed("b", "0", 1).rules_for(GROUP, 2),
        [Rule::Traffic]
    );
    assert_eq!(
        one.produced("t", "1")
            .consumed("b", "1", 2)
            .rules_for(GROUP, 2),
        [Rule::Traffic]
    );
    assert_eq!(
        Story::default().rules_for(GROUP, 1),
        [Rule::Traffic],
        "a receiver that never started"
    );
    let subscribed = pair(QoS::AtLeastOnce);
    let session = Receiver::subscribed(&["s"]);
    assert_eq!(subscribed.rules_for(session, 1), [Rule::Traffic]);
    assert_eq!(
        subscribed
            .published("p", 2, "p/0", 1)
            .delivered("s", 1, "p/0", 1)
            .rules_for(session, 1),
        []
    );
}

#[test]
fn each_receiver_needs_a_message_that_was_sent_after_the_last_fault() {
    let backlog = Story::default()
        .confirmed("0")
        .add("", 0, What::Fault("kill".to_owned()))
        .consumed("a", "0", 1);
    backlog.gives(SINGLE, &[Rule::Traffic]);
    backlog
        .confirmed("1")
        .consumed("a", "1", 2)
        .gives(SINGLE, &[]);
}
