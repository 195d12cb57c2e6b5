//! Finds the rules of a list whose Topic Filters can apply to a topic.

use smallvec::SmallVec;

use super::trie::Trie;
use crate::mqtt::topic_filter;

/// An index of a list of filters. A filter may have placeholders for a client's names, so that all
/// clients share one index.
#[derive(Debug, Default)]
pub struct FilterIndex {
    /// Positions in the list. A level with a placeholder is stored as `+`.
    by_filter: Trie<Vec<usize>>,
    /// The most placeholders in one level.
    placeholders_max: usize,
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
            for level in filter.split('/') {
                let count = placeholder.map_or(0, |it| level.matches(it).count());
                index.placeholders_max = index.placeholders_max.max(count);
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
    pub fn candidates(&self, asked: &str, names: [&str; 2]) -> SmallVec<usize, 8> {
        if self.placeholders_max > 0 && names.iter().any(|name| name.contains('/')) {
            return self.overlapping(asked, names);
        }
        let mut lists = SmallVec::new();
        self.by_filter.matching(asked, &mut lists);
        self.positions(&lists)
    }

    /// Like [`Self::candidates`], for every filter that shares a topic with the filter `asked`.
    pub fn overlapping(&self, asked: &str, names: [&str; 2]) -> SmallVec<usize, 8> {
        // Each `/` in a name makes the level of its placeholder one level wider.
        let [first, second] = names.map(|name| name.matches('/').count());
        let mut widths: SmallVec<usize, 8> = SmallVec::new();
        for count in 0..=self.placeholders_max {
            widths.extend((0..=count).map(|firsts| 1 + firsts * first + (count - firsts) * second));
        }
        let mut lists = SmallVec::new();
        self.by_filter.overlapping(asked, &widths, &mut lists);
        self.positions(&lists)
    }

    fn positions(&self, lists: &[&Vec<usize>]) -> SmallVec<usize, 8> {
        let mut found: SmallVec<usize, 8> = lists
            .iter()
            .copied()
            .flatten()
            .chain(&self.unindexed)
            .copied()
            .collect();
        found.sort_unstable();
        found.dedup();
        found
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::string::string_regex;

    use super::*;

    #[test]
    fn a_topic_has_one_candidate_among_a_thousand_rules() {
        for shape in ["dev/c/N", "dev/+/N", "+/+/N/#", "dev/%/N"] {
            let filters = (0..1000).map(|number| shape.replace('N', &number.to_string()));
            let index = FilterIndex::new(filters, Some('%'));
            assert_eq!(*index.candidates("dev/c/700", ["c", ""]), [700], "{shape}");
            assert_eq!(
                *index.overlapping("dev/+/700/#", ["c", ""]),
                [700],
                "{shape}"
            );
        }
    }

    #[test]
    fn a_name_with_levels_has_one_candidate_among_a_thousand_rules() {
        let index = FilterIndex::new((0..1000).map(|number| format!("dev/%/{number}")), Some('%'));
        assert_eq!(*index.candidates("dev/a/b/c/700", ["a/b/c", "u/v"]), [700]);
    }

    proptest! {
        #[test]
        fn no_rule_that_applies_is_left_out(
            filters in prop::collection::vec(string_regex("((a|b|[$]a|[$]%|%|a%|%%|[+]|)/){0,2}(a|%|[+]|#|)").unwrap(), 60),
            asked in prop::collection::vec(string_regex("((a|b|aa|[$]a|[+]|)/){0,3}(a|b|[+]|#|)").unwrap(), 20),
            name in "a|b|a/b|a/|/|",
        ) {
            let index = FilterIndex::new(filters.iter(), Some('%'));
            for asked in &asked {
                let found = index.candidates(asked, [&name, ""]);
                let overlapping = index.overlapping(asked, ["", &name]);
                prop_assert!(found.is_sorted());
                for (at, filter) in filters.iter().enumerate() {
                    let own = filter.replace('%', &name);
                    let applies = topic_filter::matches(&own, asked) || topic_filter::covers(&own, asked);
                    prop_assert!(!applies || found.contains(&at), "{} {}", filter, asked);
                    let overlaps = applies || topic_filter::overlap(&own, asked);
                    prop_assert!(!overlaps || overlapping.contains(&at), "{} {}", filter, asked);
                }
            }
        }
    }
}
