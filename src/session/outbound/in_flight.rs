//! The messages in flight to a client, by Packet Identifier.
//!
//! Identifiers are usually assigned and acknowledged in ascending order, so a sorted ring buffer
//! only pushes at the back and pops at the front. Any other order shifts entries, at most one send
//! window of them.

use std::collections::VecDeque;

use crate::lazy_box::LazyBox;
use crate::mqtt::packet::PacketId;

/// Capacity that an empty map may keep allocated.
const IDLE_CAPACITY: usize = 16;

#[derive(Debug)]
pub(super) struct InFlightMap<T>(LazyBox<VecDeque<(PacketId, T)>>);

impl<T> InFlightMap<T> {
    pub(super) fn new() -> Self {
        Self(LazyBox::default())
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn contains(&self, id: PacketId) -> bool {
        self.search(id).is_ok()
    }

    pub(super) fn get(&self, id: PacketId) -> Option<&T> {
        self.0
            .get()?
            .get(self.search(id).ok()?)
            .map(|(_, value)| value)
    }

    pub(super) fn get_mut(&mut self, id: PacketId) -> Option<&mut T> {
        let at = self.search(id).ok()?;
        self.0.existing()?.get_mut(at).map(|(_, value)| value)
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map(|(_, value)| value)
    }

    /// Does nothing if the identifier is in use.
    pub(super) fn insert(&mut self, id: PacketId, value: T) {
        match self.search(id) {
            Err(at) if at == self.len() => self.0.push_back((id, value)),
            Err(at) => self.0.get_mut().insert(at, (id, value)),
            Ok(_) => {}
        }
    }

    pub(super) fn remove(&mut self, id: PacketId) -> Option<T> {
        let at = self.search(id).ok()?;
        let ring = self.0.existing()?;
        let (_, value) = if at == 0 {
            ring.pop_front()
        } else {
            ring.remove(at)
        }?;
        if ring.is_empty() && ring.capacity() > IDLE_CAPACITY {
            self.0.clear();
        }
        Some(value)
    }

    /// Where the identifier is, or would be.
    fn search(&self, id: PacketId) -> Result<usize, usize> {
        let Some(ring) = self.0.get() else {
            return Err(0);
        };
        match (ring.front(), ring.back()) {
            (Some((first, _)), _) if *first == id => Ok(0),
            (_, Some((last, _))) if *last < id => Err(ring.len()),
            _ => ring.binary_search_by_key(&id, |(id, _)| *id),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn in_flight_map_matches_a_btree_map_for_any_order_of_identifiers(steps in prop::collection::vec((1..40_u16, any::<bool>()), 0..200)) {
            let mut map = InFlightMap::new();
            let mut model = BTreeMap::new();
            for (value, (id, comes)) in steps.into_iter().enumerate() {
                let id = PacketId::new(id).unwrap();
                if comes {
                    map.insert(id, value);
                    model.entry(id).or_insert(value);
                } else {
                    prop_assert_eq!(map.remove(id), model.remove(&id));
                }
                prop_assert_eq!((map.len(), map.get(id)), (model.len(), model.get(&id)));
            }
        }
    }
}
