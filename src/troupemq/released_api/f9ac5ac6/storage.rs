//! Public items of the crate `troupemq-storage` at commit f9ac5ac6.

items! {
    troupemq_storage: DiskSpace Identity LogStore Mode ShardCount StateStore Storage StorageError StorageStats Volume access
    check error identity log recover space state stats store
}
items! { troupemq_storage::access: restrict_new_files }
items! { troupemq_storage::check: GroupReport Report run }
items! { troupemq_storage::error: StorageError }
items! { troupemq_storage::identity: Identity }
items! { troupemq_storage::log: Flushed LogStore SOON }
items! { troupemq_storage::recover: IdentityPolicy Recovery plan run }
items! { troupemq_storage::space: DiskSpace Volume }
items! { troupemq_storage::state: Changes Incoming Reads StateStore }
items! { troupemq_storage::stats: StorageStats }
items! { troupemq_storage::store: Mode ShardCount Storage }

fields! { troupemq_storage::DiskSpace: volume reserve_bytes available_bytes unflushed_bytes log_bytes }
associated! { troupemq_storage::DiskSpace: low_bytes garbage_bytes_max }
all_fields! { troupemq_storage::Identity: node_name cluster_id shards incarnation promised_to }
trait_items! { troupemq_storage::LogStore: append append_soon flush truncate_from purge_through read last purged save_vote vote }
all_variants! { troupemq_storage::Mode: File, InMemory }
all_variants! { troupemq_storage::ShardCount: Exactly(_), StoredOr(_) }
trait_items! { troupemq_storage::StateStore: write applied load receive flush compact }
const _: () = {
    fn f(
        a0: &std::path::Path,
        a1: troupemq_storage::Mode,
        a2: &str,
        a3: impl Into<troupemq_storage::ShardCount>,
        a4: u64,
    ) {
        let _ = <troupemq_storage::Storage>::open(a0, a1, a2, a3, a4);
    }
};
const _: () = {
    fn f(
        a0: &std::path::Path,
        a1: troupemq_storage::Mode,
        a2: &str,
        a3: impl Into<troupemq_storage::ShardCount>,
        a4: u64,
    ) {
        let _ = <troupemq_storage::Storage>::open_clustered(a0, a1, a2, a3, a4);
    }
};
associated! {
    troupemq_storage::Storage: identity set_cluster_id is_empty_replica votes_in set_empty_replica set_voting peer_names
    set_peer_names set_left is_on_disk set_bootstrap_vote renew_incarnation log state compact_logs set_disk_reserve disk_space
    reclaim allow_log_segments failure flush_idle_memtables log_table_bytes flush_seconds disk_bytes stop stats close
}
all_variants! {
    troupemq_storage::StorageError: Io { path: _, source: _ }, NewerFormat { path: _, found: _, known: _ }, WrongOwner {
    path: _, found: _, expected: _ }, Left { path: _, node: _, cluster: _ }, NotANode { path: _ }, Locked { path: _, lock: _,
    pid: _ }, Damaged { file: _, offset: _, what: _ }, Poisoned(_), Engine(_)
}
all_fields! { troupemq_storage::StorageStats: flushes flush_seconds_total last_flush_us log_bytes_appended poisoned }
all_fields! { troupemq_storage::Volume: total_bytes free_bytes }
all_fields! { troupemq_storage::check::GroupReport: entries records }
all_fields! { troupemq_storage::check::Report: identity others closed groups damage }
all_variants! { troupemq_storage::recover::IdentityPolicy: Stays, IsNew }
all_fields! { troupemq_storage::recover::Recovery: aside moved identity identity_fault others }
associated! { troupemq_storage::recover::Recovery: is_alone }
trait_items! { troupemq_storage::state::Incoming: write reads load flush make_current }
trait_items! { troupemq_storage::state::Reads: get range }
