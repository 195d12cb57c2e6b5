//! A routing time is stored as the only Subscription Identifier of its target, queue entry or backup
//! item. Only the queue of the MongoDB sink has routing times, and it has no such identifiers.
//!
//! These types derive their plain encoding as inherent functions (`remote = "Self"`).

use std::sync::LazyLock;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::mqtt::SubscriptionIds;
use crate::replica::backup::{EntryItem, Owner};
use crate::replica::command::Target;
use crate::replica::command::restore::Step;
use crate::replica::queues::QueueEntry;
use crate::replica::records::QueueOwner;

const TIMED_CLIENT: &str = "\0consumer/mongodb";

/// The keys of that client's entries, without their sequence numbers.
static TIMED_KEY: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut key = QueueOwner::Session(TIMED_CLIENT.into()).entry_key(0);
    key.truncate(key.len() - size_of::<u64>());
    key
});

fn take_time(identifiers: &mut SubscriptionIds) -> Option<u32> {
    std::mem::take(identifiers).first().copied()
}

impl Serialize for Target {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self::Session {
            routing_ns: Some(ns),
            ..
        } = *self
        else {
            return Self::serialize(self, serializer);
        };
        let mut stored = self.clone();
        if let Self::Session {
            subscription_ids, ..
        } = &mut stored
        {
            *subscription_ids = [ns].into();
        }
        Self::serialize(&stored, serializer)
    }
}

impl<'de> Deserialize<'de> for Target {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut target = Self::deserialize(deserializer)?;
        if let Self::Session {
            client,
            subscription_ids,
            routing_ns,
            ..
        } = &mut target
            && client == TIMED_CLIENT
        {
            *routing_ns = take_time(subscription_ids);
        }
        Ok(target)
    }
}

impl Serialize for QueueEntry {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Some(ns) = self.routing_ns else {
            return Self::serialize(self, serializer);
        };
        let stored = Self {
            subscription_ids: [ns].into(),
            ..self.clone()
        };
        Self::serialize(&stored, serializer)
    }
}

/// The result can be encoded again. Any other use needs `finish_decoding`.
impl<'de> Deserialize<'de> for QueueEntry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::deserialize(deserializer)
    }
}

impl QueueEntry {
    /// Completes an entry that was decoded from the record with this key.
    pub(in crate::replica) fn finish_decoding(&mut self, key: &[u8]) {
        let owner = key
            .split_last_chunk::<{ size_of::<u64>() }>()
            .map(|(owner, _)| owner);
        if !self.subscription_ids.is_empty() && owner == Some(TIMED_KEY.as_slice()) {
            self.routing_ns = take_time(&mut self.subscription_ids);
        }
    }
}

impl Serialize for Step {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Self::serialize(self, serializer)
    }
}

impl<'de> Deserialize<'de> for Step {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut step = Self::deserialize(deserializer)?;
        if let Self::Entry { client, entry, .. } = &mut step
            && client == TIMED_CLIENT
        {
            entry.routing_ns = take_time(&mut entry.subscription_ids);
        }
        Ok(step)
    }
}

impl Serialize for EntryItem {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Some(ns) = self.routing_ns else {
            return Self::serialize(self, serializer);
        };
        let stored = Self {
            subscription_ids: [ns].into(),
            ..self.clone()
        };
        Self::serialize(&stored, serializer)
    }
}

impl<'de> Deserialize<'de> for EntryItem {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut item = Self::deserialize(deserializer)?;
        if matches!(&item.owner, Owner::Session(client) if client == TIMED_CLIENT) {
            item.routing_ns = take_time(&mut item.subscription_ids);
        }
        Ok(item)
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use serde::de::DeserializeOwned;

    use super::*;
    use crate::mqtt::QoS;
    use crate::replica::command::Command;
    use crate::replica::records::{decode, encode};
    use crate::replica::sessions::client_id;
    use crate::replica::testing::{Bench, Disk, connect, message, on};

    fn target(client: &str, subscription_ids: SubscriptionIds, routing_ns: Option<u32>) -> Target {
        Target::Session {
            client: client.into(),
            qos: QoS::AtLeastOnce,
            retain: false,
            subscription_ids,
            retained_origin: false,
            routing_ns,
        }
    }

    fn entry(subscription_ids: SubscriptionIds, routing_ns: Option<u32>) -> QueueEntry {
        QueueEntry {
            subscription_ids,
            routing_ns,
            ..QueueEntry::for_group(&message("t"))
        }
    }

    fn check<T: Serialize + DeserializeOwned + PartialEq + Debug>(
        make: impl Fn(&str, SubscriptionIds, Option<u32>) -> T,
    ) {
        let sink = client_id("mongodb");
        let timed = make(&sink, SubscriptionIds::new(), Some(7));
        let bytes = encode(&make(&sink, [7].into(), None));
        assert_eq!(encode(&timed), bytes);
        assert_eq!(decode(b"", &bytes), Ok(timed));
        let other = make("c", [7].into(), None);
        assert_eq!(decode(b"", &encode(&other)), Ok(other));
    }

    #[test]
    fn a_routing_time_is_stored_as_a_subscription_identifier() {
        check(target);
        check(|client, identifiers, ns| Step::Entry {
            client: client.into(),
            entry: entry(identifiers, ns),
            was_sent: false,
        });
        check(|client, subscription_ids, routing_ns| EntryItem {
            owner: Owner::Session(client.into()),
            seq: 1,
            was_sent: false,
            qos: QoS::AtLeastOnce,
            retain: false,
            retained_origin: false,
            subscription_ids,
            message: None,
            routing_ns,
        });
    }

    #[test]
    fn a_queue_entry_has_its_routing_time_in_memory_and_on_disk() {
        let longer = format!("{TIMED_CLIENT}2");
        for (client, identifiers, ns) in [
            (TIMED_CLIENT, SubscriptionIds::new(), Some(7)),
            (&*longer, [7].into(), None),
        ] {
            let mut bench = Bench::new();
            bench.connect(connect(client, on(1, 1, 1)));
            let targets = vec![target(client, identifiers.clone(), ns)].into();
            bench.run(Command::Enqueue {
                message: message("t"),
                targets,
            });
            let expected = [QueueEntry {
                seq: 1,
                ..entry(identifiers, ns)
            }];
            assert_eq!(bench.state.queue_after(client, 0, 9), expected);
            let disk = Disk::default();
            disk.write(&mut bench.state);
            for loaded in [disk.load(0), disk.load_whole()] {
                assert_eq!(loaded.queue_after(client, 0, 9), expected);
            }
        }
    }
}
