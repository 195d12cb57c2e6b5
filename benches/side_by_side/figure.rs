//! What one round of a scene yields.

use troupemq_load::Slice;

use super::generator::Outcome;
use crate::Failure;

/// A quantity that scenes measure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Figure {
    pub name: &'static str,
    pub unit: &'static str,
    pub combine: Combine,
}

/// How the rounds are combined into one value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Combine {
    /// The median, or the worst of a failover. The variant says which direction is better.
    HigherIsBetter,
    LowerIsBetter,
    /// The sum.
    Total,
}

pub(crate) const CPU_CONNECT: Figure = lower("CPU per connect", "µs");
pub(crate) const CPU_ARRIVAL: Figure = lower("CPU per arriving device", "µs");
pub(crate) const CPU_BUSIEST: Figure = lower("CPU per connect, busiest node", "µs");
pub(crate) const CPU_MESSAGE: Figure = lower("CPU per message", "µs");
pub(crate) const CPU_STORE: Figure = lower("CPU per stored message", "µs");
pub(crate) const CPU_DELIVER: Figure = lower("CPU per delivered message", "µs");
pub(crate) const CONNECTS: Figure = higher("connects", "per second");
pub(crate) const MESSAGES: Figure = higher("messages received", "per second");
pub(crate) const STORED: Figure = higher("messages stored", "per second");
pub(crate) const DELIVERED: Figure = higher("messages delivered", "per second");
pub(crate) const COMMANDS: Figure = higher("commands", "per Raft entry");
pub(crate) const P50: Figure = lower("latency, p50", "ms");
pub(crate) const P99: Figure = lower("latency, p99", "ms");
pub(crate) const EVENT_DELAY: Figure = lower("last event after the storm", "ms");
pub(crate) const CONNECTION_MEMORY: Figure = lower("memory per idle connection", "KiB");
pub(crate) const MESSAGE_MEMORY: Figure = lower("memory per queued message", "bytes");
pub(crate) const PEAK_MEMORY: Figure = lower("peak memory of a node", "MiB");
pub(crate) const CORES: Figure = lower("CPU in use", "cores");
pub(crate) const DISK_WRITES: Figure = lower("disk writes", "per node and second");
pub(crate) const RESUMED: Figure = higher("TLS sessions resumed", "%");
pub(crate) const DELAYED_FLUSHES: Figure = lower("delayed flushes", "all nodes");
pub(crate) const FLUSH_DELAY: Figure = lower("mean delay of a flush", "ms");
pub(crate) const WRITTEN: Figure = lower("written", "MB per node and second");
pub(crate) const ALL_BACK: Figure = lower("time until all are back", "s");
pub(crate) const OTHERS_P99: Figure = lower("PUBACK in an outage, p99", "ms");
pub(crate) const FAILOVER: Figure = lower("PUBACK in an outage, longest", "ms");
pub(crate) const PROBE: Figure = lower("longest gap of a probe", "ms");
pub(crate) const LOST: Figure = total("acknowledged messages lost");
pub(crate) const UNCHECKED: Figure = total("messages not checked");
pub(crate) const SESSIONS_LOST: Figure = total("sessions lost");
pub(crate) const READINGS: Figure = total("readings acknowledged");
pub(crate) const READINGS_MISSING: Figure = total("readings missing");
pub(crate) const COMMANDS_MISSING: Figure = total("commands missing");
pub(crate) const DUPLICATED: Figure = total("messages delivered again");
pub(crate) const STATES: Figure = total("states checked");
pub(crate) const STATES_WRONG: Figure = total("wrong states");
pub(crate) const NOT_BACK: Figure = total("clients not back");

impl Figure {
    /// The figure of a single node that this one is compared with.
    pub(crate) fn on_one_node(self) -> Self {
        if self == CPU_BUSIEST {
            CPU_CONNECT
        } else {
            self
        }
    }
}

pub(crate) const fn lower(name: &'static str, unit: &'static str) -> Figure {
    Figure {
        name,
        unit,
        combine: Combine::LowerIsBetter,
    }
}

const fn higher(name: &'static str, unit: &'static str) -> Figure {
    Figure {
        name,
        unit,
        combine: Combine::HigherIsBetter,
    }
}

const fn total(name: &'static str) -> Figure {
    Figure {
        name,
        unit: "all rounds",
        combine: Combine::Total,
    }
}

/// One scene, played once against one broker.
#[derive(Debug, Default)]
pub(crate) struct Round {
    pub values: Vec<(Figure, f64)>,
    /// The acknowledged messages that never arrived, if the load checks them.
    pub lost: Option<f64>,
    /// What went wrong, such as lost messages.
    pub faults: Vec<String>,
    /// Whether the values are valid despite the faults. Otherwise a round with a fault does not
    /// count for a median.
    pub counts_with_faults: bool,
    /// Why the load generator may have limited the rates.
    pub bottleneck: Option<String>,
    /// The utilisation of the load generator's busiest thread, from 0 to 1.
    pub generator_use: Option<f64>,
    pub series: Vec<Slice>,
}

impl Round {
    pub(crate) fn of(values: Vec<(Figure, f64)>) -> Self {
        Self {
            values,
            ..Self::default()
        }
    }

    /// A round that the load generator played and checked.
    pub(crate) fn checked(outcome: Outcome, values: Vec<(Figure, f64)>) -> Self {
        let refused = outcome.figure("refused").filter(|count| *count > 0.0);
        let lost = outcome.figure("lost");
        let mut faults = outcome.faults;
        faults.extend(refused.map(|count| format!("{count} messages refused")));
        if faults.is_empty() && values.iter().any(|(_, value)| !value.is_finite()) {
            faults.push("nothing arrived during the measurement".to_owned());
        }
        Self {
            values,
            lost,
            faults,
            counts_with_faults: false,
            bottleneck: outcome.load_tool.bottleneck,
            generator_use: outcome.load_tool.busiest_thread,
            series: outcome.series,
        }
    }

    pub(crate) fn value(&self, figure: Figure) -> Option<f64> {
        let (_, value) = self.values.iter().find(|(of, _)| *of == figure)?;
        Some(*value)
    }

    pub(crate) fn failed(error: &Failure) -> Self {
        Self {
            faults: vec![error.to_string()],
            ..Self::default()
        }
    }
}
