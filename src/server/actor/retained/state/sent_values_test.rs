//! Tests which orders of deliveries and changes lead to a correction.

use super::*;
use crate::actor::fixture;
use crate::mqtt::Origin;

fn message(payload: char) -> Message {
    Message {
        topic: "t".into(),
        payload: payload.to_string().into(),
        retain: true,
        origin: Origin::Client("c".into()),
        ..Message::clone(&fixture::message(0))
    }
}

fn value(payload: char) -> Value {
    Value::of(&message(payload))
}

/// Runs two ticks of a subscriber without a backlog. The last change has the index 1.
fn wait(values: &mut SentValues, stored: char, reported_index: u64) {
    for _ in 0..2 {
        values.tick(|_| {
            Some(Stored {
                value: value(stored),
                changed_index: 1,
                reported_index,
                is_refused: false,
            })
        });
        values.advance(QueueEnds::default(), |_| true, || 1);
    }
}

/// Lets barriers pass until no entry is left, and returns the corrections.
fn corrections(values: &mut SentValues, stored: char) -> Vec<Value> {
    let mut due = Vec::new();
    for _ in 0..4 {
        wait(values, stored, 1);
        values.pass_barrier(1, |_| false);
        due.extend(values.pop_due().map(|(_, entry)| entry.expected));
    }
    assert!(values.is_empty(), "{values:?}");
    due
}

/// Tries every sequence of six steps. A step sends or stores one of two values, or waits.
#[test]
fn a_correction_is_due_exactly_if_the_last_sent_value_is_not_the_stored_one() {
    for case in 0..5_u32.pow(6) {
        let mut values = SentValues::default();
        let mut sent = 'a';
        let mut stored = 'a';
        for step in (0..6).map(|at| case / 5_u32.pow(at) % 5) {
            let payload = if step.is_multiple_of(2) { 'a' } else { 'b' };
            match step {
                0 | 1 => {
                    values.sent(&message(payload), &[]);
                    sent = payload;
                }
                2 | 3 => {
                    values.changed("t", value(stored), value(payload), &[]);
                    stored = payload;
                }
                _ => wait(&mut values, stored, 1),
            }
            assert!(!values.has_due(), "no barrier has passed in case {case}");
        }
        let expected = Vec::from_iter((sent != stored).then(|| value(stored)));
        assert_eq!(corrections(&mut values, stored), expected, "case {case}");
    }
}

/// Tries every sequence of five steps. A step sends one of two values with one of two identifiers,
/// stores a value, or waits.
#[test]
fn each_identifier_whose_last_value_is_not_the_stored_one_is_corrected() {
    const IDENTIFIERS: [&[u32]; 2] = [&[], &[7]];
    for case in 0..7_u32.pow(5) {
        let mut values = SentValues::default();
        let mut sent = ['a'; 2];
        let mut stored = 'a';
        let mut published = vec!['a'];
        for step in (0..5).map(|at| case / 7_u32.pow(at) % 7) {
            let payload = if step.is_multiple_of(2) { 'a' } else { 'b' };
            match step {
                0..4 if published.contains(&payload) => {
                    let copy = step as usize / 2;
                    values.sent(&message(payload), IDENTIFIERS[copy]);
                    sent[copy] = payload;
                }
                4 | 5 => {
                    for identifiers in IDENTIFIERS {
                        values.changed("t", value(stored), value(payload), identifiers);
                    }
                    stored = payload;
                    published.push(payload);
                }
                _ => wait(&mut values, stored, 1),
            }
        }
        let mut corrected = [false; 2];
        for _ in 0..4 {
            wait(&mut values, stored, 1);
            values.pass_barrier(1, |_| false);
            if let Some((_, entry)) = values.pop_due() {
                corrected = IDENTIFIERS.map(|identifiers| !entry.is_current_for(identifiers));
            }
        }
        assert!(values.is_empty(), "case {case}");
        for (sent, is_corrected) in sent.into_iter().zip(corrected) {
            assert!(is_corrected || sent == stored, "case {case}");
        }
        assert_eq!(corrected == [false; 2], sent == [stored; 2], "case {case}");
    }
}

#[test]
fn only_the_identifier_that_missed_a_copy_is_corrected() {
    let mut values = SentValues::default();
    for identifier in [1, 2] {
        values.changed("t", value('a'), value('b'), &[identifier]);
    }
    values.sent(&message('b'), &[2]);
    wait(&mut values, 'b', 1);
    values.pass_barrier(1, |_| false);
    wait(&mut values, 'b', 1);
    let (_, entry) = values.pop_due().unwrap();
    assert_eq!([1, 2].map(|it| entry.is_current_for(&[it])), [false, true]);
}

#[test]
fn a_change_that_is_reported_late_is_not_sent_again() {
    let mut values = SentValues::default();
    values.sent(&message('b'), &[]);
    wait(&mut values, 'b', 0);
    values.changed("t", value('a'), value('b'), &[]);
    assert_eq!(corrections(&mut values, 'b'), []);
}

#[test]
fn a_correction_waits_for_outboxes_and_for_the_subscribers_queues() {
    let mut values = SentValues::default();
    values.changed("t", value('a'), value('b'), &[]);
    wait(&mut values, 'b', 1);
    values.pass_barrier(1, |_| true);
    wait(&mut values, 'b', 1);
    assert!(!values.has_due());
    values.pass_barrier(1, |_| false);
    for has_sent in [false, true] {
        values.advance(QueueEnds::default(), |_| has_sent, || 2);
        assert_eq!(values.has_due(), has_sent);
    }
}

#[test]
fn only_differing_topics_count_towards_the_budget() {
    let mut values = SentValues::default();
    values.changed("t", value('a'), value('b'), &[]);
    assert_eq!(values.differing_bytes(), 0);
    wait(&mut values, 'b', 1);
    assert_eq!(values.differing_bytes(), ENTRY_BYTES + 1);
    values.sent(&message('b'), &[]);
    assert_eq!(values.differing_bytes(), 0);
}

#[test]
fn a_resent_qos_2_message_is_repeated_only_after_a_value_with_another_qos() {
    let mut values = SentValues::default();
    values.resent_qos2(&message('a'), &[]);
    values.resent_qos2(&message('b'), &[]);
    assert_eq!(corrections(&mut values, 'b'), []);
    values.sent(&message('a'), &[]);
    values.resent_qos2(&message('b'), &[]);
    assert_eq!(corrections(&mut values, 'b'), [value('b')]);
}

#[test]
fn a_value_that_arrives_at_a_limit_stays_refused_when_there_is_room_again() {
    for is_full_at_arrival in [false, true] {
        let mut values = SentValues::default();
        values.sent(&message('a'), &[]);
        for is_refused in [is_full_at_arrival, is_full_at_arrival, false, false] {
            values.tick(|_| {
                Some(Stored {
                    value: Value::NONE,
                    changed_index: 1,
                    reported_index: 1,
                    is_refused,
                })
            });
            values.pass_barrier(1, |_| false);
            values.advance(QueueEnds::default(), |_| true, || 1);
        }
        let (_, entry) = values.pop_due().unwrap();
        assert_eq!(entry.was_refused, is_full_at_arrival);
    }
}
