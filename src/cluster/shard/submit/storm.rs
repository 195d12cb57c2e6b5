//! Decides how long handshakes wait for each other in a connect storm.
//!
//! An entry costs three nodes as much CPU as several connects, and each batch costs a write and a wake-up.
//! So in a storm, fewer and fuller ones serve more clients. The waits are in proportion to the measured
//! commit time, because a fixed one is either too short for a busy node or slows down a fast one. Any other
//! command ends the wait.

use std::time::Duration;

use crate::replica::Command;

/// This many handshakes in one entry, or in flight from one node, are a storm.
const HANDSHAKES_MIN: usize = 4;
const ROUND_MAX: Duration = Duration::from_millis(16);
const BATCH_HOLD_MS_MAX: u64 = 4;

/// Whether the command connects, subscribes or disconnects a client.
pub(super) fn is_handshake(command: &Command) -> bool {
    command.connecting().is_some() || command.is_end() || matches!(command, Command::Subscribe { .. })
}

/// Only the first commands are examined. If others fill the entries, there is nothing to gain.
pub(super) fn is_storm<'a>(commands: impl Iterator<Item = &'a Command>) -> bool {
    commands.take(2 * HANDSHAKES_MIN).filter(|command| is_handshake(command)).count() >= HANDSHAKES_MIN
}

/// The time from the proposal of one entry to the next. It lets the clients that the entry answered join the next.
pub(super) fn round(commit: Duration) -> Duration {
    (commit * 2).min(ROUND_MAX)
}

/// How long a node collects handshakes for a remote leader, if its last batch took `latency_ms`.
pub(super) fn batch_hold_ms(latency_ms: u64) -> u64 {
    (latency_ms / 4).min(BATCH_HOLD_MS_MAX)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::replica::ConnectionRef;

    pub(in crate::shard::submit) fn handshake() -> Command {
        let connection = ConnectionRef { node: 1, incarnation: 1, connection: 1 };
        Command::Subscribe { client: "c".into(), connection, subscriptions: Vec::new() }
    }

    #[test]
    fn four_handshakes_are_a_storm_and_other_commands_are_none() {
        assert_eq!([3, 4].map(|count| is_storm(vec![handshake(); count].iter())), [false, true]);
        assert!(!is_storm(vec![Command::Expire { limit: 1 }; 100].iter()));
    }

    #[test]
    fn the_waits_follow_the_commit_time_up_to_a_limit() {
        assert_eq!([1, 5, 900].map(|ms| round(Duration::from_millis(ms)).as_millis()), [2, 10, 16]);
        assert_eq!([3, 8, 900].map(batch_hold_ms), [0, 2, 4]);
    }
}
