use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::Flows;
use super::link::{ACK, RST, SYN};
use crate::diagnosis::Limits;
use crate::fuzz::{CONNECT, reassembly, segment};

#[test]
fn random_segments_cause_no_panic_and_their_order_does_not_matter() {
    let mut random = StdRng::seed_from_u64(1);
    let words: [&[u8]; 6] = [CONNECT, b"\xC0\0", b"\x30\x05\0\x01tab", b"\x82\x02", b"\x10\0\0\x02\0", b"\x12"];
    for _ in 0..2000 {
        let word = |_| words.get(random.random_range(0..9)).map_or_else(|| vec![random.random()], |word| word.to_vec());
        reassembly(&(0..30).flat_map(word).collect::<Vec<u8>>());
    }
}

#[test]
fn closed_connections_leave_the_table() {
    let (mut flows, mut reports) = (Flows::new(Vec::new(), Limits { timeline_len: 8 }), Vec::new());
    for port in 2000..5000 {
        for mut segment in [segment(true, SYN, 0, &[]), segment(true, ACK, 1, CONNECT), segment(true, RST, 17, &[])] {
            segment.source.set_port(port);
            flows.push(&segment, 0, 1, &mut reports);
        }
        assert!(flows.len() <= 257);
    }
    flows.finish(&mut reports);
    assert_eq!(reports.len(), 3000);
}
