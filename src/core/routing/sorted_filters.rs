//! Matches a topic against the Topic Filters that are the keys of an ordered map.
//!
//! The search is a skip scan: it seeks from each key to the next one that can match. It is slower
//! than the trie but needs no memory for an index, so it suits the filters of one connection.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytestring::ByteString;

use super::FilterIndex;
use crate::mqtt::topic_filter;

/// The entries whose filter matches `topic`, in the order of the map.
pub fn matching_filters<'a, T>(
    filters: &'a BTreeMap<ByteString, T>,
    topic: &str,
) -> impl Iterator<Item = (&'a ByteString, &'a T)> {
    candidates(filters, topic).filter(move |(filter, _)| topic_filter::matches(filter, topic))
}

fn candidates<'a, T>(
    filters: &'a BTreeMap<ByteString, T>,
    topic: &str,
) -> impl Iterator<Item = (&'a ByteString, &'a T)> {
    let levels = (filters.len() > FilterIndex::SCANNED_MAX).then(|| [topic, "/"].concat());
    let mut rest = filters.range::<str, _>(..);
    std::iter::from_fn(move || {
        let (filter, value) = rest.next()?;
        if let Some(levels) = &levels {
            rest = next_possible(filter, levels)
                .map(|from| filters.range::<str, _>((Bound::Included(&*from), Bound::Unbounded)))
                .unwrap_or_default();
        }
        Some((filter, value))
    })
}

/// A lower bound of the matching filters after `filter`, or `None` if there can be none. `levels` is
/// the topic with a `/` appended.
fn next_possible(filter: &str, levels: &str) -> Option<String> {
    let mut next = None;
    let mut rest = filter;
    // After the topic's last level, only `#` can follow.
    for level in levels.split_inclusive('/').chain(["#"]) {
        let starts = ["#", "+", "+/", level.trim_end_matches('/'), level];
        // A bound at a deeper level shares more of `filter`, so it is lower.
        if let Some(start) = starts.into_iter().filter(|start| *start > rest).min() {
            next = Some([&filter[..filter.len() - rest.len()], start]);
        }
        let Some(deeper) = rest.strip_prefix(level).or_else(|| rest.strip_prefix("+/")) else {
            break;
        };
        rest = deeper;
    }
    next.map(|pieces| pieces.concat())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::string::string_regex;

    use super::*;

    #[test]
    fn a_topic_visits_few_of_ten_thousand_filters() {
        for shape in ["dev/c/N", "dev/+/N", "+/+/N/#"] {
            let filters: BTreeMap<ByteString, u32> = (0..10_000)
                .map(|number| (shape.replace('N', &number.to_string()).into(), number))
                .collect();
            assert!(candidates(&filters, "dev/c/700").count() <= 4, "{shape}");
            assert!(
                matching_filters(&filters, "dev/c/700")
                    .map(|(_, number)| *number)
                    .eq([700])
            );
        }
    }

    proptest! {
        #[test]
        fn the_search_finds_what_a_scan_finds(
            filters in prop::collection::vec(string_regex("((a|a-|aa|!|[$]a|[+]|)/){0,3}(a|a-|aa|!|[+]|#|)").unwrap(), 0..200),
            topics in prop::collection::vec(string_regex("((a|a-|aa|!|[$]a|)/){0,3}(a|a-|aa|!|)").unwrap(), 20),
        ) {
            let filters: BTreeMap<ByteString, usize> = filters.into_iter().map(Into::into).zip(0..).collect();
            for topic in &topics {
                let scanned = filters.iter().filter(|(filter, _)| topic_filter::matches(filter, topic));
                prop_assert!(matching_filters(&filters, topic).eq(scanned), "{}", topic);
            }
        }
    }
}
