//! Public items of `troupemq::storage` at commit 5cd2421.

items! { troupemq: storage }
items! {
    troupemq::storage: Identity LogStore Mode ShardCount StateStore Storage StorageError StorageStats check error identity log
    recover state stats store
}
items! { troupemq::storage::check: GroupReport Report run }
items! { troupemq::storage::error: StorageError }
items! { troupemq::storage::identity: Identity }
items! { troupemq::storage::log: Flushed LogStore SOON }
items! { troupemq::storage::recover: Recovery Who plan run }
items! { troupemq::storage::state: Changes Incoming Reads StateStore }
items! { troupemq::storage::stats: StorageStats }
items! { troupemq::storage::store: Mode ShardCount Storage }

fields! { troupemq::storage::Identity: node_name cluster_id shards incarnation promised_to }
trait_items! { troupemq::storage::LogStore: append append_soon flush truncate_from purge_through read last purged save_vote vote }
variants! { troupemq::storage::Mode: File, InMemory }
variants! { troupemq::storage::ShardCount: Exactly(_), StoredOr(_) }
trait_items! { troupemq::storage::StateStore: write applied load receive flush compact }
const _: () = {
    fn f(
        a0: &std::path::Path,
        a1: troupemq::storage::Mode,
        a2: &str,
        a3: impl Into<troupemq::storage::ShardCount>,
        a4: u64,
    ) {
        let _ = <troupemq::storage::Storage>::open(a0, a1, a2, a3, a4);
    }
};
associated! {
    troupemq::storage::Storage: identity set_cluster_id is_voteless votes_in set_voteless set_voting others set_others
    set_left is_on_disk set_promise renew_incarnation log state compact_logs rest log_table_bytes flush_seconds disk_bytes
    stop stats close
}
variants! {
    troupemq::storage::StorageError: Io { path: _, source: _ }, NewerFormat { path: _, found: _, known: _ }, WrongOwner {
    path: _, found: _, expected: _ }, Left { path: _, node: _, cluster: _ }, NotANode { path: _ }, Locked { path: _, lock: _,
    pid: _ }, Damaged { file: _, offset: _, what: _ }, Poisoned(_), Engine(_)
}
fields! { troupemq::storage::StorageStats: flushes flush_seconds_total last_flush_us log_bytes_appended poisoned }
fields! { troupemq::storage::check::GroupReport: entries records }
fields! { troupemq::storage::check::Report: identity others closed groups damage }
fields! { troupemq::storage::recover::Recovery: aside moved identity identity_fault others }
associated! { troupemq::storage::recover::Recovery: is_alone }
variants! { troupemq::storage::recover::Who: Stays, IsNew }
trait_items! { troupemq::storage::state::Incoming: write reads load flush make_current }
trait_items! { troupemq::storage::state::Reads: get range }
