//! Public items of the crate `troupemq-http` at commit f9ac5ac6.

items! {
    troupemq_http: ClusterHealth DiskHealth DiskState GroupHealth HealthSource HttpError HttpHandle ListenerHealth LoadHealth
    MqttHealth NodeHealth Status Surface Waiting admin backup console health http rest serve sse
}
items! {
    troupemq_http::admin: Admin AdminSettings BanTarget ClientSearch ClusterCommand Cursor Listing NodeControl QueueOwner
    parse_network
}
items! { troupemq_http::backup: model start }
items! { troupemq_http::backup::model: Backup BackupCounts BackupList BackupPhase BackupProgress BackupResponse BackupState }
items! { troupemq_http::console: model start }
items! {
    troupemq_http::console::model: ClientEvent ClientEventType ClusterTotals Failover FailoverCause FailoverClients Health
    LeaderChange NodeState Overview OverviewGroup OverviewNode PAYLOAD_BYTES_MAX Rates Reading UndeliveredExample
    UndeliveredKind UndeliveredReason decode_payload encode_base64
}
items! {
    troupemq_http::health: ClusterHealth DiskHealth DiskState GroupHealth HealthSource ListenerHealth LoadHealth MqttHealth
    NodeHealth Status Waiting cluster_status mqtt_status
}
items! { troupemq_http::http: HttpError HttpHandle Surface serve }
items! {
    troupemq_http::rest: Access ApiError ApiServer BODY_BYTES_MAX Body Caller ChannelAdmin Endpoint Listener Module Monitoring
    Operator Params Pending channel_routes model
}
items! {
    troupemq_http::rest::model: AuditEntry Ban BanCause BanRequest BanResponse CertificateInformation Channel ChannelMessage
    ChannelResponse ChannelType ClientDetails ClientItem ClientResponse ClusterResponse CommandResponse ConnectionDetails
    ConnectionResponse ConnectionState Connector DiagnosticArchive DiagnosticArchiveResponse Errors GroupReport Links LogLevel
    LogLevelRequest LoginRequest LoginResponse LoginSession MemberReport MessageResponse MessageView NewChannel NewTrace
    NewTraceRequest NodeItem Page PayloadEncoding Problem ProxyInformation PublishRequest PublishResponse QosName QueueItem
    QueueKind QueuedMessageStrategy QuorumReport Removed Restrictions RetainHandlingName Role SharedMember SharedSubscription
    SharedSubscriptionResponse StatusReport Subscription Timestamp TlsInformation Tlv TopicLevel TraceChange TraceChangeRequest
    TraceEvent TraceFilter TraceRecording TraceResponse TraceState UserProperty Waiting
}
items! { troupemq_http::sse: SseSettings start }

all_fields! { troupemq_http::ClusterHealth: node_name cluster_id ready waiting nodes groups }
all_fields! { troupemq_http::DiskHealth: state size_bytes free_bytes reserve_bytes available_bytes full_nodes }
all_variants! { troupemq_http::DiskState: Ok, Low, Full }
all_fields! { troupemq_http::GroupHealth: name leader term last_log_index applied_index voters }
trait_items! { troupemq_http::HealthSource: cluster mqtt draining_since_ms load disk connectors kubemq_connections }
all_variants! { troupemq_http::HttpError: Bind { element: _, address: _, source: _ } }
fields! { troupemq_http::HttpHandle: local_addr surface }
associated! { troupemq_http::HttpHandle: stop }
all_fields! { troupemq_http::ListenerHealth: name bind_address port running }
all_fields! { troupemq_http::LoadHealth: level cause since_ms }
all_fields! { troupemq_http::MqttHealth: listeners waiting }
all_fields! { troupemq_http::NodeHealth: name address alive }
all_variants! { troupemq_http::Status: Up, Down }
associated! { troupemq_http::Status: of and text }
all_variants! { troupemq_http::Surface: All, Health, Metrics { path: _ } }
all_fields! { troupemq_http::Waiting: what since_ms }
associated! {
    troupemq_http::admin::Admin: audit_log operator_bans bans ban unban remove_operator_ban prepare_listing clients is_connected
    client subscriptions disconnect delete_client connectors purge_connector status_of nodes command log_levels set_log_level
    create_archive archives archive_file publish peek purge fullest_queues retained retained_message delete_retained
    retained_levels shared_subscriptions shared_subscription traces trace create_trace stop_trace delete_trace trace_file start
    node settings node_name status check_current
}
all_fields! { troupemq_http::admin::AdminSettings: folder is_persistent is_clustered log_folder audit_log trace_bytes_max }
all_variants! { troupemq_http::admin::BanTarget: ClientId(_), Address(_) }
associated! { troupemq_http::admin::BanTarget: new }
all_fields! { troupemq_http::admin::ClientSearch: client_id username address topic connected node }
all_variants! {
    troupemq_http::admin::ClusterCommand: Drain, Undrain, Rebalance, Leave, Forget { member: _ }, TransferLeadership { to: _,
    group: _ }, AcceptLoss
}
all_fields! { [T] troupemq_http::admin::Listing<T> = troupemq_http::admin::Listing: items next }
trait_items! { troupemq_http::admin::NodeControl: status run diagnostics }
all_variants! { troupemq_http::admin::QueueOwner: Client(_), Group(_) }
fields! { troupemq_http::backup::model::Backup: id created_at bytes state fail_reason node progress contents restored skipped }
fields! {
    troupemq_http::backup::model::BackupCounts: sessions subscriptions queued_messages retained_messages wills channels
    channel_messages
}
all_fields! { troupemq_http::backup::model::BackupList: items }
open_variants! { troupemq_http::backup::model::BackupPhase: Exporting, Verifying, Restoring }
fields! { troupemq_http::backup::model::BackupProgress: phase percent }
all_fields! { troupemq_http::backup::model::BackupResponse: backup }
open_variants! {
    troupemq_http::backup::model::BackupState: InProgress, Completed, Failed, RestoreInProgress, RestoreCompleted, RestoreFailed
}
associated! { troupemq_http::backup::model::BackupState: is_running }
all_fields! {
    troupemq_http::console::model::ClientEvent: at kind node source_ip username initiator reason_code reason connected_ms
}
all_variants! { troupemq_http::console::model::ClientEventType: Connected, Disconnected }
all_fields! { troupemq_http::console::model::ClusterTotals: connections sessions subscriptions retained queued }
all_fields! {
    troupemq_http::console::model::Failover: node incarnation cause started_at declared_dead_at returned_at removed_at
    leadership leadership_regained clients observer majority_lost
}
associated! { troupemq_http::console::model::Failover: ended_connection }
all_variants! { troupemq_http::console::model::FailoverCause: Lost, Drained, Stopped }
all_fields! {
    troupemq_http::console::model::FailoverClients: disconnected reconnected reconnected_to first_disconnected_at
    last_disconnected_at first_reconnected_at median_reconnected_at last_reconnected_at incomplete
}
all_variants! { troupemq_http::console::model::Health: Healthy, Degraded, Down }
all_fields! { troupemq_http::console::model::LeaderChange: group to at }
all_variants! { troupemq_http::console::model::NodeState: Up, Draining, Starting, Unreachable, Down }
associated! { troupemq_http::console::model::NodeState: text }
all_fields! { troupemq_http::console::model::Overview: node health summary warnings totals per_second nodes groups }
all_fields! {
    troupemq_http::console::model::OverviewGroup: name leader term margin voters learners unreachable lag sessions queued
    retained
}
all_fields! { troupemq_http::console::model::OverviewNode: name address state version connections leads reading }
all_fields! { troupemq_http::console::model::Rates: messages_in messages_out bytes_in bytes_out dropped expired dead }
associated! { troupemq_http::console::model::Rates: between }
all_fields! {
    troupemq_http::console::model::Reading: per_second uptime_seconds ready overload_level memory_bytes disk_size_bytes
    disk_free_bytes disk_low disk_full queued_in_memory
}
all_fields! {
    troupemq_http::console::model::UndeliveredExample: at topic qos publisher receiver receiver_is_client payload
    payload_encoding payload_bytes
}
all_variants! { troupemq_http::console::model::UndeliveredKind: Dropped, Expired, Dead }
all_fields! { troupemq_http::console::model::UndeliveredReason: kind reason count last_at examples }
associated! { troupemq_http::rest::Access: new reload }
const _: () = {
    fn f(a0: impl std::fmt::Display) {
        let _ = <troupemq_http::rest::ApiError>::not_found(a0);
    }
};
const _: () = {
    fn f(a0: &str, a1: impl std::fmt::Display) {
        let _ = <troupemq_http::rest::ApiError>::invalid_query(a0, a1);
    }
};
const _: () = {
    fn f(a0: &str, a1: impl std::fmt::Display) {
        let _ = <troupemq_http::rest::ApiError>::invalid_path(a0, a1);
    }
};
const _: () = {
    fn f(a0: impl std::fmt::Display) {
        let _ = <troupemq_http::rest::ApiError>::invalid(a0);
    }
};
const _: () = {
    fn f(a0: impl std::fmt::Display) {
        let _ = <troupemq_http::rest::ApiError>::unauthorized(a0);
    }
};
const _: () = {
    fn f(a0: impl std::fmt::Display) {
        let _ = <troupemq_http::rest::ApiError>::forbidden(a0);
    }
};
const _: () = {
    fn f(a0: impl std::fmt::Display) {
        let _ = <troupemq_http::rest::ApiError>::conflict(a0);
    }
};
const _: () = {
    fn f(a0: impl std::fmt::Display) {
        let _ = <troupemq_http::rest::ApiError>::too_large(a0);
    }
};
const _: () = {
    fn f(a0: impl std::fmt::Display) {
        let _ = <troupemq_http::rest::ApiError>::unavailable(a0);
    }
};
const _: () = {
    fn f(a0: impl std::fmt::Display) {
        let _ = <troupemq_http::rest::ApiError>::internal(a0);
    }
};
associated! { troupemq_http::rest::ApiError: missing_query missing_body cursor_gone throttled not_active }
associated! { troupemq_http::rest::ApiServer: start endpoints stop }
all_fields! { [T, const MAX: usize] troupemq_http::rest::Body<T, MAX> = troupemq_http::rest::Body: 0 }
fields! { troupemq_http::rest::Caller: name role }
const _: () = {
    fn f(a0: &troupemq_http::rest::Caller, a1: impl Into<String>) {
        let _ = <troupemq_http::rest::Caller>::note(a0, a1);
    }
};
associated! { troupemq_http::rest::Caller: is_valid }
trait_items! { troupemq_http::rest::ChannelAdmin: list show create delete peek purge }
all_fields! { troupemq_http::rest::Endpoint: address is_secure }
all_fields! { troupemq_http::rest::Listener: address tls }
all_fields! { troupemq_http::rest::Monitoring: sampled health }
all_fields! { [T] troupemq_http::rest::Params<T> = troupemq_http::rest::Params: 0 }
all_fields! { troupemq_http::rest::model::AuditEntry: time node user address method path status detail }
all_fields! { troupemq_http::rest::model::Ban: client_id address cause reason created_by created_at expires_at }
all_variants! { troupemq_http::rest::model::BanCause: Operator, Flapping, Takeovers }
all_fields! { troupemq_http::rest::model::BanRequest: client_id address duration_seconds reason }
all_fields! { troupemq_http::rest::model::BanResponse: ban disconnected }
all_fields! {
    troupemq_http::rest::model::CertificateInformation: common_name organization organizational_unit serial valid_from
    valid_until country state version
}
all_fields! {
    troupemq_http::rest::model::Channel: kind name active last_activity_at incoming_messages incoming_bytes outgoing_messages
    outgoing_bytes responses messages bytes first_sequence last_sequence waiting delayed in_flight expired discarded consumers
}
all_fields! {
    troupemq_http::rest::model::ChannelMessage: sequence id client_id metadata tags payload payload_encoding payload_bytes
    truncated received_at receive_count
}
all_fields! { troupemq_http::rest::model::ChannelResponse: channel }
all_variants! { troupemq_http::rest::model::ChannelType: Events, EventsStore, Queues, Commands, Queries }
associated! { troupemq_http::rest::model::ChannelType: ALL }
all_fields! {
    troupemq_http::rest::model::ClientDetails: id connected session_expiry_interval connected_at message_queue_size will_present
    restrictions connection
}
all_fields! {
    troupemq_http::rest::model::ClientItem: id connected node username source_ip mqtt_version connected_at
    session_expiry_interval message_queue_size subscription_count
}
all_fields! { troupemq_http::rest::model::ClientResponse: client }
all_fields! { troupemq_http::rest::model::ClusterResponse: report quorum }
all_fields! { troupemq_http::rest::model::CommandResponse: message progress }
all_fields! {
    troupemq_http::rest::model::ConnectionDetails: keep_alive mqtt_version connected_listener_id connected_node_id username
    clean_start source_ip proxy_information tls_information
}
all_fields! { troupemq_http::rest::model::ConnectionResponse: connection }
all_fields! { troupemq_http::rest::model::ConnectionState: connected }
all_fields! {
    troupemq_http::rest::model::Connector: name kind node state since backlog backlog_bytes backlog_max oldest_age_ms last_error
    delivered rejected failures
}
all_fields! { troupemq_http::rest::model::DiagnosticArchive: id created_at state bytes node }
all_fields! { troupemq_http::rest::model::DiagnosticArchiveResponse: diagnostic_archive }
all_fields! { troupemq_http::rest::model::Errors: errors }
all_fields! {
    troupemq_http::rest::model::GroupReport: name leader term voters learners last_log_index applied_index lag changing
}
all_fields! { troupemq_http::rest::model::Links: next }
all_fields! { troupemq_http::rest::model::LogLevel: node level }
all_fields! { troupemq_http::rest::model::LogLevelRequest: level node }
all_fields! { troupemq_http::rest::model::LoginRequest: username password }
all_fields! { troupemq_http::rest::model::LoginResponse: token expires_at session }
all_fields! { troupemq_http::rest::model::LoginSession: name role anonymous node }
all_fields! { troupemq_http::rest::model::MemberReport: name address incarnation alive connected draining version protocol }
all_fields! { troupemq_http::rest::model::MessageResponse: message }
all_fields! {
    troupemq_http::rest::model::MessageView: topic qos retain payload payload_encoding payload_bytes truncated content_type
    response_topic correlation_data user_properties publisher received_at expires_at
}
associated! { troupemq_http::rest::model::MessageView: of size_bytes }
all_fields! { troupemq_http::rest::model::NewChannel: kind name }
all_fields! { troupemq_http::rest::model::NewTrace: name start_at end_at client_id_filters topic_filters events }
all_fields! { troupemq_http::rest::model::NewTraceRequest: trace_recording }
all_fields! { troupemq_http::rest::model::NodeItem: member clients leads }
all_fields! { [T] troupemq_http::rest::model::Page<T> = troupemq_http::rest::model::Page: items links missing_nodes }
associated! { [T] troupemq_http::rest::model::Page<T>: of }
all_variants! { troupemq_http::rest::model::PayloadEncoding: Utf8, Base64 }
associated! { troupemq_http::rest::model::PayloadEncoding: encode }
all_fields! { troupemq_http::rest::model::Problem: title detail }
all_fields! { troupemq_http::rest::model::ProxyInformation: source_ip source_port destination_ip destination_port tlvs }
all_fields! {
    troupemq_http::rest::model::PublishRequest: topic payload payload_encoding qos retain message_expiry_interval content_type
    response_topic correlation_data user_properties
}
all_fields! { troupemq_http::rest::model::PublishResponse: matched }
all_variants! { troupemq_http::rest::model::QosName: AtMostOnce, AtLeastOnce, ExactlyOnce }
all_fields! { troupemq_http::rest::model::QueueItem: owner kind messages max_messages bytes percent node }
all_variants! { troupemq_http::rest::model::QueueKind: Session, SharedSubscription, InMemory }
all_variants! { troupemq_http::rest::model::QueuedMessageStrategy: Discard, DiscardOldest }
all_fields! { troupemq_http::rest::model::QuorumReport: voters reachable margin unreachable }
all_fields! { troupemq_http::rest::model::Removed: removed }
all_fields! { troupemq_http::rest::model::Restrictions: max_message_size max_queue_size queued_message_strategy }
all_variants! { troupemq_http::rest::model::RetainHandlingName: Send, SendIfNewSubscription, DoNotSend }
all_variants! { troupemq_http::rest::model::Role: Viewer, Operator }
all_fields! { troupemq_http::rest::model::SharedMember: client_id qos node }
all_fields! {
    troupemq_http::rest::model::SharedSubscription: id share_name topic_filter declared member_count connected_count
    message_queue_size queued_bytes members
}
all_fields! { troupemq_http::rest::model::SharedSubscriptionResponse: shared_subscription }
all_fields! { troupemq_http::rest::model::StatusReport: node version cluster_id ready waiting_for members groups warnings }
associated! { troupemq_http::rest::model::StatusReport: quorum }
all_fields! {
    troupemq_http::rest::model::Subscription: topic_filter qos retain_handling retain_as_published no_local
    subscription_identifier
}
associated! { troupemq_http::rest::model::Subscription: of }
all_fields! { troupemq_http::rest::model::Timestamp: 0 }
associated! { troupemq_http::rest::model::Timestamp: now }
all_fields! { troupemq_http::rest::model::TlsInformation: cipher_suite tls_version certificate_information }
all_fields! { troupemq_http::rest::model::Tlv: key value }
all_fields! { troupemq_http::rest::model::TopicLevel: name topic has_message descendants descendants_capped }
all_fields! { troupemq_http::rest::model::TraceChange: state }
all_fields! { troupemq_http::rest::model::TraceChangeRequest: trace_recording }
all_variants! {
    troupemq_http::rest::model::TraceEvent: Connect, Connack, Subscribe, Suback, Publish, Puback, Pubrec, Pubrel, Pubcomp,
    Unsubscribe, Unsuback, Pingreq, Pingresp, Disconnect, Auth
}
all_fields! { troupemq_http::rest::model::TraceFilter: regex }
all_fields! { troupemq_http::rest::model::TraceRecording: name start_at end_at client_id_filters topic_filters events state }
all_fields! { troupemq_http::rest::model::TraceResponse: trace_recording }
all_variants! { troupemq_http::rest::model::TraceState: Scheduled, InProgress, Aborted, Stopped }
all_fields! { troupemq_http::rest::model::UserProperty: name value }
all_fields! { troupemq_http::rest::model::Waiting: what since_ms for_ms }
associated! { troupemq_http::sse::SseSettings: is_enabled }
const _: () = {
    fn f() {
        let _ = |status| troupemq_http::rest::ApiError::new(status, "", "");
        let _ = |openapi| troupemq_http::rest::Module::new(openapi, |_| {});
    }
};
