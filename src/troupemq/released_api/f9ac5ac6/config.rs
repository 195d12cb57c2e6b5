//! Public items of the crate `troupemq-config` at commit f9ac5ac6.

items! {
    troupemq_config: AddedChapter Config ConfigErrors CustomSection Diagnostic ExtensionFile ExtensionWatcher Level Loaded
    LoadedExtension REFERENCE_COMMAND ResourceSettings Rule Schema Section Settings TopicGrammar View embedded_default
    from_bytes jwt load mosquitto must_agree parse_extension process_env rbac reference render settings text tls
}
items! {
    troupemq_config::jwt: Algorithm Finding JwtSettings Key KeySources Loaded Material Part TokenFrom VerifyClaim
    WithoutPermissions load parse_key_set
}
items! {
    troupemq_config::mosquitto: Access Acl AclRule MosquittoAccess PasswordHash Passwords Policy PolicyFiles decode lines
    split_word
}
items! {
    troupemq_config::rbac: Activity Credentials FOLDER FileRbacSettings Hash Loaded Password PasswordType Permission Piece
    Retain Role ScramVerifier Share Substitutes Template User claim credentials load
}
items! { troupemq_config::rbac::claim: ClaimError PERMISSIONS_MAX permissions }
items! { troupemq_config::rbac::credentials: Activity Credentials Hash Password Permission Retain Role ScramVerifier Share User }
items! {
    troupemq_config::settings: AddonSettings ApiAccess ApiRole ApiToken ApiUser AuthenticationSettings BanSettings Bootstrap
    CertificateName ClientAuthentication ClusterSettings ConnectOverload DnsSettings EventLogSettings HttpListenerKind
    HttpListenerSettings HttpsListenerSettings KeepAlivePolicy KeepAliveSettings LifecycleSettings ListenerKind ListenerOptions
    ListenerSettings MembershipPolicy MqttSettings Network NodeTlsSettings Paths PersistenceMode PreventedRule PreventedSettings
    RefuseConnections RestApiSettings RestrictionSettings SHARDS Secret SecuritySettings ServerReference Settings
    ShutdownSettings StoreSettings TlsSettings TopicGrammar UnstableClients
}
items! { troupemq_config::text: NotText decode decode_lossy }
items! {
    troupemq_config::tls: ClientMaterial ClientTls Fault Files Material NodeConfig Part Resumption TlsError load_server_config
    names node_config server_config suites
}
items! { troupemq_config::tls::names: is_for listed of text }
items! { troupemq_config::tls::suites: find name names }

all_fields! { troupemq_config::AddedChapter: title text }
fields! { troupemq_config::Config: loaded }
const _: () = {
    fn f<T: troupemq_config::ExtensionFile>(a0: &troupemq_config::Config) {
        let _ = <troupemq_config::Config>::extension::<T>(a0);
    }
};
const _: () = {
    fn f<T: troupemq_config::ExtensionFile>(a0: &troupemq_config::Config) {
        let _ = <troupemq_config::Config>::watch_extension::<T>(a0);
    }
};
const _: () = {
    fn f<T: troupemq_config::CustomSection>(a0: &troupemq_config::Config) {
        let _ = <troupemq_config::Config>::section::<T>(a0);
    }
};
associated! { troupemq_config::Config: extensions_folder listener_options uses_topic_grammar render }
all_fields! { troupemq_config::ConfigErrors: errors warnings }
trait_items! { troupemq_config::CustomSection: section read }
all_fields! { troupemq_config::Diagnostic: level file line path message }
associated! { troupemq_config::Diagnostic: new }
trait_items! { troupemq_config::ExtensionFile: FOLDER FILES ROOT section read keeps_placeholder }
associated! { [T: troupemq_config::ExtensionFile] troupemq_config::ExtensionWatcher<T>: check load }
all_variants! { troupemq_config::Level: Error, Warning, Info }
all_fields! { troupemq_config::Loaded: settings warnings }
fields! { [T] troupemq_config::LoadedExtension<T>: settings warnings }
fields! {
    troupemq_config::ResourceSettings: memory_budget disk_reserve queue_max_bytes stored_max_bytes memory_queue_max_bytes
    reject_when_full
}
const _: () = {
    fn f(a0: &str, a1: impl Into<String>) {
        let _ = <troupemq_config::Rule>::group(a0, a1);
    }
};
const _: () = {
    fn f(a0: &str, a1: impl Into<String>) {
        let _ = <troupemq_config::Rule>::marker(a0, a1);
    }
};
const _: () = {
    fn f(a0: &str, a1: impl Into<String>) {
        let _ = <troupemq_config::Rule>::any(a0, a1);
    }
};
const _: () = {
    fn f(a0: &str, a1: bool, a2: impl Into<String>) {
        let _ = <troupemq_config::Rule>::flag(a0, a1, a2);
    }
};
const _: () = {
    fn f(a0: &str, a1: std::ops::RangeInclusive<i64>, a2: impl Into<String>) {
        let _ = <troupemq_config::Rule>::number(a0, a1, a2);
    }
};
const _: () = {
    fn f(a0: &str, a1: u64, a2: impl Into<String>) {
        let _ = <troupemq_config::Rule>::bytes(a0, a1, a2);
    }
};
const _: () = {
    fn f(a0: &str, a1: impl Into<String>) {
        let _ = <troupemq_config::Rule>::port(a0, a1);
    }
};
const _: () = {
    fn f(a0: &str, a1: impl Into<String>) {
        let _ = <troupemq_config::Rule>::rate(a0, a1);
    }
};
const _: () = {
    fn f(a0: &str, a1: std::ops::RangeInclusive<f64>, a2: impl Into<String>) {
        let _ = <troupemq_config::Rule>::decimal(a0, a1, a2);
    }
};
const _: () = {
    fn f<T>(a0: &str, a1: &[(&'static str, T)], a2: impl Into<String>) {
        let _ = <troupemq_config::Rule>::choice::<T>(a0, a1, a2);
    }
};
const _: () = {
    fn f(a0: &str, a1: impl Into<String>) {
        let _ = <troupemq_config::Rule>::text(a0, a1);
    }
};
const _: () = {
    fn f(a0: &str, a1: impl Into<String>) {
        let _ = <troupemq_config::Rule>::word(a0, a1);
    }
};
const _: () = {
    fn f(a0: &str, a1: impl Into<String>) {
        let _ = <troupemq_config::Rule>::file(a0, a1);
    }
};
const _: () = {
    fn f(a0: &str, a1: &str, a2: impl Into<String>) {
        let _ = <troupemq_config::Rule>::address(a0, a1, a2);
    }
};
const _: () = {
    fn f(a0: &str, a1: impl Into<String>) {
        let _ = <troupemq_config::Rule>::secret(a0, a1);
    }
};
const _: () = {
    fn f(a0: troupemq_config::Rule, a1: impl std::fmt::Display) {
        let _ = <troupemq_config::Rule>::default(a0, a1);
    }
};
const _: () = {
    fn f(a0: troupemq_config::Rule, a1: impl Into<String>) {
        let _ = <troupemq_config::Rule>::if_absent(a0, a1);
    }
};
const _: () = {
    fn f(a0: troupemq_config::Rule, a1: impl Into<String>) {
        let _ = <troupemq_config::Rule>::format(a0, a1);
    }
};
associated! { troupemq_config::Rule: unit clamped repeated each hivemq notice when unless }
const _: () = {
    fn f(a0: &troupemq_config::Schema, a1: &std::path::Path, a2: impl Fn(&str) -> Option<String>) {
        let _ = <troupemq_config::Schema>::load(a0, a1, a2);
    }
};
const _: () = {
    fn f<T: troupemq_config::CustomSection>(a0: troupemq_config::Schema) {
        let _ = <troupemq_config::Schema>::with::<T>(a0);
    }
};
const _: () = {
    fn f<T: troupemq_config::ExtensionFile>(a0: troupemq_config::Schema) {
        let _ = <troupemq_config::Schema>::with_extension::<T>(a0);
    }
};
associated! { troupemq_config::Schema: embedded_default parse reference new mistakes }
const _: () = {
    fn f(a0: troupemq_config::Section, a1: impl IntoIterator<Item = troupemq_config::Rule>) {
        let _ = <troupemq_config::Section>::rules(a0, a1);
    }
};
associated! { troupemq_config::Section: new examples }
all_fields! {
    troupemq_config::Settings: listeners mqtt security restrictions persistence cluster shutdown event_log addons
    declared_shared_subscriptions http
}
all_variants! { troupemq_config::TopicGrammar: Mqtt, Kubemq }
const _: () = {
    fn f<'a, T: std::str::FromStr + Default>(a0: &troupemq_config::View<'a>, a1: &str) {
        let _ = <troupemq_config::View<'a>>::get::<T>(a0, a1);
    }
};
const _: () = {
    fn f<'a, T: std::str::FromStr>(a0: &troupemq_config::View<'a>, a1: &str) {
        let _ = <troupemq_config::View<'a>>::optional::<T>(a0, a1);
    }
};
const _: () = {
    fn f<'a, T: Copy, const N: usize>(
        a0: &troupemq_config::View<'a>,
        a1: &str,
        a2: &[(&str, T); N],
    ) {
        let _ = <troupemq_config::View<'a>>::choice::<T, N>(a0, a1, a2);
    }
};
const _: () = {
    fn f<'a>(a0: &troupemq_config::View<'a>, a1: impl Into<String>) {
        let _ = <troupemq_config::View<'a>>::error(a0, a1);
    }
};
const _: () = {
    fn f<'a>(a0: &troupemq_config::View<'a>, a1: impl Into<String>) {
        let _ = <troupemq_config::View<'a>>::warning(a0, a1);
    }
};
const _: () = {
    fn f<'a>(a0: &troupemq_config::View<'a>, a1: impl Into<String>) {
        let _ = <troupemq_config::View<'a>>::info(a0, a1);
    }
};
associated! {
    ['a] troupemq_config::View<'a>: at all exists has_children content flag secret word file address listens_on
    serves_clients_on invalid quote line
}
all_variants! {
    troupemq_config::jwt::Algorithm: Hs256, Hs384, Hs512, Rs256, Rs384, Rs512, Ps256, Ps384, Ps512, Es256, Es384, EdDsa
}
associated! { troupemq_config::jwt::Algorithm: ALL name named }
all_fields! { troupemq_config::jwt::Finding: part message }
all_fields! {
    troupemq_config::jwt::JwtSettings: token_from method sources reload_interval_s algorithms leeway_s expiry_required issuers
    audiences user_name_claim verify permissions_claim roles_claim without_permissions
}
all_fields! { troupemq_config::jwt::Key: id material algorithm }
associated! { troupemq_config::jwt::Key: serves }
all_fields! { troupemq_config::jwt::KeySources: secret secret_file secret_base64 public_keys jwks }
associated! { troupemq_config::jwt::KeySources: is_empty files }
all_fields! { troupemq_config::jwt::Loaded: keys warnings }
all_variants! { troupemq_config::jwt::Material: Secret(_), Rsa { n: _, e: _ }, P256(_), P384(_), Ed25519(_) }
associated! { troupemq_config::jwt::Material: algorithms }
all_variants! { troupemq_config::jwt::Part: Secret, SecretFile, PublicKeyFile(_), JwksFile }
all_variants! { troupemq_config::jwt::TokenFrom: Password, UserName }
all_fields! { troupemq_config::jwt::VerifyClaim: claim value }
all_variants! { troupemq_config::jwt::WithoutPermissions: Nothing, All, FileRbac }
all_variants! { troupemq_config::mosquitto::Access: Read, Write, ReadWrite, Deny }
fields! { troupemq_config::mosquitto::Acl: anonymous users patterns }
fields! { troupemq_config::mosquitto::AclRule: access filter }
fields! { troupemq_config::mosquitto::MosquittoAccess: policies }
all_variants! { troupemq_config::mosquitto::PasswordHash: Sha512 { salt: _, hash: _ }, Pbkdf2(_), Argon2id(_) }
fields! {
    troupemq_config::mosquitto::Policy: listener_names password_file acl_file allow_anonymous use_identity_as_username
    client_id_prefix
}
associated! { troupemq_config::mosquitto::Policy: covers load }
fields! { troupemq_config::mosquitto::PolicyFiles: passwords acl }
associated! { troupemq_config::mosquitto::PolicyFiles: empty }
all_variants! { troupemq_config::rbac::Activity: All, Publish, Subscribe }
all_fields! { troupemq_config::rbac::Credentials: users roles }
all_fields! {
    troupemq_config::rbac::FileRbacSettings: folder credentials reload_interval_s password_type listener_names
    next_instead_of_fail passwords_optional
}
all_fields! { troupemq_config::rbac::Hash: salt iterations hash }
all_fields! { troupemq_config::rbac::Loaded: credentials raw warnings }
all_variants! { troupemq_config::rbac::Password: Plain(_), Hashed(_), Never }
all_variants! { troupemq_config::rbac::PasswordType: Hashed, Plain }
all_fields! { troupemq_config::rbac::Permission: topic activity qos retain share group }
associated! { troupemq_config::rbac::Permission: covers_qos }
all_variants! { troupemq_config::rbac::Piece: Text(_), ClientId, UserName }
all_variants! { troupemq_config::rbac::Retain: All, Retained, NotRetained }
all_fields! { troupemq_config::rbac::Role: id permissions }
all_fields! { troupemq_config::rbac::ScramVerifier: iterations salt stored_key server_key }
all_variants! { troupemq_config::rbac::Share: All, Shared, NotShared }
all_fields! { ['a] troupemq_config::rbac::Substitutes<'a> = troupemq_config::rbac::Substitutes: client_id user_name }
all_variants! { troupemq_config::rbac::Template: Fixed(_), Pieces(_) }
associated! { troupemq_config::rbac::Template: filter text is_user_name }
all_fields! { troupemq_config::rbac::User: password scram_sha_256 scram_sha_512 roles }
all_variants! { troupemq_config::rbac::claim::ClaimError: Shape, TooMany, Field, Topic, Word }
associated! { troupemq_config::rbac::claim::ClaimError: reason }
all_fields! { troupemq_config::settings::AddonSettings: expired dropped dead lifecycle }
fields! { troupemq_config::settings::ApiAccess: authentication anonymous_role users tokens allowed_hosts }
all_variants! { troupemq_config::settings::ApiRole: Viewer, Operator }
fields! { troupemq_config::settings::ApiToken: name secret role }
fields! { troupemq_config::settings::ApiUser: name password role }
all_fields! { troupemq_config::settings::AuthenticationSettings: file_rbac client_certificate jwt }
associated! { troupemq_config::settings::AuthenticationSettings: is_off may_pass }
all_fields! { troupemq_config::settings::BanSettings: duration_s addresses }
open_variants! { troupemq_config::settings::Bootstrap: Majority, All, Manual }
all_variants! { troupemq_config::settings::CertificateName: CommonName, SubjectAlternativeName }
all_variants! { troupemq_config::settings::ClientAuthentication: None, Optional, Required }
all_fields! {
    troupemq_config::settings::ClusterSettings: enabled node_name bind_address bind_port external_address external_port
    static_nodes dns expected_nodes secret tls shards heartbeat_ms election_timeout_min_ms election_timeout_max_ms
    close_without_majority_ms
}
associated! { troupemq_config::settings::ClusterSettings: bootstrap_size advertised }
all_fields! { troupemq_config::settings::ConnectOverload: rate burst }
all_fields! { troupemq_config::settings::DnsSettings: address resolution_timeout_s reload_interval_s }
all_fields! { troupemq_config::settings::EventLogSettings: enabled folder file_bytes_max files_max }
all_variants! { troupemq_config::settings::HttpListenerKind: Http, RestApi, HealthApi, ControlCenter, Metrics }
all_fields! { troupemq_config::settings::HttpListenerSettings: kind name bind_address port metric_path }
fields! { troupemq_config::settings::HttpsListenerSettings: name bind_address port tls }
all_variants! {
    troupemq_config::settings::KeepAlivePolicy: HiveMq { max_s: _, allow_unlimited: _ }, Emqx { server_s: _ }, Mosquitto {
    max_s: _ }
}
all_fields! { troupemq_config::settings::KeepAliveSettings: policy multiplier_milli }
all_fields! {
    troupemq_config::settings::LifecycleSettings: enabled identifier_username connected client server session_taken_over
    unspecified
}
all_variants! { troupemq_config::settings::ListenerKind: Tcp, WebSocket { path: _, subprotocols: _ } }
fields! {
    troupemq_config::settings::ListenerOptions: topic_grammar ipv6_only tls_record_size_max trusted_proxies proxies_authenticate
}
associated! { troupemq_config::settings::ListenerOptions: is_trusted_proxy }
all_fields! { troupemq_config::settings::ListenerSettings: kind name bind_address port tls proxy_protocol connect_overload }
fields! { troupemq_config::settings::MembershipPolicy: bootstrap demote_dead_voters_after seed_service }
const _: () = {
    fn f(a0: impl Fn(&str) -> Option<String>) {
        let _ = <troupemq_config::settings::MembershipPolicy>::from_env(a0);
    }
};
all_fields! {
    troupemq_config::settings::MqttSettings: session_expiry_max_s message_expiry_max_s max_packet_size_bytes
    server_receive_maximum keep_alive topic_alias_enabled topic_alias_max_per_client topic_alias_to_clients_enabled
    topic_alias_to_clients_max response_information server_reference subscription_identifiers wildcard_subscriptions
    shared_subscriptions max_qos retained_messages retained_messages_max retained_bytes_max max_queue_size discard_oldest
}
associated! { troupemq_config::settings::Network: around prefix_len contains }
all_fields! { troupemq_config::settings::NodeTlsSettings: files hostname_verification optional domains }
associated! { troupemq_config::settings::NodeTlsSettings: names_of }
all_fields! { troupemq_config::settings::Paths: data }
all_variants! { troupemq_config::settings::PersistenceMode: File, InMemory }
all_fields! { troupemq_config::settings::PreventedRule: topic_filter client_id }
all_fields! { troupemq_config::settings::PreventedSettings: inbound outbound }
all_variants! { troupemq_config::settings::RefuseConnections: Never, WhenUnavailable, Always }
fields! { troupemq_config::settings::RestApiSettings: enabled https access audit_log trace_max_bytes }
all_fields! {
    troupemq_config::settings::RestrictionSettings: max_connections max_client_id_length max_topic_length
    no_connect_idle_timeout_ms incoming_bandwidth_throttling max_qos0_memory max_incomplete_packet_memory prevented
}
const _: () = {
    fn f(a0: impl Into<String>) {
        let _ = <troupemq_config::settings::Secret>::new(a0);
    }
};
associated! { troupemq_config::settings::Secret: expose with_private_key_password }
all_fields! {
    troupemq_config::settings::SecuritySettings: allow_empty_client_id payload_format_validation utf8_validation
    allow_request_problem_information allow_anonymous authentication unstable_clients
}
all_fields! { troupemq_config::settings::ServerReference: reference at_shutdown refuse }
all_fields! { troupemq_config::settings::ShutdownSettings: delay_s clients_per_second timeout_s }
all_fields! { troupemq_config::settings::StoreSettings: path password }
all_fields! {
    troupemq_config::settings::TlsSettings: keystore private_key_path truststore crls client_authentication tls_1_2 tls_1_3
    cipher_suites prefer_server_cipher_suites handshake_timeout_ms
}
associated! { troupemq_config::settings::TlsSettings: rules read }
all_fields! { troupemq_config::settings::UnstableClients: window_s connects takeovers ban }
fields! { troupemq_config::text::NotText: line }
associated! { troupemq_config::tls::ClientMaterial: rustls_config truststore_pem certificate_pem private_key_pem }
fields! {
    troupemq_config::tls::ClientTls: keystore private_key_path truststore hostname_verification tls_1_2 tls_1_3 cipher_suites
}
associated! { troupemq_config::tls::ClientTls: rules read load }
all_variants! { troupemq_config::tls::Fault: Expired, NotYet, Untrusted, Revoked, Use, Other(_) }
associated! { troupemq_config::tls::Fault: of of_alert remedy }
associated! { troupemq_config::tls::Files: read fingerprint parse }
associated! { troupemq_config::tls::Material: own_fault own_names own_end_s }
all_fields! { troupemq_config::tls::NodeConfig: server client }
all_variants! {
    troupemq_config::tls::Part: Keystore, KeystorePassword, PrivateKey, Truststore, TruststorePassword, Crl(_), CipherSuites
}
associated! { troupemq_config::tls::Resumption: new none }
all_fields! { troupemq_config::tls::TlsError: part message }
