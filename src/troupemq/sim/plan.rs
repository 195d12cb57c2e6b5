//! The plan of a run: its features, faults, flush time and queue limits. The seed draws it, unless
//! a scenario fixes it.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use rand::RngExt;
use rand::rngs::StdRng;

use crate::sim::faults::Fault;
use crate::sim::machine::node::SHARDS;

pub(crate) const MIB: u64 = 1024 * 1024;
pub(crate) const STRATEGIES: &[&str] = &["discard", "discard-oldest", "reject"];

/// A part of the broker, with the clients that use it. Every run has publishers, persistent
/// subscribers, a shared subscription and Wills.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Feature {
    /// A client keeps adding subscriptions, to which every node publishes at once.
    Probes,
    /// Devices have retained Wills and births, and publishers race on retained topics.
    Devices,
    Retained,
    /// Clean sessions check the retained messages, and others subscribe late.
    Visitors,
    /// Every node has a clean subscriber.
    CleanSubscribers,
    CleanPublisher,
    SlowSubscribers,
    Presence,
    /// Sessions and shared subscriptions end, and begin again under the same name.
    EndingQueues,
    /// Retained messages and channels are deleted, and their names are used again.
    Deletions,
    HashedGroups,
    Tenants,
    Connector,
    Channels,
    /// A shared subscription whose only member is mostly offline.
    SharedBacklog,
    /// The disks keep messages in segments, which can be damaged.
    Segments,
    Restore,
    Zones,
    /// Persistent sessions leave, and return only for the final checks.
    AbandonedSessions,
    /// A persistent session and a shared subscription take fewer messages than they get.
    LaggingSubscribers,
    /// Publishers wait for a lone subscriber, and often take their connections over.
    Gateways,
    /// Other files fill a volume for a few seconds.
    LowSpace,
    /// The cluster is at or above its memory mark, or one node is short of memory, for some seconds.
    LowMemory,
    /// Slow persistent sessions fetch large retained messages.
    Firmware,
    /// Enough sleeping devices have the same filters that they share backlogs. Some of their
    /// sessions end or are purged.
    Fleet,
}

impl Feature {
    pub(crate) const ALL: [Self; 20] = [
        Self::Probes,
        Self::Devices,
        Self::Retained,
        Self::Visitors,
        Self::CleanSubscribers,
        Self::CleanPublisher,
        Self::SlowSubscribers,
        Self::Presence,
        Self::EndingQueues,
        Self::Deletions,
        Self::HashedGroups,
        Self::Tenants,
        Self::Connector,
        Self::Channels,
        Self::SharedBacklog,
        Self::Segments,
        Self::Restore,
        Self::Zones,
        Self::Firmware,
        Self::Fleet,
    ];

    /// These fill queues or take their room. They are drawn with short or unlimited queues.
    const AT_LIMITS: [Self; 5] = [
        Self::AbandonedSessions,
        Self::LaggingSubscribers,
        Self::Gateways,
        Self::LowSpace,
        Self::LowMemory,
    ];
}

/// How the faults follow each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Schedule {
    /// In any order, and some last long. The clients publish less, because they are many.
    Random,
    InTurn,
    /// Each ends before the next begins, so the other nodes must keep serving.
    OneAtATime,
}

/// The settings of `<queued-messages>`.
#[derive(Debug, Clone)]
pub(crate) struct QueueLimits {
    /// `None` for the default, with which queues are unlimited and have no strategy.
    pub messages_max: Option<u32>,
    pub strategy: &'static str,
    pub grace_period_s: u32,
    pub in_flight_max: Option<u16>,
    /// The limits in bytes are low too.
    pub has_small_budgets: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct Plan {
    pub shards: u16,
    pub features: BTreeSet<Feature>,
    pub faults: Vec<Fault>,
    pub schedule: Schedule,
    /// The average time between faults.
    pub pause_ms: u64,
    /// How long each flush takes, beyond one step.
    pub flush_ms: u64,
    pub queues: QueueLimits,
    /// The size of each disk. `None` if disks never fill.
    pub volume_bytes: Option<u64>,
    /// The faults begin once an empty replica needs a snapshot.
    pub awaits_purged_logs: bool,
    /// The nodes begin with the previous release's protocol, and each restart upgrades its node.
    pub is_upgrade: bool,
    /// How long the sleepers stay offline.
    pub sleep_ms: RangeInclusive<u64>,
    // See `Profile`. These apply to the main publishers.
    pub expiry_one_in: u32,
    pub large_one_in: Option<u32>,
    pub padding_bytes_max: usize,
    pub abandon_one_in: u32,
}

impl Plan {
    /// A plan with the default settings, which injects its faults in turn.
    pub(crate) fn fixed(features: &[Feature], faults: &[Fault], pause_ms: u64) -> Self {
        Self {
            shards: SHARDS,
            features: features.iter().copied().collect(),
            faults: faults.to_vec(),
            schedule: Schedule::InTurn,
            pause_ms,
            flush_ms: 0,
            queues: QueueLimits {
                messages_max: None,
                strategy: "discard",
                grace_period_s: 0,
                in_flight_max: None,
                has_small_budgets: false,
            },
            volume_bytes: None,
            awaits_purged_logs: false,
            is_upgrade: false,
            sleep_ms: 10_000..=30_000,
            expiry_one_in: 12,
            large_one_in: None,
            padding_bytes_max: usize::MAX,
            abandon_one_in: 25,
        }
    }

    /// Takes about half of the features and half of the faults (swarm testing). With all of them in
    /// every run, frequent faults would keep the rare ones from meeting.
    pub(crate) fn draw(rng: &mut StdRng) -> Self {
        let features: Vec<Feature> = Feature::ALL.into_iter().filter(|_| rng.random()).collect();
        let all = Fault::WEIGHTS.iter().map(|(fault, _)| *fault);
        let faults: Vec<Fault> = all.filter(|_| rng.random()).collect();
        let mut plan = Self::fixed(&features, &faults, rng.random_range(1_500..4_000));
        plan.schedule = Schedule::Random;
        plan.flush_ms = one_of(rng, &[0, 0, 5, 10, 25, 60]);
        if rng.random_ratio(1, 4) {
            plan.queues.messages_max = Some(one_of(rng, &[1_000, 200, 40]));
        }
        plan.queues.grace_period_s = one_of(rng, &[0, 0, 10, 300]);
        plan.queues.in_flight_max = one_of(rng, &[None, None, Some(10)]);
        plan.expiry_one_in = one_of(rng, &[3, 12, 12]);
        plan.large_one_in = one_of(rng, &[None, Some(40), Some(40), Some(5)]);
        plan.abandon_one_in = one_of(rng, &[4, 25, 25]);
        let is_at_limits = rng.random_ratio(1, 3);
        if is_at_limits {
            let features = Feature::AT_LIMITS.into_iter();
            let features: Vec<Feature> = features.filter(|_| rng.random_ratio(2, 3)).collect();
            plan = plan.at_limits(&features, one_of(rng, &[0, 10, 30, 30, 300]));
            if rng.random() {
                plan.queues.messages_max = None;
            }
        }
        if !plan.is_unlimited() {
            plan.queues.strategy = one_of(rng, STRATEGIES);
            // Only unlimited queues share backlogs.
            plan.features.remove(&Feature::Fleet);
        }
        // The oracle knows only this release's rules for a full queue.
        plan.is_upgrade = !is_at_limits && !plan.may_fill_queues() && rng.random();
        plan
    }

    /// Like `draw`, with a fleet, unlimited queues and few other clients, so that a run is cheap.
    pub(crate) fn draw_fleet(rng: &mut StdRng) -> Self {
        let mut plan = Self {
            features: [Feature::Fleet].into(),
            volume_bytes: None,
            large_one_in: one_of(rng, &[None, None, None, Some(20)]),
            is_upgrade: rng.random_ratio(1, 3),
            sleep_ms: 2_000..=one_of(rng, &[4_000, 10_000]),
            ..Self::draw(rng)
        };
        plan.queues.messages_max = None;
        plan.queues.strategy = "discard";
        for (feature, one_in) in [(Feature::Segments, 2), (Feature::Restore, 5)] {
            plan.features
                .extend(rng.random_ratio(1, one_in).then_some(feature));
        }
        plan
    }

    /// Adds features that fill queues or take their room, and makes the queues short.
    pub(crate) fn at_limits(mut self, features: &[Feature], grace_period_s: u32) -> Self {
        self.features.extend(features);
        self.queues.messages_max = Some(40);
        self.queues.grace_period_s = grace_period_s;
        if self.has(Feature::LowSpace) {
            self.volume_bytes = Some(3 * 1024 * MIB);
        }
        self
    }

    /// Returns to the default, with which queues are unlimited.
    pub(crate) fn unlimited(mut self) -> Self {
        self.queues.messages_max = None;
        self
    }

    pub(crate) fn is_unlimited(&self) -> bool {
        self.queues.messages_max.is_none()
    }

    /// Whether the disks or the memory may be too small for the queues.
    pub(crate) fn may_lack_room(&self) -> bool {
        self.volume_bytes.is_some() || self.has(Feature::LowMemory)
    }

    pub(crate) fn disk_reserve_bytes(&self) -> Option<u64> {
        self.volume_bytes.map(|bytes| bytes / 3)
    }

    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    pub(crate) fn is_drawn(&self) -> bool {
        self.schedule == Schedule::Random
    }

    pub(crate) fn steps_clocks(&self) -> bool {
        self.faults.iter().any(|fault| {
            matches!(
                fault,
                Fault::ClockJump | Fault::ClockAheadAndBack | Fault::Any
            )
        })
    }

    /// Whether a stored queue may reach a limit of its own. Otherwise an acknowledged message that
    /// it drops is a failure, even if it is reported.
    pub(crate) fn may_fill_queues(&self) -> bool {
        self.queues.has_small_budgets || self.queues.messages_max.is_some_and(|max| max < 1_000)
    }

    /// Whether a session or shared subscription may have dropped an acknowledged message in a run
    /// of this length. A step of the clocks can end a grace period if the nodes restart. `oracle::grace`
    /// checks each drop.
    pub(crate) fn may_have_dropped(&self, run_ms: u64) -> bool {
        let is_in_grace_period = run_ms < u64::from(self.queues.grace_period_s) * 1_000
            && !self.queues.has_small_budgets
            && !self.may_lack_room()
            && !self.steps_clocks();
        self.may_fill_queues() && !is_in_grace_period && self.queues.strategy != "reject"
    }
}

/// The number of shards for a seed. Most have one, like a cluster with the default settings.
pub(crate) fn shards_for(seed: u64) -> u16 {
    match seed % 5 {
        2 | 4 => SHARDS,
        _ => 1,
    }
}

pub(crate) fn one_of<T: Copy>(rng: &mut StdRng, values: &[T]) -> T {
    values[rng.random_range(0..values.len())]
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;
    use rand::SeedableRng;

    use super::*;
    use crate::sim::Scenario;

    #[test]
    fn each_number_of_shards_meets_each_number_of_nodes_within_thirty_seeds() {
        let sizes = (0..30).map(|seed| (shards_for(seed), crate::sim::nodes_for(seed)));
        assert_eq!(sizes.collect::<BTreeSet<_>>().len(), 2 * 3);
    }

    #[test]
    fn each_feature_meets_each_other_feature_and_each_fault_within_a_hundred_seeds() {
        let plan = |seed, scenario: Scenario| scenario.plan(&mut StdRng::seed_from_u64(seed));
        let drawn: Vec<Plan> = (0..100).map(|seed| plan(seed, Scenario::Mixed)).collect();
        let scenarios = Scenario::value_variants().iter();
        let fixed = scenarios.flat_map(|scenario| plan(0, *scenario).features);
        let features: BTreeSet<Feature> = fixed.chain(Feature::ALL).collect();
        let upgrades = drawn.iter().filter(|plan| plan.is_upgrade);
        let have_grace: BTreeSet<bool> = upgrades.map(|it| it.queues.grace_period_s > 0).collect();
        assert_eq!(have_grace.len(), 2);
        assert!(drawn.iter().filter(|plan| plan.is_unlimited()).count() > 50);
        for feature in &features {
            let with = || drawn.iter().filter(|plan| plan.has(*feature));
            for other in &features {
                assert!(with().any(|plan| plan.has(*other)), "{feature:?} {other:?}");
            }
            for (fault, _) in Fault::WEIGHTS {
                assert!(
                    with().any(|plan| plan.faults.contains(fault)),
                    "{feature:?} {fault:?}"
                );
            }
        }
    }
}
