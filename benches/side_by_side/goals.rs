//! The rows of the summary and their targets. Every target is a ratio within one run, because
//! absolute times differ by a factor of three between machines.

use super::figure::{
    ALL_BACK, COMMANDS_MISSING, CONNECTION_MEMORY, CONNECTS, CORES, CPU_BUSIEST, CPU_CONNECT,
    CPU_DELIVER, CPU_MESSAGE, CPU_STORE, Combine, DELIVERED, DISK_WRITES, FAILOVER, Figure, LOST,
    MESSAGES, NOT_BACK, P50, P99, PROBE, READINGS_MISSING, SESSIONS_LOST, STATES_WRONG, UNCHECKED,
};
use super::long_queues::CPU_COPY;

/// A row of the summary.
pub(crate) struct Goal {
    pub title: &'static str,
    pub scene: &'static str,
    pub figure: Figure,
    /// The required ratio and the desired one. A row without them is for information.
    pub bounds: Option<(f64, f64)>,
}

impl Goal {
    /// "goal", "target" or "missed".
    pub(crate) fn verdict(&self, ratio: f64) -> &'static str {
        let meets = |bound| {
            if self.figure.combine == Combine::HigherIsBetter {
                ratio >= bound
            } else {
                ratio <= bound
            }
        };
        match self.bounds {
            None => "",
            Some((_, goal)) if meets(goal) => "goal",
            Some((target, _)) if meets(target) => "target",
            Some(_) => "**missed**",
        }
    }
}

const fn row(
    title: &'static str,
    scene: &'static str,
    figure: Figure,
    target: f64,
    goal: f64,
) -> Goal {
    Goal {
        title,
        scene,
        figure,
        bounds: Some((target, goal)),
    }
}

const fn shown(title: &'static str, scene: &'static str, figure: Figure) -> Goal {
    Goal {
        title,
        scene,
        figure,
        bounds: None,
    }
}

/// The summary of the comparison of clusters.
pub(crate) const AGAINST_CLUSTERS: [Goal; 33] = [
    shown("Fleet: median latency", "fleet", P50),
    shown("Fleet: p99 latency", "fleet", P99),
    shown("Fleet: CPU", "fleet", CORES),
    shown("Fleet: readings missing", "fleet", READINGS_MISSING),
    shown("Fleet: wrong states", "fleet", STATES_WRONG),
    shown("Crash: readings missing", "fleet-crash", READINGS_MISSING),
    shown("Crash: commands missing", "fleet-crash", COMMANDS_MISSING),
    shown("Crash: messages not checked", "fleet-crash", UNCHECKED),
    shown("Crash: sessions lost", "fleet-crash", SESSIONS_LOST),
    shown("Crash: wrong states", "fleet-crash", STATES_WRONG),
    shown("Crash: clients not back", "fleet-crash", NOT_BACK),
    shown("Crash: failover time", "fleet-crash", FAILOVER),
    shown("Crash: longest gap of a probe", "fleet-crash", PROBE),
    shown("Crash: time until all are back", "fleet-crash", ALL_BACK),
    shown(
        "Silent machine: readings missing",
        "fleet-silent",
        READINGS_MISSING,
    ),
    shown(
        "Silent machine: commands missing",
        "fleet-silent",
        COMMANDS_MISSING,
    ),
    shown(
        "Silent machine: messages not checked",
        "fleet-silent",
        UNCHECKED,
    ),
    shown(
        "Silent machine: sessions lost",
        "fleet-silent",
        SESSIONS_LOST,
    ),
    shown("Silent machine: wrong states", "fleet-silent", STATES_WRONG),
    shown("Silent machine: clients not back", "fleet-silent", NOT_BACK),
    shown("Silent machine: failover time", "fleet-silent", FAILOVER),
    shown(
        "Silent machine: longest gap of a probe",
        "fleet-silent",
        PROBE,
    ),
    shown(
        "Silent machine: time until all are back",
        "fleet-silent",
        ALL_BACK,
    ),
    shown(
        "Connect storm, clean sessions: connects per second",
        "cluster-connect",
        CONNECTS,
    ),
    shown(
        "Connect storm, persistent sessions: connects per second",
        "cluster-connect-subscribe",
        CONNECTS,
    ),
    shown(
        "Connect storm, clean sessions: CPU per connect",
        "cluster-connect",
        CPU_CONNECT,
    ),
    shown(
        "Connect storm, persistent sessions: CPU per connect",
        "cluster-connect-subscribe",
        CPU_CONNECT,
    ),
    shown("Full load: CPU per message", "cluster-full", CPU_MESSAGE),
    shown("Full load: messages per second", "cluster-full", MESSAGES),
    shown("Full load: messages lost", "cluster-full", LOST),
    shown(
        "Filling offline queues: CPU per message",
        "cluster-offline",
        CPU_STORE,
    ),
    shown(
        "Draining them: CPU per message",
        "cluster-offline",
        CPU_DELIVER,
    ),
    shown("Offline queues: messages lost", "cluster-offline", LOST),
];

/// TroupeMQ's value divided by that of the best peer.
pub(crate) const AGAINST_PEERS: [Goal; 20] = [
    row("Connect, clean start", "connect", CPU_CONNECT, 1.3, 1.0),
    row(
        "Connect and subscribe, persistent session",
        "connect-subscribe",
        CPU_CONNECT,
        1.4,
        1.0,
    ),
    row(
        "Returning clients with stored sessions",
        "reconnect",
        CPU_CONNECT,
        1.6,
        1.0,
    ),
    row(
        "Pairs, clean sessions, QoS 0",
        "pairs-0",
        CPU_MESSAGE,
        0.9,
        0.7,
    ),
    row(
        "Pairs, clean sessions, QoS 1",
        "pairs-1",
        CPU_MESSAGE,
        0.9,
        0.7,
    ),
    row(
        "Pairs, clean sessions, QoS 2",
        "pairs-2",
        CPU_MESSAGE,
        0.9,
        0.7,
    ),
    row(
        "Fan-out, clean sessions, QoS 1",
        "fanout-1",
        CPU_MESSAGE,
        1.0,
        0.6,
    ),
    row("Fan-in, QoS 1", "fanin-1", CPU_MESSAGE, 1.1, 0.9),
    row(
        "Shared subscription of ten, QoS 1",
        "shared-1",
        CPU_MESSAGE,
        1.5,
        1.0,
    ),
    row(
        "Pairs, persistent sessions, QoS 1",
        "pairs-persistent",
        CPU_MESSAGE,
        1.3,
        1.0,
    ),
    row(
        "Fan-out, persistent sessions, QoS 1",
        "fanout-persistent",
        CPU_MESSAGE,
        0.9,
        0.7,
    ),
    row("Offline queues, fill", "offline", CPU_STORE, 1.5, 1.0),
    row("Offline queues, drain", "offline", CPU_DELIVER, 1.5, 1.0),
    row(
        "Storing retained messages",
        "retained-0",
        CPU_STORE,
        1.5,
        1.0,
    ),
    shown("Pairs at a low fixed rate, QoS 1", "paced-1", CPU_MESSAGE),
    shown("Median latency at that rate", "paced-1", P50),
    shown(
        "Median latency of one connect at a time",
        "serial-connect",
        P50,
    ),
    shown(
        "Median latency of one message at a time, clean session",
        "serial-1",
        P50,
    ),
    shown(
        "Median latency of one message at a time, persistent session",
        "serial-persistent",
        P50,
    ),
    shown("Memory per idle connection", "connect", CONNECTION_MEMORY),
];

/// TroupeMQ's value divided by its own in the scene's baseline.
pub(crate) const AGAINST_BASELINE: [Goal; 4] = [
    row(
        "CPU per connect, busiest of three nodes",
        "three-connect-subscribe",
        CPU_BUSIEST,
        0.85,
        0.7,
    ),
    shown(
        "Connects per second, three nodes",
        "three-connect-subscribe",
        CONNECTS,
    ),
    shown(
        "Connects per second, subscriber on `$client-events/#`",
        "connect-events",
        CONNECTS,
    ),
    shown(
        "CPU per connect, subscriber on `$client-events/#`",
        "connect-events",
        CPU_CONNECT,
    ),
];

/// TroupeMQ's value divided by that of `TROUPEMQ_BENCH_BASE`. The bounds of the first four rows are
/// for release 0.6.0, and the others for 0.3.0.
pub(crate) const AGAINST_RELEASE: [Goal; 18] = [
    row("Flood rate", "local-flood", MESSAGES, 0.9, 1.0),
    row("CPU of a long queue", "long-queue", CPU_STORE, 1.1, 1.0),
    row("CPU of many broadcasts", "broadcasts", CPU_COPY, 0.1, 0.05),
    row(
        "CPU of a large broadcast",
        "broadcast-offline",
        CPU_COPY,
        0.1,
        0.05,
    ),
    row(
        "Slow flushes: fan-in rate",
        "slow-fanin",
        MESSAGES,
        4.0,
        8.0,
    ),
    row(
        "Slow flushes: fan-in rate, Receive Maximum 20",
        "slow-fanin-20",
        MESSAGES,
        4.0,
        8.0,
    ),
    row(
        "Slow flushes: drain rate",
        "slow-drain",
        DELIVERED,
        3.0,
        6.0,
    ),
    row(
        "Slow flushes: rate of one publisher",
        "slow-publisher",
        MESSAGES,
        3.0,
        6.0,
    ),
    row("Slow flushes: group rate", "slow-group", MESSAGES, 2.0, 4.0),
    row("Fan-in rate", "local-fanin", MESSAGES, 1.7, 3.0),
    row("Group rate", "local-group", MESSAGES, 1.7, 3.0),
    row("Median latency at 200 a second", "rate-200", P50, 0.5, 0.35),
    row(
        "CPU per connect, TLS and password",
        "tls-passwords",
        CPU_CONNECT,
        0.5,
        0.25,
    ),
    row(
        "CPU per connect, ticket of another node",
        "tls-tickets",
        CPU_CONNECT,
        0.5,
        0.3,
    ),
    row("CPU of an offline fill", "fill-160", CPU_STORE, 0.7, 0.5),
    row("CPU at 1,000 a second", "ordinary-1000", CORES, 0.75, 0.5),
    row(
        "Disk writes at 1,000 a second",
        "ordinary-1000",
        DISK_WRITES,
        0.75,
        0.5,
    ),
    row(
        "Median latency at 1,000 a second",
        "ordinary-1000",
        P50,
        1.0,
        1.0,
    ),
];
