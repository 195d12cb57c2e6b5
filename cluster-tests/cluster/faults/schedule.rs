//! A seeded sequence of node, link and disk faults.

use std::fmt;
use std::time::Duration;

use super::degradation::Degradation;
use super::net::NODES;
use super::random::Random;

/// Selects a node by its current role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// Where a publisher is connected.
    OfPublisher,
    /// Where a subscriber is connected.
    OfSubscriber,
    /// Leads the shard of a subscriber.
    ShardLeader,
    MetaLeader,
    Number(usize),
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Step {
    /// SIGKILL, and a restart after the duration.
    Kill(Role, Duration),
    /// Kills two nodes, leaving one alone for the duration.
    KillTwo(Role, Duration),
    KillAll(Duration),
    /// SIGKILL with the node's last packets lost, as in a power cut.
    PowerCut(Role, Duration),
    /// SIGSTOP, SIGCONT.
    Pause(Role, Duration),
    /// Cuts the node off from its peers, but not from clients.
    Cut(Role, Duration),
    /// Cuts the node off from peers and clients.
    Isolate(Role, Duration),
    CutPair(usize, usize, Duration),
    /// Drops all packets from the first node to the second.
    OneWay(usize, usize, Duration),
    /// Cuts all links between nodes at once.
    Blip(Duration),
    /// One link delays, drops and duplicates packets.
    Slow(usize, usize, Duration, Duration),
    /// Like `Slow`, for all links including those of clients.
    SlowAll(Duration, Duration),
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

/// A fault of either family.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Action {
    Outage(Step),
    Degrade(Role, Degradation, Duration),
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Outage(step) => write!(f, "{step}"),
            Self::Degrade(role, how, time) => write!(f, "{how:?}({role:?}, {time:?})"),
        }
    }
}

const ROLES: [Role; 5] = [
    Role::OfPublisher,
    Role::OfSubscriber,
    Role::ShardLeader,
    Role::MetaLeader,
    Role::Number(0),
];
/// Durations for outages and pauses: some below every timeout, and one near each timeout.
const MOMENTS_MS: [u64; 8] = [5, 50, 200, 500, 1_000, 1_500, 2_500, 4_000];

/// Draws `steps` faults, each with the pause before it.
pub(crate) fn draw(random: &mut Random, steps: usize) -> Vec<(Duration, Step)> {
    (0..steps)
        .map(|_| (Duration::from_millis(random.below(2_000)), step(random)))
        .collect()
}

/// Like `draw`, with about half of the faults replaced by degradations.
pub(crate) fn draw_mixed(random: &mut Random, steps: usize) -> Vec<(Duration, Action)> {
    let outages = draw(random, steps);
    let mix = |(pause, step)| {
        (
            pause,
            if random.below(2) == 0 {
                Action::Outage(step)
            } else {
                degradation(random)
            },
        )
    };
    outages.into_iter().map(mix).collect()
}

fn degradation(random: &mut Random) -> Action {
    let role = role(random);
    // Up to the time after which a lagging node is paused, closes its clients, or loses its
    // majority.
    let time = Duration::from_millis(random.one_of(&[2_000, 4_000, 9_000, 14_000]));
    let how = match random.below(6) {
        0 => Degradation::StalledDisk,
        1 | 2 => Degradation::Lag,
        3 => Degradation::LowBandwidth {
            kbit_per_s: random.one_of(&[250, 1_000, 5_000]),
        },
        _ => Degradation::Resets,
    };
    Action::Degrade(role, how, time)
}

fn role(random: &mut Random) -> Role {
    match random.one_of(&ROLES) {
        Role::Number(_) => Role::Number(random.index(NODES)),
        role => role,
    }
}

fn step(random: &mut Random) -> Step {
    let role = role(random);
    let a = random.index(NODES);
    let b = (a + 1 + random.index(NODES - 1)) % NODES;
    let moment = Duration::from_millis(random.one_of(&MOMENTS_MS));
    // Mostly long enough to be declared dead (3 s), and sometimes to exceed the time allowed
    // without a majority (10 s).
    let long = Duration::from_millis(random.one_of(&[2_000, 4_000, 6_000, 14_000]));
    let down = Duration::from_millis(random.one_of(&[0, 500, 3_000, 6_000]));
    let delay = Duration::from_millis(random.one_of(&[5, 50, 150, 400]));
    match random.below(16) {
        0..=2 => Step::Kill(role, down),
        3 => Step::KillTwo(role, down),
        4 => Step::KillAll(down),
        5 => Step::PowerCut(role, down),
        6 => Step::Pause(role, moment),
        7 => Step::Pause(role, long),
        8 => Step::Cut(role, long),
        9 => Step::Isolate(role, long),
        10 => Step::CutPair(a, b, long),
        11 => Step::OneWay(a, b, long),
        12 | 13 => Step::Blip(moment),
        14 => Step::Slow(a, b, delay, long),
        _ => Step::SlowAll(delay / 5, long),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_steps_are_determined_by_the_seed() {
        let of = |seed| draw_mixed(&mut Random::new(seed), 30);
        assert_eq!(of(1), of(1));
        assert_ne!(of(1), of(2));
    }

    #[test]
    fn every_kind_of_step_is_drawn() {
        let steps = draw_mixed(&mut Random::new(3), 800);
        let kinds: std::collections::BTreeSet<String> = steps
            .iter()
            .map(|(_, step)| {
                step.to_string()
                    .split(['(', ' '])
                    .next()
                    .unwrap_or_default()
                    .to_owned()
            })
            .collect();
        assert_eq!(kinds.len(), 16, "{kinds:?}");
    }
}
