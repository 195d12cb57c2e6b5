use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::routing::affinity;

const A: MemberKey = (1, 1, 1);
const B: MemberKey = (1, 1, 2);

/// Two members with this window, and one entry of 10 bytes for each of `keys`.
fn with_entries(window: u32, keys: &[u64]) -> Dispatcher {
    let mut dispatcher = Dispatcher::keyed();
    dispatcher.set_members(&[(A, window), (B, window)]);
    for (seq, key) in (1..).zip(keys) {
        dispatcher.offer_keyed(seq, *key, 10, 0);
        dispatcher.set_offered(seq);
    }
    dispatcher
}

/// Dispatches key `n` to `owners[n]`.
fn dispatch(dispatcher: &mut Dispatcher, owners: &[MemberKey]) -> Vec<(u64, MemberKey)> {
    let handed = dispatcher.dispatch_keyed(
        u64::MAX,
        |_, key| owners.get(key as usize).copied(),
        |_, _| Some(Path::Direct),
    );
    handed
        .into_iter()
        .map(|handed| (handed.seq, handed.member))
        .collect()
}

#[test]
fn a_full_member_delays_only_its_own_keys() {
    let mut dispatcher = with_entries(2, &[0, 0, 0, 0, 1]);
    assert_eq!(dispatch(&mut dispatcher, &[A, B]), [(1, A), (2, A), (5, B)]);
    assert_eq!(
        (
            dispatcher.entries_of_keys(&dispatcher.keys_of(A)),
            dispatcher.size_of_keys(&dispatcher.keys_of(A))
        ),
        (vec![(3, 10), (4, 10)], (2, 20))
    );
    assert!(dispatcher.has_idle_member());
    dispatcher.done(1);
    assert_eq!(dispatch(&mut dispatcher, &[A, B]), [(3, A)]);
}

#[test]
fn the_reservation_passes_the_backlog_of_a_full_member() {
    let mut dispatcher = with_entries(1, &[0, 0, 0, 0, 1]);
    let handed = dispatcher.dispatch_keyed(
        2,
        |_, key| Some([A, B][key as usize]),
        |_, _| Some(Path::Direct),
    );
    assert_eq!((handed.len(), dispatcher.reach(0)), (1, 5));
}

#[test]
fn a_key_moves_when_its_previous_member_has_finished() {
    let mut dispatcher = with_entries(2, &[0, 0, 0]);
    dispatch(&mut dispatcher, &[A]);
    dispatcher.done(1);
    assert_eq!(dispatch(&mut dispatcher, &[B]), []);
    assert_eq!(
        dispatcher.entries_of_keys(&dispatcher.keys_of(A)),
        [(3, 10)]
    );
    dispatcher.done(2);
    assert_eq!(dispatch(&mut dispatcher, &[B]), [(3, B)]);
}

#[test]
fn a_moved_entry_outlasts_its_member_and_goes_first_when_it_returns() {
    let mut dispatcher = with_entries(1, &[0, 0]);
    dispatch(&mut dispatcher, &[A]);
    dispatcher.moved(1);
    dispatcher.set_members(&[(B, 5)]);
    assert_eq!(dispatch(&mut dispatcher, &[B]), []);
    dispatcher.done(1);
    dispatcher.offer_keyed(9, 0, 10, 1);
    assert_eq!(dispatch(&mut dispatcher, &[B]), [(9, B), (2, B)]);
}

#[test]
fn an_entry_waits_for_those_of_its_key_on_another_path() {
    let mut dispatcher = with_entries(5, &[0, 0, 0, 1]);
    let path = |seq, _| {
        Some(if seq == 2 {
            Path::Session
        } else {
            Path::Direct
        })
    };
    for expected in [vec![1, 4], vec![2], vec![3]] {
        let handed = dispatcher.dispatch_keyed(u64::MAX, |_, _| Some(A), path);
        assert_eq!(
            handed.iter().map(|handed| handed.seq).collect::<Vec<_>>(),
            expected
        );
        dispatcher.done_together(&expected);
    }
}

#[test]
fn an_entry_without_a_reader_is_skipped_until_it_has_one() {
    let mut dispatcher = with_entries(5, &[1, 0]);
    assert_eq!(dispatch(&mut dispatcher, &[A]), [(2, A)]);
    assert_eq!(dispatcher.skipped().collect::<Vec<_>>(), [(1, 10)]);
    assert_eq!(dispatch(&mut dispatcher, &[A, B]), [(1, B)]);
}

proptest! {
    #[test]
    fn an_entry_goes_only_to_the_member_that_has_all_earlier_ones_of_its_key(
        steps in prop::collection::vec((0..4_u8, 0..8_u64), 1..200),
    ) {
        let mut dispatcher = Dispatcher::keyed();
        let mut members = Vec::new();
        let mut unfinished = BTreeMap::new();
        let draining = std::iter::once((3, 7)).chain(std::iter::repeat_n((2, 0), steps.len()));
        for (seq, (step, value)) in (1..).zip(steps.into_iter().chain(draining)) {
            match step {
                0 | 1 => {
                    dispatcher.offer_keyed(seq, value, 10, 0);
                    unfinished.insert(seq, value);
                }
                2 => {
                    let finished = dispatcher
                        .in_flight_through(u64::MAX)
                        .nth(value as usize / 2);
                    if let Some((seq, _)) = finished {
                        dispatcher.done(seq);
                        unfinished.remove(&seq);
                    }
                }
                _ => {
                    members = (0..3_u64)
                        .filter(|bit| value & (1 << bit) != 0)
                        .map(|bit| ((1, 1, bit), 3))
                        .collect();
                    dispatcher.set_members(&members);
                }
            }
            let choose = |_, key| {
                affinity::choose(
                    key,
                    members.iter().map(|(member, _)| (*member, member.2 << 32)),
                )
            };
            let handed = dispatcher.dispatch_keyed(u64::MAX, choose, |_, _| Some(Path::Direct));
            for (index, one) in handed.iter().enumerate() {
                for (earlier, _) in unfinished
                    .range(..one.seq)
                    .filter(|(_, key)| **key == unfinished[&one.seq])
                {
                    prop_assert_eq!(dispatcher.holder(*earlier), Some(one.member));
                    prop_assert!(handed[index..].iter().all(|later| later.seq != *earlier));
                }
            }
        }
        prop_assert!(
            unfinished.is_empty() && dispatcher.is_idle() && dispatcher.waiting_bytes() == 0
        );
        prop_assert!(dispatcher.keys.unwrap().is_empty());
    }
}
