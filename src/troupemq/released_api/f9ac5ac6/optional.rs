//! Public items of commit f9ac5ac6 that need the features `sim` and `fuzzing`.

items! { troupemq_core: draw }
items! { troupemq_core::draw: Draw }
items! { troupemq_core::fault_injection: inject inject_channel_fault }
items! { troupemq_core::replica: fuzz }
items! { troupemq_core::replica::fuzz: replica }
const _: () = {
    fn f<'a, T: Copy>(a0: &mut troupemq_core::draw::Draw<'a>, a1: &[T]) {
        let _ = <troupemq_core::draw::Draw<'a>>::pick::<T>(a0, a1);
    }
};
const _: () = {
    fn f<'a, T>(
        a0: &mut troupemq_core::draw::Draw<'a>,
        a1: impl FnOnce(&mut troupemq_core::draw::Draw<'a>) -> T,
    ) {
        let _ = <troupemq_core::draw::Draw<'a>>::maybe::<T>(a0, a1);
    }
};
associated! { ['a] troupemq_core::draw::Draw<'a>: new is_done byte flag below u16 u32 u64 bytes text rest }
items! { troupemq_storage: fuzz }
items! { troupemq_storage::fuzz: stored_record }
items! { troupemq_storage::store: SimulatedDisk }
associated! { troupemq_storage::Storage: simulated }
trait_items! { troupemq_storage::store::SimulatedDisk: identity write_identity log state volume }
items! { troupemq_cluster: fuzz simulated transport_socket }
items! { troupemq_cluster::fuzz: peer_frame }
items! { troupemq_cluster::simulated: Net Turn is_on swap }
items! { troupemq_cluster::transport_socket: Listener Reading Shared Stream Writing }
trait_items! { troupemq_cluster::simulated::Net: listen connect }
all_fields! { troupemq_cluster::simulated::Turn: origin wall_ms_at_origin rng net }
associated! { troupemq_cluster::simulated::Turn: new }
all_variants! { troupemq_cluster::transport_socket::Listener: Tcp(_), Simulated(_) }
associated! { troupemq_cluster::transport_socket::Listener: bind accept }
all_variants! { troupemq_cluster::transport_socket::Reading: Tcp(_), Tls(_), Simulated(_) }
all_variants! { troupemq_cluster::transport_socket::Stream: Tcp(_), Tls(_), Simulated(_, _) }
associated! { troupemq_cluster::transport_socket::Stream: connect tcp is_encrypted peer_names set_nodelay into_split }
all_variants! { troupemq_cluster::transport_socket::Writing: Tcp(_), Tls(_), Simulated(_, _) }
associated! { troupemq_cluster::transport_socket::Writing: discard_unsent }
items! { troupemq_server::listener::websocket: fuzz }
items! { troupemq_server::listener::websocket::fuzz: websocket }
items! { troupemq_lab: fuzz }
items! { troupemq_lab::fuzz: reassembly }
items! { troupemq: fuzzing sim }
items! {
    troupemq::fuzzing: Draw config decode_v3_1 decode_v3_1_1 decode_v5 peer_frame proxy reassembly replica session stored_record
    topic_match websocket
}
items! { troupemq::sim: Coverage Options Outcome Report Scenario run run_scenario }
associated! { troupemq::sim::Coverage: add hit count merge }
all_fields! { troupemq::sim::Options: nodes chaos_ms plant aloud }
all_fields! { troupemq::sim::Outcome: seed failure hash simulated_ms coverage trace }
all_fields! { ['a] troupemq::sim::Report<'a> = troupemq::sim::Report: outcome options lines }
associated! { troupemq::sim::Report<'_>: of_scenario }
open_variants! {
    troupemq::sim::Scenario: Mixed, PowerCuts, Isolation, Transfers, Snapshots, LaggingNode, Takeovers, ShortCuts, ClockSteps,
    LargePayloads, SmallBudgets, FullDisk, Consumers, Channels, LongCuts
}
associated! { troupemq::sim::Scenario: name }
