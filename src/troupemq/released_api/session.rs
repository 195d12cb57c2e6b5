//! Public items of `troupemq::session` at commit 5cd2421.

items! { troupemq: session }
items! {
    troupemq::session: AckOutcome AliasMemory Effect End Evidence KeepAlivePolicy Machine Now RefuseConnections Registered
    Registration Seldom ServerReference SessionSettings Stage Subscription Ticket TooLarge WillRegistration authenticate
    effect machine settings
}
items! { troupemq::session::authenticate: Evidence Stage }
items! { troupemq::session::effect: AckOutcome Effect End Registered Registration Subscription Ticket TooLarge WillRegistration }
items! { troupemq::session::machine: Machine Now }
items! { troupemq::session::settings: KeepAlivePolicy RefuseConnections ServerReference SessionSettings }

variants! { troupemq::session::AckOutcome: Sent, Completed(_), Received }
associated! { troupemq::session::AliasMemory: new count used_bytes }
variants! {
    troupemq::session::Effect: Send(_), Authenticate(_), Register(_), Publish { ticket: _, message: _, receive: _ }, Release {
    ticket: _, packet_id: _ }, Subscribe { ticket: _, subscriptions: _ }, Unsubscribe { ticket: _, filters: _ }, Acknowledge {
    source: _, outcome: _ }, Dropped { delivery: _, reason: _ }, NotSent(_), Expired { delivery: _ }, End(_), Close
}
fields! { troupemq::session::End: initiator reason_code will session_expiry_interval_s }
fields! { troupemq::session::Evidence: stage client_id user_name password method data }
variants! {
    troupemq::session::KeepAlivePolicy: HiveMq { max_s: _, allow_unlimited: _ }, Emqx { server_s: _ }, Mosquitto { max_s: _ }
}
associated! {
    troupemq::session::Machine: new protocol max_packet_size_bytes is_closed wants_input handle_packet handle_bytes
    handle_unheard handle_pause handle_decode_error handle_closed disconnect handle_authenticated handle_registered
    registration_unknown handle_published handle_released handle_subscribed handle_unsubscribed handle_acknowledged send_quota
    deliver resume_release next_timeout handle_timeout
}
fields! { troupemq::session::Now: mono_ms wall_ms }
variants! { troupemq::session::RefuseConnections: Never, WhenUnavailable, Always }
fields! { troupemq::session::Registered: session_present received_packet_ids }
fields! {
    troupemq::session::Registration: client_id client_id_assigned protocol clean_start session_expiry_interval_s will username
    user_properties send_window
}
const _: () = {
    fn f<T: Default>(a0: &troupemq::session::Seldom<T>) {
        let _ = <troupemq::session::Seldom<T>>::get(a0);
    }
};
const _: () = {
    fn f<T: Default>(a0: &mut troupemq::session::Seldom<T>) {
        let _ = <troupemq::session::Seldom<T>>::existing(a0);
    }
};
const _: () = {
    fn f<T: Default>(a0: &mut troupemq::session::Seldom<T>) {
        let _ = <troupemq::session::Seldom<T>>::get_mut(a0);
    }
};
const _: () = {
    fn f<T: Default>(a0: &mut troupemq::session::Seldom<T>) {
        let _ = <troupemq::session::Seldom<T>>::take(a0);
    }
};
const _: () = {
    fn f<T: Default>(a0: &mut troupemq::session::Seldom<T>) {
        let _ = <troupemq::session::Seldom<T>>::clear(a0);
    }
};
const _: () = {
    fn f<T>(a0: &troupemq::session::Seldom<std::collections::VecDeque<T>>) {
        let _ = <troupemq::session::Seldom<std::collections::VecDeque<T>>>::is_empty(a0);
    }
};
const _: () = {
    fn f<T>(a0: &troupemq::session::Seldom<std::collections::VecDeque<T>>) {
        let _ = <troupemq::session::Seldom<std::collections::VecDeque<T>>>::len(a0);
    }
};
const _: () = {
    fn f<T>(a0: &troupemq::session::Seldom<std::collections::VecDeque<T>>) {
        let _ = <troupemq::session::Seldom<std::collections::VecDeque<T>>>::front(a0);
    }
};
const _: () = {
    fn f<T>(a0: &troupemq::session::Seldom<std::collections::VecDeque<T>>) {
        let _ = <troupemq::session::Seldom<std::collections::VecDeque<T>>>::iter(a0);
    }
};
const _: () = {
    fn f<T>(a0: &mut troupemq::session::Seldom<std::collections::VecDeque<T>>, a1: T) {
        let _ = <troupemq::session::Seldom<std::collections::VecDeque<T>>>::push_back(a0, a1);
    }
};
const _: () = {
    fn f<T: Ord>(a0: &troupemq::session::Seldom<std::collections::BTreeSet<T>>) {
        let _ = <troupemq::session::Seldom<std::collections::BTreeSet<T>>>::is_empty(a0);
    }
};
const _: () = {
    fn f<T: Ord>(a0: &troupemq::session::Seldom<std::collections::BTreeSet<T>>, a1: &T) {
        let _ = <troupemq::session::Seldom<std::collections::BTreeSet<T>>>::contains(a0, a1);
    }
};
const _: () = {
    fn f<T: Ord>(a0: &troupemq::session::Seldom<std::collections::BTreeSet<T>>) {
        let _ = <troupemq::session::Seldom<std::collections::BTreeSet<T>>>::first(a0);
    }
};
const _: () = {
    fn f<T: Ord>(a0: &troupemq::session::Seldom<std::collections::BTreeSet<T>>) {
        let _ = <troupemq::session::Seldom<std::collections::BTreeSet<T>>>::iter(a0);
    }
};
const _: () = {
    fn f<T: Ord>(a0: &mut troupemq::session::Seldom<std::collections::BTreeSet<T>>, a1: T) {
        let _ = <troupemq::session::Seldom<std::collections::BTreeSet<T>>>::insert(a0, a1);
    }
};
const _: () = {
    fn f<T: Ord>(a0: &mut troupemq::session::Seldom<std::collections::BTreeSet<T>>, a1: &T) {
        let _ = <troupemq::session::Seldom<std::collections::BTreeSet<T>>>::remove(a0, a1);
    }
};
const _: () = {
    fn f<T: Ord>(a0: &mut troupemq::session::Seldom<std::collections::BTreeSet<T>>) {
        let _ = <troupemq::session::Seldom<std::collections::BTreeSet<T>>>::pop_first(a0);
    }
};
fields! { troupemq::session::ServerReference: reference at_shutdown refuse }
fields! {
    troupemq::session::SessionSettings: session_expiry_max_s message_expiry_max_s max_packet_size_bytes server_receive_maximum
    keep_alive_policy keep_alive_multiplier_milli topic_alias_max sent_topic_alias_max alias_memory response_information
    server_reference subscription_identifiers wildcard_subscriptions shared_subscriptions max_qos retained_messages
    allow_empty_client_id payload_format_validation utf8_validation allow_request_problem_information max_client_id_length
    max_topic_length no_connect_idle_timeout_ms max_inflight
}
variants! { troupemq::session::Stage: Connect, Again, Further }
fields! { troupemq::session::Subscription: filter options identifier }
fields! { troupemq::session::Ticket: 0 }
fields! { troupemq::session::TooLarge: packet size_bytes max_bytes }
fields! { troupemq::session::WillRegistration: message delay_interval_s }
