//! The clock skews with which backups and restores have converted the times of a shard.
//!
//! A restore recognizes a message by its content and its time. A backup has wall clock times, and a
//! shard has its own (see `replica::time`). The skew between them differs from node to node, and
//! changes with a node's clock. So each job uses one skew and records it in the shard, and a
//! restore looks for a message at each time that a recorded skew gives it.

use troupemq_cluster::SubmitError;
use troupemq_core::replica::consumer::Checkpoint;
use troupemq_core::replica::{Outcome, ShardId};
use troupemq_mqtt::Message;

use super::error::BackupError;
use super::job::{Job, Retries};

/// Its name and its text, a JSON array of milliseconds with the latest last, are a data format.
const CHECKPOINT: &str = "backup-skews";
const RECORDED_MAX: usize = 64;

/// The skews of one shard.
#[derive(Clone, Default)]
pub(super) struct Skews {
    /// The skew that this job uses.
    pub own_ms: i64,
    /// A skew of 0, which correct clocks have, is not recorded.
    recorded_ms: Vec<i64>,
}

impl Skews {
    /// Records that a job uses `own_ms`. The local replica must have caught up.
    pub(super) async fn record(
        job: &Job,
        shard: ShardId,
        own_ms: i64,
    ) -> Result<Self, BackupError> {
        let retries = Retries::start();
        loop {
            let stored = job.read(shard, |state| state.checkpoint(CHECKPOINT))?;
            let mut skews = Self {
                own_ms,
                recorded_ms: serde_json::from_str(&stored.text).unwrap_or_default(),
            };
            if !skews.add_own() {
                return Ok(skews);
            }
            let text = serde_json::to_string(&skews.recorded_ms).map_err(std::io::Error::other)?;
            let next = Checkpoint {
                revision: stored.revision + 1,
                text: text.into(),
            };
            let command = next.into_command(CHECKPOINT);
            if job.cluster.submit(shard, command).await == Ok(Outcome::Done) {
                return Ok(skews);
            }
            retries.pause(SubmitError::Unavailable.into()).await?;
        }
    }

    /// Returns whether the list has changed.
    fn add_own(&mut self) -> bool {
        if self.own_ms == 0 || self.recorded_ms.last() == Some(&self.own_ms) {
            return false;
        }
        self.recorded_ms.retain(|skew_ms| *skew_ms != self.own_ms);
        self.recorded_ms.push(self.own_ms);
        let forgotten = self.recorded_ms.len().saturating_sub(RECORDED_MAX);
        self.recorded_ms.drain(..forgotten);
        true
    }

    /// The shard times that a time in a backup may stand for.
    pub(super) fn stored_times(&self, at_ms: u64) -> impl Iterator<Item = u64> + Clone {
        let skews_ms = self.recorded_ms.iter().rev().chain(&[0]);
        skews_ms.map(move |skew_ms| at_ms.saturating_add_signed(*skew_ms))
    }

    /// Like `stored_times`. Only the time of a message that can expire is converted.
    pub(super) fn stored_times_of(&self, message: &Message) -> impl Iterator<Item = u64> {
        let skipped = match message.message_expiry_interval {
            Some(_) => 0,
            None => self.recorded_ms.len(),
        };
        self.stored_times(message.received_at_ms).skip(skipped)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_skews_that_were_used_last_are_kept() {
        let mut skews = Skews::default();
        for own_ms in (0..=64).chain([1, 65]) {
            skews.own_ms = own_ms;
            assert_eq!(skews.add_own(), own_ms != 0);
            assert!(!skews.add_own());
        }
        let expected = [165, 101].into_iter().chain((103..=164).rev()).chain([100]);
        assert!(skews.stored_times(100).eq(expected));
    }
}
