//! Between nodes, the number of a repeat's deliveries is a last Subscription Identifier with its top
//! bit set, which no client can choose. The number includes this delivery.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::mqtt::SubscriptionIds;
use crate::queue::dispatch::MemberProperties;

/// A Subscription Identifier has 28 bits.
const FLAG: u32 = 1 << 31;

impl Serialize for MemberProperties {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut identifiers = self.subscription_ids.clone();
        if self.earlier_deliveries > 0 {
            identifiers.push(FLAG | self.earlier_deliveries.saturating_add(1));
        }
        identifiers.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for MemberProperties {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut subscription_ids = SubscriptionIds::deserialize(deserializer)?;
        let count = subscription_ids.last().and_then(|it| it.checked_sub(FLAG));
        if count.is_some() {
            subscription_ids.pop();
        }
        Ok(Self {
            subscription_ids,
            earlier_deliveries: count.map_or(0, |count| count.saturating_sub(1)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::records::{decode, encode};

    #[test]
    fn the_encoding_never_changes() {
        let largest = 268_435_455;
        for (earlier_deliveries, sent) in [(0, vec![largest]), (1, vec![largest, 0x8000_0002])] {
            let properties = MemberProperties {
                subscription_ids: [largest].into(),
                earlier_deliveries,
            };
            assert_eq!(encode(&properties), encode(&sent));
            assert_eq!(decode(b"", &encode(&sent)), Ok(properties));
        }
    }
}
