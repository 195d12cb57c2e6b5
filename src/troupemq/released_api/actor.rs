//! Public items of `troupemq::actor` at commit 5cd2421.

items! { troupemq: actor }
items! {
    troupemq::actor: Node NodeSettings Prevented RetainedLimits Transport client clock congestion credits declared detours
    endings essential gate guard holding hooks hub inbox loop_lag node outbox_taker overload parting prevented publish queue
    render retained retaining settle shared_subscription signal_bus throttle timers transport
}
items! { troupemq::actor::client: Client ClientItem Identity Room }
items! { troupemq::actor::clock: now wall_ms }
items! { troupemq::actor::congestion: Congestion Late Transit }
items! { troupemq::actor::credits: Credits LEVEL_MIN Spent TICK_MS Use costs }
items! { troupemq::actor::declared: run }
items! { troupemq::actor::detours: Detours OnItsWay }
items! { troupemq::actor::endings: Claim NotRegistered Registering propose }
items! { troupemq::actor::essential: Essential }
items! { troupemq::actor::gate: Gate Login Outcome Reply key_watch tell_refused watch }
items! { troupemq::actor::gate::key_watch: KeyWatch run }
items! { troupemq::actor::gate::watch: Watch run }
items! { troupemq::actor::guard: Guard GuardSettings }
items! { troupemq::actor::holding: Holding wait_for_turn }
items! { troupemq::actor::hooks: NodeHooks }
items! { troupemq::actor::hub: ClientMail Grant Hub HubItem HubMail Local LocalTarget LocalTargets }
items! { troupemq::actor::inbox: Attends Crowding Inbox Mail attend }
items! { troupemq::actor::loop_lag: LoopLags }
items! { troupemq::actor::node: Node NodeSettings }
items! { troupemq::actor::outbox_taker: OutboxTaker TakerItem TakerMail }
items! { troupemq::actor::overload: LEVEL_MAX Load Overload Resource run }
items! { troupemq::actor::parting: Whom drain part_with rebalance }
items! { troupemq::actor::prevented: Prevented Rule }
items! {
    troupemq::actor::publish: Published Stored deliver_local deliver_to_member delivery enqueue_local publish receive
    session_target
}
items! { troupemq::actor::queue: Queue QueueItem }
items! { troupemq::actor::render: Renderer }
items! { troupemq::actor::retained: Queued Replicated Retained enqueue enqueue_all is_current look push }
items! { troupemq::actor::retaining: Reserved RetainedLimits Retaining Room can_be_told raise_not_retained room }
items! { troupemq::actor::settle: Asked connect for_peer }
items! {
    troupemq::actor::shared_subscription: GroupItem GroupMail Groups SharedSubscription done leadership lose refuse refused
    report take_stored
}
items! { troupemq::actor::signal_bus: BusItem BusListener PENDING_MAX SignalBus }
items! { troupemq::actor::throttle: Throttle }
items! { troupemq::actor::timers: TICK Timers }
items! { troupemq::actor::transport: Accepted BadFrame ListenerName PeerCertificate Transport }

fields! {
    troupemq::actor::Node: settings routing metrics events guard signals renderer groups congestion transit settling retaining
    detours load has_declared qos0_bytes incomplete stuffed throttle connections rebalancing
}
associated! {
    troupemq::actor::Node: new with_gate with_events with_guard gate connect_hubs connect_arbiters connect_takers
    connect_cluster cluster hubs takers id as_heard knows_subscriptions shard_of new_connection connection_ref accepts_clients
    hub_of is_local arbiter next_turn is_pressed holds_clients holds_newcomers is_stale
}
fields! {
    troupemq::actor::NodeSettings: session queue qos0_total_bytes_max incomplete_bytes_max inbound_bytes_per_s max_connections
    clients_per_second retained prevented declared
}
fields! { troupemq::actor::Prevented: inbound outbound }
associated! { troupemq::actor::Prevented: is_inbound is_outbound }
fields! { troupemq::actor::RetainedLimits: messages_max bytes_max }
trait_items! {
    troupemq::actor::Transport: poll_read take_heard is_closed_by_peer poll_write is_write_vectored poll_write_vectored
    poll_flush poll_shutdown
}
associated! { troupemq::actor::client::Client: start_for }
variants! {
    troupemq::actor::client::ClientItem: Deliver(_), ResumeRelease { seq: _ }, Close { reason_code: _, tell_shard: _ }, Banned
    { reason: _ }, Leave, Settle { done: _ }, Timeout, Read, Sip, HandMore
}
fields! { troupemq::actor::client::Identity: shard persistent leaves_nothing facts }
associated! { troupemq::actor::client::Identity: client }
associated! { troupemq::actor::client::Room: new used }
associated! { troupemq::actor::congestion::Congestion: set is_any holds }
fields! { troupemq::actor::congestion::Late: congestion receivers seen }
associated! { troupemq::actor::congestion::Late: wait }
associated! { troupemq::actor::congestion::Transit: new enter leave }
associated! { troupemq::actor::credits::Credits: heard follow is_limited spend are_spent }
fields! { troupemq::actor::credits::Use: per_tick clients left }
associated! { troupemq::actor::detours::Detours: enter follow }
associated! { troupemq::actor::detours::OnItsWay: until_taken }
associated! { troupemq::actor::endings::Claim: session_present take }
variants! { troupemq::actor::endings::NotRegistered: Refused(_), Unknown }
const _: () = {
    fn f(
        a0: std::sync::Arc<troupemq::actor::Node>,
        a1: troupemq::actor::client::Identity,
        a2: troupemq::replica::ConnectionRef,
        a3: impl Future<Output = Result<troupemq::replica::Outcome, troupemq::cluster::SubmitError>>
        + 'static,
    ) {
        let _ = <troupemq::actor::endings::Registering>::new(a0, a1, a2, a3);
    }
};
fields! { troupemq::actor::essential::Essential: 0 }
associated! { troupemq::actor::gate::Gate: new with_events open may_be_told }
associated! { troupemq::actor::gate::Login: begin further keep timed_out client_id user_name ip }
fields! { troupemq::actor::gate::Outcome: verdict exchange }
variants! { troupemq::actor::gate::Reply: Now(_), Later(_) }
associated! { troupemq::actor::gate::key_watch::KeyWatch: start jwt }
associated! { troupemq::actor::gate::watch::Watch: start rbac }
associated! { troupemq::actor::guard::Guard: new keeps_out bans bans_len pardon }
fields! { troupemq::actor::guard::GuardSettings: limits ban_ms ban_addresses }
fields! { troupemq::actor::hooks::NodeHooks: 0 }
fields! { troupemq::actor::hub::Grant: facts connection shard may_have_entries window }
associated! { troupemq::actor::hub::Grant: client }
associated! { troupemq::actor::hub::Hub: start }
variants! {
    troupemq::actor::hub::HubItem: Publish { message: _, targets: _ }, Barrier { connection: _, seen: _ }, Enqueue {
    connection: _, delivery: _ }, Dispatch { connection: _, delivery: _ }, Queued { connection: _ }, Reconcile { shard: _ },
    Settle { connection: _, done: _ }, Close { connection: _, reason_code: _ }, Banned { connection: _, reason: _ }, CloseAll
    { reason_code: _, tell_shard: _ }, PartWith { count: _, registered: _, told: _, max: _ }
}
associated! { troupemq::actor::hub::HubMail: post pending }
associated! { troupemq::actor::hub::Local: new node arbiter insert remove grant post post_existing set_timer }
fields! { troupemq::actor::hub::LocalTarget: connection qos retain subscription_ids }
const _: () = {
    fn f<Me: troupemq::actor::inbox::Attends>(_: Me::Item) {}
};
trait_items! { troupemq::actor::inbox::Attends: inbox on_mail }
const _: () = {
    fn f<T>(a0: &troupemq::actor::inbox::Crowding, a1: &troupemq::actor::inbox::Mail<T>, a2: T) {
        let _ = <troupemq::actor::inbox::Crowding>::post::<T>(a0, a1, a2);
    }
};
const _: () = {
    fn f<T>(
        a0: &troupemq::actor::inbox::Crowding,
        a1: &troupemq::actor::inbox::Inbox<T>,
        a2: &mut Vec<T>,
    ) {
        let _ = <troupemq::actor::inbox::Crowding>::take::<T>(a0, a1, a2);
    }
};
associated! { troupemq::actor::inbox::Crowding: new is_any }
const _: () = {
    fn f<T>(a0: &troupemq::actor::inbox::Inbox<T>, a1: &std::task::Waker) {
        let _ = <troupemq::actor::inbox::Inbox<T>>::register(a0, a1);
    }
};
const _: () = {
    fn f<T>(a0: &troupemq::actor::inbox::Inbox<T>, a1: &mut Vec<T>) {
        let _ = <troupemq::actor::inbox::Inbox<T>>::take(a0, a1);
    }
};
const _: () = {
    fn f<T>(a0: &troupemq::actor::inbox::Inbox<T>) {
        let _ = <troupemq::actor::inbox::Inbox<T>>::len(a0);
    }
};
const _: () = {
    fn f<T>(a0: &troupemq::actor::inbox::Inbox<T>) {
        let _ = <troupemq::actor::inbox::Inbox<T>>::is_empty(a0);
    }
};
const _: () = {
    fn f<T>(a0: std::sync::Arc<troupemq::actor::inbox::Inbox<T>>) {
        let _ = <troupemq::actor::inbox::Mail<T>>::new(a0);
    }
};
const _: () = {
    fn f<T>(a0: &troupemq::actor::inbox::Mail<T>, a1: T) {
        let _ = <troupemq::actor::inbox::Mail<T>>::post(a0, a1);
    }
};
const _: () = {
    fn f<T>(a0: &troupemq::actor::inbox::Mail<T>) {
        let _ = <troupemq::actor::inbox::Mail<T>>::len(a0);
    }
};
const _: () = {
    fn f<T>(a0: &troupemq::actor::inbox::Mail<T>) {
        let _ = <troupemq::actor::inbox::Mail<T>>::is_empty(a0);
    }
};
associated! { troupemq::actor::loop_lag::LoopLags: worst watch }
associated! { troupemq::actor::outbox_taker::OutboxTaker: start_for }
variants! { troupemq::actor::outbox_taker::TakerItem: Look, Leads(_) }
fields! { troupemq::actor::overload::Load: lags credits }
associated! { troupemq::actor::overload::Load: overload }
fields! { troupemq::actor::overload::Overload: level cause since_ms }
variants! { troupemq::actor::overload::Resource: Arbiter, Commands, Events, Signals, Qos0Memory, IncompletePackets, EventLoop }
associated! { troupemq::actor::overload::Resource: name }
variants! { troupemq::actor::parting::Whom: All, Some(_) }
fields! { troupemq::actor::prevented::Rule: topic_filter client_id }
variants! { troupemq::actor::publish::Published: Done(_), Stored(_) }
variants! {
    troupemq::actor::queue::QueueItem: Push { delivery: _, retained: _ }, Queued, Grant(_), Completed(_), Writable(_),
    HandMore, Barrier(_), Tick, Stop
}
trait_items! {
    troupemq::actor::render::Renderer: render count count_unheard render_outbox pass_over count_unheard_lifecycle count_outbox
    enqueued lifecycle_wanted
}
associated! { troupemq::actor::retained::Replicated: next_window }
fields! { troupemq::actor::retained::Retained: own replicated }
variants! { troupemq::actor::retaining::Room: There(_), Full }
associated! { troupemq::actor::settle::Asked: remove }
variants! { troupemq::actor::shared_subscription::GroupItem: Look, Done(_), Refused { seq: _, member: _ }, Stop }
associated! { troupemq::actor::shared_subscription::Groups: ensure get remove poke_all poke of_client member_changed }
variants! { troupemq::actor::signal_bus::BusItem: Local(_), Outbox { event: _ } }
trait_items! { troupemq::actor::signal_bus::BusListener: post pending is_full }
associated! { troupemq::actor::signal_bus::SignalBus: connect is_pressed fullness overflowed post handled dropped expired dead }
associated! { troupemq::actor::throttle::Throttle: new take give_back turns }
associated! { troupemq::actor::timers::Timers: set pop_due }
fields! { troupemq::actor::transport::Accepted: peer_ip peer_port local listener_port listener secure certificate }
associated! { troupemq::actor::transport::Accepted: peer set_peer }
fields! { troupemq::actor::transport::BadFrame: 0 }
associated! { troupemq::actor::transport::BadFrame: is }
fields! { troupemq::actor::transport::ListenerName: name kind }
fields! { troupemq::actor::transport::PeerCertificate: common_name subject_alternative_names }
