//! Public items of `troupemq::replica` at commit 5cd2421.

items! { troupemq: replica }
items! {
    troupemq::replica: Batch Command ConnectCommand ConnectionRef Event Fetch Found IN_FLIGHT_MAX Incarnation Look NodeId
    OutboxEvent Outcome Position Proposal ReadError ShardId State StoredRecords Target Unwritten body cold command event ids
    is_queue_entry look meta retained session slot state
}
items! { troupemq::replica::body: BODY_BYTES_MAX Cut INLINE_BYTES_MAX PART_BYTES cut with_payload }
items! { troupemq::replica::cold: READ_ENTRIES_MAX ReadError StoredRecords }
items! {
    troupemq::replica::command: Assignment Batch Command ConnectCommand DeclareCommand PartCommand Proposal QueueStep
    SubscriptionRecord TakeCommand TakeOver Target WillRecord
}
items! { troupemq::replica::event: Answer Applied ConnectOutcome Event OutboxEvent Outcome Position }
items! { troupemq::replica::ids: ConnectionRef Incarnation NodeId ShardId }
items! { troupemq::replica::look: Fetch Found Look }
items! { troupemq::replica::meta: Member MetaCommand MetaEvent MetaState }
items! { troupemq::replica::retained: Matching RetainedTree }
items! { troupemq::replica::session: Group Queue QueueEntry QueueHead Session }
items! { troupemq::replica::slot: Slot }
items! { troupemq::replica::state: Record RecordError State }

fields! { troupemq::replica::Batch: node incarnation first_seq commands is_volatile }
const _: () = {
    fn f(a0: impl Into<std::sync::Arc<troupemq::replica::ConnectCommand>>, a1: usize, a2: u16) {
        let _ = <troupemq::replica::Command>::connect(a0, a1, a2);
    }
};
variants! {
    troupemq::replica::Command: Connect(_), Disconnect { client: _, connection: _, initiator: _, reason_code: _, will: _,
    session_expiry_interval_s: _, sent_seq: _ }, NodeDown { node: _, incarnation: _ }, Subscribe { client: _, connection: _,
    subscriptions: _ }, Unsubscribe { client: _, connection: _, filters: _ }, Enqueue { message: _, targets: _ }, Receive {
    client: _, connection: _, packet_id: _, message: _, dead: _ }, Release { client: _, connection: _, packet_id: _ },
    Acknowledge { client: _, connection: _, steps: _ }, AcknowledgeShared { group: _, steps: _ }, AssignShared { group: _,
    assignments: _ }, RemoveGroup { group: _, next_seq: _ }, Retain { message: _ }, Take(_), TrimOutbox { through: _ }, Expire
    { limit: _ }, RemoveSession { client: _, reason_code: _, will: _ }, Kick { client: _, reason_code: _, will: _ }, Part(_),
    Whole { command: _, cut: _ }, Declare(_), AssignSharedFrom { group: _, assignments: _ }, ConnectWithin { connect: _,
    window: _ }, LendShared { group: _, from: _, through: _ }, Unheard(_)
}
associated! {
    troupemq::replica::Command: LEND_SHARED_SINCE UNHEARD_SINCE since unheard is_unheard connecting is_end
    is_acknowledged_as_effective
}
fields! {
    troupemq::replica::ConnectCommand: connection clean_start session_expiry_interval_s will facts user_properties queue_limit
    discard_oldest lifecycle take_over
}
fields! { troupemq::replica::ConnectionRef: node incarnation connection }
variants! {
    troupemq::replica::Event: Connected { client: _, connection: _, persistent: _, took_over: _, facts: _, at_ms: _ },
    Disconnected { client: _, connection: _ }, Close { client: _, connection: _, reason_code: _ }, SessionRemoved { client: _,
    expired_at_ms: _ }, Subscribed { client: _, subscription: _ }, Unsubscribed { client: _, filter: _ }, Queued { client: _
    }, GroupQueued { group: _ }, GroupRemoved { group: _ }, GroupDeclared { group: _, declared: _ }, Unheard { lifecycle: _,
    node: _, incarnation: _ }, Outbox { position: _, event: _ }
}
associated! { troupemq::replica::Fetch: of run }
fields! { troupemq::replica::Found: seq expires_at_ms entry }
fields! { troupemq::replica::Look: queue found fetch }
variants! {
    troupemq::replica::OutboxEvent: Lifecycle(_), Dropped(_), Expired(_), Assigned { client: _, message: _, retain: _,
    subscription_ids: _ }, Publish { message: _, dead_known: _ }, Returned { group: _, message: _ }, AssignedFrom { client: _,
    group: _, message: _, retain: _, subscription_ids: _ }
}
associated! { troupemq::replica::OutboxEvent: is_will size_bytes }
variants! {
    troupemq::replica::Outcome: Done, Connected(_), Occupied(_), Stale, Refused(_), Subscribed(_), Unsubscribed(_), Received {
    duplicate: _ }
}
fields! { troupemq::replica::Position: index ordinal }
fields! { troupemq::replica::Proposal: at_ms batches }
fields! { troupemq::replica::ReadError: 0 }
fields! { troupemq::replica::ShardId: 0 }
associated! { troupemq::replica::ShardId: of }
const _: () = {
    fn f(
        a0: &troupemq::replica::State,
        a1: &troupemq::mqtt::GroupId,
        a2: impl Iterator<Item = u64>,
    ) {
        let _ = <troupemq::replica::State>::missing_in_group(a0, a1, a2);
    }
};
associated! {
    troupemq::replica::State: apply assigned_after over failure resident_bytes written digest due_in_one_go look look_at_group
    lent_expiring queue_after group_queue_after take_changes unwritten records load finish_load new shard session sessions
    sessions_to_count session_count connected_count group groups declared is_declared room group_room handed_out
    retained_matching retained_size retained_count retained_bytes queued_count take_filling subscription_count outbox_after
    outbox_len_after to_retain_after to_retain_count taken outbox_bounds next_expiry_ms last_at_ms applied_seq
    newest_incarnation connections_by_node incarnations
}
trait_items! { troupemq::replica::StoredRecords: get range }
variants! {
    troupemq::replica::Target: Session { client: _, qos: _, retain: _, subscription_ids: _, retained_origin: _ }, Group {
    group: _, queue_limit: _, discard_oldest: _ }, Member { client: _, group: _, retain: _, subscription_ids: _ }, Returned {
    group: _ }
}
associated! { troupemq::replica::Target: since }
fields! { troupemq::replica::Unwritten: records passed }
variants! { troupemq::replica::body::Cut: Small(_), Large { command: _, body: _ } }
fields! { troupemq::replica::command::Assignment: seq client retain subscription_ids }
fields! { troupemq::replica::command::DeclareCommand: node groups queue_limit discard_oldest }
fields! { troupemq::replica::command::PartCommand: bytes_total offset bytes }
variants! { troupemq::replica::command::QueueStep: Completed, Received, Expired, Dropped(_) }
fields! { troupemq::replica::command::SubscriptionRecord: filter options identifier }
fields! { troupemq::replica::command::TakeCommand: source from to enqueue retain republish }
variants! { troupemq::replica::command::TakeOver: Settled(_), Any, Lost(_) }
fields! { troupemq::replica::command::WillRecord: message delay_interval_s }
fields! { troupemq::replica::event::Answer: node incarnation seq index outcome }
fields! { troupemq::replica::event::Applied: answers events }
fields! { troupemq::replica::event::ConnectOutcome: session_present received_packet_ids }
fields! { troupemq::replica::meta::Member: name address incarnation alive }
variants! {
    troupemq::replica::meta::MetaCommand: NodeUp { node: _, member: _ }, NodeDown { node: _, incarnation: _ }, NodeRemoved {
    node: _ }, Raise { level: _ }
}
associated! { troupemq::replica::meta::MetaCommand: since }
variants! {
    troupemq::replica::meta::MetaEvent: Up { node: _, incarnation: _ }, Down { node: _, incarnation: _ }, Removed { node: _ }
}
fields! { troupemq::replica::meta::MetaState: members level }
associated! { troupemq::replica::meta::MetaState: apply }
associated! { troupemq::replica::retained::RetainedTree: new insert remove get matching iter len is_empty bytes }
fields! { troupemq::replica::session::Group: queue queue_head }
fields! { troupemq::replica::session::Queue: entries retained_count }
associated! { troupemq::replica::session::Queue: is_nearly_full }
fields! { troupemq::replica::session::QueueEntry: seq qos retain retained_origin subscription_ids message }
fields! { troupemq::replica::session::QueueHead: next_seq sent_seq limit discard_oldest }
associated! { troupemq::replica::session::QueueHead: new }
fields! {
    troupemq::replica::session::Session: client connection facts lifecycle session_expiry_interval_s will will_due_ms
    expires_at_ms subscriptions received queue queue_head window
}
associated! { troupemq::replica::session::Session: window is_persistent }
associated! { troupemq::replica::slot::Slot: seq qos is_retained_origin has_message expires_at_ms is_stub entry }
variants! { troupemq::replica::state::RecordError: NewerFormat { key: _, found: _, known: _ }, Damaged { key: _, what: _ } }
