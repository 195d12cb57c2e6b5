use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;

fn member(n: u64) -> MemberKey {
    (n, 1, n)
}

fn members(windows: &[(u64, u32)]) -> Vec<(MemberKey, u32)> {
    windows
        .iter()
        .map(|&(n, window)| (member(n), window))
        .collect()
}

fn dispatch(dispatcher: &mut Dispatcher) -> Vec<(u64, u64)> {
    dispatcher
        .dispatch(u64::MAX)
        .iter()
        .map(|d| (d.seq, d.member.0))
        .collect()
}

fn group(windows: &[(u64, u32)], entries: u64) -> Dispatcher {
    let mut dispatcher = Dispatcher::new();
    dispatcher.set_members(&members(windows));
    dispatcher.offer(1..=entries);
    dispatcher
}

#[test]
fn a_member_on_a_skipped_node_keeps_its_entries_and_gets_no_more_until_the_retry() {
    let mut dispatcher = group(&[(1, 10), (2, 10)], 2);
    assert!(!dispatcher.skip_nodes(|node| node == 3));
    assert_eq!(dispatch(&mut dispatcher), [(1, 1), (2, 2)]);
    assert!(dispatcher.skip_nodes(|node| node == 2));
    dispatcher.offer(3..=4);
    assert_eq!(dispatch(&mut dispatcher), [(3, 1), (4, 1)]);
    assert_eq!(dispatcher.holder(2), Some(member(2)));
    dispatcher.retry();
    dispatcher.offer([5]);
    assert_eq!(dispatch(&mut dispatcher), [(5, 2)]);
}

#[test]
fn entries_go_in_turn_to_members_with_equally_many() {
    let mut dispatcher = group(&[(1, 10), (2, 10), (3, 10)], 6);
    assert_eq!(
        dispatch(&mut dispatcher),
        [(1, 1), (2, 2), (3, 3), (4, 1), (5, 2), (6, 3)]
    );
    (1..=6).for_each(|seq| dispatcher.done(seq));
    assert!(dispatcher.is_idle());
    for (seq, to) in [(7, 1), (8, 2), (9, 3), (10, 1)] {
        dispatcher.offer([seq]);
        assert_eq!(dispatch(&mut dispatcher), [(seq, to)]);
        dispatcher.done(seq);
    }
}

/// Two members with a window of 10. The first has finished four entries together, the second
/// `together`.
fn after_batches(together: usize) -> Dispatcher {
    let mut dispatcher = group(&[(1, 10), (2, 10)], 8);
    dispatch(&mut dispatcher);
    assert!(dispatcher.done_together(&[1, 3, 5, 7]));
    assert!(
        [2, 4, 6, 8]
            .chunks(together)
            .all(|seqs| dispatcher.done_together(seqs))
    );
    dispatcher
}

fn takers(dispatched: Vec<Dispatched>) -> Vec<u64> {
    dispatched.iter().map(|d| d.member.0).collect()
}

#[test]
fn a_member_gets_as_many_consecutive_entries_as_it_finished_together() {
    let mut dispatcher = after_batches(4);
    dispatcher.offer(9..=18);
    assert_eq!(
        takers(dispatcher.dispatch(u64::MAX)),
        [1, 1, 1, 1, 2, 2, 2, 2, 1, 2]
    );
    let mut dispatcher = after_batches(1);
    dispatcher.offer([9]);
    dispatch(&mut dispatcher);
    dispatcher.offer(10..=17);
    assert_eq!(
        takers(dispatcher.dispatch(u64::MAX)),
        [2, 1, 1, 1, 1, 2, 2, 2],
        "the second takes one at a time"
    );
    assert!(!dispatcher.done_together(&[9, 99]));
}

#[test]
fn a_run_is_at_most_an_equal_share_of_the_dispatchable_entries() {
    for (last, through, expected) in [
        (10, u64::MAX, &[1, 2][..]),
        (13, u64::MAX, &[1, 1, 2, 2, 1]),
        (99, 12, &[1, 1, 2, 2]),
    ] {
        let mut dispatcher = after_batches(4);
        dispatcher.offer(9..=last);
        assert_eq!(takers(dispatcher.dispatch(through)), expected);
    }
}

#[test]
fn a_run_keeps_to_the_window_the_bytes_and_the_permissions_of_its_member() {
    let mut dispatcher = after_batches(4);
    dispatcher.offer(9..=99);
    assert_eq!(
        (
            dispatch(&mut dispatcher).len(),
            dispatcher.in_flight_of(member(1))
        ),
        (20, 10)
    );
    let mut dispatcher = after_batches(4);
    (9..=99).for_each(|seq| dispatcher.offer_sized(seq, Dispatcher::MEMBER_BYTES_MAX / 2));
    assert_eq!(takers(dispatcher.dispatch(u64::MAX)), [1, 1, 2, 2]);
    let mut dispatcher = after_batches(4);
    dispatcher.offer(9..=16);
    assert_eq!(
        takers(dispatcher.dispatch_if(u64::MAX, |seq, key| seq != 10 || key == member(2))),
        [1, 2, 1, 1, 1, 2, 2, 2]
    );
}

#[test]
fn a_skipped_entry_waits_for_its_member_and_does_not_stop_later_entries() {
    // Only member 1 may take the entries 1 to 3.
    let restricted = |dispatcher: &mut Dispatcher| -> Vec<(u64, u64)> {
        let dispatched = dispatcher.dispatch_if(u64::MAX, |seq, key| seq > 3 || key == member(1));
        dispatched.iter().map(|d| (d.seq, d.member.0)).collect()
    };
    let mut dispatcher = group(&[(1, 1), (2, 2)], 4);
    assert_eq!(restricted(&mut dispatcher), [(1, 1), (4, 2)]);
    assert_eq!((dispatcher.waiting(), dispatcher.skipped().len()), (0, 2));
    dispatcher.done(1);
    dispatcher.done(4);
    assert_eq!((dispatcher.reach(0), dispatcher.is_idle()), (3, false));
    assert_eq!(restricted(&mut dispatcher), [(2, 1)]);
    dispatcher.set_members(&[]);
    assert_eq!((dispatcher.waiting(), dispatcher.skipped().len()), (2, 0));
}

#[test]
fn an_entry_that_is_offered_again_goes_before_later_ones() {
    let mut dispatcher = group(&[(1, 10)], 3);
    dispatcher.done(1);
    dispatcher.offer_again(1, 0);
    assert_eq!(dispatch(&mut dispatcher), [(1, 1), (2, 1), (3, 1)]);
}

#[test]
fn nothing_behind_the_number_given_is_handed_out() {
    let mut dispatcher = group(&[(1, 10)], 6);
    assert_eq!(dispatcher.dispatch(0), []);
    assert_eq!(dispatcher.dispatch(2).len(), 2);
    assert_eq!(dispatcher.dispatch(2), []);
    assert_eq!(
        (
            dispatcher.free_capacity(),
            dispatcher.waiting_after(4).collect::<Vec<_>>()
        ),
        (8, vec![5, 6])
    );
    dispatcher.set_members(&[]);
    assert!(!dispatcher.has_members());
    dispatcher.set_members(&members(&[(2, 1)]));
    assert_eq!(
        dispatcher.dispatch(2),
        [Dispatched {
            seq: 1,
            member: member(2)
        }],
        "what was given back too"
    );
}

#[test]
fn reach_predicts_the_sequence_after_a_number_of_entries() {
    let mut dispatcher = group(&[(1, 2)], 5);
    let reach = |dispatcher: &Dispatcher| [0, 1, 3, 5, 6, 9].map(|count| dispatcher.reach(count));
    assert_eq!(reach(&dispatcher), [0, 1, 3, 5, 6, 9]);
    dispatcher.dispatch(u64::MAX);
    dispatcher.done(1);
    dispatcher.done(4);
    // In flight: 2; waiting: 3 and 5.
    assert_eq!(reach(&dispatcher), [2, 3, 6, 8, 9, 12]);
    assert_eq!(Dispatcher::new().reach(usize::MAX), usize::MAX as u64);
}

#[test]
fn the_member_with_the_fewest_in_flight_comes_first() {
    let mut dispatcher = group(&[(1, 10), (2, 10)], 4);
    dispatch(&mut dispatcher);
    dispatcher.done(2);
    dispatcher.done(4);
    dispatcher.offer([5, 6, 7]);
    assert_eq!(dispatch(&mut dispatcher), [(5, 2), (6, 2), (7, 1)]);
}

#[test]
fn no_member_gets_more_than_its_window() {
    let mut dispatcher = group(&[(1, 1), (2, 2), (3, 0)], 10);
    assert_eq!(dispatch(&mut dispatcher), [(1, 1), (2, 2), (3, 2)]);
    assert_eq!(
        [1, 2, 3].map(|n| dispatcher.in_flight_of(member(n))),
        [1, 2, 0]
    );
    assert_eq!((dispatcher.waiting(), dispatcher.offered()), (7, 10));
    dispatcher.done(1);
    assert_eq!(dispatch(&mut dispatcher), [(4, 1)]);
    dispatcher.set_members(&members(&[(1, 3), (2, 1)]));
    assert_eq!(dispatch(&mut dispatcher), [(5, 1), (6, 1)]);
    dispatcher.done(2);
    assert!(dispatch(&mut dispatcher).is_empty());
    dispatcher.done(3);
    assert_eq!(dispatch(&mut dispatcher), [(7, 2)]);
}

#[test]
fn entries_of_a_lost_member_go_to_others_at_once_and_first() {
    let mut dispatcher = group(&[(1, 2), (2, 2)], 6);
    assert_eq!(dispatch(&mut dispatcher), [(1, 1), (2, 2), (3, 1), (4, 2)]);
    assert_eq!(dispatcher.set_members(&members(&[(2, 4)])), [1, 3]);
    assert_eq!(dispatch(&mut dispatcher), [(1, 2), (3, 2)]);
    assert_eq!(dispatcher.set_members(&[]), [1, 2, 3, 4]);
    assert!(dispatch(&mut dispatcher).is_empty());
    dispatcher.set_members(&members(&[(3, 9)]));
    assert_eq!(
        dispatch(&mut dispatcher),
        (1..=6).map(|seq| (seq, 3)).collect::<Vec<_>>()
    );
}

#[test]
fn an_entry_given_back_goes_to_another_member_first() {
    let mut dispatcher = group(&[(1, 5), (2, 5)], 3);
    assert_eq!(dispatch(&mut dispatcher), [(1, 1), (2, 2), (3, 1)]);
    dispatcher.give_back(2);
    dispatcher.offer([4]);
    assert_eq!(dispatch(&mut dispatcher), [(2, 1), (4, 1)]);
    assert_eq!(dispatcher.holder(2), Some(member(1)));
}

#[test]
fn a_member_that_refused_all_is_tried_with_one_entry_after_a_pause() {
    let mut dispatcher = group(&[(1, 5)], 3);
    dispatch(&mut dispatcher);
    (1..=3).for_each(|seq| dispatcher.refuse(seq));
    dispatcher.set_members(&members(&[(1, 5)]));
    assert!(dispatch(&mut dispatcher).is_empty());
    dispatcher.retry();
    assert_eq!(dispatch(&mut dispatcher), [(1, 1)]);
    dispatcher.done(1);
    assert_eq!(dispatch(&mut dispatcher), [(2, 1)]);
}

#[test]
fn a_member_that_was_out_of_reach_is_tried_with_all_it_may_have() {
    let mut dispatcher = group(&[(1, 5)], 3);
    dispatch(&mut dispatcher);
    (1..=3).for_each(|seq| dispatcher.give_back(seq));
    assert!(dispatch(&mut dispatcher).is_empty());
    dispatcher.retry();
    assert_eq!(dispatch(&mut dispatcher), [(1, 1), (2, 1), (3, 1)]);
}

#[test]
fn a_member_gets_as_much_as_it_kept_and_now_and_then_one_more() {
    let mut dispatcher = group(&[(1, 8)], 1000);
    assert_eq!(dispatch(&mut dispatcher).len(), 8);
    (3..=8).for_each(|seq| dispatcher.refuse(seq));
    let mut held = BTreeSet::from([1, 2]);
    let mut tried = 0;
    let mut finished = 0;
    while finished < 10 * 2 * u64::from(GROW_AFTER_WINDOWS) {
        dispatcher.done(held.pop_first().unwrap());
        finished += 1;
        held.extend(dispatch(&mut dispatcher).iter().map(|(seq, _)| *seq));
        if held.len() > 2 {
            tried += 1;
            dispatcher.refuse(held.pop_last().unwrap());
        }
        assert_eq!(held.len(), 2);
    }
    assert!((5..=10).contains(&tried), "{tried}");
}

#[test]
fn unknown_entries_and_those_offered_twice_are_ignored() {
    let mut dispatcher = group(&[(1, 5)], 2);
    dispatch(&mut dispatcher);
    dispatcher.done(1);
    dispatcher.done(1);
    dispatcher.give_back(1);
    dispatcher.give_back(77);
    dispatcher.done(77);
    dispatcher.offer([1, 2]);
    assert!(dispatch(&mut dispatcher).is_empty());
    assert_eq!(
        (
            dispatcher.in_flight_of(member(1)),
            dispatcher.in_flight_of(member(9))
        ),
        (1, 0)
    );
}

#[test]
fn an_entry_acknowledged_by_a_member_that_went_is_not_given_out_again() {
    let mut dispatcher = group(&[(1, 5)], 1);
    dispatch(&mut dispatcher);
    dispatcher.set_members(&members(&[(2, 5)]));
    dispatcher.done(1);
    assert!(dispatch(&mut dispatcher).is_empty() && dispatcher.is_idle());
}

#[derive(Debug, Clone)]
enum Op {
    Offer(u64),
    Members(Vec<(u64, u32)>),
    Dispatch,
    Done(prop::sample::Index),
    DoneTogether(usize),
    GiveBack(prop::sample::Index),
    Stray(u64),
}

fn op_strategy() -> impl Strategy<Value = Op> {
    prop_oneof![
        3 => (0_u64..6).prop_map(Op::Offer),
        1 => prop::collection::vec((0_u64..6, 0_u32..5), 0..6).prop_map(Op::Members),
        4 => Just(Op::Dispatch),
        4 => any::<prop::sample::Index>().prop_map(Op::Done),
        2 => (1_usize..8).prop_map(Op::DoneTogether),
        1 => any::<prop::sample::Index>().prop_map(Op::GiveBack),
        1 => (0_u64..100).prop_map(Op::Stray),
    ]
}

/// The model: the entries that each member really holds.
#[derive(Default)]
struct World {
    windows: BTreeMap<MemberKey, u32>,
    held: BTreeMap<u64, MemberKey>,
    done: BTreeSet<u64>,
}

impl World {
    fn held_by(&self, member: MemberKey) -> u32 {
        u32::try_from(self.held.values().filter(|m| **m == member).count()).unwrap()
    }

    fn take(&mut self, dispatcher: &mut Dispatcher) {
        let before: BTreeMap<_, _> = self
            .windows
            .keys()
            .map(|m| (*m, self.held_by(*m)))
            .collect();
        let mut last = 0;
        for Dispatched { seq, member } in dispatcher.dispatch(u64::MAX) {
            assert!(seq > last && !self.done.contains(&seq));
            assert!(
                self.held.insert(seq, member).is_none(),
                "{seq} is held twice"
            );
            // A member may exceed a window that shrank, but then gets no more entries.
            assert!(self.held_by(member) <= self.windows[&member].max(before[&member]));
            last = seq;
        }
        for &member in self.windows.keys() {
            assert_eq!(dispatcher.in_flight_of(member), self.held_by(member));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_entry_completes_once_under_any_membership_changes(ops in prop::collection::vec(op_strategy(), 1..200)) {
        let mut dispatcher = Dispatcher::new();
        let mut world = World::default();
        for op in ops {
            match op {
                Op::Offer(n) => {
                    let next = dispatcher.offered() + 1;
                    dispatcher.offer(next..next + n);
                }
                Op::Members(now) => {
                    world.windows = members(&now).into_iter().collect();
                    let lost: Vec<u64> = world
                        .held
                        .extract_if(.., |_, m| !world.windows.contains_key(m))
                        .map(|(seq, _)| seq)
                        .collect();
                    prop_assert_eq!(dispatcher.set_members(&members(&now)), lost);
                }
                Op::Dispatch => world.take(&mut dispatcher),
                Op::Done(_) | Op::GiveBack(_) if world.held.is_empty() => {}
                Op::Done(index) => {
                    let seq = *world
                        .held
                        .keys()
                        .nth(index.index(world.held.len()))
                        .unwrap();
                    world.held.remove(&seq);
                    world.done.insert(seq);
                    dispatcher.done(seq);
                }
                Op::DoneTogether(count) => {
                    let seqs: Vec<u64> = std::iter::from_fn(|| Some(world.held.pop_first()?.0))
                        .take(count)
                        .collect();
                    world.done.extend(&seqs);
                    prop_assert!(dispatcher.done_together(&seqs));
                }
                Op::GiveBack(index) => {
                    let seq = *world
                        .held
                        .keys()
                        .nth(index.index(world.held.len()))
                        .unwrap();
                    world.held.remove(&seq);
                    dispatcher.give_back(seq);
                    dispatcher.retry();
                }
                Op::Stray(seq) if !world.held.contains_key(&seq) => dispatcher.give_back(seq),
                Op::Stray(_) => {}
            }
        }
        // One member that finishes its entries is enough to drain the queue.
        let keep = world.windows.keys().next().copied().unwrap_or(member(1));
        world.windows = [(keep, 1)].into();
        world.held.retain(|_, m| *m == keep);
        dispatcher.set_members(&[(keep, 1)]);
        for _ in 0..=2 * dispatcher.offered() {
            world.take(&mut dispatcher);
            if let Some((seq, _)) = world.held.pop_first() {
                world.done.insert(seq);
                dispatcher.done(seq);
            }
        }
        prop_assert!(dispatcher.is_idle());
        prop_assert_eq!(
            world.done,
            (1..=dispatcher.offered()).collect::<BTreeSet<_>>()
        );
    }
}

#[test]
fn a_member_holds_a_bounded_number_of_bytes() {
    let mut dispatcher = Dispatcher::new();
    let half = Dispatcher::MEMBER_BYTES_MAX / 2;
    dispatcher.set_members(&[(member(1), 1000)]);
    (1..=5).for_each(|seq| dispatcher.offer_sized(seq, half));
    assert_eq!(
        (
            dispatcher.dispatch(u64::MAX).len(),
            dispatcher.free_capacity(),
            dispatcher.waiting_bytes()
        ),
        (2, 0, 3 * half)
    );
    dispatcher.done(1);
    dispatcher.done(5);
    assert_eq!(dispatcher.dispatch(u64::MAX).len(), 1);
    dispatcher.set_members(&[]);
    assert_eq!(dispatcher.waiting_bytes(), 3 * half);
}
