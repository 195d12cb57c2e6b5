//! Public items of `troupemq::telemetry` at commit 5cd2421.

items! { troupemq: telemetry warn_limited }
items! {
    troupemq::telemetry: AddonCounter DiskSample EventLog EventLogFiles IncomingPacket LoggingError Metrics MetricsError
    OutgoingPacket PeerLinkSample RaftGroupSample RateLimited Sampled SubmitFailure Tally addon_counter event_log hivemq
    logging metrics own packet_type rate_limited tally utc vitals
}
items! { troupemq::telemetry::addon_counter: AddonCounter }
items! { troupemq::telemetry::event_log: Event EventLog EventLogFiles IsSecret Who }
items! { troupemq::telemetry::hivemq: HiveMqMetrics }
items! { troupemq::telemetry::logging: LoggingError init }
items! { troupemq::telemetry::metrics: CONTENT_TYPE Metrics MetricsError Sampled }
items! { troupemq::telemetry::own: LoginFailure OwnMetrics RaftGroupSample SubmitFailure }
items! { troupemq::telemetry::packet_type: IncomingPacket OutgoingPacket }
items! { troupemq::telemetry::rate_limited: RateLimited }
items! { troupemq::telemetry::tally: MESSAGES SECONDS Tally }
items! { troupemq::telemetry::utc: Utc }
items! { troupemq::telemetry::vitals: DiskSample PeerLinkSample VitalMetrics }

fields! { troupemq::telemetry::DiskSample: log_bytes state_bytes log_bytes_appended }
associated! { troupemq::telemetry::EventLog: start is_on tell flush }
fields! { troupemq::telemetry::EventLogFiles: folder file_bytes_max kept_max }
variants! {
    troupemq::telemetry::IncomingPacket: Auth, ConnectMqtt3, ConnectMqtt5, Disconnect, Pingreq, Puback, Pubcomp, Publish,
    Pubrec, Pubrel, Subscribe, Unsubscribe
}
associated! { troupemq::telemetry::IncomingPacket: ALL metric of }
variants! { troupemq::telemetry::LoggingError: Filter { filter: _, source: _ }, AlreadySet(_) }
fields! { troupemq::telemetry::Metrics: hivemq own vitals }
associated! {
    troupemq::telemetry::Metrics: new received received_many sent sent_many received_count sent_count received_bytes
    sent_bytes tick see_retained set_failovers transferred connection_opened connection_closed dropped_because addon
    addon_count scrape encode
}
variants! {
    troupemq::telemetry::OutgoingPacket: Auth, Connack, Disconnect, Pingresp, Puback, Pubcomp, Publish, Pubrec, Pubrel,
    Suback, Unsuback
}
associated! { troupemq::telemetry::OutgoingPacket: ALL metric of }
fields! { troupemq::telemetry::PeerLinkSample: peer class up encrypted connects sent_bytes queue_bytes }
fields! {
    troupemq::telemetry::RaftGroupSample: group has_leader is_leader term last_log_index committed_index applied_index
    snapshot_index lag leader_changes
}
associated! { troupemq::telemetry::RateLimited: new admit }
trait_items! { troupemq::telemetry::Sampled: sample }
variants! { troupemq::telemetry::SubmitFailure: Unavailable, Overloaded, Unknown }
associated! { troupemq::telemetry::Tally: new observe add count sum cumulative }
variants! {
    ['a] troupemq::telemetry::event_log::Event<'a> = troupemq::telemetry::event_log::Event: Connected { who: _, clean_start:
    _, session_expiry_s: _ }, Left { who: _, reason: _ }, Lost { who: _, listener: _, port: _ }, Closed { who: _, reason: _ },
    Dropped { receiver: _, topic: _, qos: _, reason: _ }, PacketDropped { client_id: _, packet: _, size_bytes: _, max_bytes: _
    }, SessionExpired { client_id: _, at_ms: _ }, Auth { who: _, received: _, code: _ }, LoginFailed { who: _, user_name: _,
    reason: _ }, SubscriptionsWithdrawn { who: _, filters: _, more: _ }, Unstable { client_id: _, ips: _, count: _, seconds:
    _, takeovers: _, banned_s: _ }, LinesLost { count: _ }
}
fields! { ['a] troupemq::telemetry::event_log::Who<'a>: client_id ip }
fields! {
    troupemq::telemetry::hivemq::HiveMqMetrics: connections_current connections_closed_total connections_closed_graceful
    connections_closed_ungraceful keep_alive_disconnects bytes_read_total bytes_written_total not_writable_current
    dropped_queue_full dropped_qos0_memory_exceeded dropped_not_writable dropped_message_too_large dropped_packet_too_large
    dropped_inbound_intercepted dropped_internal_error without_matching_subscribers retained_current retained_memory_bytes
    queued_memory_bytes queued_current wills_current wills_published_total subscriptions_current sessions_current
    sessions_persistent_active qos0_memory_used_bytes qos0_memory_max_bytes topic_alias_count topic_alias_memory_bytes
    cluster_nodes cpu_cores_used overload_level credits_per_tick credits_clients credits_average backpressure_active
}
variants! {
    troupemq::telemetry::own::LoginFailure: NotAuthorized, BadUserNameOrPassword, BadAuthenticationMethod,
    ClientIdentifierNotValid, TooManyFailures, Busy, Timeout, Banned, Will, AnotherUser
}
associated! { troupemq::telemetry::own::LoginFailure: of }
fields! {
    troupemq::telemetry::own::OwnMetrics: storage_poisoned outbox_events_untaken ready draining peer_messages_lost_total
    addon_topics_too_long_total addon_messages_not_stored_total connects_held_total connects_refused_total
    tls_handshakes_failed_total incomplete_packet_bytes subscriptions_withdrawn_total bans event_log_lines_lost_total
    queues_nearly_full queue_memory_bytes retained_bytes
}
associated! {
    troupemq::telemetry::own::OwnMetrics: unstable_client login_failed set_flushes set_peers_left_out set_addon_signals_lost
    submit_failed set_raft_groups
}
fields! { troupemq::telemetry::utc::Utc: year month day hour minute second }
associated! { troupemq::telemetry::utc::Utc: of for_file_name for_log }
fields! { troupemq::telemetry::vitals::VitalMetrics: loop_lag }
associated! { troupemq::telemetry::vitals::VitalMetrics: set_flushes set_failovers set_queues set_disk set_links }
