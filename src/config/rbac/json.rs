//! Permissions as JSON objects, with the fields of `<permission>` in camel case. This is how the
//! REST API shows them and the cluster stores them.

use serde_json::{Map, Value, json};

use super::credentials::{ACTIVITY, ANY_GROUP, Permission, QOS, RETAIN, SHARE};
use super::template::Template;
use crate::diagnostic::quote;
use crate::mqtt::topic_filter;

pub fn to_json(permission: &Permission) -> Value {
    fn name<T: PartialEq>(words: &[(&'static str, T)], value: &T) -> Option<&'static str> {
        words
            .iter()
            .find(|(_, known)| known == value)
            .map(|(word, _)| *word)
    }
    json!({
        "topic": permission.topic.source(),
        "activity": name(ACTIVITY, &permission.activity),
        "qos": name(QOS, &permission.qos),
        "retain": name(RETAIN, &permission.retain),
        "sharedSubscription": name(SHARE, &permission.share),
        "sharedGroup": permission.group.as_deref().unwrap_or(ANY_GROUP),
    })
}

/// Returns the permission, and advice if it probably does not do what its author wants.
///
/// # Errors
/// The field that is invalid, with its allowed values.
pub fn from_json(value: &Value) -> Result<(Permission, Option<String>), String> {
    let fields = value.as_object().ok_or("it is not an object")?;
    let text = fields
        .get("topic")
        .and_then(Value::as_str)
        .ok_or("'topic' is missing")?;
    let mut unknown = Vec::new();
    let topic = Template::parse(text, &mut unknown);
    if !topic_filter::is_valid(&topic.sample()) {
        return Err(format!(
            "found topic {}; allowed: a topic filter",
            quote(text)
        ));
    }
    let group = fields
        .get("sharedGroup")
        .and_then(Value::as_str)
        .unwrap_or(ANY_GROUP);
    let permission = Permission {
        topic,
        activity: word(fields, "activity", ACTIVITY)?,
        qos: word(fields, "qos", QOS)?,
        retain: word(fields, "retain", RETAIN)?,
        share: word(fields, "sharedSubscription", SHARE)?,
        group: (group != ANY_GROUP && !group.is_empty()).then(|| group.into()),
    };
    Ok((
        permission,
        super::credentials::likely_mistakes(text, &unknown, group, "'sharedGroup'")
            .into_iter()
            .next(),
    ))
}

/// Refuses an unknown placeholder in the topic of a new permission. [`from_json`] keeps one as
/// literal text, because it also reads stored roles.
///
/// # Errors
/// The placeholder, with the allowed ones.
pub fn check_placeholders(topic: &str) -> Result<(), String> {
    let mut unknown = Vec::new();
    Template::parse(topic, &mut unknown);
    unknown.first().map_or(Ok(()), |name| {
        Err(format!(
            "found placeholder {}; allowed: ${{{{clientid}}}} and ${{{{username}}}}, or §${{{{ for literal text",
            quote(name)
        ))
    })
}

/// Reads one of `words`, in any case. The first is the default.
fn word<T: Copy>(
    fields: &Map<String, Value>,
    name: &str,
    words: &[(&str, T)],
) -> Result<T, String> {
    let given = fields.get(name).and_then(Value::as_str);
    let found = words
        .iter()
        .find(|(word, _)| given.is_none_or(|given| word.eq_ignore_ascii_case(given)));
    found.map(|(_, value)| *value).ok_or_else(|| {
        let allowed = words
            .iter()
            .map(|(word, _)| *word)
            .collect::<Vec<_>>()
            .join(" or ");
        format!(
            "found {} in '{name}'; allowed: {allowed}",
            quote(given.unwrap_or_default())
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn a_permission_survives_as_json(topic in r"([a§${}/]|\$\{\{(username|clientid|x)\}\}){1,8}") {
            let given = json!({"topic": topic, "activity": "publish", "qos": "ONE_TWO", "sharedGroup": "g"});
            let (permission, _) = from_json(&given).unwrap();
            proptest::prop_assert_eq!(&from_json(&to_json(&permission)).unwrap().0, &permission);
        }
    }

    #[test]
    fn an_unknown_placeholder_is_refused_unless_it_is_escaped() {
        assert_eq!(
            check_placeholders("a/${{user}}").unwrap_err(),
            "found placeholder \"user\"; allowed: ${{clientid}} and ${{username}}, or §${{ for literal text"
        );
        assert_eq!(check_placeholders("${{username}}/§${{user}}"), Ok(()));
    }

    #[test]
    fn a_pattern_of_mosquitto_gets_advice() {
        let advice = |topic: &str| from_json(&json!({"topic": topic})).unwrap().1;
        assert!(advice("a/%u/#").unwrap().ends_with("${{username}}"));
        assert!(advice("dev-%c").unwrap().ends_with("${{clientid}}"));
        assert_eq!(["caf%c3%a9", "100%up"].map(advice), [None, None]);
    }

    #[test]
    fn a_mistake_is_named() {
        assert!(
            from_json(&json!({"topic": "a", "qos": "1"}))
                .unwrap_err()
                .starts_with("found \"1\" in 'qos'; allowed: ALL or ZERO")
        );
        assert!(
            from_json(&json!({"topic": "a/#/b"}))
                .unwrap_err()
                .contains("a topic filter")
        );
        assert!(
            from_json(&json!({"topic": "a/${username}"}))
                .unwrap()
                .1
                .unwrap()
                .contains("two braces")
        );
    }
}
