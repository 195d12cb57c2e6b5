//! The topics of Sparkplug B: `spBv1.0/<group>/<message type>/<edge node>[/<device>]`.

const NAMESPACE: &str = "spBv1.0/";
/// An aware server retains each birth under this prefix and its topic (Sparkplug 3.0, section
/// 10.1.4).
pub const CERTIFICATES: &str = "$sparkplug/certificates/";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Certificate {
    NodeBirth,
    NodeDeath,
    DeviceBirth,
}

/// The kind of certificate that a topic carries, if any.
#[inline]
pub fn certificate_of(topic: &str) -> Option<Certificate> {
    kind_of(topic.strip_prefix(NAMESPACE)?)
}

/// Splits the topic of a certificate before its namespace. Any other topic has an empty prefix.
pub fn split_prefix(topic: &str) -> (&str, &str) {
    // The namespace is followed by three or four levels.
    let slashes = topic.rmatch_indices('/').skip(2).take(2);
    slashes
        .filter_map(|(at, _)| topic.split_at_checked((at + 1).checked_sub(NAMESPACE.len())?))
        .find(|(prefix, own)| !prefix.starts_with('$') && certificate_of(own).is_some())
        .unwrap_or(("", topic))
}

fn kind_of(levels: &str) -> Option<Certificate> {
    let mut levels = levels.split('/').skip(1);
    match (levels.next()?, levels.count()) {
        ("NBIRTH", 1) => Some(Certificate::NodeBirth),
        ("NDEATH", 1) => Some(Certificate::NodeDeath),
        ("DBIRTH", 2) => Some(Certificate::DeviceBirth),
        _ => None,
    }
}

/// The NDEATH topic of the edge node that has this NBIRTH topic.
pub fn death_topic(birth_topic: &str) -> Option<String> {
    let (group, rest) = birth_topic.strip_prefix(NAMESPACE)?.split_once('/')?;
    let edge_node = rest
        .strip_prefix("NBIRTH/")
        .filter(|edge_node| !edge_node.contains('/'))?;
    Some(format!("{NAMESPACE}{group}/NDEATH/{edge_node}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_topics_with_the_right_levels_are_certificates() {
        for (topic, expected) in [
            ("spBv1.0/g/NBIRTH/e", Some(Certificate::NodeBirth)),
            ("spBv1.0/NBIRTH/NDEATH/e", Some(Certificate::NodeDeath)),
            ("spBv1.0/g/DBIRTH/e/d", Some(Certificate::DeviceBirth)),
            ("spBv1.0/g/NBIRTH/e/d", None),
            ("spBv1.0/g/DBIRTH/e", None),
            ("spBv1.0/g/NDATA/e", None),
            ("spBv1.0/STATE/host", None),
            ("spAv1.0/g/NBIRTH/e", None),
        ] {
            assert_eq!(certificate_of(topic), expected, "{topic}");
            for prefix in ["teams/a/", "spBv1.0/", "é"] {
                let full = format!("{prefix}{topic}");
                assert_eq!(certificate_of(split_prefix(&full).1), expected, "{full}");
                assert_eq!(split_prefix(&format!("$dead/{full}")).0, "");
            }
            assert_eq!(certificate_of(&format!("a/{topic}")), None);
            assert_eq!(
                death_topic(topic).as_deref(),
                (expected == Some(Certificate::NodeBirth)).then_some("spBv1.0/g/NDEATH/e")
            );
        }
    }
}
