//! Public items of the crate `troupemq-cluster` at commit f9ac5ac6.

items! {
    troupemq_cluster: BackupView ChannelWatch ChannelWatchers Cluster ClusterError ClusterSettings ClusterStatus Dns GroupStatus
    Hooks LeaveError Loss MemberStatus PeerMessage Protocol PublishSequence QueueReading Quorum RemoveError StreamPosition
    SubmitError blocking clock handle hooks node_id peer_message random settings
}
items! { troupemq_cluster::blocking: blocking spawn_detached }
items! { troupemq_cluster::clock: monotonic_ms wall_ms }
items! {
    troupemq_cluster::handle: ANNOUNCE_SHUTDOWN Cluster ClusterError ClusterStatus GroupStatus HAND_OVER Loss MemberStatus
    Quorum SubmitError
}
items! { troupemq_cluster::hooks: Hooks }
items! { troupemq_cluster::peer_message: PeerMessage QueueReading StreamPosition }
items! { troupemq_cluster::random: hasher random }
items! { troupemq_cluster::settings: ClusterSettings Dns SILENCE_MS_MIN }

all_fields! { troupemq_cluster::BackupView: cut shards message_bytes }
associated! { troupemq_cluster::ChannelWatch: changed }
associated! { troupemq_cluster::ChannelWatchers: watch transfers }
const _: () = {
    fn f<R>(
        a0: &troupemq_cluster::Cluster,
        a1: troupemq_core::replica::ShardId,
        a2: impl FnOnce(&troupemq_core::replica::State) -> R,
    ) {
        let _ = <troupemq_cluster::Cluster>::read::<R>(a0, a1, a2);
    }
};
const _: () = {
    fn f(a0: &troupemq_cluster::Cluster, a1: troupemq_core::replica::NodeId, a2: impl Fn(String)) {
        let _ = <troupemq_cluster::Cluster>::remove_member(a0, a1, a2);
    }
};
const _: () = {
    fn f(a0: &troupemq_cluster::Cluster, a1: impl Fn(String)) {
        let _ = <troupemq_cluster::Cluster>::leave(a0, a1);
    }
};
const _: () = {
    fn f(a0: &troupemq_cluster::Cluster, a1: Option<&str>, a2: Option<&str>, a3: impl Fn(String)) {
        let _ = <troupemq_cluster::Cluster>::transfer_leadership(a0, a1, a2, a3);
    }
};
associated! {
    troupemq_cluster::Cluster: start node incarnation cluster_version raise_version_early shards submit submit_volatile
    submit_in_sequence submit_everywhere submit_everywhere_in_sequence withdraw_connect is_stale has_caught_up unconsumed_events
    excluded_total submit_nowait backup_view local_shards leads leader send peer_protocol link_epoch has_ended stop_storage
    reaches_majority is_connected_to peers is_ready has_been_ready accepts_clients failure cluster_mismatch status quorum links
    failover_seconds backlog members pending check_leave members_left accept_loss reachability warnings begin_stop hand_over
    announce_shutdown close shutdown set_draining is_draining is_draining_or_stopping led_groups rebalance clients_by_node
    minority
}
all_variants! { troupemq_cluster::ClusterError: Stopped, Bind { address: _, source: _ }, Tls(_), Storage(_), Raft(_) }
all_fields! {
    troupemq_cluster::ClusterSettings: enabled node_name bind advertised seeds dns expected_nodes secret tls shards heartbeat_ms
    election_min_ms election_max_ms close_without_majority_ms protocol must_agree
}
associated! { troupemq_cluster::ClusterSettings: silence_ms majority_lost_ms }
all_fields! { troupemq_cluster::ClusterStatus: node node_name incarnation cluster_id members groups ready waiting_for }
all_fields! { troupemq_cluster::Dns: name port timeout interval }
all_fields! {
    troupemq_cluster::GroupStatus: name leader term last_log_index applied_index snapshot_index voters learners lag changing
    leader_changes
}
trait_items! {
    troupemq_cluster::Hooks: shard_loaded applied leadership peer_message pressed reports_expiry stored_limits rebalance
    incarnation_lost
}
all_variants! {
    troupemq_cluster::LeaveError: NoCluster, Alone, Leaderless { group: _, reach: _ }, Majority { group: _, voters: _, alive: _
    }, OnlyVoter { group: _ }, Release, Unfinished(_), Mark(_)
}
all_fields! { troupemq_cluster::Loss: accepted led waiting hopeless }
all_fields! { troupemq_cluster::MemberStatus: id name address incarnation alive connected draining version }
all_variants! {
    troupemq_cluster::PeerMessage: Commands { shard: _, batch: _ }, Publish { message: _ }, DeliverShared { message: _,
    group: _, client: _, qos: _, retain: _, subscription_ids: _ }, Dispatch { group: _, seq: _, message: _, qos: _, retain: _,
    subscription_ids: _, dup: _, client: _, connection: _ }, DispatchStored { group: _, seq: _, qos: _, retain: _,
    subscription_ids: _, dup: _, client: _, connection: _ }, DispatchDone { group: _, entries: _ }, Settle { ticket: _,
    shard: _, client: _, connection: _ }, Settled { ticket: _ }, DispatchRefused { group: _, seq: _, connection: _ }, Load {
    level: _ }, DiskAllowance { stored_bytes: _, transient_bytes: _ }, Numbered { position: _, incarnation: _, message: _ },
    Received { stream: _, through: _, others: _ }, ReadQueue { ticket: _, connection: _ }, QueueRead { ticket: _, reading: _ },
    Call { service: _, ticket: _, body: _ }, Response { ticket: _, is_error: _, body: _ }
}
associated! { troupemq_cluster::PeerMessage: NUMBERED_SINCE CALLS_SINCE take_payload set_payload since publisher }
all_fields! { troupemq_cluster::Protocol: max raise_after_ms }
associated! { troupemq_cluster::PublishSequence: mark_broken is_broken register }
all_fields! { troupemq_cluster::QueueReading: fill messages position }
fields! { troupemq_cluster::Quorum: voters reachable margin unreachable }
const _: () = {
    fn f(a0: impl IntoIterator<Item = Vec<String>>, a1: impl Fn(&str) -> bool) {
        let _ = <troupemq_cluster::Quorum>::weakest(a0, a1);
    }
};
all_variants! { troupemq_cluster::RemoveError: NotAMember, Alive, Timeout(_) }
all_fields! { troupemq_cluster::StreamPosition: stream number after first }
all_variants! { troupemq_cluster::SubmitError: Unavailable, Overloaded, Unknown }
