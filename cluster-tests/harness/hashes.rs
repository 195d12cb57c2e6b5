//! The broker's hashes, with which a test chooses names for a given shard or member.
//!
//! They are released formats and never change, so the tests compute them without the broker's code.

use super::config::SEVERAL_SHARDS;

/// The shard of a key among [`SEVERAL_SHARDS`].
pub(crate) fn shard_of(key: &str) -> u16 {
    shard_among(key, SEVERAL_SHARDS)
}

/// The shard of a client id, a retained topic or a shared subscription.
pub(crate) fn shard_among(key: &str, shards: u16) -> u16 {
    let hash = fnv_1a(key);
    ((hash ^ (hash >> 32)) % u64::from(shards)) as u16
}

/// In a hashed shared subscription, the member with the highest score gets the messages of a key.
pub(crate) fn member_score(key: &str, client_id: &str) -> u64 {
    split_mix(split_mix(fnv_1a(key)).wrapping_add(split_mix(fnv_1a(client_id))))
}

fn fnv_1a(text: &str) -> u64 {
    text.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

fn split_mix(value: u64) -> u64 {
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}
