//! Public items of commit 5cd2421 that need the features `sim` and `fuzzing`.

items! { troupemq: fuzzing sim }
items! { troupemq::cluster: fuzz simulated transport_socket }
items! { troupemq::cluster::fuzz: peer_frame }
items! { troupemq::cluster::simulated: Net Turn is_on swap }
items! { troupemq::cluster::transport_socket: Listener Reading Shared Stream Writing }
items! {
    troupemq::fuzzing: Draw config decode_v3_1 decode_v3_1_1 decode_v5 peer_frame proxy replica session stored_record
    topic_match websocket
}
items! { troupemq::listener::websocket: fuzz }
items! { troupemq::listener::websocket::fuzz: websocket }
items! { troupemq::plant: plant }
items! { troupemq::replica: fuzz }
items! { troupemq::replica::fuzz: replica }
items! { troupemq::sim: Coverage Options Outcome Report run }
items! { troupemq::storage: fuzz }
items! { troupemq::storage::fuzz: stored_record }
items! { troupemq::storage::store: SimulatedDisk }

trait_items! { troupemq::cluster::simulated::Net: listen connect }
fields! { troupemq::cluster::simulated::Turn: origin wall_ms_at_origin rng net }
associated! { troupemq::cluster::simulated::Turn: new }
variants! { troupemq::cluster::transport_socket::Listener: Tcp(_), Simulated(_) }
associated! { troupemq::cluster::transport_socket::Listener: bind accept }
variants! { troupemq::cluster::transport_socket::Reading: Tcp(_), Tls(_), Simulated(_) }
variants! { troupemq::cluster::transport_socket::Stream: Tcp(_), Tls(_), Simulated(_, _) }
associated! { troupemq::cluster::transport_socket::Stream: connect tcp is_encrypted peer_names set_nodelay into_split }
variants! { troupemq::cluster::transport_socket::Writing: Tcp(_), Tls(_), Simulated(_, _) }
associated! { troupemq::cluster::transport_socket::Writing: discard_unsent }
const _: () = {
    fn f<'a, T: Copy>(a0: &mut troupemq::fuzzing::Draw<'a>, a1: &[T]) {
        let _ = <troupemq::fuzzing::Draw<'a>>::pick::<T>(a0, a1);
    }
};
const _: () = {
    fn f<'a, T>(
        a0: &mut troupemq::fuzzing::Draw<'a>,
        a1: impl FnOnce(&mut troupemq::fuzzing::Draw<'a>) -> T,
    ) {
        let _ = <troupemq::fuzzing::Draw<'a>>::maybe::<T>(a0, a1);
    }
};
associated! { troupemq::fuzzing::Draw: new is_done byte flag below u16 u32 u64 bytes text rest }
associated! { troupemq::sim::Coverage: add hit count merge }
fields! { troupemq::sim::Options: nodes chaos_ms plant aloud }
fields! { troupemq::sim::Outcome: seed failure hash simulated_ms coverage trace }
fields! { ['a] troupemq::sim::Report<'a>: outcome options lines }
associated! { troupemq::storage::Storage: simulated }
trait_items! { troupemq::storage::store::SimulatedDisk: identity write_identity log state }
