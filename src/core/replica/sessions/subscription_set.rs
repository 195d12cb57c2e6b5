//! The subscriptions of one session, in the order of their filters.
//!
//! Most sessions have very few, and the first node of a B-tree has room for eleven. So a small set
//! is a sorted slice without spare capacity.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::BTreeSet;

use super::session::SubscriptionRecord;
use crate::mqtt::SubscriptionFilter;

/// A larger set is a tree. It becomes a slice again at half this size.
const FEW_MAX: usize = 32;

/// Subscriptions, read like a map from their filters.
#[derive(Debug, Clone)]
pub struct SubscriptionSet(Records);

#[derive(Debug, Clone)]
#[expect(
    clippy::box_collection,
    reason = "a thin pointer keeps every session small"
)]
enum Records {
    Few(Box<[SubscriptionRecord]>),
    Many(Box<BTreeSet<ByFilter>>),
}

impl SubscriptionSet {
    pub fn len(&self) -> usize {
        match &self.0 {
            Records::Few(list) => list.len(),
            Records::Many(tree) => tree.len(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub fn get(&self, filter: &SubscriptionFilter) -> Option<&SubscriptionRecord> {
        match &self.0 {
            Records::Few(list) => list.get(search(list, filter).ok()?),
            Records::Many(tree) => tree.get(filter).map(|it| &it.0),
        }
    }

    pub fn contains_key(&self, filter: &SubscriptionFilter) -> bool {
        self.get(filter).is_some()
    }

    pub fn values(&self) -> impl Iterator<Item = &SubscriptionRecord> + Clone {
        self.starting_at(&SubscriptionFilter {
            share: None,
            filter: Default::default(),
        })
    }

    pub fn keys(&self) -> impl Iterator<Item = &SubscriptionFilter> + Clone {
        self.values().map(|record| &record.filter)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&SubscriptionFilter, &SubscriptionRecord)> + Clone {
        self.values().map(|record| (&record.filter, record))
    }

    /// The subscriptions whose filters do not precede `first`.
    pub fn starting_at<'a>(
        &'a self,
        first: &SubscriptionFilter,
    ) -> impl Iterator<Item = &'a SubscriptionRecord> + Clone + use<'a> {
        let (few, many) = match &self.0 {
            Records::Few(list) => (
                &list[list.partition_point(|it| it.filter < *first)..],
                Default::default(),
            ),
            Records::Many(tree) => (
                Default::default(),
                tree.range::<SubscriptionFilter, _>(first..),
            ),
        };
        few.iter().chain(many.map(|it| &it.0))
    }

    /// Returns the subscription that had the same filter.
    pub(crate) fn insert(&mut self, record: SubscriptionRecord) -> Option<SubscriptionRecord> {
        let list = match &mut self.0 {
            Records::Few(list) => list,
            Records::Many(tree) => return tree.replace(ByFilter(record)).map(|it| it.0),
        };
        let index = match search(list, &record.filter) {
            Ok(index) => return Some(std::mem::replace(&mut list[index], record)),
            Err(index) => index,
        };
        let mut records = std::mem::take(list).into_vec();
        records.reserve_exact(1);
        records.insert(index, record);
        self.0 = if records.len() <= FEW_MAX {
            Records::Few(records.into())
        } else {
            Records::Many(Box::new(records.into_iter().map(ByFilter).collect()))
        };
        None
    }

    pub(super) fn remove(&mut self, filter: &SubscriptionFilter) -> Option<SubscriptionRecord> {
        match &mut self.0 {
            Records::Few(list) => {
                let index = search(list, filter).ok()?;
                let mut records = std::mem::take(list).into_vec();
                let removed = records.remove(index);
                *list = records.into();
                Some(removed)
            }
            Records::Many(tree) => {
                let removed = tree.take(filter)?.0;
                if tree.len() <= FEW_MAX / 2 {
                    let records = std::mem::take(&mut **tree).into_iter();
                    self.0 = Records::Few(records.map(|it| it.0).collect());
                }
                Some(removed)
            }
        }
    }
}

fn search(list: &[SubscriptionRecord], filter: &SubscriptionFilter) -> Result<usize, usize> {
    list.binary_search_by(|record| record.filter.cmp(filter))
}

impl Default for SubscriptionSet {
    fn default() -> Self {
        Self(Records::Few(Box::default()))
    }
}

impl PartialEq for SubscriptionSet {
    fn eq(&self, other: &Self) -> bool {
        self.values().eq(other.values())
    }
}

/// A subscription that compares by its filter.
#[derive(Debug, Clone)]
struct ByFilter(SubscriptionRecord);

impl Borrow<SubscriptionFilter> for ByFilter {
    fn borrow(&self) -> &SubscriptionFilter {
        &self.0.filter
    }
}

impl Ord for ByFilter {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.filter.cmp(&other.0.filter)
    }
}

impl PartialOrd for ByFilter {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for ByFilter {
    fn eq(&self, other: &Self) -> bool {
        self.0.filter == other.0.filter
    }
}

impl Eq for ByFilter {}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::mqtt::QoS;
    use crate::replica::testing::subscription;

    #[test]
    fn a_set_equals_a_map_while_it_grows_and_shrinks() {
        let mut set = SubscriptionSet::default();
        let mut map = BTreeMap::new();
        for is_insert in [true, false] {
            for number in 0..3 * FEW_MAX {
                for qos in [QoS::AtMostOnce, QoS::AtLeastOnce] {
                    let mut record = subscription(&format!("t/{}", number * 37 % 101), qos);
                    record.filter.share = (number % 3 == 0).then(|| "g".into());
                    let filter = record.filter.clone();
                    if is_insert {
                        assert_eq!(
                            set.insert(record.clone()),
                            map.insert(filter.clone(), record)
                        );
                    } else {
                        assert_eq!(set.remove(&filter), map.remove(&filter));
                    }
                    assert_eq!((set.len(), set.get(&filter)), (map.len(), map.get(&filter)));
                    assert!(set.iter().eq(&map));
                    assert!(
                        set.starting_at(&filter)
                            .eq(map.range(filter..).map(|(_, it)| it))
                    );
                }
            }
            assert_eq!(matches!(set.0, Records::Many(_)), is_insert);
        }
    }
}
