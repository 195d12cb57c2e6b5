//! Topic Names (MQTT 5 section 4.7).

/// Whether `topic` is valid in a PUBLISH: 1 to 65,535 bytes, no U+0000, no wildcard [MQTT-3.3.2-2]
/// [MQTT-4.7.3-1] [MQTT-4.7.3-2].
pub fn is_valid(topic: &str) -> bool {
    // Without an early exit, the loop is vectorised.
    let has_forbidden = || {
        topic.bytes().fold(false, |found, byte| {
            found | (byte == b'+') | (byte == b'#') | (byte == 0)
        })
    };
    !topic.is_empty() && topic.len() <= 65_535 && !has_forbidden()
}

/// Whether only the broker publishes to the topic: it starts with `$`, and is not
/// [a bridge's state](is_bridge_state).
pub fn is_reserved(topic: &str) -> bool {
    topic.starts_with('$') && !is_bridge_state(topic)
}

/// Whether the topic is `$SYS/broker/connection/<id>/state`, where a Mosquitto bridge reports that
/// it is connected.
pub fn is_bridge_state(topic: &str) -> bool {
    let id = topic
        .strip_prefix("$SYS/broker/connection/")
        .and_then(|rest| rest.strip_suffix("/state"));
    id.is_some_and(|id| !id.contains('/'))
}

/// The characters that a topic level cannot contain or that would make decoding ambiguous, and
/// their encodings.
const ENCODED: [(char, &str); 4] = [('%', "%25"), ('+', "%2B"), ('#', "%23"), ('/', "%2F")];

/// Appends a client id or user name as one topic level.
pub fn encode_level(name: &str, out: &mut String) {
    if !name
        .bytes()
        .any(|byte| matches!(byte, b'%' | b'+' | b'#' | b'/'))
    {
        return out.push_str(name);
    }
    for c in name.chars() {
        match ENCODED.iter().find(|(plain, _)| *plain == c) {
            Some((_, encoded)) => out.push_str(encoded),
            None => out.push(c),
        }
    }
}

/// The name that `encode_level` turns into this level, if there is one.
pub fn decode_level(level: &str) -> Option<String> {
    let name = ENCODED
        .iter()
        .rev()
        .fold(level.to_owned(), |name, (plain, encoded)| {
            name.replace(encoded, plain.encode_utf8(&mut [0; 4]))
        });
    let mut again = String::with_capacity(level.len());
    encode_level(&name, &mut again);
    (again == level).then_some(name)
}

/// Appends a client id or user name to the filter of a permission. In the topics that encode such
/// names, it is encoded too: the id `a%2Fb` would otherwise get the topic of the client `a/b`.
pub fn push_name(name: &str, filter: &mut String) {
    if filter.starts_with('$')
        && ["$presence/", "$client-events/"]
            .iter()
            .any(|level| filter.contains(level))
    {
        encode_level(name, filter);
    } else {
        filter.push_str(name);
    }
}

#[cfg(test)]
mod tests {
    use super::is_valid;

    #[test]
    fn a_forbidden_character_is_found_at_any_position() {
        for at in 0..70 {
            let with =
                |character: &str| format!("{}{character}{}", "a".repeat(at), "b".repeat(69 - at));
            assert_eq!(
                ["+", "#", "\0", "/", "ä"].map(|character| is_valid(&with(character))),
                [false, false, false, true, true]
            );
        }
    }
}
