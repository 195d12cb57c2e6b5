//! Public items of the crate `troupemq-kubemq` at commit f9ac5ac6.

items! { troupemq_kubemq: grpc patterns settings start }
items! { troupemq_kubemq::grpc: proto }
items! {
    troupemq_kubemq::grpc::proto: AckAllQueueMessagesRequest AckAllQueueMessagesResponse DESCRIPTOR Empty Event EventReceive
    PingResult QueueInfo QueueMessage QueueMessageAttributes QueueMessagePolicy QueueMessagesBatchRequest
    QueueMessagesBatchResponse QueuesDownstreamRequest QueuesDownstreamRequestType QueuesDownstreamResponse QueuesInfo
    QueuesInfoRequest QueuesInfoResponse QueuesUpstreamRequest QueuesUpstreamResponse ReceiveQueueMessagesRequest
    ReceiveQueueMessagesResponse Request Response Result SendQueueMessageResult StreamQueueMessagesRequest
    StreamQueueMessagesResponse StreamRequestType Subscribe kubemq_server request subscribe
}
items! { troupemq_kubemq::grpc::proto::kubemq_server: Kubemq KubemqServer SERVICE_NAME }
items! { troupemq_kubemq::grpc::proto::request: RequestType }
items! { troupemq_kubemq::grpc::proto::subscribe: EventsStoreType SubscribeType }
items! { troupemq_kubemq::patterns: Operations channels events new_id queue registered rpc store }
items! {
    troupemq_kubemq::patterns::channels: ChannelError ChannelInfo ChannelLimits Channels Content ErrorKind MESSAGE_BYTES_CEILING
    NAME_BYTES_MAX Pattern Result Traffic
}
items! { troupemq_kubemq::patterns::events: content_of is_mqtt_string }
items! { troupemq_kubemq::patterns::queue: Policy QueueMessage Queues Receive Received Sent Settlement Transaction TransactionId }
items! { troupemq_kubemq::patterns::rpc: Request Response Rpc RpcError request_of }
items! { troupemq_kubemq::patterns::store: Appended Start Store StoredEvent Subscription }
items! { troupemq_kubemq::settings: Capabilities GrpcSettings KubeMqSettings }

all_fields! { troupemq_kubemq::grpc::proto::AckAllQueueMessagesRequest: request_id client_id channel wait_time_seconds }
all_fields! { troupemq_kubemq::grpc::proto::AckAllQueueMessagesResponse: request_id affected_messages is_error error }
all_fields! { troupemq_kubemq::grpc::proto::Empty: }
all_fields! { troupemq_kubemq::grpc::proto::Event: event_id client_id channel metadata body store tags }
all_fields! { troupemq_kubemq::grpc::proto::EventReceive: event_id channel metadata body timestamp sequence tags }
all_fields! { troupemq_kubemq::grpc::proto::PingResult: host version server_start_time server_up_time_seconds }
all_fields! {
    troupemq_kubemq::grpc::proto::QueueInfo: name messages bytes first_sequence last_sequence sent delivered waiting subscribers
}
all_fields! {
    troupemq_kubemq::grpc::proto::QueueMessage: message_id client_id channel metadata body tags attributes policy topic
    partition partition_key
}
all_fields! {
    troupemq_kubemq::grpc::proto::QueueMessageAttributes: timestamp sequence md5_of_body receive_count re_routed
    re_routed_from_queue expiration_at delayed_to
}
all_fields! {
    troupemq_kubemq::grpc::proto::QueueMessagePolicy: expiration_seconds delay_seconds max_receive_count max_receive_queue
}
all_fields! { troupemq_kubemq::grpc::proto::QueueMessagesBatchRequest: batch_id messages }
all_fields! { troupemq_kubemq::grpc::proto::QueueMessagesBatchResponse: batch_id results have_errors }
all_fields! {
    troupemq_kubemq::grpc::proto::QueuesDownstreamRequest: request_id client_id request_type_data channel max_items wait_timeout
    auto_ack re_queue_channel sequence_range ref_transaction_id metadata
}
associated! { troupemq_kubemq::grpc::proto::QueuesDownstreamRequest: request_type_data set_request_type_data }
all_variants! {
    troupemq_kubemq::grpc::proto::QueuesDownstreamRequestType: PollRequestTypeUnknown, Get, AckAll, AckRange, NAckAll,
    NAckRange, ReQueueAll, ReQueueRange, ActiveOffsets, TransactionStatus, CloseByClient, CloseByServer
}
associated! { troupemq_kubemq::grpc::proto::QueuesDownstreamRequestType: is_valid from_i32 as_str_name from_str_name }
all_fields! {
    troupemq_kubemq::grpc::proto::QueuesDownstreamResponse: transaction_id ref_request_id request_type_data messages
    active_offsets is_error error transaction_complete metadata
}
associated! { troupemq_kubemq::grpc::proto::QueuesDownstreamResponse: request_type_data set_request_type_data }
all_fields! { troupemq_kubemq::grpc::proto::QueuesInfo: total_queue sent delivered waiting queues }
all_fields! { troupemq_kubemq::grpc::proto::QueuesInfoRequest: request_id queue_name }
all_fields! { troupemq_kubemq::grpc::proto::QueuesInfoResponse: ref_request_id info }
all_fields! { troupemq_kubemq::grpc::proto::QueuesUpstreamRequest: request_id messages }
all_fields! { troupemq_kubemq::grpc::proto::QueuesUpstreamResponse: ref_request_id results is_error error }
all_fields! {
    troupemq_kubemq::grpc::proto::ReceiveQueueMessagesRequest: request_id client_id channel max_number_of_messages
    wait_time_seconds is_peak
}
all_fields! {
    troupemq_kubemq::grpc::proto::ReceiveQueueMessagesResponse: request_id messages messages_received messages_expired is_peak
    is_error error
}
all_fields! {
    troupemq_kubemq::grpc::proto::Request: request_id request_type_data client_id channel metadata body reply_channel timeout
    cache_key cache_ttl span tags
}
associated! { troupemq_kubemq::grpc::proto::Request: request_type_data set_request_type_data }
all_fields! {
    troupemq_kubemq::grpc::proto::Response: client_id request_id reply_channel metadata body cache_hit timestamp executed error
    span tags
}
all_fields! { troupemq_kubemq::grpc::proto::Result: event_id sent error }
all_fields! {
    troupemq_kubemq::grpc::proto::SendQueueMessageResult: message_id sent_at expiration_at delayed_to is_error error ref_channel
    ref_topic ref_partition ref_hash
}
all_fields! {
    troupemq_kubemq::grpc::proto::StreamQueueMessagesRequest: request_id client_id stream_request_type_data channel
    visibility_seconds wait_time_seconds ref_sequence modified_message
}
associated! { troupemq_kubemq::grpc::proto::StreamQueueMessagesRequest: stream_request_type_data set_stream_request_type_data }
all_fields! {
    troupemq_kubemq::grpc::proto::StreamQueueMessagesResponse: request_id stream_request_type_data message is_error error
}
associated! { troupemq_kubemq::grpc::proto::StreamQueueMessagesResponse: stream_request_type_data set_stream_request_type_data }
all_variants! {
    troupemq_kubemq::grpc::proto::StreamRequestType: Unknown, ReceiveMessage, AckMessage, RejectMessage, ModifyVisibility,
    ResendMessage, SendModifiedMessage
}
associated! { troupemq_kubemq::grpc::proto::StreamRequestType: is_valid from_i32 as_str_name from_str_name }
all_fields! {
    troupemq_kubemq::grpc::proto::Subscribe: subscribe_type_data client_id channel group events_store_type_data
    events_store_type_value
}
associated! {
    troupemq_kubemq::grpc::proto::Subscribe: subscribe_type_data set_subscribe_type_data events_store_type_data
    set_events_store_type_data
}
trait_items! {
    troupemq_kubemq::grpc::proto::kubemq_server::Kubemq: send_event send_events_stream subscribe_to_events subscribe_to_requests
    send_request send_response send_queue_message send_queue_messages_batch receive_queue_messages stream_queue_message
    ack_all_queue_messages ping queues_downstream queues_upstream queues_info
}
associated! {
    [T] troupemq_kubemq::grpc::proto::kubemq_server::KubemqServer<T>: new from_arc accept_compressed send_compressed
    max_decoding_message_size max_encoding_message_size
}
all_variants! { troupemq_kubemq::grpc::proto::request::RequestType: Unknown, Command, Query }
associated! { troupemq_kubemq::grpc::proto::request::RequestType: is_valid from_i32 as_str_name from_str_name }
all_variants! {
    troupemq_kubemq::grpc::proto::subscribe::EventsStoreType: Undefined, StartNewOnly, StartFromFirst, StartFromLast,
    StartAtSequence, StartAtTime, StartAtTimeDelta
}
associated! { troupemq_kubemq::grpc::proto::subscribe::EventsStoreType: is_valid from_i32 as_str_name from_str_name }
all_variants! { troupemq_kubemq::grpc::proto::subscribe::SubscribeType: Undefined, Events, EventsStore, Commands, Queries }
associated! { troupemq_kubemq::grpc::proto::subscribe::SubscribeType: is_valid from_i32 as_str_name from_str_name }
all_fields! { troupemq_kubemq::patterns::Operations: settings client channels rpc }
associated! { troupemq_kubemq::patterns::Operations: send_event subscribe_events new node count }
open_variants! {
    troupemq_kubemq::patterns::channels::ChannelError: EmptyName, WildcardInName, SpaceInName, NameEndsWithDot,
    InvalidQueueName, NameTooLong, InvalidVisibility, InvalidExpiration, InvalidReceiveCount, InvalidDelay, InvalidWait,
    NotFound, UnknownTransaction, UnknownSequence(_), NoSequences, MessageTooLarge { bytes: _, max: _ }, TooManyChannels(_),
    TooManyMembers, TooManyWaiting(_), QueueFull, StorageFull(_), NotUpgraded, Unavailable, Overloaded, OutcomeUnknown,
    Unreadable(_)
}
associated! { troupemq_kubemq::patterns::channels::ChannelError: kind is_transient reason_code }
fields! {
    troupemq_kubemq::patterns::channels::ChannelInfo: pattern name last_activity_ms is_active traffic messages bytes
    first_sequence last_sequence waiting delayed in_flight expired discarded consumers
}
all_fields! {
    troupemq_kubemq::patterns::channels::ChannelLimits: channels_max message_bytes_max waiting_max retention_age_s
    retention_messages retention_bytes queue_messages_max queue_bytes_max receive_messages_max wait_max_s expiration_max_s
    delay_max_s receive_count_max visibility_max_s
}
associated! {
    troupemq_kubemq::patterns::channels::Channels: create delete info list list_page count new queues store limits run
    incarnation_ended
}
all_variants! { troupemq_kubemq::patterns::channels::ErrorKind: Invalid, NotFound, LimitReached, NotUpgraded, Unavailable }
all_fields! { troupemq_kubemq::patterns::queue::Policy: expiration_s delay_s receive_count_max dead_letter_queue }
all_fields! {
    troupemq_kubemq::patterns::queue::QueueMessage: content sequence sent_at_ms receive_count expires_at_ms delayed_to_ms
    rerouted_from policy
}
associated! { troupemq_kubemq::patterns::queue::Queues: receive settle set_visibility open_sequences send peek purge }
all_fields! { troupemq_kubemq::patterns::queue::Receive: client_id messages_max bytes_max wait visibility auto_ack }
all_fields! { troupemq_kubemq::patterns::queue::Received: messages expired transaction }
all_fields! { troupemq_kubemq::patterns::queue::Sent: sequence sent_at_ms expires_at_ms delayed_to_ms }
associated! { troupemq_kubemq::patterns::queue::Transaction: id is_open settle }
all_fields! {
    troupemq_kubemq::patterns::rpc::Request: id client_id channel metadata tags body span reply_channel timeout_ms cache_key
    cache_ttl_s
}
all_fields! { troupemq_kubemq::patterns::rpc::Response: client_id metadata tags body span timestamp_ns executed error cache_hit }
associated! { troupemq_kubemq::patterns::rpc::Rpc: pending cached send subscribe respond }
all_variants! { troupemq_kubemq::patterns::rpc::RpcError: Timeout, TooManyPending, NotUpgraded }
all_fields! { troupemq_kubemq::patterns::store::Appended: sequence stored_at_ms }
all_variants! { troupemq_kubemq::patterns::store::Start: New, First, Last, Sequence(_), TimeMs(_), Ago(_) }
associated! { troupemq_kubemq::patterns::store::Store: append subscribe read }
all_fields! { troupemq_kubemq::patterns::store::StoredEvent: content sequence stored_at_ms }
associated! { troupemq_kubemq::patterns::store::Subscription: next }
all_fields! {
    troupemq_kubemq::settings::Capabilities: clients_max subscriptions_max packet_size_max_bytes receive_maximum inflight_max
    session_expiry_max_s message_expiry_max_s qos_max
}
all_fields! { troupemq_kubemq::settings::GrpcSettings: address tls connections_max subscriber_bytes_max transaction_timeout }
all_fields! {
    troupemq_kubemq::settings::KubeMqSettings: grammar subscription_window queue_ack_timeout rpc_timeout rpc_pending_max
    cache_bytes_max capabilities channels grpc
}
associated! { troupemq_kubemq::settings::KubeMqSettings: session }
const _: () = {
    fn f<T>(service: T) {
        let _ = troupemq_kubemq::grpc::proto::kubemq_server::KubemqServer::with_interceptor(
            service, Ok,
        );
    }
};
