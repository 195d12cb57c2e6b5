//! Public items of the crate `troupemq-core` at commit f9ac5ac6.

items! { troupemq_core: fault_injection lazy_box queue replica routing signal }
items! { troupemq_core::fault_injection: ChannelFault InjectedFault is_channel_fault is_injected }
items! { troupemq_core::lazy_box: LazyBox }
items! {
    troupemq_core::queue: ByteLimits ClientQueue Dispatched Dispatcher End Pop PrefetchWindow Push QueueLimits ReserveRequest
    SharedQueueView byte_limits client_queue dispatch prefetch
}
items! { troupemq_core::queue::byte_limits: ByteLimits Usage }
items! { troupemq_core::queue::client_queue: ClientQueue End Pop Push QueueLimits RETAINED_LEN_MAX }
items! { troupemq_core::queue::dispatch: Dispatched Dispatcher MemberKey }
items! { troupemq_core::queue::prefetch: PREFETCH_MAX PrefetchWindow ReserveRequest SharedQueueView }
items! {
    troupemq_core::replica: Batch CONTENT_OMITTED Command ConnectCommand ConnectionRef Event ExpiryBatch Fetch Found
    IN_FLIGHT_MAX Incarnation NodeId OutboxEvent Outcome Position Proposal QueueRead ReadError ShardId State StoredLimits
    StoredRecords Target Unwritten backup channel command consumer event ids is_queue_entry large_payload meta on_disk
    queue_read retained retained_cursor session slot state time
}
items! {
    troupemq_core::replica::backup: Counts Cut EntryItem Exporter Held InTransit Item Owner Part Restore SessionItem Shared Step
    Transfers WillItem shift_header
}
items! {
    troupemq_core::replica::channel: AcceptCommand BackupChannel BackupMessage Capacity ChangedChannels ChannelCommand ChannelId
    ChannelKey ChannelMessage ChannelOutcome ChannelSummary Content Delivery Exported Exporter GroupTurn Header HolderId
    LEASE_MESSAGES_MAX MEMBERS_MAX MessageRead PAGE_BYTES Pattern PendingTransfer QueueHead ReceiveCommand Refusal Retention
    Settlement Start StoredMessage Traffic
}
items! {
    troupemq_core::replica::command: Assignment Batch Command ConnectCommand DeclareCommand PartCommand Proposal QueueStep
    SubscriptionRecord TakeCommand TakeOver Target WillRecord
}
items! {
    troupemq_core::replica::consumer: ConsumerAction ConsumerCommand ConsumerState Declaration client_id internal_facts
    is_internal live_client_id name_of reported
}
items! { troupemq_core::replica::event: Answer Applied ConnectOutcome Event OutboxEvent Outcome Position }
items! { troupemq_core::replica::ids: ConnectionRef Incarnation NodeId ShardId }
items! { troupemq_core::replica::large_payload: Cut INLINE_BYTES_MAX PART_BYTES PAYLOAD_BYTES_MAX cut with_payload }
items! { troupemq_core::replica::meta: Member MetaCommand MetaEvent MetaState }
items! { troupemq_core::replica::on_disk: READ_ENTRIES_MAX ReadError StoredRecords }
items! { troupemq_core::replica::queue_read: Fetch Found QueueRead }
items! { troupemq_core::replica::retained: Matching RetainedTree }
items! { troupemq_core::replica::retained_cursor: RetainedCursor RetainedEntry RetainedPage RetainedRange topic_order }
items! { troupemq_core::replica::session: Group Queue QueueEntry QueueHead Session }
items! { troupemq_core::replica::slot: Slot }
items! { troupemq_core::replica::state: Record RecordError State }
items! { troupemq_core::replica::time: shift_events shifted }
items! { troupemq_core::routing: ClientMatch ClientRoute GroupMatch Matches Member RouteState Table table }
items! { troupemq_core::routing::table: Member Table }
items! {
    troupemq_core::signal: ConnectionFacts Dead DropReason Dropped Expired Initiator Lifecycle LifecycleEvent Receiver
    RenderedOnce Signal TlsNames namespace
}
items! { troupemq_core::signal::namespace: Namespace TOPIC_BYTES_MAX chain is_in_namespace }

open_variants! {
    troupemq_core::fault_injection::ChannelFault: DeadNodeLosesMessages, LiveLeasesEnded, AcknowledgedComesAgain, CursorSkips,
    CursorRepeats, TagsNotStored
}
associated! { troupemq_core::fault_injection::ChannelFault: ALL }
all_variants! {
    troupemq_core::fault_injection::InjectedFault: AcknowledgeBeforeFlush, VoteNotPersisted, TakePositionNotChecked,
    Qos2IdentifierNotStored, ResendAppliedAgain, NodeDownNotProposed, SubackNotVisible, SnapshotWithoutQueues, WillStaysDue,
    PubackBeforeStored, ExpiryNotTold
}
associated! { troupemq_core::fault_injection::InjectedFault: ALL }
associated! { [T: Default] troupemq_core::lazy_box::LazyBox<T>: get existing get_mut take clear }
associated! { [T] troupemq_core::lazy_box::LazyBox<std::collections::VecDeque<T>>: is_empty len front iter push_back }
associated! {
    [T: Ord] troupemq_core::lazy_box::LazyBox<std::collections::BTreeSet<T>>: is_empty contains first iter insert remove
    pop_first
}
all_fields! { troupemq_core::queue::ByteLimits: queue node }
associated! { troupemq_core::queue::ByteLimits: weight queue_admits node_admits must_shed percent_used }
const _: () = {
    fn f(
        a0: &mut troupemq_core::queue::ClientQueue,
        a1: impl Into<Box<troupemq_mqtt::Delivery>>,
        a2: bool,
        a3: u32,
        a4: &troupemq_core::queue::QueueLimits,
    ) {
        let _ = <troupemq_core::queue::ClientQueue>::push(a0, a1, a2, a3, a4);
    }
};
const _: () = {
    fn f(
        a0: &mut troupemq_core::queue::ClientQueue,
        a1: usize,
        a2: u64,
        a3: impl Fn(u64, &troupemq_mqtt::Delivery) -> bool,
    ) {
        let _ = <troupemq_core::queue::ClientQueue>::pop_where(a0, a1, a2, a3);
    }
};
associated! {
    troupemq_core::queue::ClientQueue: new pop take oldest into_deliveries next_number qos0_bytes len counted_len is_empty
    next_expiry_ms take_expired
}
all_fields! { troupemq_core::queue::Dispatched: seq member }
const _: () = {
    fn f(a0: &mut troupemq_core::queue::Dispatcher, a1: impl IntoIterator<Item = u64>) {
        let _ = <troupemq_core::queue::Dispatcher>::offer(a0, a1);
    }
};
associated! {
    troupemq_core::queue::Dispatcher: new set_members offered dispatch done give_back refuse retry holder in_flight_of waiting
    waiting_after free_capacity reach has_members is_idle
}
all_variants! { troupemq_core::queue::End: Oldest, Newest }
all_variants! { troupemq_core::queue::Pop: Deliver(_), Expired(_), Empty }
associated! {
    troupemq_core::queue::PrefetchWindow: observe forget_holders is_known through is_needed saw_expiry finished stall
    has_unused_reservation next_request request_sent request_finished
}
all_variants! { troupemq_core::queue::Push: Accepted, Dropped { delivery: _, reason: _, pushed_accepted: _ } }
all_fields! { troupemq_core::queue::QueueLimits: max_queue_size discard_oldest qos0_bytes_max }
all_fields! { troupemq_core::queue::ReserveRequest: from through }
all_fields! { troupemq_core::queue::SharedQueueView: through limit discard_oldest }
all_fields! { troupemq_core::queue::byte_limits::Usage: waiting node is_stalled leaves_at_once is_shared }
all_fields! { troupemq_core::replica::Batch: node incarnation first_seq commands is_volatile }
all_variants! {
    troupemq_core::replica::Command: Connect(_), Disconnect { client: _, connection: _, initiator: _, reason_code: _, will: _,
    session_expiry_interval_s: _, sent_seq: _ }, NodeDown { node: _, incarnation: _ }, Subscribe { client: _, connection: _,
    subscriptions: _ }, Unsubscribe { client: _, connection: _, filters: _ }, Enqueue { message: _, targets: _ }, Receive {
    client: _, connection: _, packet_id: _, message: _, dead: _ }, Release { client: _, connection: _, packet_id: _ },
    Acknowledge { client: _, connection: _, steps: _ }, AcknowledgeShared { group: _, steps: _ }, AssignShared { group: _,
    assignments: _ }, RemoveGroup { group: _, next_seq: _ }, Retain { message: _ }, Take(_), TrimOutbox { through: _ }, Expire {
    limit: _ }, RemoveSession { client: _, reason_code: _, will: _ }, Kick { client: _, reason_code: _, will: _ }, Part(_),
    Whole { command: _, cut: _ }, Declare(_), AssignSharedFrom { group: _, assignments: _ }, ConnectWithin { connect: _,
    window: _ }, LendShared { group: _, from: _, through: _ }, Unheard(_), ClockSkew { skew_ms: _ }, SetLimits(_), ExpireUnheard
    { limit: _ }, QueueRetained(_), Consumer(_), Channel(_), Restore(_), Discard { client: _, seqs: _ }
}
const _: () = {
    fn f(
        a0: impl Into<std::sync::Arc<troupemq_core::replica::ConnectCommand>>,
        a1: usize,
        a2: u16,
    ) {
        let _ = <troupemq_core::replica::Command>::connect(a0, a1, a2);
    }
};
const _: () = {
    fn f(a0: &mut troupemq_core::replica::Command, a1: impl Fn() -> i64) {
        let _ = <troupemq_core::replica::Command>::shift_messages(a0, a1);
    }
};
associated! {
    troupemq_core::replica::Command: LEND_SHARED_SINCE UNHEARD_SINCE CLOCK_SKEW_SINCE BYTE_LIMITS_SINCE DISCARD_SINCE since
    bypassing_outbox bypasses_outbox connecting is_end is_acknowledged_as_effective
}
all_fields! {
    troupemq_core::replica::ConnectCommand: connection clean_start session_expiry_interval_s will facts user_properties
    queue_limit discard_oldest lifecycle take_over
}
all_fields! { troupemq_core::replica::ConnectionRef: node incarnation connection }
all_variants! {
    troupemq_core::replica::Event: Connected { client: _, connection: _, persistent: _, took_over: _, facts: _, at_ms: _ },
    Disconnected { client: _, connection: _ }, Close { client: _, connection: _, reason_code: _ }, SessionRemoved { client: _,
    expired_at_ms: _ }, Subscribed { client: _, subscription: _ }, Unsubscribed { client: _, filter: _ }, Queued { client: _ },
    GroupQueued { group: _ }, GroupRemoved { group: _ }, GroupDeclared { group: _, declared: _ }, Unheard { lifecycle: _,
    node: _, incarnation: _ }, Outbox { position: _, event: _ }
}
all_fields! { troupemq_core::replica::ExpiryBatch: items_max entries_max bytes_max is_heard }
associated! { troupemq_core::replica::Fetch: of run run_within_budget is_budget_spent may_exceed_budget }
all_fields! { troupemq_core::replica::Found: seq expires_at_ms entry }
all_variants! {
    troupemq_core::replica::OutboxEvent: Lifecycle(_), Dropped(_), Expired(_), Assigned { client: _, message: _, retain: _,
    subscription_ids: _ }, Publish { message: _, dead_known: _ }, Returned { group: _, message: _ }, AssignedFrom { client: _,
    group: _, message: _, retain: _, subscription_ids: _ }, ExpiredUnheard(_)
}
associated! { troupemq_core::replica::OutboxEvent: is_will size_bytes }
all_variants! {
    troupemq_core::replica::Outcome: Done, Connected(_), Occupied(_), Stale, Refused(_), Subscribed(_), Unsubscribed(_),
    Received { duplicate: _ }, Channel(_)
}
all_fields! { troupemq_core::replica::Position: index ordinal }
all_fields! { troupemq_core::replica::Proposal: at_ms batches }
all_fields! { troupemq_core::replica::QueueRead: queue found fetch }
all_fields! { troupemq_core::replica::ReadError: 0 }
all_fields! { troupemq_core::replica::ShardId: 0 }
associated! { troupemq_core::replica::ShardId: of of_group }
const _: () = {
    fn f(
        a0: &troupemq_core::replica::State,
        a1: &troupemq_mqtt::GroupId,
        a2: impl Iterator<Item = u64>,
    ) {
        let _ = <troupemq_core::replica::State>::missing_in_group(a0, a1, a2);
    }
};
associated! {
    troupemq_core::replica::State: apply assigned_after would_restore_retained take_changes unwritten group_turn channel_id
    channel_count channel_memory_bytes channel_summary channels_after store_position read_events queue_head peek_queue
    read_waiting leased_sequences read_lease take_changed_channels pending_transfers first_transfer last_transfer
    accepted_transfers consumer consumer_names is_queued internal_sessions digest due_within expire_batch_len limits
    would_reject group_would_reject with_disk failure resident_bytes fetched_bytes written outbox_bytes read_queue
    read_group_queue reserved_expiring queue_after group_queue_after records load finish_load retained_range retained_cursors
    stored_bytes stored_payload_count check_payloads new shard session sessions sessions_after sessions_to_count session_count
    connected_count group groups declared is_declared free_capacity group_free_capacity handed_out retained_matching
    retained_size retained_count retained_bytes queued_count take_nearly_full subscription_count outbox_after outbox_len_after
    to_retain_after to_retain_count taken outbox_bounds next_expiry_ms last_at_ms applied_seq newest_incarnation
    connections_by_node incarnations clock_skew_ms set_local_skew_ms in_local_time
}
all_fields! { troupemq_core::replica::StoredLimits: queue_bytes_max reject }
trait_items! { troupemq_core::replica::StoredRecords: get range }
all_variants! {
    troupemq_core::replica::Target: Session { client: _, qos: _, retain: _, subscription_ids: _, retained_origin: _ }, Group {
    group: _, queue_limit: _, discard_oldest: _ }, Member { client: _, group: _, retain: _, subscription_ids: _ }, Returned {
    group: _ }
}
associated! { troupemq_core::replica::Target: since }
all_fields! { troupemq_core::replica::Unwritten: records passed }
all_fields! {
    troupemq_core::replica::backup::Counts: sessions subscriptions queued_messages retained_messages wills channels
    channel_messages
}
associated! { troupemq_core::replica::backup::Counts: total count }
associated! { troupemq_core::replica::backup::Cut: of may_lack_transfer in_transit }
all_fields! { troupemq_core::replica::backup::EntryItem: owner seq was_sent qos retain retained_origin subscription_ids message }
associated! { ['a] troupemq_core::replica::backup::Exporter<'a>: new add_arriving add_to_retain begin_shard record finish }
all_fields! { troupemq_core::replica::backup::Held: message shared }
associated! { troupemq_core::replica::backup::Held: whole }
fields! { ['a] troupemq_core::replica::backup::InTransit<'a>: event }
associated! { troupemq_core::replica::backup::InTransit<'_>: is_due_in }
all_variants! {
    troupemq_core::replica::backup::Item: Shared(_), Session(_), Received { client: _, packet_id: _ }, Subscription { client: _,
    subscription: _ }, AwaitsRetained { client: _, filter: _ }, Entry(_), Retained(_), Will(_), Channel(_), ChannelMessage {
    key: _, message: _ }
}
associated! { troupemq_core::replica::backup::Item: encode decode part reference }
all_variants! { troupemq_core::replica::backup::Owner: Session(_), Group(_) }
associated! { troupemq_core::replica::backup::Owner: key }
all_variants! { troupemq_core::replica::backup::Part: Shared, Owners, SessionQueues, Subscriptions, OtherMessages, Wills }
all_fields! { troupemq_core::replica::backup::Restore: queue_limit discard_oldest steps }
associated! { troupemq_core::replica::backup::Restore: SINCE size_bytes }
all_fields! { troupemq_core::replica::backup::SessionItem: facts session_expiry_interval_s expires_at_ms }
all_variants! { troupemq_core::replica::backup::Shared: Payload(_), Message(_) }
associated! { troupemq_core::replica::backup::Shared: complete }
all_variants! {
    troupemq_core::replica::backup::Step: Session { facts: _, session_expiry_interval_s: _, expires_in_ms: _ }, Received {
    client: _, packet_id: _ }, Subscription { client: _, subscription: _ }, AwaitsRetained { client: _, filter: _ }, Entry {
    client: _, entry: _, was_sent: _ }, GroupEntry { group: _, message: _ }, Retained(_), Will { client: _, will: _,
    due_in_ms: _ }
}
associated! { troupemq_core::replica::backup::Step: size_bytes }
associated! { troupemq_core::replica::backup::Transfers: of }
all_fields! { troupemq_core::replica::backup::WillItem: client will due_at_ms }
all_fields! { troupemq_core::replica::channel::AcceptCommand: source after number name from content delivery expires_at_ms }
all_fields! { troupemq_core::replica::channel::BackupChannel: key is_declared traffic retention first_sequence next_sequence }
all_fields! { troupemq_core::replica::channel::BackupMessage: number header receives requeued_to content }
associated! { troupemq_core::replica::channel::BackupMessage: size_bytes }
all_fields! { troupemq_core::replica::channel::Capacity: messages bytes }
all_fields! { troupemq_core::replica::channel::ChangedChannels: channels has_transfers }
all_variants! {
    troupemq_core::replica::channel::ChannelCommand: Sync, Create { key: _, channels_max: _ }, Delete { key: _ }, Count {
    pattern: _, traffic: _, channels_max: _ }, Append { name: _, content: _, retention: _, channels_max: _ }, Join { name: _,
    group: _, member: _, start: _, channels_max: _ }, Claim { name: _, group: _, member: _, done: _, wants_more: _ }, Leave {
    name: _, group: _, member: _ }, Send { name: _, content: _, delivery: _, capacity: _, channels_max: _ }, Receive(_), Settle
    { channel: _, lease: _, owner: _, sequences: _, settlement: _ }, Extend { channel: _, lease: _, owner: _, visibility_ms: _
    }, Purge { name: _, before: _ }, Accept(_), Transferred { through: _ }, Restore(_), Import { key: _, message: _ }
}
associated! { troupemq_core::replica::channel::ChannelCommand: SINCE size_bytes is_of_consumer adds_to }
all_fields! { troupemq_core::replica::channel::ChannelKey: pattern name }
const _: () = {
    fn f(a0: troupemq_core::replica::channel::Pattern, a1: impl Into<bytestring::ByteString>) {
        let _ = <troupemq_core::replica::channel::ChannelKey>::new(a0, a1);
    }
};
associated! { troupemq_core::replica::channel::ChannelKey: shard topic }
fields! { troupemq_core::replica::channel::ChannelMessage: sequence receives }
associated! { troupemq_core::replica::channel::ChannelMessage: content header at_ms expires_at_ms delayed_to_ms }
all_variants! {
    troupemq_core::replica::channel::ChannelOutcome: Done, Stored { sequence: _, at_ms: _ }, Received { messages: _, expired: _
    }, Open(_), Purged { messages: _, rest_before: _ }, Claimed { channel: _, sequences: _ }, Refused(_)
}
fields! {
    troupemq_core::replica::channel::ChannelSummary: id key last_activity_ms traffic messages bytes first_sequence last_sequence
    waiting delayed leased expired discarded holders
}
all_fields! { troupemq_core::replica::channel::Content: id client_id metadata tags body }
associated! { troupemq_core::replica::channel::Content: size_bytes }
all_fields! { troupemq_core::replica::channel::Delivery: expiration_s delay_s receives_max dead_letter }
all_variants! { troupemq_core::replica::channel::Exported: Accepted(_), Channel(_), Message { key: _, message: _, transfer: _ } }
associated! { troupemq_core::replica::channel::Exporter: record }
all_variants! { troupemq_core::replica::channel::GroupTurn: NotMember, Idle, Other, Own }
all_fields! { troupemq_core::replica::channel::Header: sequence at_ms expires_at_ms delayed_to_ms delivery rerouted_from }
associated! { troupemq_core::replica::channel::Header: queued }
associated! { troupemq_core::replica::channel::MessageRead: is_empty needs_disk run }
all_variants! { troupemq_core::replica::channel::Pattern: Events, Store, Queues, Commands, Queries }
associated! { troupemq_core::replica::channel::Pattern: ALL prefix channel_type of_channel_type is_stored }
fields! { troupemq_core::replica::channel::PendingTransfer: number read }
associated! { troupemq_core::replica::channel::PendingTransfer: accept }
all_fields! { troupemq_core::replica::channel::QueueHead: id waiting has_expired next_node }
all_fields! {
    troupemq_core::replica::channel::ReceiveCommand: channel lease owner messages_max bytes_max visibility_ms is_waiting
}
all_variants! {
    troupemq_core::replica::channel::Refusal: NotFound, TooManyChannels, TooManyMembers, QueueFull, UnknownHolder,
    UnknownSequence(_), Stale
}
all_fields! { troupemq_core::replica::channel::Retention: age_s messages bytes }
all_variants! { troupemq_core::replica::channel::Settlement: Ack, Reject, Requeue(_), Return, Release }
all_variants! { troupemq_core::replica::channel::Start: New, First, Last, Sequence(_), TimeMs(_), AgoMs(_) }
all_fields! { troupemq_core::replica::channel::StoredMessage: header content }
all_fields! {
    troupemq_core::replica::channel::Traffic: incoming_messages incoming_bytes outgoing_messages outgoing_bytes responses
}
associated! { troupemq_core::replica::channel::Traffic: incoming outgoing response add }
all_fields! { troupemq_core::replica::command::Assignment: seq client retain subscription_ids }
all_fields! { troupemq_core::replica::command::DeclareCommand: node groups queue_limit discard_oldest }
all_fields! { troupemq_core::replica::command::PartCommand: bytes_total offset bytes }
all_variants! { troupemq_core::replica::command::QueueStep: Completed, Received, Expired, Dropped(_) }
all_fields! { troupemq_core::replica::command::SubscriptionRecord: filter options identifier }
all_fields! { troupemq_core::replica::command::TakeCommand: source from to enqueue retain republish }
all_variants! { troupemq_core::replica::command::TakeOver: Settled(_), Any, Lost(_) }
all_fields! { troupemq_core::replica::command::WillRecord: message delay_interval_s }
all_variants! {
    troupemq_core::replica::consumer::ConsumerAction: Declare(_), Reserve { epoch: _, through: _ }, Acknowledge { epoch: _,
    steps: _ }, RemoveIfUnused
}
all_fields! { troupemq_core::replica::consumer::ConsumerCommand: name action }
associated! { troupemq_core::replica::consumer::ConsumerCommand: SINCE size_bytes }
all_fields! { troupemq_core::replica::consumer::ConsumerState: epoch declaration messages bytes reserved_through }
all_fields! { troupemq_core::replica::consumer::Declaration: filters no_local messages_max bytes_max discard_oldest }
all_fields! { troupemq_core::replica::event::Answer: node incarnation seq index outcome }
all_fields! { troupemq_core::replica::event::Applied: answers events }
all_fields! { troupemq_core::replica::event::ConnectOutcome: session_present received_packet_ids }
all_variants! { troupemq_core::replica::large_payload::Cut: Small(_), Large { command: _, body: _ } }
all_fields! { troupemq_core::replica::meta::Member: name address incarnation alive }
all_variants! {
    troupemq_core::replica::meta::MetaCommand: NodeUp { node: _, member: _ }, NodeDown { node: _, incarnation: _ }, NodeRemoved
    { node: _ }, Raise { level: _ }
}
associated! { troupemq_core::replica::meta::MetaCommand: since }
all_variants! {
    troupemq_core::replica::meta::MetaEvent: Up { node: _, incarnation: _ }, Down { node: _, incarnation: _ }, Removed { node: _
    }
}
all_fields! { troupemq_core::replica::meta::MetaState: members level }
associated! { troupemq_core::replica::meta::MetaState: apply }
associated! {
    troupemq_core::replica::retained::RetainedTree: new insert remove get matching matching_after iter len is_empty bytes
}
all_fields! { troupemq_core::replica::retained_cursor::RetainedCursor: shard after }
associated! { troupemq_core::replica::retained_cursor::RetainedCursor: start_of is_before }
all_fields! { troupemq_core::replica::retained_cursor::RetainedEntry: message qos subscription_ids }
all_fields! { troupemq_core::replica::retained_cursor::RetainedPage: client connection entries cursors }
associated! { troupemq_core::replica::retained_cursor::RetainedPage: SINCE size_bytes }
all_fields! { troupemq_core::replica::retained_cursor::RetainedRange: messages through }
all_fields! { troupemq_core::replica::session::Group: queue queue_head }
fields! { troupemq_core::replica::session::Queue: entries retained_count }
associated! { troupemq_core::replica::session::Queue: discardable bytes is_nearly_full }
all_fields! { troupemq_core::replica::session::QueueEntry: seq qos retain retained_origin subscription_ids message }
all_fields! { troupemq_core::replica::session::QueueHead: next_seq sent_seq limit discard_oldest }
associated! { troupemq_core::replica::session::QueueHead: new }
all_fields! {
    troupemq_core::replica::session::Session: client connection facts lifecycle session_expiry_interval_s will will_due_ms
    expires_at_ms subscriptions received queue queue_head window
}
associated! { troupemq_core::replica::session::Session: window is_persistent }
associated! { troupemq_core::replica::slot::Slot: bytes seq qos is_retained_origin has_message expires_at_ms is_stub entry }
all_variants! {
    troupemq_core::replica::state::RecordError: NewerFormat { key: _, found: _, known: _ }, Damaged { key: _, what: _ }
}
all_fields! { troupemq_core::routing::ClientMatch: route qos retain_as_published subscription_ids }
fields! { troupemq_core::routing::ClientRoute: client shard }
associated! { troupemq_core::routing::ClientRoute: new routed state }
all_fields! { troupemq_core::routing::GroupMatch: group qos }
all_fields! { troupemq_core::routing::Matches: clients groups any }
all_fields! { troupemq_core::routing::Member: route options identifier }
all_fields! { troupemq_core::routing::RouteState: connection persistent }
const _: () = {
    fn f(a0: &troupemq_core::routing::Table, a1: impl FnMut(&troupemq_mqtt::GroupId)) {
        let _ = <troupemq_core::routing::Table>::for_each_group(a0, a1);
    }
};
associated! {
    troupemq_core::routing::Table: new matches subscribe unsubscribe set_state remove_client clients_of client subscriptions_of
    members set_declared is_declared group_exists has_dollar_filters subscription_count client_count
}
all_fields! {
    troupemq_core::signal::ConnectionFacts: client_id client_id_assigned client_ip node_ip listener_port secure protocol
    username tls connected_at_ms
}
all_fields! { troupemq_core::signal::Dead: message at_ms }
all_variants! {
    troupemq_core::signal::DropReason: ClientMessageQueueFull, Qos0MemoryExceeded, Qos0ChannelNotWritable,
    MaximumPacketSizeExceeded, ExtensionPreventedInbound, ExtensionPreventedOutbound, InternalError, RetainedMessageLimitReached
}
associated! { troupemq_core::signal::DropReason: text }
all_fields! { troupemq_core::signal::Dropped: message qos receiver reason at_ms rendered }
all_fields! { troupemq_core::signal::Expired: message qos receiver at_ms rendered }
all_variants! { troupemq_core::signal::Initiator: Client, Server, SessionTakenOver, Unspecified }
associated! { troupemq_core::signal::Initiator: text }
all_fields! { troupemq_core::signal::Lifecycle: event at_ms facts rendered }
all_variants! {
    troupemq_core::signal::LifecycleEvent: Connected { user_properties: _ }, Disconnected { initiator: _, reason_code: _ }
}
all_variants! {
    troupemq_core::signal::Receiver: Client(_), SharedSubscription(_), SharedSubscriptionMember { shared_subscription: _,
    client: _ }, Consumer(_)
}
associated! { troupemq_core::signal::Receiver: RETAINED member }
const _: () = {
    fn f(
        a0: &troupemq_core::signal::RenderedOnce,
        a1: impl FnOnce() -> Option<std::sync::Arc<troupemq_mqtt::Message>>,
    ) {
        let _ = <troupemq_core::signal::RenderedOnce>::get_or_make(a0, a1);
    }
};
const _: () = {
    fn f(a0: &troupemq_core::signal::RenderedOnce, a1: impl Iterator<Item = u16>) {
        let _ = <troupemq_core::signal::RenderedOnce>::concerns(a0, a1);
    }
};
associated! { troupemq_core::signal::RenderedOnce: pass_over is_made may_concern }
all_variants! { troupemq_core::signal::Signal: Lifecycle(_), Dropped(_), Expired(_), Dead(_) }
associated! { troupemq_core::signal::Signal: size_bytes }
associated! { troupemq_core::signal::TlsNames: new common_name subject_alternative_names }
all_variants! { troupemq_core::signal::namespace::Namespace: Expired, Dropped, Dead }
associated! { troupemq_core::signal::namespace::Namespace: level wrap }
