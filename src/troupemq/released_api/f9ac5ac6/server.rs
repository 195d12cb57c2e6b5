//! Public items of the crate `troupemq-server` at commit f9ac5ac6.

items! { troupemq_server: actor addon caller consumer internal_client listener reload service settings sys_topics }
items! {
    troupemq_server::actor: NodeSettings Prevented RetainedLimits ServerContext Transport auth client context control flow
    mailbox publish shared worker
}
items! {
    troupemq_server::actor::auth: AuthService Login Outcome Reply credentials_reload decoy_key jwt_reload log_refusal remote
}
items! { troupemq_server::actor::auth::credentials_reload: CredentialsReloader run }
items! { troupemq_server::actor::auth::decoy_key: of_cluster of_single_node }
items! { troupemq_server::actor::auth::jwt_reload: JwtKeyReloader run }
items! { troupemq_server::actor::auth::remote: RemoteAnswer RemoteAuthenticator }
items! { troupemq_server::actor::client: Client ClientItem Identity deregister retained takeover }
items! { troupemq_server::actor::client::deregister: Claim NotRegistered Registering propose }
items! { troupemq_server::actor::client::retained: Queued Replicated Retained enqueue enqueue_all find is_current push }
items! { troupemq_server::actor::client::takeover: connect for_peer }
items! {
    troupemq_server::actor::context: NodeSettings ServerContext calls flapping memory observers operator_bans packet_tap
    prevented render resources retain_order signal_bus state
}
items! { troupemq_server::actor::context::calls: CallError Response }
items! { troupemq_server::actor::context::flapping: FlappingDetector FlappingSettings }
items! { troupemq_server::actor::context::memory: Memory NEARLY_FULL_PERCENT QueueSummary }
items! { troupemq_server::actor::context::observers: Observer Observers }
items! { troupemq_server::actor::context::operator_bans: BanSet OperatorBans }
items! { troupemq_server::actor::context::packet_tap: PacketObserver PacketTap TappedPacket }
items! { troupemq_server::actor::context::prevented: Prevented Rule }
items! { troupemq_server::actor::context::render: Renderer }
items! { troupemq_server::actor::context::resources: Resources }
items! { troupemq_server::actor::context::retain_order: PendingRetain RetainOrder }
items! { troupemq_server::actor::context::signal_bus: BusItem BusListener PENDING_MAX SignalBus }
items! { troupemq_server::actor::context::state: Groups PendingTakeovers Reserved RetainedLimits RetainedReservations }
items! { troupemq_server::actor::control: cluster_events drain overload }
items! { troupemq_server::actor::control::cluster_events: NodeHooks }
items! { troupemq_server::actor::control::drain: Selection disconnect_clients drain rebalance }
items! { troupemq_server::actor::control::overload: run }
items! { troupemq_server::actor::flow: credits disk_budget load loop_lag rate_limit read_budget throttle }
items! { troupemq_server::actor::flow::credits: CreditUsage Credits LEVEL_MIN Spent TICK_MS costs }
items! { troupemq_server::actor::flow::disk_budget: Allowance Charge DiskBudget Retention }
items! { troupemq_server::actor::flow::load: LEVEL_MAX Load Overload Resource }
items! { troupemq_server::actor::flow::loop_lag: LoopLags }
items! { troupemq_server::actor::flow::rate_limit: RateLimitSettings RateLimits }
items! { troupemq_server::actor::flow::read_budget: ReadBudget }
items! { troupemq_server::actor::flow::throttle: Throttle }
items! { troupemq_server::actor::mailbox: byte_budget clock critical inbox messages patterns transport }
items! { troupemq_server::actor::mailbox::byte_budget: ByteBudget }
items! { troupemq_server::actor::mailbox::clock: now wall_ms }
items! { troupemq_server::actor::mailbox::critical: Critical }
items! { troupemq_server::actor::mailbox::inbox: Inbox InboxHandler InboxPressure Mailbox watch_inbox }
items! {
    troupemq_server::actor::mailbox::messages: ClientItem ClientMailbox ConsumerItem ConsumerMailbox Grant GroupItem
    GroupMailbox HubItem HubMailbox Identity LocalTarget LocalTargets
}
items! {
    troupemq_server::actor::mailbox::patterns: Answer Finish Note Outlet PatternClient PatternConnection PatternSource Patterns
    PatternsSlot
}
items! {
    troupemq_server::actor::mailbox::transport: Accepted BadFrame CertificateDetails ListenerName PeerCertificate ProxyDetails
    TlsDetails Transport TransportDetails
}
items! {
    troupemq_server::actor::publish: Published Stored deliver_local deliver_to_member delivery enqueue_local matches
    outbox_consumer publish receive retained_limits session_target
}
items! { troupemq_server::actor::publish::outbox_consumer: OutboxConsumer }
items! { troupemq_server::actor::publish::retained_limits: Capacity can_reject raise_not_retained reserve }
items! { troupemq_server::actor::shared: SharedSubscription declared discard done leadership refuse refused report take_stored }
items! { troupemq_server::actor::shared::declared: run }
items! { troupemq_server::actor::worker: hub inspection paused_reads queue timers }
items! { troupemq_server::actor::worker::hub: Hub Local }
items! { troupemq_server::actor::worker::inspection: ConnectionView QueueView connection queue }
items! { troupemq_server::actor::worker::paused_reads: PausedReads wait_for_turn }
items! { troupemq_server::actor::worker::queue: Queue QueueItem }
items! { troupemq_server::actor::worker::timers: TICK Timers }
items! {
    troupemq_server::addon: AddonCounter AddonSettings Count Rendered Skipped dead on_enqueued record record_rendered render
    supervisor
}
items! { troupemq_server::addon::supervisor: AddonRenderer Supervisor SupervisorMailbox }
items! { troupemq_server::caller: Caller Callers Credentials Revocation }
items! {
    troupemq_server::consumer: ConnectorState ConnectorStatus Consumer ConsumerSpec DeliveryId Failure Item LiveEnd LiveLimits
    LiveSubscription Overflow PublishError Publisher Receipt Reporter Sink SpecError SubscribeError Verdict Written new_message
    origin source_of
}
items! { troupemq_server::internal_client: InternalClient }
items! { troupemq_server::listener: Bound ListenerError connection open_files proxy socket start start_with stream tls websocket }
items! { troupemq_server::listener::connection: Endpoint HandshakeFailed Opened }
items! { troupemq_server::listener::open_files: FileBudget TooFewFiles raise_limit }
items! { troupemq_server::listener::proxy: Header Preamble ProxyTls read }
items! { troupemq_server::listener::socket: accept_loop bind_shared }
items! { troupemq_server::listener::stream: PrefixedStream Socket StreamTransport }
items! { troupemq_server::listener::tls: Acceptor lacks_intermediate reload }
items! { troupemq_server::listener::tls::reload: PERIOD Reloader watch }
items! { troupemq_server::listener::websocket: Endpoint transport upgrade }
items! { troupemq_server::reload: next_check request }
items! { troupemq_server::service: ServiceContext StartError }
items! { troupemq_server::settings: node node_within session }
items! { troupemq_server::sys_topics: SysTopicsSettings start }

all_fields! {
    troupemq_server::actor::NodeSettings: session queue qos0_total_bytes_max incomplete_bytes_max inbound_bytes_per_s
    max_connections clients_per_second retained prevented declared
}
all_fields! { troupemq_server::actor::Prevented: inbound outbound }
associated! { troupemq_server::actor::Prevented: is_inbound is_outbound }
all_fields! { troupemq_server::actor::RetainedLimits: messages_max bytes_max }
fields! {
    troupemq_server::actor::ServerContext: settings routing metrics events tap guard signals renderer groups settling retaining
    detours load has_declared observers patterns qos0_bytes incomplete disk stuffed throttle rate_limits connections rebalancing
}
const _: () = {
    fn f<F>(
        a0: &troupemq_server::actor::ServerContext,
        a1: &'static str,
        a2: impl Fn(troupemq_core::replica::NodeId, bytes::Bytes) -> F + Send + Sync + 'static,
    ) where
        F: Future<Output = troupemq_server::actor::context::calls::Response> + Send + 'static,
    {
        let _ = <troupemq_server::actor::ServerContext>::serve_calls::<F>(a0, a1, a2);
    }
};
associated! {
    troupemq_server::actor::ServerContext: call notify new with_auth_service with_resources resources memory with_events
    with_flapping_detector auth_service connect_hubs connect_arbiters connect_outbox_consumers connect_cluster cluster hubs
    outbox_consumers id skip_unneeded_outbox knows_subscriptions shard_of shard_of_group new_connection connection_ref
    accepts_clients accepts_messages release_services has_declared_queues hub_of is_local arbiter next_turn is_backpressured
    pauses_clients pauses_new_connections is_stale
}
trait_items! {
    troupemq_server::actor::Transport: poll_read take_heard is_closed_by_peer take_details poll_write is_write_vectored
    poll_write_vectored poll_flush poll_shutdown
}
associated! {
    troupemq_server::actor::auth::AuthService: new with_events with_rbac with_remotes with_session_acls notify_callers open
    may_log_user_name
}
associated! { troupemq_server::actor::auth::Login: begin further keep timed_out client_id user_name ip }
all_fields! { troupemq_server::actor::auth::Outcome: verdict exchange }
all_variants! { troupemq_server::actor::auth::Reply: Now(_), Later(_) }
associated! { troupemq_server::actor::auth::credentials_reload::CredentialsReloader: start notifying rbac }
associated! { troupemq_server::actor::auth::jwt_reload::JwtKeyReloader: start jwt }
all_variants! { troupemq_server::actor::auth::remote::RemoteAnswer: Now(_), Later(_) }
trait_items! { troupemq_server::actor::auth::remote::RemoteAuthenticator: begin }
associated! { troupemq_server::actor::client::Client: start_for start_with_kubemq_grammar }
all_variants! {
    troupemq_server::actor::client::ClientItem: Deliver(_), ResumeRelease { seq: _ }, Close { reason_code: _, tell_shard: _ },
    Banned { reason: _ }, Leave, Settle { done: _ }, Timeout, Read, Sip, HandMore
}
all_fields! { troupemq_server::actor::client::Identity: shard persistent leaves_nothing facts }
associated! { troupemq_server::actor::client::Identity: client }
associated! { troupemq_server::actor::client::deregister::Claim: session_present take }
all_variants! { troupemq_server::actor::client::deregister::NotRegistered: Refused(_), Unknown }
const _: () = {
    fn f(
        a0: std::sync::Arc<troupemq_server::actor::ServerContext>,
        a1: troupemq_server::actor::client::Identity,
        a2: troupemq_core::replica::ConnectionRef,
        a3: impl Future<Output = Result<troupemq_core::replica::Outcome, troupemq_cluster::SubmitError>>
        + 'static,
    ) {
        let _ = <troupemq_server::actor::client::deregister::Registering>::new(a0, a1, a2, a3);
    }
};
associated! { troupemq_server::actor::client::retained::Replicated: next_window }
all_fields! { troupemq_server::actor::client::retained::Retained: own replicated }
all_variants! { troupemq_server::actor::context::calls::CallError: Unreachable, OldRelease, Timeout, Failed(_) }
associated! { troupemq_server::actor::context::flapping::FlappingDetector: new operator_bans ban_reason bans bans_len unban }
all_fields! { troupemq_server::actor::context::flapping::FlappingSettings: limits ban_ms ban_addresses }
fields! { troupemq_server::actor::context::memory::Memory: limits hub_inboxes storing }
associated! { troupemq_server::actor::context::memory::Memory: queued_bytes queues }
fields! { troupemq_server::actor::context::memory::QueueSummary: client messages bytes percent }
trait_items! {
    troupemq_server::actor::context::observers::Observer: applied shard_loaded leadership local_signal connection_registered
    connection_released connection_closed
}
associated! { troupemq_server::actor::context::observers::Observers: add before_event }
associated! { troupemq_server::actor::context::operator_bans::BanSet: ban_client_id ban_network }
associated! { troupemq_server::actor::context::operator_bans::OperatorBans: replace }
trait_items! { troupemq_server::actor::context::packet_tap::PacketObserver: packet }
associated! { troupemq_server::actor::context::packet_tap::PacketTap: set }
all_fields! {
    ['a] troupemq_server::actor::context::packet_tap::TappedPacket<'a> = troupemq_server::actor::context::packet_tap::TappedPacket:
    connection client_id peer received packet
}
all_fields! { troupemq_server::actor::context::prevented::Rule: topic_filter client_id }
trait_items! {
    troupemq_server::actor::context::render::Renderer: render count count_unheard render_outbox pass_over
    count_unheard_lifecycle count_outbox enqueued lifecycle_wanted
}
fields! {
    troupemq_server::actor::context::resources::Resources: memory_budget_bytes disk_reserve_bytes queue_max_bytes
    reject_when_full stored_max_bytes memory_queue_max_bytes
}
associated! {
    troupemq_server::actor::context::resources::Resources: new for_memory_limit budget_warning budget_share memory_queues_bytes
    storing_bytes signals_bytes hub_inboxes_bytes incomplete_packets_bytes
}
associated! { troupemq_server::actor::context::retain_order::PendingRetain: until_consumed }
associated! { troupemq_server::actor::context::retain_order::RetainOrder: enter follow }
all_variants! { troupemq_server::actor::context::signal_bus::BusItem: Local(_), Outbox { event: _ } }
trait_items! { troupemq_server::actor::context::signal_bus::BusListener: post pending is_full }
associated! {
    troupemq_server::actor::context::signal_bus::SignalBus: connect is_backpressured fullness overflowed post handled dropped
    expired dead
}
associated! { troupemq_server::actor::context::state::Groups: get remove notify_all notify of_client member_changed ensure }
associated! { troupemq_server::actor::context::state::PendingTakeovers: remove }
all_fields! { troupemq_server::actor::control::cluster_events::NodeHooks: 0 }
all_variants! { troupemq_server::actor::control::drain::Selection: All, Some(_) }
all_fields! { troupemq_server::actor::flow::credits::CreditUsage: per_tick clients left }
associated! { troupemq_server::actor::flow::credits::Credits: set_peer_level update is_limited spend are_spent }
all_fields! { troupemq_server::actor::flow::disk_budget::Allowance: stored_bytes transient_bytes }
associated! { troupemq_server::actor::flow::disk_budget::Allowance: UNLIMITED }
fields! { troupemq_server::actor::flow::disk_budget::Charge: should_slow }
associated! { troupemq_server::actor::flow::disk_budget::DiskBudget: admit set_peer_allowance sample full_nodes }
all_variants! { troupemq_server::actor::flow::disk_budget::Retention: Stored, Transient }
fields! { troupemq_server::actor::flow::load::Load: lags credits }
associated! { troupemq_server::actor::flow::load::Load: overload }
all_fields! { troupemq_server::actor::flow::load::Overload: level cause since_ms }
all_variants! {
    troupemq_server::actor::flow::load::Resource: Arbiter, Commands, Events, Signals, Qos0Memory, IncompletePackets, EventLoop
}
associated! { troupemq_server::actor::flow::load::Resource: name }
associated! { troupemq_server::actor::flow::loop_lag::LoopLags: worst watch }
associated! { troupemq_server::actor::flow::rate_limit::RateLimitSettings: is_enabled }
associated! { troupemq_server::actor::flow::rate_limit::RateLimits: new }
associated! { troupemq_server::actor::flow::read_budget::ReadBudget: new used }
associated! { troupemq_server::actor::flow::throttle::Throttle: new take give_back turns }
associated! { troupemq_server::actor::mailbox::byte_budget::ByteBudget: used max }
all_fields! { troupemq_server::actor::mailbox::critical::Critical: 0 }
associated! { [T] troupemq_server::actor::mailbox::inbox::Inbox<T>: register take len is_empty }
trait_items! { troupemq_server::actor::mailbox::inbox::InboxHandler: inbox on_mail }
const _: () = {
    fn f<T>(
        a0: &troupemq_server::actor::mailbox::inbox::InboxPressure,
        a1: &troupemq_server::actor::mailbox::inbox::Mailbox<T>,
        a2: T,
    ) {
        let _ = <troupemq_server::actor::mailbox::inbox::InboxPressure>::post::<T>(a0, a1, a2);
    }
};
const _: () = {
    fn f<T>(
        a0: &troupemq_server::actor::mailbox::inbox::InboxPressure,
        a1: &troupemq_server::actor::mailbox::inbox::Inbox<T>,
        a2: &mut Vec<T>,
    ) {
        let _ = <troupemq_server::actor::mailbox::inbox::InboxPressure>::take::<T>(a0, a1, a2);
    }
};
associated! { troupemq_server::actor::mailbox::inbox::InboxPressure: new is_any }
associated! { [T] troupemq_server::actor::mailbox::inbox::Mailbox<T>: new post len is_empty }
all_variants! { troupemq_server::actor::mailbox::messages::ConsumerItem: Look, Leads(_) }
all_fields! { troupemq_server::actor::mailbox::messages::Grant: facts connection shard may_have_entries window }
associated! { troupemq_server::actor::mailbox::messages::Grant: client }
all_variants! { troupemq_server::actor::mailbox::messages::GroupItem: Look, Done(_), Refused { seq: _, member: _ }, Stop }
all_variants! {
    troupemq_server::actor::mailbox::messages::HubItem: Publish { message: _, targets: _ }, Barrier { connection: _, seen: _ },
    Enqueue { connection: _, delivery: _ }, Dispatch { connection: _, delivery: _ }, Queued { connection: _ }, Reconcile {
    shard: _ }, Settle { connection: _, done: _ }, Close { connection: _, reason_code: _ }, Banned { connection: _, reason: _ },
    CloseAll { reason_code: _, tell_shard: _ }, PartWith { count: _, registered: _, told: _, max: _ }
}
associated! { troupemq_server::actor::mailbox::messages::HubMailbox: post pending }
all_fields! { troupemq_server::actor::mailbox::messages::LocalTarget: connection qos retain subscription_ids }
all_variants! { troupemq_server::actor::mailbox::patterns::Finish: Accepted, Rejected, TooLarge, Unsent }
all_variants! {
    ['a] troupemq_server::actor::mailbox::patterns::Note<'a> = troupemq_server::actor::mailbox::patterns::Note:
    EventPublished(_), EventDelivered(_), EventDropped, Replied { delivered: _ }, PublishRefused { topic: _, refusal: _ },
    SubscribeRefused { filter: _, refusal: _ }
}
associated! { troupemq_server::actor::mailbox::patterns::Outlet: deliver reply close }
all_fields! { troupemq_server::actor::mailbox::patterns::PatternClient: facts peer clean_start window }
trait_items! {
    troupemq_server::actor::mailbox::patterns::PatternConnection: publish subscribe unsubscribe is_current end_turn note
}
all_fields! { troupemq_server::actor::mailbox::patterns::PatternSource: filter token }
trait_items! {
    troupemq_server::actor::mailbox::patterns::Patterns: grammar session_settings admits subscriptions_max message_expiry_max_s
    login_refused connections open
}
associated! { troupemq_server::actor::mailbox::patterns::PatternsSlot: get set }
all_fields! {
    troupemq_server::actor::mailbox::transport::Accepted: peer_ip peer_port local listener_port listener secure certificate
}
associated! { troupemq_server::actor::mailbox::transport::Accepted: peer set_peer }
all_fields! { troupemq_server::actor::mailbox::transport::BadFrame: 0 }
associated! { troupemq_server::actor::mailbox::transport::BadFrame: is }
all_fields! {
    troupemq_server::actor::mailbox::transport::CertificateDetails: common_name organization organizational_unit country state
    serial valid_from_s valid_until_s version
}
all_fields! { troupemq_server::actor::mailbox::transport::ListenerName: name kind }
all_fields! { troupemq_server::actor::mailbox::transport::PeerCertificate: common_name subject_alternative_names }
all_fields! { troupemq_server::actor::mailbox::transport::ProxyDetails: source destination common_name }
all_fields! { troupemq_server::actor::mailbox::transport::TlsDetails: version cipher_suite certificate }
all_fields! { troupemq_server::actor::mailbox::transport::TransportDetails: proxy tls }
all_variants! { troupemq_server::actor::publish::Published: Done(_), Stored(_) }
associated! { troupemq_server::actor::publish::outbox_consumer::OutboxConsumer: start_for }
all_variants! { troupemq_server::actor::publish::retained_limits::Capacity: There(_), Full }
associated! { troupemq_server::actor::worker::hub::Hub: start }
associated! { troupemq_server::actor::worker::hub::Local: new node arbiter insert remove grant post post_existing set_timer }
all_fields! {
    troupemq_server::actor::worker::inspection::ConnectionView: keep_alive_s clean_start max_packet_size listener transport
    queued
}
all_fields! { troupemq_server::actor::worker::inspection::QueueView: len first purged }
all_variants! {
    troupemq_server::actor::worker::queue::QueueItem: Push { delivery: _, retained: _ }, Queued, Grant(_), Completed(_),
    Writable(_), HandMore, Barrier(_), Tick, Stop
}
associated! { troupemq_server::actor::worker::timers::Timers: set pop_due }
all_fields! { troupemq_server::addon::AddonSettings: expired dropped dead lifecycle message_expiry_max_s }
associated! { troupemq_server::addon::AddonSettings: new }
all_fields! { troupemq_server::addon::Count: counter by }
all_fields! { troupemq_server::addon::Rendered: message counts skipped }
all_variants! { troupemq_server::addon::Skipped: TopicTooLong, LifecycleTopic }
associated! { troupemq_server::addon::supervisor::AddonRenderer: new with_events }
associated! { troupemq_server::addon::supervisor::Supervisor: start_for }
const _: () = {
    fn f(
        a0: &troupemq_server::caller::Caller,
        a1: impl Fn(&troupemq_session::auth::Principal) -> bool,
    ) {
        let _ = <troupemq_server::caller::Caller>::revoked(a0, a1);
    }
};
associated! { troupemq_server::caller::Caller: unrestricted user_name is_anonymous principal may_publish may_subscribe }
associated! { troupemq_server::caller::Callers: new authenticate }
all_fields! { troupemq_server::caller::Credentials: client_id user_name password token certificate address }
associated! { troupemq_server::caller::Credentials: read_authorization }
all_variants! { troupemq_server::caller::Revocation: Expired, UserRemoved, Forbidden }
open_variants! { troupemq_server::consumer::ConnectorState: Unconfigured, Standby, Starting, Running, Failing }
associated! { troupemq_server::consumer::ConnectorState: text }
fields! {
    troupemq_server::consumer::ConnectorStatus: name kind node state since_ms backlog backlog_bytes backlog_max oldest_age_ms
    last_error delivered rejected failures
}
associated! { troupemq_server::consumer::Consumer: declared reporter stop retire }
fields! {
    troupemq_server::consumer::ConsumerSpec: name kind filters no_local queue_messages_max queue_bytes_max discard_oldest
    batch_messages_max batch_bytes_max linger retry_pause
}
const _: () = {
    fn f(a0: impl Into<String>, a1: &'static str, a2: impl IntoIterator<Item = impl Into<String>>) {
        let _ = <troupemq_server::consumer::ConsumerSpec>::new(a0, a1, a2);
    }
};
all_fields! { troupemq_server::consumer::DeliveryId: queue position }
all_fields! { troupemq_server::consumer::Failure: text retry_after }
const _: () = {
    fn f(a0: impl Into<String>) {
        let _ = <troupemq_server::consumer::Failure>::new(a0);
    }
};
all_fields! { troupemq_server::consumer::Item: id message }
all_variants! { troupemq_server::consumer::LiveEnd: Overflow, Interrupted }
all_fields! { troupemq_server::consumer::LiveLimits: name messages_max bytes_max overflow }
const _: () = {
    fn f(a0: &mut troupemq_server::consumer::LiveSubscription, a1: &[impl AsRef<str>]) {
        let _ = <troupemq_server::consumer::LiveSubscription>::remove_filters(a0, a1);
    }
};
associated! { troupemq_server::consumer::LiveSubscription: recv poll_recv try_recv queued take_dropped add_filter }
all_variants! { troupemq_server::consumer::Overflow: DropNewest, DropOldest, End }
all_variants! { troupemq_server::consumer::PublishError: Invalid(_), QuotaExceeded, Unavailable }
associated! { troupemq_server::consumer::Publisher: send publish }
associated! { troupemq_server::consumer::Reporter: running failing delivered rejected set_aside }
trait_items! { troupemq_server::consumer::Sink: write check }
all_variants! { troupemq_server::consumer::SpecError: Name(_), Filter(_) }
all_variants! { troupemq_server::consumer::SubscribeError: InvalidFilter(_), Unavailable, OldRelease }
all_variants! { troupemq_server::consumer::Verdict: Done, Retry, Rejected { reason: _, detail: _ } }
all_fields! { troupemq_server::consumer::Written: verdicts failure }
associated! { troupemq_server::consumer::Written: all_done failed }
const _: () = {
    fn f<S: troupemq_server::consumer::Sink>(
        a0: &troupemq_server::internal_client::InternalClient,
        a1: troupemq_server::consumer::ConsumerSpec,
        a2: impl FnMut() -> S + Send + 'static,
    ) {
        let _ = <troupemq_server::internal_client::InternalClient>::consume::<S>(a0, a1, a2);
    }
};
const _: () = {
    fn f(
        a0: &troupemq_server::internal_client::InternalClient,
        a1: &[impl AsRef<str> + Sync],
        a2: troupemq_server::consumer::LiveLimits,
    ) {
        let _ = <troupemq_server::internal_client::InternalClient>::subscribe(a0, a1, a2);
    }
};
associated! {
    troupemq_server::internal_client::InternalClient: purge_consumer serve_retained_barrier wait_for_retained live_subscriptions
    publisher reporter connectors cluster_connectors finish_start new node publish signal_handled not_stored has_subscribers
    deliver_local
}
fields! { troupemq_server::listener::Bound: name kind address }
associated! { troupemq_server::listener::Bound: stop is_running }
all_variants! { troupemq_server::listener::ListenerError: Bind { name: _, address: _, source: _ }, Tls { name: _, source: _ } }
all_fields! { troupemq_server::listener::connection::Endpoint: listener proxy_protocol tls web_socket address idle_timeout }
associated! { troupemq_server::listener::connection::Endpoint: is_plain open_plain open }
fields! { troupemq_server::listener::connection::HandshakeFailed: peer }
all_fields! { troupemq_server::listener::connection::Opened: transport accepted }
fields! { troupemq_server::listener::open_files::FileBudget: http_connections_max }
const _: () = {
    fn f(a0: troupemq_server::listener::open_files::FileBudget, a1: &impl std::os::fd::AsRawFd) {
        let _ = <troupemq_server::listener::open_files::FileBudget>::is_reserved(a0, a1);
    }
};
associated! { troupemq_server::listener::open_files::FileBudget: of_this_process }
all_fields! { troupemq_server::listener::proxy::Header: local source destination tls }
all_variants! { troupemq_server::listener::proxy::Preamble: Header(_), Absent(_) }
all_fields! { troupemq_server::listener::proxy::ProxyTls: common_name }
associated! { troupemq_server::listener::stream::PrefixedStream: new tcp readable }
all_variants! { troupemq_server::listener::stream::Socket: Plain(_), Tls(_) }
associated! { troupemq_server::listener::stream::StreamTransport: new }
associated! { troupemq_server::listener::tls::Acceptor: new accept }
associated! { troupemq_server::listener::tls::reload::Reloader: start check }
all_fields! { troupemq_server::listener::websocket::Endpoint: path subprotocols }
const _: () = {
    fn f<F>(a0: &troupemq_server::service::ServiceContext, a1: F)
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        let _ = <troupemq_server::service::ServiceContext>::spawn::<F>(a0, a1);
    }
};
const _: () = {
    fn f<S: troupemq_server::consumer::Sink>(
        a0: &troupemq_server::service::ServiceContext,
        a1: troupemq_server::consumer::ConsumerSpec,
        a2: impl FnMut() -> S + Send + 'static,
    ) {
        let _ = <troupemq_server::service::ServiceContext>::consume::<S>(a0, a1, a2);
    }
};
associated! {
    troupemq_server::service::ServiceContext: new node client config config_file data runtime stopping reloads request_reload
    announce endpoints begin_stop finish_stop
}
all_fields! { troupemq_server::service::StartError: 0 }
