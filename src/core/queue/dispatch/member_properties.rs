//! What a dispatcher tells the node of a member about one delivery.

use crate::mqtt::SubscriptionIds;

/// The fields of `Delivery` that become properties of the member's PUBLISH.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberProperties {
    pub subscription_ids: SubscriptionIds,
    pub earlier_deliveries: u32,
}

#[cfg(test)]
mod tests {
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
}
