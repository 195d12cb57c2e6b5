//! Estimates command sizes, to bound pending commands and log entries. Fixed parts are rounded up.

use std::sync::Arc;

use crate::mqtt::{GroupId, Message, SubscriptionFilter};
use crate::replica::{Command, Target, Targets};

/// Limits of one log entry: commands, and approximate bytes.
pub(crate) const COMMANDS_MAX: usize = 512;
pub(crate) const BYTES_MAX: usize = 256 * 1024;
/// The uncommitted entries of a shard, and its unanswered appends to one peer. Those of all groups
/// must fit into a link's queue.
pub(crate) const ENTRIES_IN_FLIGHT_MAX: usize = 8;

/// A larger command might not fit into one frame, and is refused. Large payloads travel in parts
/// and do not count.
pub(crate) const COMMAND_BYTES_MAX: usize = 32 * 1024 * 1024;

const FIXED: usize = 96;

/// The approximate size of a command in memory. Only its encoding makes it exceed
/// `COMMAND_BYTES_MAX`, because earlier releases stored messages with far more user properties.
pub(crate) fn command_bytes(command: &Command) -> usize {
    let encoded = encoded_bytes(command);
    encoded + property_overhead_bytes(command).min(COMMAND_BYTES_MAX.saturating_sub(encoded))
}

/// The memory that the user properties of a command's messages take beyond their text.
pub(crate) fn property_overhead_bytes(command: &Command) -> usize {
    let of = |message: &Arc<Message>| message.property_overhead_bytes();
    match command {
        Command::Enqueue { message, .. }
        | Command::Receive { message, .. }
        | Command::Retain { message } => of(message),
        Command::Connect(connect) | Command::ConnectWithin { connect, .. } => {
            connect.will.as_ref().map_or(0, |will| of(&will.message))
        }
        Command::QueueRetained(page) | Command::QueueCopies { page, .. } => {
            page.entries.iter().map(|it| of(&it.message)).sum()
        }
        Command::Take(take) => {
            let enqueued = take.enqueue.iter().map(|(message, _)| message);
            let messages = enqueued.chain(&take.retain).chain(&take.republish);
            messages.map(of).sum()
        }
        Command::Whole { command, .. } | Command::Unheard(command) => {
            property_overhead_bytes(command)
        }
        _ => 0,
    }
}

/// Includes every string whose length a client chooses.
fn encoded_bytes(command: &Command) -> usize {
    FIXED
        + match command {
            Command::Connect(connect) | Command::ConnectWithin { connect, .. } => {
                let facts = &connect.facts;
                let texts =
                    facts.client_id.len() + facts.username.as_ref().map_or(0, |name| name.len());
                let properties = connect
                    .user_properties
                    .iter()
                    .map(|(name, value)| FIXED + name.len() + value.len());
                let will = connect
                    .will
                    .as_ref()
                    .map_or(0, |will| will.message.size_bytes());
                FIXED * 4 + texts + properties.sum::<usize>() + will
            }
            Command::Subscribe {
                client,
                subscriptions,
                ..
            } => {
                client.len()
                    + subscriptions
                        .iter()
                        .map(|kept| filter_bytes(&kept.filter))
                        .sum::<usize>()
            }
            Command::Unsubscribe {
                client, filters, ..
            } => client.len() + filters.iter().map(filter_bytes).sum::<usize>(),
            Command::Enqueue { message, targets } => message.size_bytes() + targets_bytes(targets),
            Command::Receive {
                client, message, ..
            } => client.len() + message.size_bytes(),
            Command::QueueRetained(page) => page.size_bytes(),
            Command::Consumer(command) => command.size_bytes(),
            Command::Channel(command) => command.size_bytes(),
            Command::Restore(restore) => restore.size_bytes(),
            Command::Retain { message } | Command::StoreCopy { message, .. } => {
                message.size_bytes()
            }
            Command::Acknowledge { client, steps, .. } => client.len() + steps.len() * 16,
            Command::Discard { client, seqs } => client.len() + seqs.len() * 9,
            Command::AcknowledgeShared { group, steps } => group_bytes(group) + steps.len() * 16,
            Command::AssignShared { group, assignments }
            | Command::AssignSharedFrom { group, assignments } => {
                group_bytes(group)
                    + assignments
                        .iter()
                        .map(|assigned| FIXED + assigned.client.len())
                        .sum::<usize>()
            }
            Command::RemoveGroup { group, .. } | Command::LendShared { group, .. } => {
                group_bytes(group)
            }
            Command::Declare(declare) => declare
                .groups
                .iter()
                .map(|group| FIXED + group_bytes(group))
                .sum(),
            Command::Take(take) => {
                let enqueued = take
                    .enqueue
                    .iter()
                    .map(|(message, targets)| message.size_bytes() + targets_bytes(targets));
                let others = take
                    .retain
                    .iter()
                    .chain(&take.republish)
                    .map(|message| message.size_bytes());
                enqueued.sum::<usize>() + others.sum::<usize>()
            }
            Command::Disconnect { client, .. }
            | Command::Release { client, .. }
            | Command::RemoveSession { client, .. }
            | Command::Kick { client, .. } => client.len(),
            Command::Part(part) => part.bytes.len(),
            Command::Whole { command, cut } => encoded_bytes(command) + cut.len() * 4,
            Command::Unheard(command) => encoded_bytes(command),
            Command::NodeDown { .. }
            | Command::TrimOutbox { .. }
            | Command::Expire { .. }
            | Command::ClockSkew { .. }
            | Command::SetLimits(_)
            | Command::ExpireUnheard { .. } => 0,
            // The others are rare, or take about as long to count as to estimate.
            _ => command.encoded_len(),
        }
}

fn filter_bytes(filter: &SubscriptionFilter) -> usize {
    FIXED + filter.filter.len() + filter.share.as_ref().map_or(0, |share| share.len())
}

fn group_bytes(group: &GroupId) -> usize {
    group.share.len() + group.filter.len()
}

fn targets_bytes(targets: &Targets) -> usize {
    let target = |target: &Target| match target {
        Target::Session { client, .. } => client.len(),
        Target::Group { group, .. } | Target::Returned { group } => group_bytes(group),
        Target::Member { client, group, .. } => client.len() + group_bytes(group),
    };
    let parts = usize::from(targets.dropped.is_some()) + usize::from(targets.options.is_some());
    parts * FIXED + targets.iter().map(|t| FIXED + target(t)).sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mqtt::packet::{QoS, RetainHandling, SubscriptionOptions};
    use crate::replica::ConnectionRef;
    use crate::replica::command::SubscriptionRecord;

    #[test]
    fn user_properties_count_with_their_memory_but_make_no_command_too_large() {
        let estimate = |properties| {
            let message = Arc::new(Message {
                topic: "t".into(),
                payload: Default::default(),
                qos: QoS::AtLeastOnce,
                retain: true,
                payload_format_indicator: None,
                content_type: None,
                response_topic: None,
                correlation_data: None,
                user_properties: vec![Default::default(); properties],
                message_expiry_interval: None,
                received_at_ms: 0,
                origin: crate::mqtt::Origin::Broker,
            });
            command_bytes(&Command::Retain { message })
        };
        assert_eq!(estimate(1000) - estimate(0), 96_000);
        assert_eq!(estimate(700_000), COMMAND_BYTES_MAX);
    }

    #[test]
    fn the_estimate_of_a_subscribe_counts_its_long_filters() {
        let options = SubscriptionOptions {
            qos: QoS::AtMostOnce,
            no_local: false,
            retain_as_published: false,
            retain_handling: RetainHandling::Send,
        };
        let filter = SubscriptionFilter {
            share: None,
            filter: "f".repeat(65_000).into(),
        };
        let subscriptions = vec![
            SubscriptionRecord {
                filter,
                options,
                identifier: None
            };
            1100
        ];
        let connection = ConnectionRef {
            node: 1,
            incarnation: 1,
            connection: 1,
        };
        let command = Command::Subscribe {
            client: "c".into(),
            connection,
            subscriptions,
        };
        assert!(command_bytes(&command) > COMMAND_BYTES_MAX);
        let encoded = bincode::serde::encode_to_vec(&command, bincode::config::standard()).unwrap();
        assert!(command_bytes(&command) >= encoded.len());
    }
}
