//! Stores a QoS 2 message of a persistent session exactly once. `replica::channel` describes how.

use std::sync::Arc;

use troupemq_cluster::PublishSequence;
use troupemq_core::replica::ShardId;
use troupemq_core::replica::channel::{Content, DurableCommand, Pattern, Staged};
use troupemq_server::actor::mailbox::patterns::Exchange;

use super::channels::{ChannelError, Channels, Result, name};
use super::queue::Policy;

impl Channels {
    /// Submits a message for a store or queue at the call, with its Packet Identifier. Resolves
    /// when the channel has the message. The session has the identifier unless this fails, and may
    /// have it after a transient error.
    pub(crate) fn store_once(
        &self,
        (pattern, channel): (Pattern, &str),
        content: Content,
        Exchange {
            client,
            connection,
            packet_id,
        }: &Exchange,
        sequence: &Arc<PublishSequence>,
    ) -> impl Future<Output = Result<()>> + Send + use<> {
        let channels = self.clone();
        let limits = self.limits();
        let submitted = name::key(pattern, channel).and_then(|key| {
            let source = ShardId::of(client, self.cluster()?.shards());
            let target = self.shard_of(&key)?;
            if !self.read(target, |state| {
                state.queue_has_room(&key, limits.capacity(), content.size_bytes() as u64)
            })? {
                return Err(ChannelError::QueueFull);
            }
            let watch = self.watch(&key)?;
            let delivery = Policy::default().to_delivery(limits, self.cluster_version())?;
            let staged = self.store_message(
                &key,
                Some(source),
                content,
                Some(sequence),
                &|content, _| {
                    let message = Staged {
                        key: key.clone(),
                        content,
                        retention: limits.retention(),
                        delivery: delivery.clone(),
                    };
                    let client = client.clone();
                    let connection = *connection;
                    let packet_id = *packet_id;
                    DurableCommand::Stage {
                        client,
                        connection,
                        packet_id,
                        message: Some(message),
                    }
                    .into()
                },
            )?;
            Ok((staged, watch, source, target))
        });
        // The client will send this message again, and later ones must not overtake it.
        if submitted.as_ref().is_err_and(ChannelError::is_transient) {
            sequence.mark_broken();
        }
        async move {
            let (staged, mut watch, source, target) = submitted?;
            let (number, _) = staged.await?;
            while channels.read(target, |state| state.accepted_transfers(source))? < number {
                watch.changed().await;
            }
            Ok(())
        }
    }
}
