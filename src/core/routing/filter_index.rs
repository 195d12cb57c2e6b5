//! Finds the rules of a list whose Topic Filters can apply to a topic.

use smallvec::SmallVec;

use super::trie::Trie;
use crate::mqtt::topic_filter;

/// An index of a list of filters. A filter may have placeholders for a client's names, so that all
/// clients share one index.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct FilterIndex {
    /// Positions in the list. A level with a placeholder is stored as `+`.
    by_filter: Trie<Vec<usize>>,
    with_placeholder: Vec<usize>,
    /// The filters that the trie cannot represent.
    unindexed: Vec<usize>,
}

impl FilterIndex {
    /// A list of up to this many filters is faster to scan, and needs no index.
    pub const SCANNED_MAX: usize = 8;

    /// A level that contains `placeholder` depends on the client.
    pub fn new(filters: impl Iterator<Item = impl AsRef<str>>, placeholder: Option<char>) -> Self {
        let varies = |text: &str| placeholder.is_some_and(|it| text.contains(it));
        let mut index = Self::default();
        for (at, filter) in filters.enumerate() {
            let filter = filter.as_ref();
            let levels: Vec<&str> = filter
                .split('/')
                .map(|level| if varies(level) { "+" } else { level })
                .collect();
            let widest = levels.join("/");
            if varies(filter) {
                index.with_placeholder.push(at);
            }
            // A `+` cannot stand for a first level with `$` [MQTT-4.7.2-1].
            if topic_filter::is_valid(&widest) && widest.starts_with('$') == filter.starts_with('$')
            {
                index.by_filter.entry(&widest).node.push(at);
            } else {
                index.unindexed.push(at);
            }
        }
        index
    }

    /// Ascending positions that include every filter that matches the topic `asked`, or covers the
    /// filter `asked`. The caller checks each. `names` are the values of the placeholders, which
    /// must neither add a wildcard nor start a `$` topic.
    pub fn candidates(&self, asked: &str, names: [&str; 2]) -> SmallVec<[usize; 8]> {
        let mut lists = SmallVec::new();
        self.by_filter.matching(asked, &mut lists);
        lists.push(&self.unindexed);
        if !self.with_placeholder.is_empty() && names.iter().any(|name| name.contains('/')) {
            lists.push(&self.with_placeholder);
        }
        let mut found: SmallVec<[usize; 8]> = lists.into_iter().flatten().copied().collect();
        found.sort_unstable();
        found
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_topic_has_one_candidate_among_a_thousand_rules() {
        for shape in ["dev/c/N", "dev/+/N", "+/+/N/#", "dev/%/N"] {
            let filters = (0..1000).map(|number| shape.replace('N', &number.to_string()));
            let index = FilterIndex::new(filters, Some('%'));
            assert_eq!(*index.candidates("dev/c/700", ["c", ""]), [700], "{shape}");
        }
    }

    proptest! {
        #[test]
        fn no_rule_that_applies_is_left_out(
            filters in prop::collection::vec("((a|b|[$]a|[$]%|%|a%|[+]|)/){0,2}(a|%|[+]|#|)", 60),
            asked in prop::collection::vec("((a|b|aa|[$]a|[+]|)/){0,3}(a|b|[+]|#|)", 20),
            name in "a|b|a/b|",
        ) {
            let index = FilterIndex::new(filters.iter(), Some('%'));
            for asked in &asked {
                let found = index.candidates(asked, [&name, ""]);
                prop_assert!(found.is_sorted());
                for (at, filter) in filters.iter().enumerate() {
                    let own = filter.replace('%', &name);
                    let applies = topic_filter::matches(&own, asked) || topic_filter::covers(&own, asked);
                    prop_assert!(!applies || found.contains(&at), "{} {}", filter, asked);
                }
            }
        }
    }
}
