//! Node ids, which are hashes of the node names, and Raft group indexes.

use crate::replica::NodeId;

/// FNV-1a 64 of the name; part of the data format.
pub fn node_id(name: &str) -> NodeId {
    name.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

/// The index of the `meta` group. Shard `k` is group `1 + k`.
pub(crate) const META_GROUP: u16 = 0;

/// `meta`, or the shard's number.
pub(crate) fn group_name(index: u16) -> String {
    index
        .checked_sub(1)
        .map_or_else(|| "meta".to_owned(), |shard| shard.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_do_not_change() {
        assert_eq!(node_id(""), 0xcbf2_9ce4_8422_2325);
        assert_eq!(node_id("a"), 0xaf63_dc4c_8601_ec8c);
    }
}
