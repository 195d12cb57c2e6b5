//! Public items of `troupemq::queue` at commit 5cd2421.

items! { troupemq: queue }
items! {
    troupemq::queue: Ask ClientQueue Dispatched Dispatcher Lender Lending Pop Push QueueLimits client_queue dispatch lending
}
items! { troupemq::queue::client_queue: ClientQueue Pop Push QueueLimits RETAINED_LEN_MAX }
items! { troupemq::queue::dispatch: Dispatched Dispatcher MemberKey }
items! { troupemq::queue::lending: Ask LENT_AHEAD_MAX Lender Lending }

fields! { troupemq::queue::Ask: from through }
const _: () = {
    fn f(
        a0: &mut troupemq::queue::ClientQueue,
        a1: impl Into<Box<troupemq::mqtt::Delivery>>,
        a2: bool,
        a3: u32,
        a4: &troupemq::queue::QueueLimits,
    ) {
        let _ = <troupemq::queue::ClientQueue>::push(a0, a1, a2, a3, a4);
    }
};
associated! { troupemq::queue::ClientQueue: new pop qos0_bytes len counted_len is_empty next_expiry_ms take_expired }
fields! { troupemq::queue::Dispatched: seq member }
const _: () = {
    fn f(a0: &mut troupemq::queue::Dispatcher, a1: impl IntoIterator<Item = u64>) {
        let _ = <troupemq::queue::Dispatcher>::offer(a0, a1);
    }
};
associated! {
    troupemq::queue::Dispatcher: new set_members offered dispatch done give_back refuse retry holder in_flight_of waiting
    waiting_after room reach has_members is_idle
}
fields! { troupemq::queue::Lender: through limit discard_oldest }
associated! {
    troupemq::queue::Lending: look forget_holders is_known through is_needed saw_expiry finished stall is_idle_loan ask asked
    answered
}
variants! { troupemq::queue::Pop: Deliver(_), Expired(_), Empty }
variants! { troupemq::queue::Push: Accepted, Dropped { delivery: _, reason: _, pushed_accepted: _ } }
fields! { troupemq::queue::QueueLimits: max_queue_size discard_oldest qos0_bytes_max }
