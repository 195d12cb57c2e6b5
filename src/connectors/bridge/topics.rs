//! Selects the messages that cross a bridge, and maps their topics.

use bytestring::ByteString;
use troupemq_mqtt::{QoS, UserProperties, topic_filter, topic_name};

/// One direction of a `<topic>` element.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Route {
    /// The filter on the source broker.
    pub filter: String,
    /// The share name for the subscription on the remote broker.
    pub share: Option<String>,
    pub excludes: Vec<String>,
    /// Removed from the source topic before `destination` is applied.
    pub source_prefix: String,
    pub destination: Destination,
    pub destination_prefix: String,
    pub max_qos: QoS,
    pub preserve_retained: bool,
    pub user_properties: UserProperties,
}

impl Route {
    /// Returns the first route that takes `topic`.
    pub(crate) fn find<'a>(routes: &'a [Self], topic: &str) -> Option<&'a Self> {
        routes.iter().find(|route| route.takes(topic))
    }

    pub(crate) fn takes(&self, topic: &str) -> bool {
        let matches = |filter: &String| topic_filter::matches(filter, topic);
        matches(&self.filter) && !self.excludes.iter().any(matches)
    }

    /// The topic on the other broker, or `None` if it would be invalid.
    pub(crate) fn map(&self, topic: &str) -> Option<ByteString> {
        // `a/#` also matches `a`, which lacks the last character of the prefix `a/`.
        let (prefix, rest) = match topic.strip_prefix(&self.source_prefix) {
            Some(rest) => (self.destination_prefix.as_str(), rest),
            None => (self.destination_prefix.trim_end_matches('/'), ""),
        };
        let mapped = format!("{prefix}{}", self.destination.apply(rest));
        topic_name::is_valid(&mapped).then(|| mapped.into())
    }

    /// A filter for the topics on the other broker. It has `#` from the first level with a
    /// placeholder.
    pub(crate) fn destination_filter(&self) -> String {
        let mut filter = self.destination_prefix.clone();
        if self.destination == Destination::default() {
            return filter
                + self
                    .filter
                    .strip_prefix(&self.source_prefix)
                    .unwrap_or_default();
        }
        for (index, pieces) in self.destination.0.iter().enumerate() {
            if index > 0 {
                filter.push('/');
            }
            for piece in pieces {
                let Piece::Text(text) = piece else {
                    filter.truncate(filter.rfind('/').map_or(0, |slash| slash + 1));
                    return filter + "#";
                };
                filter.push_str(text);
            }
        }
        filter
    }

    /// The filter as it is sent in SUBSCRIBE.
    pub(crate) fn subscription(&self) -> String {
        self.share.as_ref().map_or_else(
            || self.filter.clone(),
            |share| format!("$share/{share}/{}", self.filter),
        )
    }
}

/// A topic pattern in HiveMQ's syntax. `{#}` is the whole source topic, `{2}` its second level,
/// `{2-4}` a range of levels and `{2-#}` all levels from the second.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Destination(Vec<Vec<Piece>>);

#[derive(Debug, Clone, PartialEq, Eq)]
enum Piece {
    Text(String),
    /// Levels to skip, and levels to take.
    Levels(usize, usize),
}

impl Default for Destination {
    fn default() -> Self {
        Self(vec![vec![Piece::Levels(0, usize::MAX)]])
    }
}

impl Destination {
    /// Returns `None` for a wildcard or a malformed placeholder. `\{` is a literal brace.
    pub(crate) fn parse(pattern: &str) -> Option<Self> {
        pattern
            .split('/')
            .map(pieces)
            .collect::<Option<_>>()
            .map(Self)
    }

    /// A level is left out if it consists only of placeholders that lie beyond the topic's end.
    fn apply(&self, topic: &str) -> String {
        let source: Vec<&str> = topic.split('/').collect();
        let levels = self.0.iter().filter_map(|pieces| {
            let mut level = pieces.is_empty().then(String::new);
            for piece in pieces {
                match piece {
                    Piece::Text(text) => level.get_or_insert_default().push_str(text),
                    Piece::Levels(skip, take) => {
                        let taken: Vec<&str> =
                            source.iter().copied().skip(*skip).take(*take).collect();
                        if !taken.is_empty() {
                            level.get_or_insert_default().push_str(&taken.join("/"));
                        }
                    }
                }
            }
            level
        });
        levels.collect::<Vec<_>>().join("/")
    }
}

fn pieces(level: &str) -> Option<Vec<Piece>> {
    let text =
        |text: &str| (!text.contains(['+', '#', '\0'])).then(|| Piece::Text(text.to_owned()));
    let mut pieces = Vec::new();
    let mut rest = level;
    while let Some((before, after)) = rest.split_once('{') {
        if let Some(before) = before.strip_suffix('\\') {
            pieces.push(text(&format!("{before}{{"))?);
            rest = after;
            continue;
        }
        if !before.is_empty() {
            pieces.push(text(before)?);
        }
        let (range, after) = after.split_once('}')?;
        pieces.push(levels(range)?);
        rest = after;
    }
    if !rest.is_empty() {
        pieces.push(text(rest)?);
    }
    Some(pieces)
}

fn levels(range: &str) -> Option<Piece> {
    let (first, last) = if range == "#" {
        ("1", "#")
    } else {
        range.split_once('-').unwrap_or((range, range))
    };
    let skip = first.parse::<usize>().ok()?.checked_sub(1)?;
    let take = if last == "#" {
        usize::MAX
    } else {
        last.parse::<usize>()
            .ok()?
            .checked_sub(skip)
            .filter(|take| *take > 0)?
    };
    Some(Piece::Levels(skip, take))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn route(filter: &str, source_prefix: &str, destination_prefix: &str) -> Route {
        Route {
            filter: filter.to_owned(),
            share: None,
            excludes: Vec::new(),
            source_prefix: source_prefix.to_owned(),
            destination: Destination::default(),
            destination_prefix: destination_prefix.to_owned(),
            max_qos: QoS::ExactlyOnce,
            preserve_retained: false,
            user_properties: Vec::new(),
        }
    }

    #[test]
    fn a_destination_inserts_levels_of_the_source_topic() {
        for (pattern, expected) in [
            ("{#}", "a/b//d"),
            ("site/{#}/x", "site/a/b//d/x"),
            ("{2}/{1}", "b/a"),
            ("id-{1}-{2}", "id-a-b"),
            ("{2-3}/x", "b//x"),
            ("{2-#}", "b//d"),
            ("{4-9}", "d"),
            ("x/{5}/{5-#}/y", "x/y"),
            ("/fixed/", "/fixed/"),
            (r"\{1}/{1}", "{1}/a"),
        ] {
            assert_eq!(
                Destination::parse(pattern).unwrap().apply("a/b//d"),
                expected,
                "{pattern}"
            );
        }
    }

    #[test]
    fn malformed_destinations_are_refused() {
        for pattern in ["#", "a/+", "{0}", "{3-2}", "{x}", "{1", "{}", "{#-2}"] {
            assert_eq!(Destination::parse(pattern), None, "{pattern}");
        }
    }

    #[test]
    fn prefixes_are_exchanged() {
        let nested = route("local/#", "local/", "remote/site/");
        assert_eq!(nested.map("local/a/b").unwrap(), "remote/site/a/b");
        assert_eq!(nested.map("local").unwrap(), "remote/site");
        assert_eq!(
            route("one/topic", "one/topic", "another")
                .map("one/topic")
                .unwrap(),
            "another"
        );
        assert_eq!(route("local/#", "local/", "").map("local"), None);
    }

    #[test]
    fn the_destination_filter_covers_the_mapped_topics() {
        assert_eq!(
            route("r/a/+", "r/", "$aws/").destination_filter(),
            "$aws/a/+"
        );
        for (pattern, expected) in [
            ("$aws/x", "$aws/x"),
            ("$aws/id-{2}/x", "$aws/#"),
            ("{2}", "#"),
        ] {
            let mapping = Route {
                destination: Destination::parse(pattern).unwrap(),
                ..route("a/#", "", "")
            };
            assert_eq!(mapping.destination_filter(), expected);
        }
    }

    #[test]
    fn an_excluded_topic_falls_through_to_the_next_route() {
        let routes = [
            Route {
                excludes: vec!["a/private/#".to_owned()],
                ..route("a/#", "", "")
            },
            route("+/+/ok", "", ""),
        ];
        assert_eq!(Route::find(&routes, "a/b/ok"), Some(&routes[0]));
        assert_eq!(Route::find(&routes, "a/private/ok"), Some(&routes[1]));
        assert_eq!(Route::find(&routes, "a/private/x"), None);
    }
}
