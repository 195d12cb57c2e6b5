//! Public items of `troupemq::signal` at commit 5cd2421.

items! { troupemq: signal }
items! {
    troupemq::signal: ConnectionFacts Dead DropReason Dropped Expired Initiator Lifecycle LifecycleEvent Receiver RenderedOnce
    Signal TlsNames namespace
}
items! { troupemq::signal::namespace: Namespace TOPIC_BYTES_MAX chain is_told_already }

fields! {
    troupemq::signal::ConnectionFacts: client_id client_id_assigned client_ip node_ip listener_port secure protocol username
    tls connected_at_ms
}
fields! { troupemq::signal::Dead: message at_ms }
variants! {
    troupemq::signal::DropReason: ClientMessageQueueFull, Qos0MemoryExceeded, Qos0ChannelNotWritable,
    MaximumPacketSizeExceeded, ExtensionPreventedInbound, ExtensionPreventedOutbound, InternalError,
    RetainedMessageLimitReached
}
associated! { troupemq::signal::DropReason: text }
fields! { troupemq::signal::Dropped: message qos receiver reason at_ms rendered }
fields! { troupemq::signal::Expired: message qos receiver at_ms rendered }
variants! { troupemq::signal::Initiator: Client, Server, SessionTakenOver, Unspecified }
associated! { troupemq::signal::Initiator: text }
fields! { troupemq::signal::Lifecycle: event at_ms facts rendered }
variants! { troupemq::signal::LifecycleEvent: Connected { user_properties: _ }, Disconnected { initiator: _, reason_code: _ } }
variants! {
    troupemq::signal::Receiver: Client(_), SharedSubscription(_), SharedSubscriptionMember { shared_subscription: _, client: _
    }, Consumer(_)
}
associated! { troupemq::signal::Receiver: RETAINED member }
const _: () = {
    fn f(
        a0: &troupemq::signal::RenderedOnce,
        a1: impl FnOnce() -> Option<std::sync::Arc<troupemq::mqtt::Message>>,
    ) {
        let _ = <troupemq::signal::RenderedOnce>::get_or_make(a0, a1);
    }
};
const _: () = {
    fn f(a0: &troupemq::signal::RenderedOnce, a1: impl Iterator<Item = u16>) {
        let _ = <troupemq::signal::RenderedOnce>::concerns(a0, a1);
    }
};
associated! { troupemq::signal::RenderedOnce: pass_over is_made may_concern }
variants! { troupemq::signal::Signal: Lifecycle(_), Dropped(_), Expired(_), Dead(_) }
associated! { troupemq::signal::Signal: size_bytes }
associated! { troupemq::signal::TlsNames: new common_name subject_alternative_names }
variants! { troupemq::signal::namespace::Namespace: Expired, Dropped, Dead }
associated! { troupemq::signal::namespace::Namespace: level wrap }
