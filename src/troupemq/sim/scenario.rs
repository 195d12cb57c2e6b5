//! Scenarios, which are names for plans.

use clap::ValueEnum;
use rand::rngs::StdRng;

use crate::sim::faults::{Fault, Traffic};
use crate::sim::machine::network::Firewall;
use crate::sim::plan::{Feature, MIB, Plan, STRATEGIES, Schedule, one_of};

/// The clients and faults of a run. With `Mixed`, the seed draws them. The others repeat a few
/// faults, so that nearly every seed exercises one mechanism.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum Scenario {
    /// The seed draws the features, faults, flush time and queue limits.
    #[default]
    Mixed,
    /// All nodes lose power at once.
    PowerCuts,
    /// A publisher's node is isolated and then loses power.
    Isolation,
    /// Leadership moves every second, over slow links.
    Transfers,
    /// A node loses its disk while offline sessions have queued messages.
    Snapshots,
    /// One node hears the others late, while a client keeps adding subscriptions.
    LaggingNode,
    /// Devices with a retained will reconnect and publish that they are online.
    Takeovers,
    /// Links fail for a few seconds while clean sessions are subscribed on every node.
    ShortCuts,
    /// A wall clock steps ahead and back.
    ClockSteps,
    /// Payloads of up to 1.2 MB, with crashes and lost disks.
    LargePayloads,
    /// Offline and slow subscribers reach the byte limits of their queues.
    SmallBudgets,
    /// Large messages fill small disks, until the subscribers drain them.
    FullDisk,
    /// A durable consumer writes to an unreliable system, while its node fails.
    Consumers,
    /// KubeMQ's queues and stores, while the nodes are killed in turn and then all at once.
    Channels,
    /// A node is isolated until it is declared dead, while messages for its clients expire.
    LongCuts,
    /// One node's disk stalls for 14 s, and leadership moves between the others.
    StalledDisk,
    /// One node's links carry less than the clients publish.
    SlowLink,
    /// A firewall in front of a live node answers its peers with resets.
    Resets,
    /// The nodes are in three zones. One zone at a time loses power or is cut off.
    Zones,
    /// A backup is restored into a cluster with newer data, repeatedly, while nodes fail.
    Restore,
    /// Bits flip and segments vanish on all nodes but one, while nodes crash and lose their disks.
    Damage,
    /// Sessions expire or start clean, and shared subscriptions lose their members, while nodes
    /// stop and fail.
    EndingQueues,
    /// Offline sessions fill small disks and keep them full, while nodes are away, lose their disks
    /// or find damage.
    Refills,
    /// Members join and leave shared subscriptions with a hash strategy, while nodes fail.
    HashedGroups,
    /// Two tenants use the same client IDs, topics and share names, while nodes fail.
    Tenants,
    /// Abandoned sessions and lagging subscribers use their grace periods up, while space gets low.
    /// The seed draws the strategy.
    GracePeriods,
    /// Publishers take their connections over while they wait for a lone subscriber.
    Gateways,
    /// Nodes of the previous release crash in turn, and return upgraded.
    Upgrade,
    /// Slow persistent sessions fetch large retained messages from small disks.
    Firmware,
    /// The cluster reaches its memory mark or passes it, or one node is short of memory. The seed
    /// draws the strategy.
    LowMemory,
    /// Sleeping devices share backlogs. The seed draws the faults, a restore and an upgrade.
    Fleets,
    /// Unlimited queues grow while space and memory get low.
    LowRoom,
}

impl Scenario {
    /// The name that `--scenario` accepts.
    pub fn name(self) -> String {
        self.to_possible_value()
            .map(|value| value.get_name().to_owned())
            .unwrap_or_default()
    }

    pub(super) fn plan(self, rng: &mut StdRng) -> Plan {
        use Fault::*;
        use Feature::*;
        let fixed = Plan::fixed;
        let one_at_a_time = |faults: &[Fault], pause_ms| Plan {
            schedule: Schedule::OneAtATime,
            ..fixed(&[Probes, Retained], faults, pause_ms)
        };
        match self {
            Self::Mixed => Plan::draw(rng),
            Self::PowerCuts => fixed(
                &[Presence],
                &[PowerLossOfAllInNewTerm, PowerLossOfAll],
                6_000,
            ),
            Self::Isolation => fixed(&[], &[IsolationThenPowerLoss], 6_000),
            Self::Transfers => fixed(&[], &[TransferOverSlowLinks], 1_000),
            Self::Snapshots => Plan {
                awaits_purged_logs: true,
                sleep_ms: 60_000..=90_000,
                expiry_one_in: 3,
                ..fixed(&[Presence], &[LostDisk], 8_000)
            },
            Self::LaggingNode => Plan {
                abandon_one_in: 4,
                ..fixed(&[Probes], &[Lag], 3_000)
            },
            Self::Takeovers => fixed(&[Devices, Presence, Deletions], &[Lag, Transfer], 3_000),
            Self::ShortCuts => fixed(
                &[CleanSubscribers, CleanPublisher],
                &[BriefIsolation, ResetLinks, CutPair, Blip],
                3_000,
            ),
            Self::LongCuts => Plan {
                expiry_one_in: 3,
                ..fixed(&[CleanSubscribers, Presence], &[LongIsolation], 8_000)
            },
            Self::ClockSteps => Plan {
                expiry_one_in: 3,
                ..fixed(&[], &[ClockAheadAndBack, Transfer], 4_000)
            },
            Self::LargePayloads => Plan {
                large_one_in: Some(3),
                ..fixed(&[], &[PowerLoss, LostDisk, Transfer], 4_000)
            },
            Self::SmallBudgets => {
                // Reports on `$dropped` carry the payload, and must fit into the watcher's queue. So
                // the payloads are limited, and no crash leaves the watcher offline.
                let mut plan = fixed(&[SlowSubscribers], &[Transfer, Blip], 3_000);
                plan.queues.messages_max = Some(1_000);
                plan.queues.has_small_budgets = true;
                plan.large_one_in = Some(1);
                plan.padding_bytes_max = 30_000;
                plan
            }
            Self::FullDisk => Plan {
                volume_bytes: Some(12 * MIB),
                large_one_in: Some(1),
                ..fixed(&[], &[Transfer, PowerLoss], 4_000)
            },
            Self::Consumers => fixed(&[Connector], &[PowerLossOfConnector, Transfer, Any], 3_000),
            Self::Channels => fixed(
                &[Channels, Deletions],
                &[
                    CrashOfNext,
                    CrashOfNext,
                    CrashOfNext,
                    PowerLossOfAll,
                    Pause,
                    Isolation,
                    LostDisk,
                    Any,
                ],
                3_000,
            ),
            Self::StalledDisk => one_at_a_time(&[StalledDiskAndTransfers, StalledDisk], 26_000),
            Self::SlowLink => {
                let faults = [Traffic::Both, Traffic::Outbound, Traffic::Inbound].map(LowBandwidth);
                Plan {
                    large_one_in: Some(1),
                    padding_bytes_max: 300_000,
                    ..one_at_a_time(&faults, 26_000)
                }
            }
            Self::Resets => one_at_a_time(
                &[Firewall::Packets, Firewall::Connections].map(Reject),
                9_000,
            ),
            Self::Zones => {
                let mut plan = one_at_a_time(&[PowerLossOfZone, IsolationOfZone], 12_000);
                plan.features.insert(Zones);
                plan
            }
            Self::Restore => fixed(&[Restore], &[PowerLoss, Transfer, PowerLossOfAll], 6_000),
            Self::Damage => {
                let faults = [
                    FlippedBits,
                    LostSegments,
                    FlippedBits,
                    PowerLoss,
                    LostSegments,
                    Transfer,
                    FlippedBits,
                    LostDamagedDisk,
                ];
                Plan {
                    large_one_in: Some(3),
                    ..fixed(&[Segments, SharedBacklog], &faults, 1_000)
                }
            }
            Self::EndingQueues => fixed(
                &[EndingQueues],
                &[CrashOfNext, Transfer, Stop, Pause],
                3_000,
            ),
            Self::Refills => Plan {
                volume_bytes: Some(24 * MIB),
                sleep_ms: 60_000..=90_000,
                large_one_in: Some(1),
                ..fixed(
                    &[Segments],
                    &[RefillOfEmptyDisk, RefillAfterAbsence],
                    40_000,
                )
            },
            Self::HashedGroups => {
                fixed(&[HashedGroups], &[Transfer, ResetLinks, Crash, Lag], 3_000)
            }
            Self::Tenants => fixed(
                &[Tenants],
                &[Crash, Transfer, Clients, PowerLossOfAll],
                3_000,
            ),
            Self::GracePeriods => {
                let features = [AbandonedSessions, LaggingSubscribers, LowSpace];
                let mut plan = fixed(&[], &[Transfer], 20_000).at_limits(&features, 10);
                plan.queues.strategy = one_of(rng, STRATEGIES);
                plan
            }
            Self::Gateways => fixed(&[], &[Transfer], 20_000).at_limits(&[Gateways], 0),
            Self::Firmware => Plan {
                volume_bytes: Some(96 * MIB),
                ..fixed(&[Firmware, Deletions], &[Transfer, PowerLoss], 4_000)
            },
            Self::LowMemory => {
                let mut plan = fixed(&[Devices, Retained, Visitors], &[Transfer, Crash], 20_000)
                    .at_limits(&[AbandonedSessions, LowMemory], 10);
                plan.queues.messages_max = Some(200);
                plan.queues.strategy = one_of(rng, STRATEGIES);
                plan
            }
            Self::Fleets => Plan::draw_fleet(rng),
            Self::LowRoom => {
                let features = [AbandonedSessions, LaggingSubscribers, LowSpace, LowMemory];
                let plan = fixed(&[Fleet], &[Transfer, Crash], 20_000);
                plan.at_limits(&features, 10).unlimited()
            }
            Self::Upgrade => {
                let mut plan = fixed(&[Presence], &[CrashOfNext], 3_000);
                plan.is_upgrade = true;
                plan.queues.grace_period_s = 300;
                plan
            }
        }
    }
}
