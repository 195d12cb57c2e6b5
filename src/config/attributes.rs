//! The named values that a login gives a client, such as its tenant.

use std::sync::Arc;

use serde_json::Value;

const NAME_BYTES_MAX: usize = 64;
/// A longer value counts as missing.
pub const VALUE_BYTES_MAX: usize = 1024;

/// The attributes of one client. A login keeps only those that the configuration uses, which bounds
/// their number.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Attributes(Option<Arc<Vec<(String, String)>>>);

impl Attributes {
    /// Looks up each of `names`. A member that is neither a string nor an integer counts as
    /// missing.
    pub fn from_json<'a>(names: &[String], member: impl Fn(&str) -> Option<&'a Value>) -> Self {
        let text = |value: &Value| match value {
            Value::String(text) => Some(text.clone()),
            Value::Number(number) if !number.is_f64() => Some(number.to_string()),
            _ => None,
        };
        names
            .iter()
            .filter_map(|name| Some((name.clone(), text(member(name)?)?)))
            .collect()
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.iter()
            .find_map(|(own, value)| (own == name).then_some(value))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// The names and values, ordered by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0
            .as_deref()
            .into_iter()
            .flatten()
            .map(|(name, value)| (name.as_str(), value.as_str()))
    }
}

impl FromIterator<(String, String)> for Attributes {
    fn from_iter<I: IntoIterator<Item = (String, String)>>(pairs: I) -> Self {
        let mut pairs: Vec<_> = pairs
            .into_iter()
            .filter(|(_, value)| value.len() <= VALUE_BYTES_MAX)
            .collect();
        pairs.sort_unstable();
        pairs.shrink_to_fit();
        Self((!pairs.is_empty()).then(|| Arc::new(pairs)))
    }
}

/// The names of the attributes for which a login has a value, whether or not this node uses them.
/// The mount point of another node may use one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AttributeNames(Option<Arc<str>>);

impl AttributeNames {
    /// Leaves out the members that are `null` or an empty string.
    pub fn from_json<'a>(members: impl IntoIterator<Item = (&'a String, &'a Value)>) -> Self {
        members
            .into_iter()
            .filter(|(_, value)| !value.is_null() && value.as_str() != Some(""))
            .map(|(name, _)| name.as_str())
            .collect()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    pub fn contains(&self, name: &str) -> bool {
        self.0
            .as_deref()
            .is_some_and(|names| names.split(' ').any(|own| own == name))
    }
}

impl<'a> FromIterator<&'a str> for AttributeNames {
    fn from_iter<I: IntoIterator<Item = &'a str>>(names: I) -> Self {
        let names: Vec<_> = names.into_iter().filter(|name| is_name(name)).collect();
        Self((!names.is_empty()).then(|| names.join(" ").into()))
    }
}

/// Whether a placeholder can name such an attribute.
pub fn is_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && name
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_named_strings_and_integers_are_kept() {
        let object = json!({"a": "x", "b": "", "c": 7, "d": null, "e": false, "f": ["x"], "g": "x".repeat(1025), "unused": "x"});
        let names = ["g", "f", "e", "d", "c", "b", "a", "absent"].map(str::to_owned);
        let attributes = Attributes::from_json(&names, |name| object.get(name));
        assert_eq!(
            attributes.iter().collect::<Vec<_>>(),
            [("a", "x"), ("b", ""), ("c", "7")]
        );
        assert!(Attributes::from_json(&[], |name| object.get(name)).is_empty());
    }
}
