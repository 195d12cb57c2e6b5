//! Public items of the crate `troupemq-connectors` at commit f9ac5ac6.

items! { troupemq_connectors: bridge http_auth http_client kafka mongodb webhook }
items! { troupemq_connectors::bridge: BridgeSettings start }
items! { troupemq_connectors::http_auth: HttpAuthSettings HttpAuthenticator JwksFetcher JwksSettings }
items! { troupemq_connectors::http_client: BuildError build describe read_body }
items! { troupemq_connectors::kafka: KafkaSettings start }
items! {
    troupemq_connectors::mongodb: BufferSettings BufferStrategy DrainSettings MongoSettings NAME NOT_BUILT Target replay start
}
items! { troupemq_connectors::mongodb::replay: Report Selection Unavailable run }
items! { troupemq_connectors::webhook: WebhookSettings start }

associated! { troupemq_connectors::http_auth::HttpAuthSettings: is_enabled }
const _: () = {
    fn f(
        a0: &troupemq_connectors::http_auth::HttpAuthSettings,
        a1: Option<troupemq_session::auth::FileRbac>,
        a2: impl Fn(&troupemq_session::auth::Request) -> bool + Send + Sync + 'static,
    ) {
        let _ = <troupemq_connectors::http_auth::HttpAuthenticator>::new(a0, a1, a2);
    }
};
associated! { troupemq_connectors::http_auth::HttpAuthenticator: start }
associated! { troupemq_connectors::http_auth::JwksFetcher: new start }
all_variants! { troupemq_connectors::http_client::BuildError: Stores(_), Tls(_), Client(_) }
fields! { troupemq_connectors::mongodb::BufferSettings: strategy capacity max_bytes max_wait }
open_variants! { troupemq_connectors::mongodb::BufferStrategy: BlockingQueue, RingBuffer, DropIncoming }
fields! { troupemq_connectors::mongodb::DrainSettings: batch_size flush_interval max_retries retry_delay }
fields! { troupemq_connectors::mongodb::MongoSettings: enabled uri targets id_field dead_letter_collection buffer drain queue }
fields! { troupemq_connectors::mongodb::Target: database collection filters }
fields! { troupemq_connectors::mongodb::replay::Report: replayed already_stored remaining }
fields! { troupemq_connectors::mongodb::replay::Selection: database collection dry_run }
all_fields! { troupemq_connectors::mongodb::replay::Unavailable: 0 }
