//! Reads and writes the checkpoints of connectors.

use super::durable::shard_of;
use crate::cluster::SubmitError;
use crate::internal_client::InternalClient;
use crate::replica::Outcome;
use crate::replica::consumer::Checkpoint;

impl InternalClient {
    /// The local replica's copy, which may be behind. `None` if the replica cannot be read.
    pub fn checkpoint(&self, name: &str) -> Option<Checkpoint> {
        let cluster = self.node().cluster()?;
        cluster.read(shard_of(cluster, name), |state| state.checkpoint(name))
    }

    /// Returns false if another node has written this revision. The local replica then has that.
    pub async fn save_checkpoint(&self, name: &str, next: Checkpoint) -> Result<bool, SubmitError> {
        let cluster = self.node().cluster().ok_or(SubmitError::Unavailable)?;
        let command = next.into_command(name);
        Ok(matches!(
            cluster
                .submit_everywhere(shard_of(cluster, name), command)
                .await?,
            Outcome::Done
        ))
    }
}
