//! The choice of voters, checked for every layout of up to seven nodes in four zones.

use super::*;

fn nodes(range: std::ops::Range<u64>) -> BTreeSet<NodeId> {
    range.collect()
}

/// One member per character, which is its zone. `-` is a member without a zone.
pub(crate) fn candidates(layout: &str) -> Candidates {
    let zones = (0..)
        .zip(layout.chars())
        .filter(|(_, zone)| *zone != '-')
        .map(|(node, zone)| (node, zone.to_string()));
    Candidates {
        members: nodes(0..layout.len() as u64),
        zones: zones.collect(),
        ..Candidates::default()
    }
}

fn place(layout: &str, voters: BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    placement(
        1,
        &Candidates {
            voters,
            ..candidates(layout)
        },
    )
}

/// The number of voters in each zone, fullest first. A smaller value is a more even spread.
fn counts(voters: &BTreeSet<NodeId>, zones: &Zones) -> Vec<usize> {
    let mut by_zone: BTreeMap<Option<&String>, usize> = BTreeMap::new();
    voters
        .iter()
        .for_each(|voter| *by_zone.entry(zones.get(voter)).or_default() += 1);
    let mut counts: Vec<usize> = by_zone.into_values().collect();
    counts.sort_unstable_by(|a, b| b.cmp(a));
    counts
}

/// Every way to divide five to seven nodes among up to four zones.
fn layouts() -> impl Iterator<Item = String> {
    let sizes = (0..8_usize.pow(4)).map(|code| [code % 8, code / 8 % 8, code / 64 % 8, code / 512]);
    let distinct =
        sizes.filter(|sizes| sizes.is_sorted() && (5..=7).contains(&sizes.iter().sum::<usize>()));
    distinct.map(|sizes| {
        ["a", "b", "-", "c"]
            .iter()
            .zip(sizes)
            .map(|(zone, size)| zone.repeat(size))
            .collect::<String>()
    })
}

fn sets_of_five(members: &BTreeSet<NodeId>) -> Vec<BTreeSet<NodeId>> {
    let masks = (0..1_u32 << members.len()).filter(|mask| mask.count_ones() == 5);
    masks
        .map(|mask| {
            members
                .iter()
                .copied()
                .filter(|node| (mask >> *node) & 1 == 1)
                .collect()
        })
        .collect()
}

#[test]
fn up_to_five_members_without_zones_all_vote() {
    assert_eq!(place("---", BTreeSet::new()), nodes(0..3));
    assert_eq!(place("----", nodes(0..3)), nodes(0..4));
    assert_eq!(place("-----", nodes(0..3)), nodes(0..5));
}

#[test]
fn without_zones_voters_stay_and_vacancies_are_filled_as_in_older_releases() {
    assert_eq!(place("---------", nodes(4..9)), nodes(4..9));
    let mut learners: Vec<NodeId> = (0..7).collect();
    learners.sort_by_key(|node| weight(1, *node));
    assert_eq!(
        place("---------", nodes(7..9)),
        learners[..3].iter().copied().chain(7..9).collect()
    );
}

#[test]
fn the_spread_is_the_most_even_one_and_takes_the_fewest_moves() {
    for layout in layouts() {
        let Candidates { members, zones, .. } = candidates(&layout);
        let all = sets_of_five(&members);
        let best = all
            .iter()
            .map(|voters| counts(voters, &zones))
            .min()
            .unwrap();
        let even: Vec<_> = all
            .iter()
            .filter(|voters| counts(voters, &zones) == best)
            .collect();
        for voters in &all {
            let leader = voters.last().copied();
            let placed = placement(
                1,
                &Candidates {
                    voters: voters.clone(),
                    leader,
                    ..candidates(&layout)
                },
            );
            let moves = |to: &BTreeSet<NodeId>| to.difference(voters).count();
            assert_eq!(counts(&placed, &zones), best, "{layout} {voters:?}");
            assert_eq!(
                Some(moves(&placed)),
                even.iter().map(|to| moves(to)).min(),
                "{layout} {voters:?}"
            );
            assert!(
                leader.is_some_and(|leader| placed.contains(&leader)),
                "{layout} {voters:?}"
            );
            // Halfway through the move, the promoted nodes are still chosen.
            let halfway = place(&layout, voters.union(&placed).copied().collect());
            assert!(
                placed
                    .difference(voters)
                    .all(|promoted| halfway.contains(promoted)),
                "{layout} {voters:?}"
            );
        }
    }
}

#[test]
fn seven_nodes_in_three_zones_survive_each_zone_in_every_group() {
    let candidates = candidates("aaabbcc");
    for group in 0..=64 {
        let placed = placement(group, &candidates);
        assert_eq!(
            (placed.len(), critical_zone(&placed, &candidates.zones)),
            (5, None),
            "group {group}"
        );
    }
}

#[test]
fn a_demoted_voter_is_replaced_from_the_zone_with_the_fewest_voters() {
    let survivors = Candidates {
        members: [0, 1, 2, 3, 4, 6].into(),
        voters: [0, 1, 3, 4].into(),
        ..candidates("aaabbcc")
    };
    assert_eq!(placement(1, &survivors), [0, 1, 3, 4, 6].into());
}

#[test]
fn a_dead_voter_is_replaced_first() {
    for dead in 0..3 {
        let placed = placement(
            1,
            &Candidates {
                voters: nodes(0..6),
                dead: [dead].into(),
                ..candidates("aaabbc")
            },
        );
        assert!(!placed.contains(&dead), "{placed:?}");
    }
}

#[test]
fn three_of_four_members_vote_if_only_that_tolerates_the_loss_of_a_zone() {
    let place = |layout, voters, dead: &[NodeId]| {
        placement(
            1,
            &Candidates {
                voters,
                dead: dead.iter().copied().collect(),
                leader: Some(3),
                ..candidates(layout)
            },
        )
    };
    assert_eq!(place("aabc", nodes(1..4), &[]), nodes(1..4));
    assert_eq!(place("abcc", nodes(0..4), &[]), [0, 1, 3].into());
    assert_eq!(place("aabb", nodes(1..4), &[]), nodes(0..4));
    assert_eq!(place("abcd", nodes(1..4), &[]), nodes(0..4));
    assert_eq!(
        place("aabc", nodes(1..4), &[1]),
        nodes(0..4),
        "the learner is promoted"
    );
    assert_eq!(
        place("aabc", nodes(0..4), &[1]),
        [0, 2, 3].into(),
        "and replaces the dead voter"
    );
}

#[test]
fn preferred_leaders_rotate_over_the_voters() {
    let leaders: Vec<_> = (0..6)
        .filter_map(|group| preferred_leader(group, &nodes(0..3)))
        .collect();
    assert_eq!(leaders, [0, 1, 2, 0, 1, 2]);
    assert_eq!(preferred_leader(1, &BTreeSet::new()), None);
}
