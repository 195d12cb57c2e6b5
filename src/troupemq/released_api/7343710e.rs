//! The public items that commit 7343710e has in addition to those of c9333376.

fields! { troupemq_server::consumer::ConnectorStatus: dead_letters }

// The earlier lists have the members of these types, under their paths in `troupemq_http`.
items! { troupemq_admin: backup rest service }
items! { troupemq_admin::backup: model start }
items! {
    troupemq_admin::backup::model: Backup BackupCounts BackupList BackupPhase BackupProgress
    BackupResponse BackupState ItemKind LeftOut LeftOutReason RestoredUsers
}
items! {
    troupemq_admin::rest: Access ApiError BODY_BYTES_MAX Body Caller ChannelAdmin Module Operator
    Params Pending channel_routes model
}
items! {
    troupemq_admin::rest::model: AuditEntry Ban BanCause BanRequest BanResponse
    CertificateInformation Channel ChannelMessage ChannelResponse ChannelType ClientDetails
    ClientItem ClientResponse ClusterResponse CommandResponse ConnectionDetails ConnectionResponse
    ConnectionState Connector DiagnosticArchive DiagnosticArchiveResponse Errors GroupReport Links
    LogLevel LogLevelRequest LoginRequest LoginResponse LoginSession MemberReport MessageResponse
    MessageView NewChannel NewTrace NewTraceRequest NodeItem Page PayloadEncoding Problem
    ProxyInformation PublishRequest PublishResponse QosName QueueItem QueueKind
    QueuedMessageStrategy QuorumReport Removed Restrictions RetainHandlingName Role SharedMember
    SharedSubscription SharedSubscriptionResponse StatusReport Subscription Timestamp TlsInformation
    Tlv TopicLevel TraceChange TraceChangeRequest TraceEvent TraceFilter TraceRecording
    TraceResponse TraceState UserProperty Waiting
}
items! {
    troupemq_admin::service: Admin AdminSettings BanTarget ClientSearch ClusterCommand Cursor
    Listing NodeControl QueueOwner parse_network
}

open_variants! { troupemq::cli::bench::PatternCommand: Fleet(_) }
open_variants! { troupemq::cli::program::AddedCommand: Local(_) }

#[cfg(all(feature = "sim", feature = "fuzzing"))]
mod optional {
    items! { troupemq_admin::backup::fuzz: backup }
    items! { troupemq_admin::service::fuzz: user_import }
    items! { troupemq::fuzzing: bridge_packet credentials http_head kubemq_topic }
    open_variants! { troupemq::sim::Scenario: HashedGroups, Tenants }
}
