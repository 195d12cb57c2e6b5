//! Fuzzes the decoders of stored data: files, record envelopes, engine journals and state records.

#![allow(clippy::expect_used, reason = "fuzz targets are test code")]

use bytes::Bytes;

use crate::engine::journal_check::{Proof, proof_within};
use crate::engine::record::{seal, unseal};
use troupemq_core::draw::Draw;
use troupemq_core::replica::{ShardId, State};

const KEY: &[u8] = b"key";

pub fn stored_record(data: &[u8]) {
    let mut draw = Draw::new(data);
    match draw.below(4) {
        0 => envelopes(&mut draw),
        1 => {
            // As in production, the input is taken to start with a broken batch.
            for proof in [Proof::Numbered(KEY), Proof::Key(KEY)] {
                let rest = draw.clone().rest();
                assert!(proof_within(rest, proof).is_none_or(|at| (1..rest.len()).contains(&at)));
            }
        }
        _ => records(&mut draw),
    }
}

/// The first byte selects the format, and the second is a parameter for it.
pub fn stored_file(data: &[u8]) {
    let [format, parameter, content @ ..] = data else {
        return;
    };
    match format % 5 {
        0 => crate::wal::fuzz_frame(content),
        1 => crate::wal::fuzz_summary(content),
        2 => crate::file_state::fuzz_run(*parameter, content),
        3 => crate::engine::manifest::fuzz_manifest(content),
        _ => crate::engine::bit_flips::fuzz_bit_flips(usize::from(*parameter), content),
    }
}

fn envelopes(draw: &mut Draw<'_>) {
    let key = draw.bytes();
    let at = draw.u16();
    let bit = draw.byte();
    let value = draw.rest();
    let mut stored = seal(key, value);
    assert_eq!(unseal(key, &stored), Ok(value));
    let at = usize::from(at) % stored.len();
    stored[at] ^= 1 << (bit & 7);
    assert!(unseal(key, &stored).is_err());
    // Arbitrary bytes are a valid envelope with a chance of one in four billion.
    let _ = unseal(key, value);
}

/// A state loaded from arbitrary records must survive a round trip through its own records.
fn records(draw: &mut Draw<'_>) {
    let mut state = State::new(ShardId(0));
    while !draw.is_done() {
        let key = draw.bytes();
        let value = draw.bytes();
        let _ = state.load(key, value);
    }
    state.finish_load();
    let _ = (
        state.next_expiry_ms(),
        state.queued_count(),
        state.take_changes(),
    );
    let kept: Vec<_> = state
        .records()
        .map(|(key, value)| (key, Bytes::from(value)))
        .collect();
    let mut again = State::new(ShardId(0));
    for (key, value) in &kept {
        again.load(key, value).expect("what the state wrote");
    }
    again.finish_load();
    assert_eq!(again.digest(), state.digest());
    assert_eq!(again.next_expiry_ms(), state.next_expiry_ms());
    assert_eq!(again.queued_count(), state.queued_count());
}
