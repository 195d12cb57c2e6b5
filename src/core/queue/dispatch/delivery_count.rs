//! Carries the number of a message's deliveries from its dispatcher to the member's connection.
//!
//! `Delivery` and the messages between nodes are released, and cannot gain a field. So the number
//! travels as a last Subscription Identifier with its top bit set, which no client can choose. The
//! connection turns it into a user property. Nodes know it from node protocol 11.

use crate::mqtt::SubscriptionIds;

/// The user property.
pub const PROPERTY: &str = "troupemq-delivery-count";
/// A Subscription Identifier has 28 bits.
const FLAG: u32 = 1 << 31;

/// Marks a repeat. The number includes this delivery.
pub fn append(identifiers: &mut SubscriptionIds, earlier_deliveries: u32) {
    if earlier_deliveries > 0 {
        identifiers.push(FLAG | earlier_deliveries.saturating_add(1));
    }
}

/// The number in the identifiers of a repeat.
#[inline]
pub fn of(identifiers: &SubscriptionIds) -> Option<u32> {
    identifiers.last()?.checked_sub(FLAG)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queue::Dispatcher;

    #[test]
    fn only_a_member_that_leaves_with_an_entry_makes_it_a_repeat() {
        let mut dispatcher = Dispatcher::new();
        dispatcher.offer(1..=2);
        for member in 1..=3 {
            dispatcher.set_members(&[((1, 1, member), 1)]);
            assert_eq!(dispatcher.dispatch(u64::MAX).len(), 1);
        }
        dispatcher.refuse(1);
        dispatcher.set_members(&[]);
        assert_eq!([1, 2].map(|seq| dispatcher.earlier_deliveries(seq)), [2, 0]);
        dispatcher.done_together(&[1]);
        assert!(dispatcher.abandoned.is_empty());
    }

    #[test]
    fn the_encoding_never_changes() {
        let mut identifiers: SubscriptionIds = [268_435_455].into_iter().collect();
        append(&mut identifiers, 0);
        assert_eq!(of(&identifiers), None);
        append(&mut identifiers, 1);
        assert_eq!(identifiers[..], [268_435_455, 0x8000_0002]);
        assert_eq!(of(&identifiers), Some(2));
    }
}
