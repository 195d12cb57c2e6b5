//! Public items of `troupemq::cluster` at commit 5cd2421.

items! { troupemq: cluster }
items! {
    troupemq::cluster: Cluster ClusterError ClusterSettings ClusterStatus Dns GroupStatus Hooks Lane LeaveError Loss
    MemberStatus PeerMessage Protocol RemoveError SubmitError blocking chance clock handle hooks node_id peer_message settings
}
items! { troupemq::cluster::blocking: beside blocking }
items! { troupemq::cluster::chance: hasher random }
items! { troupemq::cluster::clock: monotonic_ms wall_ms }
items! {
    troupemq::cluster::handle: Cluster ClusterError ClusterStatus GOODBYE GroupStatus HAND_OVER Loss MemberStatus SubmitError
}
items! { troupemq::cluster::hooks: Hooks }
items! { troupemq::cluster::peer_message: PeerMessage }
items! { troupemq::cluster::settings: ClusterSettings Dns SILENCE_MS_MIN }

const _: () = {
    fn f<R>(
        a0: &troupemq::cluster::Cluster,
        a1: troupemq::replica::ShardId,
        a2: impl FnOnce(&troupemq::replica::State) -> R,
    ) {
        let _ = <troupemq::cluster::Cluster>::read::<R>(a0, a1, a2);
    }
};
const _: () = {
    fn f(a0: &troupemq::cluster::Cluster, a1: troupemq::replica::NodeId, a2: impl Fn(String)) {
        let _ = <troupemq::cluster::Cluster>::remove_member(a0, a1, a2);
    }
};
const _: () = {
    fn f(a0: &troupemq::cluster::Cluster, a1: impl Fn(String)) {
        let _ = <troupemq::cluster::Cluster>::leave(a0, a1);
    }
};
const _: () = {
    fn f(a0: &troupemq::cluster::Cluster, a1: Option<&str>, a2: Option<&str>, a3: impl Fn(String)) {
        let _ = <troupemq::cluster::Cluster>::transfer_leadership(a0, a1, a2, a3);
    }
};
associated! {
    troupemq::cluster::Cluster: start node incarnation level shards submit submit_volatile submit_in_lane submit_everywhere
    submit_everywhere_in_lane withdraw_connect is_stale has_caught_up untaken_events left_out_total submit_nowait leads leader
    send stop_storage hears_majority hears peers is_ready accepts_clients failure misplaced status links failover_seconds
    backlog members pending check_leave members_left accept_loss in_reach warnings begin_stop hand_over say_goodbye close
    shutdown set_draining is_draining leaves_work led rebalance clients_by_node minority
}
variants! { troupemq::cluster::ClusterError: Stopped, Bind { address: _, source: _ }, Tls(_), Storage(_), Raft(_) }
fields! {
    troupemq::cluster::ClusterSettings: enabled node_name bind advertised seeds dns expected_nodes secret tls shards
    heartbeat_ms election_min_ms election_max_ms close_without_majority_ms protocol must_agree
}
associated! { troupemq::cluster::ClusterSettings: silence_ms majority_lost_ms }
fields! { troupemq::cluster::ClusterStatus: node node_name incarnation cluster_id members groups ready waiting_for }
fields! { troupemq::cluster::Dns: name port timeout interval }
fields! {
    troupemq::cluster::GroupStatus: name leader term last_log_index applied_index snapshot_index voters learners lag changing
    leader_changes
}
trait_items! { troupemq::cluster::Hooks: shard_loaded applied leadership peer_message pressed rebalance incarnation_lost }
associated! { troupemq::cluster::Lane: break_off is_broken register }
variants! {
    troupemq::cluster::LeaveError: NoCluster, Alone, Leaderless { group: _, reach: _ }, Majority { group: _, voters: _, alive:
    _ }, OnlyVoter { group: _ }, Release, Unfinished(_), Mark(_)
}
fields! { troupemq::cluster::Loss: accepted led waiting hopeless }
fields! { troupemq::cluster::MemberStatus: id name address incarnation alive connected draining version }
variants! {
    troupemq::cluster::PeerMessage: Commands { shard: _, batch: _ }, Publish { message: _ }, DeliverShared { message: _,
    group: _, client: _, qos: _, retain: _, subscription_ids: _ }, Dispatch { group: _, seq: _, message: _, qos: _, retain: _,
    subscription_ids: _, dup: _, client: _, connection: _ }, DispatchStored { group: _, seq: _, qos: _, retain: _,
    subscription_ids: _, dup: _, client: _, connection: _ }, DispatchDone { group: _, entries: _ }, Settle { ticket: _, shard:
    _, client: _, connection: _ }, Settled { ticket: _ }, DispatchRefused { group: _, seq: _, connection: _ }, Load { level: _
    }
}
associated! { troupemq::cluster::PeerMessage: cut fill since publisher }
fields! { troupemq::cluster::Protocol: max raise_after_ms }
variants! { troupemq::cluster::RemoveError: NotAMember, Alive, Timeout(_) }
variants! { troupemq::cluster::SubmitError: Unavailable, Overloaded, Unknown }
