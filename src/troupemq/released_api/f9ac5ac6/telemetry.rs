//! Public items of the crate `troupemq-telemetry` at commit f9ac5ac6.

items! {
    troupemq_telemetry: AddonCounter DiskSample EventLog EventLogFiles Histogram IncomingPacket LoggingError Metrics
    MetricsError OutgoingPacket PeerLinkSample RaftGroupSample RateLimited Sampled SubmitFailure addon_counter disk_metrics
    event_log histogram hivemq logging memory_limit_bytes memory_metrics metrics native_metrics node_metrics packet_type
    rate_limited utc warn_limited
}
items! { troupemq_telemetry::addon_counter: AddonCounter }
items! { troupemq_telemetry::disk_metrics: DiskMetrics }
items! { troupemq_telemetry::event_log: ClientInfo Event EventLog EventLogFiles Files IsSecret }
items! { troupemq_telemetry::histogram: Histogram MESSAGES SECONDS }
items! { troupemq_telemetry::hivemq: HiveMqMetrics }
items! { troupemq_telemetry::logging: LoggingError check_filter escaped filter init set_filter }
items! { troupemq_telemetry::memory_metrics: MemoryMetrics }
items! { troupemq_telemetry::metrics: CONTENT_TYPE Metrics MetricsError Sampled }
items! { troupemq_telemetry::native_metrics: LoginFailure NativeMetrics RaftGroupSample SubmitFailure }
items! { troupemq_telemetry::node_metrics: DiskSample NodeMetrics PeerLinkSample }
items! { troupemq_telemetry::packet_type: IncomingPacket OutgoingPacket }
items! { troupemq_telemetry::rate_limited: RateLimited }
items! { troupemq_telemetry::utc: Utc }

all_variants! {
    troupemq_telemetry::AddonCounter: Expired, ExpiredTopicEnqueued, ExpiredTopicDropped, ExpiredTopicExpired, ExpiredTopicDead,
    Dropped, DroppedTopicDropped, DroppedTopicCreatedClient, DroppedTopicCreatedShared, DroppedTopicCreatedConsumer,
    DroppedTopicEnqueued, DroppedTopicDead, Dead, DeadTopicEnqueued, DeadTopicDead, DeadTopicDropped, DeadTopicExpired,
    LifecyclePublished, LifecycleSkipped
}
associated! { troupemq_telemetry::AddonCounter: ALL name }
all_fields! { troupemq_telemetry::DiskSample: log_bytes state_bytes log_bytes_appended }
associated! { troupemq_telemetry::EventLog: start is_on record record_fields flush }
all_fields! { troupemq_telemetry::EventLogFiles: folder file_bytes_max kept_max }
associated! { troupemq_telemetry::Histogram: new observe add count sum cumulative }
all_variants! {
    troupemq_telemetry::IncomingPacket: Auth, ConnectMqtt3, ConnectMqtt5, Disconnect, Pingreq, Puback, Pubcomp, Publish, Pubrec,
    Pubrel, Subscribe, Unsubscribe
}
associated! { troupemq_telemetry::IncomingPacket: ALL metric of }
all_variants! { troupemq_telemetry::LoggingError: Filter { filter: _, source: _ }, AlreadySet(_) }
fields! { troupemq_telemetry::Metrics: hivemq own vitals memory disk }
associated! {
    troupemq_telemetry::Metrics: new received received_many sent sent_many received_count sent_count received_bytes sent_bytes
    tick observe_retained set_failovers transferred transferred_bytes connection_opened connection_closed dropped_because addon
    addon_count register scrape encode
}
all_variants! {
    troupemq_telemetry::OutgoingPacket: Auth, Connack, Disconnect, Pingresp, Puback, Pubcomp, Publish, Pubrec, Pubrel, Suback,
    Unsuback
}
associated! { troupemq_telemetry::OutgoingPacket: ALL metric of }
all_fields! { troupemq_telemetry::PeerLinkSample: peer class up encrypted connects sent_bytes queue_bytes }
all_fields! {
    troupemq_telemetry::RaftGroupSample: group has_leader is_leader term last_log_index committed_index applied_index
    snapshot_index lag leader_changes
}
associated! { troupemq_telemetry::RateLimited: new admit }
trait_items! { troupemq_telemetry::Sampled: sample }
all_variants! { troupemq_telemetry::SubmitFailure: Unavailable, Overloaded, Unknown }
fields! {
    troupemq_telemetry::disk_metrics::DiskMetrics: size_bytes free_bytes reserve_bytes available_bytes low full
    refused_messages_total
}
all_fields! { ['a] troupemq_telemetry::event_log::ClientInfo<'a> = troupemq_telemetry::event_log::ClientInfo: client_id ip }
all_variants! {
    ['a] troupemq_telemetry::event_log::Event<'a> = troupemq_telemetry::event_log::Event: Connected { who: _, clean_start: _,
    session_expiry_s: _ }, Left { who: _, reason: _ }, Lost { who: _, listener: _, port: _ }, Closed { who: _, reason: _ },
    Dropped { receiver: _, topic: _, qos: _, reason: _ }, PacketDropped { client_id: _, packet: _, size_bytes: _, max_bytes: _
    }, SessionExpired { client_id: _, at_ms: _ }, Auth { who: _, received: _, code: _ }, LoginFailed { who: _, user_name: _,
    reason: _ }, SubscriptionsWithdrawn { who: _, filters: _, more: _ }, Unstable { client_id: _, ips: _, count: _, seconds: _,
    takeovers: _, banned_s: _ }, LinesLost { count: _ }
}
associated! { troupemq_telemetry::event_log::Files: named path append }
all_fields! {
    troupemq_telemetry::hivemq::HiveMqMetrics: connections_current connections_closed_total connections_closed_graceful
    connections_closed_ungraceful keep_alive_disconnects bytes_read_total bytes_written_total not_writable_current
    dropped_queue_full dropped_qos0_memory_exceeded dropped_not_writable dropped_message_too_large dropped_packet_too_large
    dropped_inbound_intercepted dropped_internal_error without_matching_subscribers retained_current retained_memory_bytes
    queued_memory_bytes queued_current wills_current wills_published_total subscriptions_current sessions_current
    sessions_persistent_active qos0_memory_used_bytes qos0_memory_max_bytes topic_alias_count topic_alias_memory_bytes
    cluster_nodes cpu_cores_used overload_level credits_per_tick credits_clients credits_average backpressure_active
}
fields! { troupemq_telemetry::memory_metrics::MemoryMetrics: budget queues_used queues_max hub_inboxes_used storing_used }
all_variants! {
    troupemq_telemetry::native_metrics::LoginFailure: NotAuthorized, BadUserNameOrPassword, BadAuthenticationMethod,
    ClientIdentifierNotValid, TooManyFailures, Busy, Timeout, Banned, Will, AnotherUser
}
associated! { troupemq_telemetry::native_metrics::LoginFailure: of }
fields! {
    troupemq_telemetry::native_metrics::NativeMetrics: storage_poisoned outbox_events_untaken ready draining
    peer_messages_lost_total addon_topics_too_long_total addon_messages_not_stored_total connects_held_total
    connects_refused_total tls_handshakes_failed_total incomplete_packet_bytes subscriptions_withdrawn_total bans
    event_log_lines_lost_total queues_nearly_full queue_memory_bytes retained_bytes
}
associated! {
    troupemq_telemetry::native_metrics::NativeMetrics: unstable_client login_failed publish_refused set_flushes
    set_peers_left_out set_addon_signals_lost submit_failed set_raft_groups
}
fields! { troupemq_telemetry::node_metrics::NodeMetrics: loop_lag stored_limit_refusals_total queue_full_refusals_total }
associated! {
    troupemq_telemetry::node_metrics::NodeMetrics: set_flushes set_failovers set_quorum set_queues set_shard_clock_skew
    set_shard_bytes set_disk set_links
}
all_fields! { troupemq_telemetry::utc::Utc: year month day hour minute second }
associated! { troupemq_telemetry::utc::Utc: of for_file_name for_log }
