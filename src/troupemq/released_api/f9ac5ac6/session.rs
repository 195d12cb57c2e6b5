//! Public items of the crate `troupemq-session` at commit f9ac5ac6.

items! {
    troupemq_session: AckOutcome AliasMemory AuthInput Effect End KeepAlivePolicy LazyBox Machine Now RefuseConnections
    Registered Registration ServerReference SessionSettings Stage Subscription Ticket TooLarge WillRegistration auth
    authenticate effect kubemq machine settings
}
items! {
    troupemq_session::auth: Answer Authenticator CertificateNames Chain Computation Exchange FileRbac Jwt Principal Refusal
    Request Verdict bans certificate chain failures file_rbac jwt mosquitto password principal scram unstable
}
items! { troupemq_session::auth::bans: BANS_MAX Ban BanTarget Bans }
items! { troupemq_session::auth::certificate: ClientCertificate }
items! { troupemq_session::auth::chain: Chain }
items! { troupemq_session::auth::failures: ENTRIES_MAX Failures }
items! { troupemq_session::auth::file_rbac: FileRbac }
items! { troupemq_session::auth::jwt: Jwt is_token }
items! { troupemq_session::auth::mosquitto: AclGrant MosquittoPolicy SessionAcls }
items! { troupemq_session::auth::password: PASSWORD_LEN_MAX dummy_verify hash scram_text scram_verifier verify verify_mosquitto }
items! { troupemq_session::auth::principal: Principal Refreshed }
items! { troupemq_session::auth::scram: Directory Exchange Mechanism decoy_verifier }
items! { troupemq_session::auth::unstable: Cause Detection ENTRIES_MAX Limits Unstable }
items! { troupemq_session::authenticate: AuthInput Stage }
items! { troupemq_session::effect: AckOutcome Effect End Registered Registration Subscription Ticket TooLarge WillRegistration }
items! {
    troupemq_session::kubemq: DefaultPattern Destination ENCODED_PROPERTY GRPC_ORIGIN Grammar METADATA_PROPERTY Pattern
    Publication Refusal Stored Subscribed Subscriptions USER_PROPERTIES_MAX USER_PROPERTY_BYTES_MAX WILL_PREFIX channel
    is_marker will_topic
}
items! { troupemq_session::kubemq::channel: BYTES_MAX is_blank matches of pattern_of topic }
items! { troupemq_session::machine: Machine Now }
items! { troupemq_session::settings: KeepAlivePolicy RefuseConnections ServerReference SessionSettings }

all_variants! { troupemq_session::AckOutcome: Sent, Completed(_), Received }
associated! { troupemq_session::AliasMemory: new count used_bytes }
all_fields! { troupemq_session::AuthInput: stage client_id user_name password method data }
all_variants! {
    troupemq_session::Effect: Send(_), Authenticate(_), Register(_), Publish { ticket: _, message: _, receive: _ }, Release {
    ticket: _, packet_id: _ }, Subscribe { ticket: _, subscriptions: _ }, Unsubscribe { ticket: _, filters: _ }, Acknowledge {
    source: _, outcome: _ }, Dropped { delivery: _, reason: _ }, NotSent(_), Expired { delivery: _ }, End(_), Close
}
all_fields! { troupemq_session::End: initiator reason_code will session_expiry_interval_s }
associated! {
    troupemq_session::Machine: new acknowledging_before_close with_kubemq_grammar kubemq_grammar closing_code close_now
    take_refusal set_principal protocol max_packet_size_bytes is_closed wants_input wants_input_besides handle_packet
    handle_bytes handle_partial_packet restart_keep_alive handle_pause handle_decode_error handle_closed disconnect
    handle_authenticated handle_registered registration_unknown handle_published handle_released handle_subscribed
    handle_unsubscribed handle_acknowledged send_quota deliver resume_release next_timeout handle_timeout
}
all_fields! { troupemq_session::Now: mono_ms wall_ms }
all_fields! { troupemq_session::Registered: session_present received_packet_ids }
all_fields! {
    troupemq_session::Registration: client_id client_id_assigned protocol clean_start session_expiry_interval_s will username
    user_properties send_window
}
all_fields! { troupemq_session::ServerReference: reference at_shutdown refuse }
all_fields! {
    troupemq_session::SessionSettings: session_expiry_max_s message_expiry_max_s max_packet_size_bytes server_receive_maximum
    keep_alive_policy keep_alive_multiplier_milli topic_alias_max sent_topic_alias_max alias_memory response_information
    server_reference subscription_identifiers wildcard_subscriptions shared_subscriptions max_qos retained_messages
    allow_empty_client_id payload_format_validation utf8_validation allow_request_problem_information max_client_id_length
    max_topic_length no_connect_idle_timeout_ms max_inflight
}
all_variants! { troupemq_session::Stage: Connect, Again, Further }
all_fields! { troupemq_session::Subscription: filter options identifier }
all_fields! { troupemq_session::Ticket: 0 }
all_fields! { troupemq_session::TooLarge: packet size_bytes max_bytes }
all_fields! { troupemq_session::WillRegistration: message delay_interval_s }
all_variants! { troupemq_session::auth::Answer: Decided(_), Challenge { data: _, exchange: _ }, Compute(_), Pass }
trait_items! { troupemq_session::auth::Authenticator: begin serves user_name_is_secret }
all_fields! { troupemq_session::auth::CertificateNames: common_name subject_alternative_name }
associated! { troupemq_session::auth::Chain: new begin user_name_is_secret }
associated! { troupemq_session::auth::Exchange: new step }
associated! { troupemq_session::auth::FileRbac: new refresh replace settings covers_listener principal roles_of role }
associated! { troupemq_session::auth::Jwt: new replace replace_fetched has_token lacks_key_for settings key_names fallback }
associated! {
    troupemq_session::auth::Principal: anonymous unlimited with_roles new until hiding_the_claimed_name expires_at_ms
    hides_claimed_name user_name is_unrestricted may_publish may_subscribe may_subscribe_filtered may_receive
}
all_fields! { troupemq_session::auth::Refusal: code reason }
associated! { troupemq_session::auth::Refusal: CREDENTIALS METHOD BUSY UNAVAILABLE TOO_MANY_FAILURES }
all_fields! { troupemq_session::auth::Request: client_id user_name password method data listener certificate wall_ms }
all_variants! { troupemq_session::auth::Verdict: Accept { principal: _, data: _ }, Refuse(_), Continue { data: _ } }
all_fields! { troupemq_session::auth::bans::Ban: since_ms until_ms cause }
all_variants! { troupemq_session::auth::bans::BanTarget: ClientId(_), Address(_) }
associated! { troupemq_session::auth::bans::Bans: add find remove list is_empty len }
associated! { troupemq_session::auth::certificate::ClientCertificate: new }
associated! { troupemq_session::auth::failures::Failures: is_blocked failed succeeded }
associated! { troupemq_session::auth::mosquitto::AclGrant: may_write may_read may_read_all }
associated! { troupemq_session::auth::mosquitto::MosquittoPolicy: new policy replace is_in_use }
const _: () = {
    fn f(
        a0: impl IntoIterator<
            Item = (
                u16,
                Option<troupemq_session::auth::mosquitto::MosquittoPolicy>,
            ),
        >,
    ) {
        let _ = <troupemq_session::auth::mosquitto::SessionAcls>::new(a0);
    }
};
associated! { troupemq_session::auth::mosquitto::SessionAcls: denies }
all_variants! { troupemq_session::auth::principal::Refreshed: Unchanged, Changed(_), UserRemoved }
trait_items! { troupemq_session::auth::scram::Directory: verifier admit }
all_variants! { troupemq_session::auth::scram::Mechanism: Sha256, Sha512 }
associated! { troupemq_session::auth::scram::Mechanism: named key_len }
all_variants! { troupemq_session::auth::unstable::Cause: Flapping, Fight }
all_fields! { troupemq_session::auth::unstable::Detection: cause count addresses }
all_fields! { troupemq_session::auth::unstable::Limits: window_ms connects takeovers }
associated! { troupemq_session::auth::unstable::Unstable: new connected }
all_variants! { troupemq_session::kubemq::DefaultPattern: Events, Store, None }
all_variants! { troupemq_session::kubemq::Destination: Channel(_, _), Reply }
all_fields! { troupemq_session::kubemq::Grammar: default_pattern requires_v5 }
associated! { troupemq_session::kubemq::Grammar: subscribe publish pattern_of }
all_variants! { troupemq_session::kubemq::Pattern: Events, Store, Queues, Commands, Queries }
associated! { troupemq_session::kubemq::Pattern: ALL prefix is_rpc }
all_fields! {
    ['a] troupemq_session::kubemq::Publication<'a> = troupemq_session::kubemq::Publication: topic retain response_topic
    user_properties
}
all_variants! {
    troupemq_session::kubemq::Refusal: NoPrefix, EmptyChannel, EmptySegment, BadCharacter, TooLong, FilterInvalid, ShortReply,
    ForeignReply, Reserved, Retain, UserProperties, RpcNeedsV5, ResponseTopic, Wildcard, SharedNotQueue, SharedNeedsV5,
    QueueNotShared, QueueQos0, Responder, NotAuthorized, TooManySubscriptions
}
associated! { troupemq_session::kubemq::Refusal: publish_code subscribe_code }
all_fields! { troupemq_session::kubemq::Subscribed: written pattern canonical options identifier }
associated! { troupemq_session::kubemq::Subscribed: channel is_allowed matches shown_topic }
associated! { troupemq_session::kubemq::Subscriptions: restore len is_empty get iter matching insert remove }
