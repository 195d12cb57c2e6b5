//! Chooses the faults of one run.

use std::collections::HashSet;
use std::time::Duration;

use crate::cluster::faults::degradation::Degradation;
use crate::cluster::faults::net::NODES;
use crate::cluster::faults::random::Random;
use crate::cluster::faults::schedule::{Action, Role, Step, draw_mixed};

/// The number of faults that are part of every run.
pub(crate) const REQUIRED: usize = 7;
/// The number of kinds of faults. A run of this length has each of them.
pub(crate) const KINDS: usize = 16;
/// Enough draws to meet every kind.
const DRAWS: usize = 1_000;

/// Draws `steps` faults in a random order, each with the pause before it. The required ones are
/// chosen first, then one of each other kind, then any.
pub(crate) fn draw(seed: u64, steps: usize) -> Vec<(Duration, Action)> {
    let mut random = Random::new(seed);
    let mut faults = required(&mut random)
        .map(|action| (Duration::from_millis(500 + random.below(1_000)), action))
        .to_vec();
    faults.extend(draw_mixed(&mut random, DRAWS + steps));
    let mut kinds = HashSet::new();
    let (new, repeated): (Vec<_>, Vec<_>) = faults
        .into_iter()
        .partition(|(_, action)| kinds.insert(kind(*action)));
    let mut faults: Vec<_> = new.into_iter().chain(repeated).take(steps).collect();
    for last in (1..faults.len()).rev() {
        faults.swap(last, random.index(last + 1));
    }
    faults
}

fn required(random: &mut Random) -> [Action; REQUIRED] {
    let mut node = || Role::Number(random.index(NODES));
    // Longer than any lease, and than the silence after which a node is declared dead.
    let time = Duration::from_secs(4);
    [
        Action::Outage(Step::Kill(node(), time)),
        Action::Outage(Step::Cut(node(), time)),
        Action::Degrade(node(), Degradation::Resets, time),
        // Long enough for the peers to exclude the node, and for a catch-up to fail.
        Action::Degrade(node(), Degradation::Lag, Duration::from_secs(9)),
        Action::Degrade(node(), Degradation::StalledDisk, time),
        Action::Degrade(node(), Degradation::LowBandwidth { kbit_per_s: 250 }, time),
        Action::Outage(Step::KillAll(Duration::ZERO)),
    ]
}

fn kind(action: Action) -> String {
    action
        .to_string()
        .chars()
        .take_while(char::is_ascii_alphabetic)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kinds(seed: u64, steps: usize) -> HashSet<String> {
        let faults = draw(seed, steps);
        assert_eq!(faults.len(), steps);
        faults.into_iter().map(|(_, action)| kind(action)).collect()
    }

    #[test]
    fn every_seed_has_the_required_faults_and_a_long_run_has_all_kinds() {
        let required = [
            "Kill",
            "Cut",
            "Resets",
            "Lag",
            "StalledDisk",
            "LowBandwidth",
            "KillAll",
        ]
        .map(String::from);
        for seed in 0..20 {
            assert_eq!(kinds(seed, REQUIRED), HashSet::from(required.clone()));
            assert_eq!(kinds(seed, KINDS).len(), KINDS);
            assert_eq!(kinds(seed, 100).len(), KINDS);
        }
    }

    #[test]
    fn the_faults_are_determined_by_the_seed() {
        assert_eq!(draw(1, REQUIRED), draw(1, REQUIRED));
        assert_ne!(draw(1, REQUIRED), draw(2, REQUIRED));
    }
}
