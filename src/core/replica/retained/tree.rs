//! The retained messages of a shard, searchable by Topic Filter.
//!
//! They are kept in one ordered set in which `/` sorts before every other character. So a topic's
//! descendants follow it directly, `#` is a range, and `+` seeks from one range to the next. There
//! is no node per level and no recursion, so a topic with very many levels costs no more than
//! another of its length. The key is the topic inside the message.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::{BTreeSet, btree_set};
use std::ops::Bound;
use std::sync::Arc;

use bytestring::ByteString;

use super::cursor::RetainedRange;
use crate::mqtt::Message;

/// A seek steps over this many topics before it searches from the root. Most seeks are short.
const STEPS_MAX: usize = 4;

/// Retained messages, one per topic.
#[derive(Debug, Default, Clone)]
pub struct RetainedTree {
    messages: BTreeSet<Entry>,
    bytes: usize,
}

impl RetainedTree {
    pub fn new() -> Self {
        Self::default()
    }

    /// Stores the message of its topic; returns the one it replaces [MQTT-3.3.1-5].
    pub fn insert(&mut self, message: Arc<Message>) -> Option<Arc<Message>> {
        self.bytes += message.size_bytes();
        let replaced = self.messages.replace(Entry(message))?.0;
        self.bytes -= replaced.size_bytes();
        Some(replaced)
    }

    pub fn remove(&mut self, topic: &str) -> Option<Arc<Message>> {
        let removed = self.messages.take(&topic as &dyn Topic)?.0;
        self.bytes -= removed.size_bytes();
        Some(removed)
    }

    pub(crate) fn get(&self, topic: &str) -> Option<&Arc<Message>> {
        self.messages
            .get(&topic as &dyn Topic)
            .map(|entry| &entry.0)
    }

    /// The messages that match a non-shared filter, in topic order. A filter that starts with a
    /// wildcard does not match `$` topics [MQTT-4.7.2-1].
    ///
    /// It costs one search per match and per level that a `+` tries, regardless of what else is
    /// stored.
    pub fn matching<'a>(&'a self, filter: &'a str) -> Matching<'a> {
        self.matching_after(filter, None)
    }

    /// Like [`Self::matching`], but continues after a topic that a search for the filter has
    /// reached.
    pub(crate) fn matching_after<'a>(
        &'a self,
        filter: &'a str,
        after: Option<&str>,
    ) -> Matching<'a> {
        let levels: Vec<&str> = filter.split('/').collect();
        let range = match after {
            Some(after) => self
                .messages
                .range::<dyn Topic, _>((Bound::Excluded(&after as &dyn Topic), Bound::Unbounded)),
            None => self.from(&start_of(&levels)),
        };
        Matching {
            messages: &self.messages,
            range,
            levels,
            target: String::new(),
            is_seeking: false,
        }
    }

    /// Up to `max` of the messages of [`Self::matching_after`], and the number of *misses*: topics
    /// that were visited and do not match. The range ends early at `misses_max`.
    pub fn search(
        &self,
        filter: &str,
        after: Option<&str>,
        max: usize,
        misses_max: usize,
    ) -> (RetainedRange, usize) {
        let mut matching = self.matching_after(filter, after);
        let mut messages: Vec<Arc<Message>> = Vec::new();
        let mut misses = 0;
        let last = loop {
            match matching.visit() {
                None => break None,
                Some((_, true)) if messages.len() == max => break messages.last(),
                Some((message, true)) => messages.push(Arc::clone(message)),
                Some((message, false)) => {
                    misses += 1;
                    if misses >= misses_max {
                        break Some(message);
                    }
                }
            }
        };
        // A copy, because the topic may share its allocation with a large payload.
        let through = last.map(|last| ByteString::from(&*last.topic));
        (RetainedRange { messages, through }, misses)
    }

    /// The topics that begin with a text, in order.
    pub(crate) fn topics_starting_with<'a>(
        &'a self,
        start: &'a str,
    ) -> impl Iterator<Item = &'a ByteString> {
        self.from(start)
            .map(|entry| &entry.0.topic)
            .take_while(move |topic| topic.starts_with(start))
    }

    /// All messages in order of their topics.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Message>> {
        self.messages.iter().map(|entry| &entry.0)
    }

    pub fn len(&self) -> usize {
        self.messages.len()
    }

    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// Bytes of all messages (`Message::size_bytes`).
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    fn from(&self, topic: &str) -> btree_set::Range<'_, Entry> {
        range_from(&self.messages, topic)
    }
}

/// A lazy iterator over the messages that match a filter.
#[derive(Debug)]
pub struct Matching<'a> {
    messages: &'a BTreeSet<Entry>,
    range: btree_set::Range<'a, Entry>,
    levels: Vec<&'a str>,
    /// The topic of the last `Step::Seek`.
    target: String,
    is_seeking: bool,
}

impl<'a> Matching<'a> {
    /// The next message that may match, and whether it does.
    pub(crate) fn visit(&mut self) -> Option<(&'a Arc<Message>, bool)> {
        let Entry(message) = if std::mem::take(&mut self.is_seeking) {
            self.seek()?
        } else {
            self.range.next()?
        };
        match compare(&self.levels, &message.topic) {
            Step::Match => Some((message, true)),
            Step::Seek(pieces) => {
                self.target.clear();
                self.target.extend(pieces);
                self.is_seeking = true;
                Some((message, false))
            }
            Step::End => {
                self.range = btree_set::Range::default();
                None
            }
        }
    }

    /// Takes the first entry at or after the target.
    fn seek(&mut self) -> Option<&'a Entry> {
        let target = self.target.as_str();
        for _ in 0..STEPS_MAX {
            let entry = self.range.next()?;
            if (entry as &dyn Topic).cmp(&target as &dyn Topic).is_ge() {
                return Some(entry);
            }
        }
        self.range = range_from(self.messages, target);
        self.range.next()
    }
}

impl<'a> Iterator for Matching<'a> {
    type Item = &'a Arc<Message>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let (message, true) = self.visit()? {
                return Some(message);
            }
        }
    }
}

/// The next step of a search.
#[derive(Debug, PartialEq, Eq)]
enum Step<'a> {
    Match,
    /// Seek forward to the first topic at or after the joined pieces. Nothing in between matches.
    Seek([&'a str; 3]),
    /// No later topic matches.
    End,
}

/// Compares a topic with a filter. The topic must not sort before the first possible match.
fn compare<'a>(levels: &[&'a str], topic: &'a str) -> Step<'a> {
    if topic.starts_with('$') && levels.first().is_some_and(|first| is_wildcard(first)) {
        // [MQTT-4.7.2-1]: `%` is the character after `$`.
        return Step::Seek(["%", "", ""]);
    }
    // Offset of the topic's next level; past the end if there is none.
    let mut from = 0;
    // The end of the last level that a `+` matched.
    let mut plus_end = None;
    for (at, level) in levels.iter().enumerate() {
        if *level == "#" && at + 1 == levels.len() {
            return Step::Match;
        }
        let Some(rest) = topic.get(from..) else {
            // The topic has fewer levels than the filter: seek to its first descendant that can
            // match.
            return Step::Seek([topic, "/", if is_wildcard(level) { "" } else { level }]);
        };
        let end = rest
            .bytes()
            .position(|byte| byte == b'/')
            .map_or(topic.len(), |slash| from + slash);
        let part = &topic[from..end];
        if *level == "+" {
            plus_end = Some(end);
        } else {
            match part.cmp(level) {
                Ordering::Equal => {}
                Ordering::Less => return Step::Seek([&topic[..from], level, ""]),
                Ordering::Greater => {
                    return plus_end.map_or(Step::End, |end| after_subtree(&topic[..end]));
                }
            }
        }
        from = end + 1;
    }
    if from > topic.len() {
        return Step::Match;
    }
    // The topic has more levels than the filter, and so has the rest of this subtree.
    plus_end.map_or(Step::End, |_| after_subtree(&topic[..from - 1]))
}

/// Seeks past a topic and all its descendants. U+0000 is the lowest character after `/`.
fn after_subtree(topic: &str) -> Step<'_> {
    Step::Seek([topic, "\0", ""])
}

/// The levels before the first wildcard, which all matches begin with.
fn start_of(levels: &[&str]) -> String {
    let fixed = levels
        .iter()
        .position(|level| is_wildcard(level))
        .unwrap_or(levels.len());
    levels.get(..fixed).unwrap_or_default().join("/")
}

fn is_wildcard(level: &str) -> bool {
    matches!(level, "+" | "#")
}

fn range_from<'a>(messages: &'a BTreeSet<Entry>, topic: &str) -> btree_set::Range<'a, Entry> {
    messages.range::<dyn Topic, _>((Bound::Included(&topic as &dyn Topic), Bound::Unbounded))
}

/// A message that compares by its topic's levels.
#[derive(Debug, Clone)]
struct Entry(Arc<Message>);

/// Lets the set be searched by topic without building an `Entry`.
trait Topic {
    fn topic(&self) -> &str;
}

impl Topic for Entry {
    fn topic(&self) -> &str {
        &self.0.topic
    }
}

impl Topic for &str {
    fn topic(&self) -> &str {
        self
    }
}

impl<'a> Borrow<dyn Topic + 'a> for Entry {
    fn borrow(&self) -> &(dyn Topic + 'a) {
        self
    }
}

impl Ord for dyn Topic + '_ {
    fn cmp(&self, other: &Self) -> Ordering {
        let rank = |byte: u8| if byte == b'/' { None } else { Some(byte) };
        let a = self.topic().as_bytes();
        let b = other.topic().as_bytes();
        // Topics share long prefixes, so skip those eight bytes at a time.
        let same = a
            .as_chunks::<8>()
            .0
            .iter()
            .zip(b.as_chunks::<8>().0)
            .take_while(|(a, b)| a == b)
            .count()
            * 8;
        match a[same..].iter().zip(&b[same..]).find(|(a, b)| a != b) {
            Some((&a, &b)) => rank(a).cmp(&rank(b)),
            None => a.len().cmp(&b.len()),
        }
    }
}

impl PartialOrd for dyn Topic + '_ {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for dyn Topic + '_ {
    fn eq(&self, other: &Self) -> bool {
        self.topic() == other.topic()
    }
}

impl Eq for dyn Topic + '_ {}

impl Ord for Entry {
    fn cmp(&self, other: &Self) -> Ordering {
        (self as &dyn Topic).cmp(other as &dyn Topic)
    }
}

impl PartialOrd for Entry {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Entry {
    fn eq(&self, other: &Self) -> bool {
        self.topic() == other.topic()
    }
}

impl Eq for Entry {}

#[cfg(test)]
#[path = "tree_test.rs"]
mod tests;
