//! Converts between channel names and canonical topics.
//!
//! The conversion swaps `.` with `/`, `*` with `+`, and `>` with `#`. It is its own inverse, so a
//! channel from the gRPC service that contains `/`, `+` or `#` also has a valid topic of its own.

use super::Pattern;
use crate::mqtt::topic_filter;

/// The longest channel name, in bytes. KubeMQ's SDKs allow 256 characters.
pub const BYTES_MAX: usize = 1024;

/// Whether a character is white space, a control character or a Unicode non-character.
pub fn is_blank(c: char) -> bool {
    c.is_whitespace()
        || c.is_control()
        || matches!(u32::from(c), 0xFDD0..=0xFDEF)
        || u32::from(c) & 0xFFFE == 0xFFFE
}

fn swap(c: char) -> char {
    match c {
        '.' => '/',
        '/' => '.',
        '*' => '+',
        '+' => '*',
        '>' => '#',
        '#' => '>',
        other => other,
    }
}

/// The canonical topic of a channel, or the canonical filter of a channel with wildcards.
pub fn topic(pattern: Pattern, channel: &str) -> String {
    let mut topic = String::with_capacity(pattern.prefix().len() + 1 + channel.len());
    topic.push_str(pattern.prefix());
    topic.push('/');
    topic.extend(channel.chars().map(swap));
    topic
}

/// The channel of a canonical topic or filter.
pub fn of(topic: &str) -> String {
    topic
        .split_once('/')
        .map_or("", |(_, levels)| levels)
        .chars()
        .map(swap)
        .collect()
}

/// The pattern of a canonical topic.
pub fn pattern_of(topic: &str) -> Option<Pattern> {
    let (prefix, _) = topic.split_once('/')?;
    Pattern::ALL
        .into_iter()
        .find(|pattern| pattern.prefix() == prefix)
}

/// Whether a canonical filter matches a canonical topic. Unlike in MQTT, `#` needs at least one
/// level.
pub(crate) fn matches(filter: &str, topic: &str) -> bool {
    let levels = |text: &str| text.bytes().filter(|byte| *byte == b'/').count();
    topic_filter::matches(filter, topic)
        && (!filter.ends_with('#') || levels(topic) >= levels(filter))
}
