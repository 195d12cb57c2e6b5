//! Sends dead letters back to the queues that they came from.

use bytestring::ByteString;
use troupemq_core::replica::channel::{Pattern, Settlement};

use super::{Queues, Receive, Received};
use crate::patterns::channels::Result;

impl Queues {
    /// Moves the messages that wait now to the queue `to`, or else each to the queue that it came
    /// from, and returns their number. A message is in one of the two queues at all times, also if
    /// this fails.
    ///
    /// Only the messages before the sequence number `before` move.
    pub async fn send_back(&self, channel: &str, to: Option<&str>, before: u64) -> Result<usize> {
        // Later messages stay, so that this ends although more arrive.
        let last = self
            .channels
            .info(Pattern::Queues, channel)
            .await?
            .last_sequence
            .min(before.saturating_sub(1));
        // A message that stays is held until the end, so that it is received once. The queue's
        // length bounds these leases.
        let mut moved = 0;
        let mut held = Vec::new();
        let mut is_over = false;
        while !is_over {
            let Received {
                messages,
                expired,
                transaction,
            } = self
                .receive(
                    channel,
                    Receive {
                        messages_max: 0,
                        ..Receive::default()
                    },
                )
                .await?;
            let Some(transaction) = transaction else {
                // One receive skips a limited number of expired messages, so others may wait behind
                // them.
                is_over = expired == 0;
                continue;
            };
            is_over = messages.iter().any(|message| message.sequence >= last);
            let target =
                |from: &Option<ByteString>| to.map(ByteString::from).or_else(|| from.clone());
            let mut stays = false;
            for run in messages.chunk_by(|one, next| {
                one.rerouted_from == next.rerouted_from
                    && (one.sequence > last) == (next.sequence > last)
            }) {
                match run
                    .first()
                    .filter(|first| first.sequence <= last)
                    .and_then(|first| target(&first.rerouted_from))
                {
                    Some(target) => {
                        transaction
                            .settle(
                                Some(run.iter().map(|it| it.sequence).collect()),
                                Settlement::Requeue(target),
                            )
                            .await?;
                        moved += run.len();
                    }
                    None => stays = true,
                }
            }
            held.extend(stays.then_some(transaction));
        }
        for transaction in held {
            transaction.settle(None, Settlement::Release).await?;
        }
        Ok(moved)
    }
}
