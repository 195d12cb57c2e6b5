//! Topic Names (MQTT 5 section 4.7).

/// Whether `topic` is valid in a PUBLISH: 1 to 65,535 bytes, no U+0000, no wildcard [MQTT-3.3.2-2]
/// [MQTT-4.7.3-1] [MQTT-4.7.3-2].
pub fn is_valid(topic: &str) -> bool {
    // Without an early exit, the loop is vectorised.
    let has_forbidden = || topic.bytes().fold(false, |found, byte| found | (byte == b'+') | (byte == b'#') | (byte == 0));
    !topic.is_empty() && topic.len() <= 65_535 && !has_forbidden()
}

/// Whether only the broker publishes to the topic: it starts with `$`, and is not
/// [a bridge's state](is_bridge_state).
pub fn is_reserved(topic: &str) -> bool {
    topic.starts_with('$') && !is_bridge_state(topic)
}

/// Whether the topic is `$SYS/broker/connection/<id>/state`, where a Mosquitto bridge reports that it
/// is connected.
pub fn is_bridge_state(topic: &str) -> bool {
    let id = topic.strip_prefix("$SYS/broker/connection/").and_then(|rest| rest.strip_suffix("/state"));
    id.is_some_and(|id| !id.contains('/'))
}

#[cfg(test)]
mod tests {
    use super::is_valid;

    #[test]
    fn a_forbidden_character_is_found_at_any_position() {
        for at in 0..70 {
            let with = |character: &str| format!("{}{character}{}", "a".repeat(at), "b".repeat(69 - at));
            assert_eq!(["+", "#", "\0", "/", "ä"].map(|character| is_valid(&with(character))), [false, false, false, true, true]);
        }
    }
}
