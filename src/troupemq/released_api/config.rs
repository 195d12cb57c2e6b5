//! Public items of `troupemq::config` at commit 5cd2421.

items! { troupemq: config }
items! {
    troupemq::config: AddedChapter ConfigErrors Diagnostic Level Loaded REFERENCE_COMMAND Settings embedded_default jwt load
    must_agree process_env rbac reference render settings tls
}
items! {
    troupemq::config::jwt: Algorithm Finding JwtSettings Key KeySources Loaded Material Part TokenFrom VerifyClaim
    WithoutPermissions load
}
items! {
    troupemq::config::rbac: Activity Credentials FOLDER FileRbacSettings Hash Loaded Password PasswordType Permission Piece
    Retain Role ScramVerifier Share Substitutes Template User claim credentials load
}
items! { troupemq::config::rbac::claim: ClaimError PERMISSIONS_MAX permissions }
items! { troupemq::config::rbac::credentials: Activity Credentials Hash Password Permission Retain Role ScramVerifier Share User }
items! {
    troupemq::config::settings: AddonSettings AuthenticationSettings BanSettings CertificateName ClientAuthentication
    ClusterSettings ConnectOverload DnsSettings EventLogSettings HttpListenerKind HttpListenerSettings KeepAlivePolicy
    KeepAliveSettings LifecycleSettings ListenerKind ListenerSettings MqttSettings NodeTlsSettings Paths PersistenceMode
    PreventedRule PreventedSettings RefuseConnections RestrictionSettings SHARDS Secret SecuritySettings ServerReference
    Settings ShutdownSettings StoreSettings TlsSettings UnstableClients
}
items! { troupemq::config::tls: Fault Files Material NodeConfig Part Resumption TlsError names node_config server_config suites }
items! { troupemq::config::tls::names: is_for listed of text }
items! { troupemq::config::tls::suites: find name names }

fields! { troupemq::config::AddedChapter: title text }
fields! { troupemq::config::ConfigErrors: errors warnings }
fields! { troupemq::config::Diagnostic: level file line path message }
variants! { troupemq::config::Level: Error, Warning, Info }
fields! { troupemq::config::Loaded: settings warnings }
fields! {
    troupemq::config::Settings: listeners mqtt security restrictions persistence cluster shutdown event_log addons
    declared_shared_subscriptions http
}
variants! { troupemq::config::jwt::Algorithm: Hs256, Hs384, Hs512, Rs256, Rs384, Rs512, Ps256, Ps384, Ps512, Es256, Es384, EdDsa }
associated! { troupemq::config::jwt::Algorithm: ALL name named }
fields! { troupemq::config::jwt::Finding: part message }
fields! {
    troupemq::config::jwt::JwtSettings: token_from method sources reload_interval_s algorithms leeway_s expiry_required
    issuers audiences user_name_claim verify permissions_claim roles_claim without_permissions
}
fields! { troupemq::config::jwt::Key: id material algorithm }
associated! { troupemq::config::jwt::Key: serves }
fields! { troupemq::config::jwt::KeySources: secret secret_file secret_base64 public_keys jwks }
associated! { troupemq::config::jwt::KeySources: is_empty files }
fields! { troupemq::config::jwt::Loaded: keys warnings }
variants! { troupemq::config::jwt::Material: Secret(_), Rsa { n: _, e: _ }, P256(_), P384(_), Ed25519(_) }
associated! { troupemq::config::jwt::Material: algorithms }
variants! { troupemq::config::jwt::Part: Secret, SecretFile, PublicKeyFile(_), JwksFile }
variants! { troupemq::config::jwt::TokenFrom: Password, UserName }
fields! { troupemq::config::jwt::VerifyClaim: claim value }
variants! { troupemq::config::jwt::WithoutPermissions: Nothing, All, FileRbac }
variants! { troupemq::config::rbac::Activity: All, Publish, Subscribe }
fields! { troupemq::config::rbac::Credentials: users roles }
fields! {
    troupemq::config::rbac::FileRbacSettings: folder credentials reload_interval_s password_type listener_names
    next_instead_of_fail passwords_optional
}
fields! { troupemq::config::rbac::Hash: salt iterations hash }
fields! { troupemq::config::rbac::Loaded: credentials raw warnings }
variants! { troupemq::config::rbac::Password: Plain(_), Hashed(_), Never }
variants! { troupemq::config::rbac::PasswordType: Hashed, Plain }
fields! { troupemq::config::rbac::Permission: topic activity qos retain share group }
associated! { troupemq::config::rbac::Permission: covers_qos }
variants! { troupemq::config::rbac::Piece: Text(_), ClientId, UserName }
variants! { troupemq::config::rbac::Retain: All, Retained, NotRetained }
fields! { troupemq::config::rbac::Role: id permissions }
fields! { troupemq::config::rbac::ScramVerifier: iterations salt stored_key server_key }
variants! { troupemq::config::rbac::Share: All, Shared, NotShared }
fields! { ['a] troupemq::config::rbac::Substitutes<'a>: client_id user_name }
variants! { troupemq::config::rbac::Template: Fixed(_), Pieces(_) }
associated! { troupemq::config::rbac::Template: filter text is_user_name }
fields! { troupemq::config::rbac::User: password scram_sha_256 scram_sha_512 roles }
variants! { troupemq::config::rbac::claim::ClaimError: Shape, TooMany, Field, Topic, Word }
associated! { troupemq::config::rbac::claim::ClaimError: reason }
fields! { troupemq::config::settings::AddonSettings: expired dropped dead lifecycle }
fields! { troupemq::config::settings::AuthenticationSettings: file_rbac client_certificate jwt }
associated! { troupemq::config::settings::AuthenticationSettings: is_off may_pass }
fields! { troupemq::config::settings::BanSettings: duration_s addresses }
variants! { troupemq::config::settings::CertificateName: CommonName, SubjectAlternativeName }
variants! { troupemq::config::settings::ClientAuthentication: None, Optional, Required }
fields! {
    troupemq::config::settings::ClusterSettings: enabled node_name bind_address bind_port external_address external_port
    static_nodes dns expected_nodes secret tls shards heartbeat_ms election_timeout_min_ms election_timeout_max_ms
    close_without_majority_ms
}
associated! { troupemq::config::settings::ClusterSettings: founders advertised }
fields! { troupemq::config::settings::ConnectOverload: rate burst }
fields! { troupemq::config::settings::DnsSettings: address resolution_timeout_s reload_interval_s }
fields! { troupemq::config::settings::EventLogSettings: enabled folder file_bytes_max files_max }
variants! { troupemq::config::settings::HttpListenerKind: Http, RestApi, HealthApi, ControlCenter, Metrics }
fields! { troupemq::config::settings::HttpListenerSettings: kind name bind_address port metric_path }
fields! { troupemq::config::settings::KeepAliveSettings: policy multiplier_milli }
fields! {
    troupemq::config::settings::LifecycleSettings: enabled identifier_username connected client server session_taken_over
    unspecified
}
variants! { troupemq::config::settings::ListenerKind: Tcp, WebSocket { path: _, subprotocols: _ } }
fields! { troupemq::config::settings::ListenerSettings: kind name bind_address port tls proxy_protocol connect_overload }
fields! {
    troupemq::config::settings::MqttSettings: session_expiry_max_s message_expiry_max_s max_packet_size_bytes
    server_receive_maximum keep_alive topic_alias_enabled topic_alias_max_per_client topic_alias_to_clients_enabled
    topic_alias_to_clients_max response_information server_reference subscription_identifiers wildcard_subscriptions
    shared_subscriptions max_qos retained_messages retained_messages_max retained_bytes_max max_queue_size discard_oldest
}
fields! { troupemq::config::settings::NodeTlsSettings: files hostname_verification optional domains }
associated! { troupemq::config::settings::NodeTlsSettings: names_of }
fields! { troupemq::config::settings::Paths: data }
variants! { troupemq::config::settings::PersistenceMode: File, InMemory }
fields! { troupemq::config::settings::PreventedRule: topic_filter client_id }
fields! { troupemq::config::settings::PreventedSettings: inbound outbound }
fields! {
    troupemq::config::settings::RestrictionSettings: max_connections max_client_id_length max_topic_length
    no_connect_idle_timeout_ms incoming_bandwidth_throttling max_qos0_memory max_incomplete_packet_memory prevented
}
const _: () = {
    fn f(a0: impl Into<String>) {
        let _ = <troupemq::config::settings::Secret>::new(a0);
    }
};
associated! { troupemq::config::settings::Secret: expose }
fields! {
    troupemq::config::settings::SecuritySettings: allow_empty_client_id payload_format_validation utf8_validation
    allow_request_problem_information allow_anonymous authentication unstable_clients
}
fields! { troupemq::config::settings::ServerReference: reference at_shutdown refuse }
fields! { troupemq::config::settings::ShutdownSettings: delay_s clients_per_second timeout_s }
fields! { troupemq::config::settings::StoreSettings: path password }
fields! {
    troupemq::config::settings::TlsSettings: keystore private_key_path truststore crls client_authentication tls_1_2 tls_1_3
    cipher_suites prefer_server_cipher_suites handshake_timeout_ms
}
fields! { troupemq::config::settings::UnstableClients: window_s connects takeovers ban }
variants! { troupemq::config::tls::Fault: Expired, NotYet, Untrusted, Revoked, Use, Other(_) }
associated! { troupemq::config::tls::Fault: of of_alert remedy }
associated! { troupemq::config::tls::Files: read fingerprint parse }
associated! { troupemq::config::tls::Material: own_fault own_names own_end_s }
fields! { troupemq::config::tls::NodeConfig: server client }
variants! {
    troupemq::config::tls::Part: Keystore, KeystorePassword, PrivateKey, Truststore, TruststorePassword, Crl(_), CipherSuites
}
associated! { troupemq::config::tls::Resumption: new none }
fields! { troupemq::config::tls::TlsError: part message }
