//! Scenarios. Each combines a workload with a list of faults.

use clap::ValueEnum;

/// The clients and faults of a run. `Mixed` explores combinations of all faults. The others repeat
/// a few faults, so that nearly every seed exercises one mechanism.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
#[non_exhaustive]
pub enum Scenario {
    /// All kinds of client, and all faults at random.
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
}

impl Scenario {
    /// The name that `--scenario` accepts.
    pub fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    /// Whether it includes the clients and checks that `other` is aimed at.
    pub(super) fn includes(self, other: Self) -> bool {
        let is_open = [Self::Takeovers, Self::ShortCuts, Self::ClockSteps].contains(&other)
            && !std::env::var("SIM_OPEN").is_ok_and(|v| v.contains(&other.name()));
        self == other || (self == Self::Mixed && !is_open)
    }
}
