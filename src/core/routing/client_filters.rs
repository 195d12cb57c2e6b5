//! What the table must know of a client's subscriptions without visiting them all.

use std::sync::Arc;

use super::small_set::SmallSet;
use crate::mqtt::SubscriptionFilter;

/// The bytes and the levels that a filter of weight 1 can have. Either takes about 1 KiB of memory.
const WEIGHT_BYTES: usize = 512;
const WEIGHT_LEVELS: usize = 16;

/// The number of ordinary subscriptions that take as much memory as one with this filter.
pub fn filter_weight(filter: &SubscriptionFilter) -> usize {
    let bytes = filter.filter.len() + filter.share.as_ref().map_or(0, |share| share.len());
    let levels = 1 + filter.filter.matches('/').count();
    bytes
        .div_ceil(WEIGHT_BYTES)
        .max(levels.div_ceil(WEIGHT_LEVELS))
}

/// Identifies one of a client's subscriptions. The strings are shared with the filter's node.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct FilterKey {
    pub(super) filter: Arc<str>,
    pub(super) share: Option<Arc<str>>,
}

/// A client's shared and long filters. Most clients have neither.
#[derive(Debug, Default)]
pub(super) struct FilterSummary {
    pub(super) shared: SmallSet<FilterKey>,
    /// The weight of all filters, less their number.
    pub(super) excess_weight: usize,
}

impl FilterSummary {
    pub(super) fn includes(filter: &SubscriptionFilter) -> bool {
        filter.share.is_some() || filter_weight(filter) > 1
    }

    pub(super) fn add(&mut self, key: &FilterKey, filter: &SubscriptionFilter) {
        self.excess_weight += filter_weight(filter) - 1;
        if key.share.is_some() {
            self.shared.insert(key.clone());
        }
    }

    pub(super) fn remove(&mut self, key: &FilterKey, filter: &SubscriptionFilter) {
        self.excess_weight -= filter_weight(filter) - 1;
        self.shared.remove(key);
    }
}
