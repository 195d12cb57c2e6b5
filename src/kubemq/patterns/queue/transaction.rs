//! Transactions: the leases on queue messages, as receivers see them.

use std::fmt;
use std::str::FromStr;

use troupemq_cluster::random::random;
use troupemq_core::replica::ShardId;
use troupemq_core::replica::channel::{
    ChannelCommand, ChannelId, ChannelOutcome, HolderId, LEASE_MESSAGES_MAX,
};

use super::{Queues, Settlement};
use crate::patterns::channels::{ChannelError, Result, name};

/// Identifies a transaction on every node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct TransactionId {
    shard: ShardId,
    channel: ChannelId,
    lease: HolderId,
    /// Random, because the other fields and a client id can be guessed.
    secret: u64,
}

impl TransactionId {
    /// The value that proves ownership: the FNV-1a hash of the client id, mixed with the secret.
    fn owner(&self, client_id: &str) -> u64 {
        name::hash(self.secret, client_id)
    }
}

impl fmt::Display for TransactionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            shard,
            channel,
            lease:
                HolderId {
                    node,
                    incarnation,
                    connection,
                },
            secret,
        } = self;
        write!(
            f,
            "{:x}-{channel:x}-{node:x}-{incarnation:x}-{connection:x}-{secret:x}",
            shard.0
        )
    }
}

impl FromStr for TransactionId {
    type Err = ChannelError;

    fn from_str(text: &str) -> Result<Self> {
        let mut fields = text.splitn(6, '-');
        let mut next = || {
            fields
                .next()
                .and_then(|field| u64::from_str_radix(field, 16).ok())
                .ok_or(ChannelError::UnknownTransaction)
        };
        let shard = ShardId(u16::try_from(next()?).map_err(|_| ChannelError::UnknownTransaction)?);
        let channel = next()?;
        let lease = HolderId {
            node: next()?,
            incarnation: next()?,
            connection: next()?,
        };
        Ok(Self {
            shard,
            channel,
            lease,
            secret: next()?,
        })
    }
}

/// Leased messages. Dropping it returns those that are still open to their places in the queue.
pub struct Transaction {
    queues: Queues,
    id: TransactionId,
    owner: u64,
    /// The `Receive` is applied here or never will be, so the local replica knows the lease.
    is_decided: bool,
    is_delivered: bool,
}

impl Transaction {
    pub(super) fn begin(
        queues: Queues,
        shard: ShardId,
        channel: ChannelId,
        client_id: &str,
    ) -> Self {
        let id = TransactionId {
            shard,
            channel,
            lease: queues.channels.new_holder(),
            secret: random(),
        };
        Self {
            queues,
            id,
            owner: id.owner(client_id),
            is_decided: false,
            is_delivered: false,
        }
    }

    /// The lease's id and owner.
    pub(super) fn lease(&self) -> (HolderId, u64) {
        (self.id.lease, self.owner)
    }

    pub(super) fn mark_decided(&mut self) {
        self.is_decided = true;
    }

    pub(super) fn mark_delivered(&mut self) {
        self.is_delivered = true;
    }

    pub(crate) fn id(&self) -> TransactionId {
        self.id
    }

    /// Whether it still holds messages, according to the local replica.
    pub(crate) fn is_open(&self) -> bool {
        let TransactionId {
            shard,
            channel,
            lease,
            ..
        } = self.id;
        self.queues
            .channels
            .read(shard, |state| {
                state.leased_sequences(channel, lease, self.owner).is_some()
            })
            .unwrap_or(false)
    }

    /// See [`Queues::settle`].
    pub fn settle(
        &self,
        sequences: Option<Vec<u64>>,
        settlement: Settlement,
    ) -> impl Future<Output = Result<usize>> + Send + use<> {
        self.queues
            .settle_as(&self.id, self.owner, sequences, settlement)
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        if !self.is_decided || self.is_open() {
            let TransactionId {
                shard,
                channel,
                lease,
                ..
            } = self.id;
            let settlement = if self.is_delivered {
                Settlement::Return
            } else {
                Settlement::Release
            };
            let command = ChannelCommand::Settle {
                channel,
                lease,
                owner: self.owner,
                sequences: None,
                settlement,
            };
            self.queues.channels.submit_surely(shard, command);
        }
    }
}

impl Queues {
    /// Settles the listed messages of a transaction, or all that are open. If one is not open, none
    /// is settled. It submits at the call, and resolves to the number of messages that stay open.
    pub(crate) fn settle(
        &self,
        id: &TransactionId,
        client_id: &str,
        sequences: Option<Vec<u64>>,
        settlement: Settlement,
    ) -> impl Future<Output = Result<usize>> + Send + use<> {
        self.settle_as(id, id.owner(client_id), sequences, settlement)
    }

    fn settle_as(
        &self,
        id: &TransactionId,
        owner: u64,
        sequences: Option<Vec<u64>>,
        settlement: Settlement,
    ) -> impl Future<Output = Result<usize>> + Send + use<> {
        let submitted = self.check_shard(id).and_then(|()| {
            let sequences = sequences.map(checked).transpose()?;
            if let Settlement::Requeue(target) = &settlement {
                self.prepare_target(target)?;
            }
            let command = ChannelCommand::Settle {
                channel: id.channel,
                lease: id.lease,
                owner,
                sequences,
                settlement,
            };
            Ok(self.channels.submit(id.shard, command, None))
        });
        async move { open_count(submitted?.await) }
    }

    /// The sequences that are open after all earlier settlements.
    pub(crate) async fn open_sequences(
        &self,
        id: &TransactionId,
        client_id: &str,
    ) -> Result<Vec<u64>> {
        self.check_shard(id)?;
        self.channels.sync(id.shard).await?;
        let owner = id.owner(client_id);
        let open = self.channels.read(id.shard, |state| {
            state
                .leased_sequences(id.channel, id.lease, owner)
                .map(Vec::from_iter)
        })?;
        open.ok_or(ChannelError::UnknownTransaction)
    }

    fn check_shard(&self, id: &TransactionId) -> Result<()> {
        if id.shard.0 < self.channels.cluster()?.shards() {
            Ok(())
        } else {
            Err(ChannelError::UnknownTransaction)
        }
    }
}

/// Bounds a client's list. One with more sequences than a lease can hold has an unknown one among
/// its first, so the shard still refuses it.
fn checked(mut sequences: Vec<u64>) -> Result<Vec<u64>> {
    sequences.sort_unstable();
    sequences.dedup();
    sequences.truncate(LEASE_MESSAGES_MAX as usize + 1);
    if sequences.is_empty() {
        Err(ChannelError::NoSequences)
    } else {
        Ok(sequences)
    }
}

fn open_count(outcome: Result<ChannelOutcome>) -> Result<usize> {
    match outcome {
        Ok(ChannelOutcome::Open(open)) => Ok(open),
        Ok(_) | Err(ChannelError::NotFound) => Err(ChannelError::UnknownTransaction),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_survives_as_text_and_nothing_else_parses() {
        let lease = HolderId {
            node: u64::MAX,
            incarnation: 2,
            connection: 3 << 8,
        };
        let id = TransactionId {
            shard: ShardId(1),
            channel: 7,
            lease,
            secret: 0xabc,
        };
        assert_eq!(id.to_string().parse(), Ok(id));
        assert_ne!(id.owner("a"), id.owner("b"));
        for text in [
            "",
            "nope",
            "1-2-3-4-5",
            "1-2-3-4-5-6-7",
            "10000-2-3-4-5-6",
            "6f1c1c1e-6a3b-4f0e-9d55-0c8e1f6a2b3c",
        ] {
            assert_eq!(
                text.parse::<TransactionId>(),
                Err(ChannelError::UnknownTransaction),
                "{text}"
            );
        }
    }
}
