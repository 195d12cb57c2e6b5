//! Reads the rows of the two queries. The names of the columns are ours or EMQX's.

use std::error::Error;

use serde_json::{Map, Value, json};
use tokio_postgres::Row;
use tokio_postgres::types::{FromSql, Kind, Type};
use troupemq_config::attributes::{AttributeNames, Attributes};
use troupemq_config::rbac::{Permission, claim};

/// A value of one of the types that users choose for such columns.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Field {
    Null,
    Text(String),
    Bytes(Vec<u8>),
    Number(i64),
}

type DecodeError = Box<dyn Error + Sync + Send>;

impl FromSql<'_> for Field {
    fn from_sql(column: &Type, raw: &[u8]) -> Result<Self, DecodeError> {
        Ok(match *column {
            Type::BYTEA => Self::Bytes(raw.to_vec()),
            Type::BOOL => Self::Number(bool::from_sql(column, raw)?.into()),
            Type::INT2 => Self::Number(i16::from_sql(column, raw)?.into()),
            Type::INT4 => Self::Number(i32::from_sql(column, raw)?.into()),
            Type::INT8 => Self::Number(i64::from_sql(column, raw)?),
            Type::BPCHAR => Self::Text(str::from_utf8(raw)?.trim_end_matches(' ').to_owned()),
            _ if matches!(column.kind(), Kind::Enum(_)) => {
                Self::Text(str::from_utf8(raw)?.to_owned())
            }
            _ if <&str>::accepts(column) => Self::Text(String::from_sql(column, raw)?),
            _ => return Err(format!("it has the type {column}; cast it with ::text").into()),
        })
    }

    fn from_sql_null(_: &Type) -> Result<Self, DecodeError> {
        Ok(Self::Null)
    }

    fn accepts(_: &Type) -> bool {
        true
    }
}

impl Field {
    pub(super) fn bytes(&self) -> &[u8] {
        match self {
            Self::Text(text) => text.as_bytes(),
            Self::Bytes(bytes) => bytes,
            Self::Null | Self::Number(_) => &[],
        }
    }
}

pub(super) struct User {
    pub hash: Field,
    pub salt: Field,
    pub is_superuser: bool,
}

fn field(row: &Row, index: usize) -> Result<Field, String> {
    row.try_get(index).map_err(|error| {
        let name = row.columns().get(index).map_or("", |column| column.name());
        format!(
            "the column {name:?} cannot be read: {}",
            error
                .source()
                .map_or_else(|| error.to_string(), ToString::to_string)
        )
    })
}

/// The hash is the column `password_hash`, or else the first.
pub(super) fn user(row: &Row) -> Result<User, String> {
    let index = |name: &str| {
        row.columns()
            .iter()
            .position(|column| column.name() == name)
    };
    let optional = |name| index(name).map_or(Ok(Field::Null), |index| field(row, index));
    let is_superuser = match optional("is_superuser")? {
        Field::Text(text) => text == "true" || text == "1",
        other => other == Field::Number(1),
    };
    Ok(User {
        hash: field(row, index("password_hash").unwrap_or(0))?,
        salt: optional("salt")?,
        is_superuser,
    })
}

/// Reads the columns with these names. NULL counts as missing, not as empty.
pub(super) fn attributes(row: &Row, names: &[String]) -> Result<Attributes, String> {
    let mut attributes = Vec::new();
    for name in names {
        let Some((index, column)) = row
            .columns()
            .iter()
            .enumerate()
            .find(|(_, column)| column.name() == name)
        else {
            continue;
        };
        let value = match field(row, index)? {
            Field::Null => continue,
            Field::Text(text) => text,
            Field::Number(number) if *column.type_() != Type::BOOL => number.to_string(),
            Field::Number(_) | Field::Bytes(_) => {
                return Err(format!("the column {name:?} must be text or an integer"));
            }
        };
        attributes.push((name.clone(), value));
    }
    Ok(attributes.into_iter().collect())
}

/// The names of the columns that are neither NULL nor empty.
pub(super) fn attribute_names(row: &Row) -> AttributeNames {
    let has_value = |index| match field(row, index) {
        Ok(Field::Null) => false,
        Ok(Field::Text(text)) => !text.is_empty(),
        Ok(Field::Number(_) | Field::Bytes(_)) | Err(_) => true,
    };
    let columns = row.columns().iter().enumerate();
    columns
        .filter(|(index, _)| has_value(*index))
        .map(|(_, column)| column.name())
        .collect()
}

pub(super) fn permission(row: &Row) -> Result<Vec<Permission>, String> {
    let named = row
        .columns()
        .iter()
        .enumerate()
        .map(|(index, column)| Ok((column.name(), field(row, index)?)));
    permission_of(named.collect::<Result<_, String>>()?)
}

/// A column that is unknown is an error, because ignoring it could allow too much.
fn permission_of(fields: Vec<(&str, Field)>) -> Result<Vec<Permission>, String> {
    let mut entry = Map::new();
    for (name, field) in fields {
        let (key, text) = match (name, field) {
            ("permission", Field::Text(text)) if text.eq_ignore_ascii_case("allow") => continue,
            ("permission", _) => {
                return Err(
                    "a row denies, but permissions can only allow; rewrite the user's rules".into(),
                );
            }
            ("topic", Field::Text(text)) => (
                name,
                text.replace("${username}", "${{username}}")
                    .replace("${clientid}", "${{clientid}}"),
            ),
            ("activity" | "action", Field::Text(text)) => ("activity", text),
            ("qos" | "retain", Field::Text(text)) => (name, text),
            ("qos", Field::Number(qos @ 0..=2)) => (
                name,
                if qos == 0 {
                    "ZERO"
                } else if qos == 1 {
                    "ONE"
                } else {
                    "TWO"
                }
                .into(),
            ),
            ("retain", Field::Number(retain @ 0..=1)) => (
                name,
                if retain == 1 {
                    "RETAINED"
                } else {
                    "NOT_RETAINED"
                }
                .into(),
            ),
            ("shared_subscription", Field::Text(text)) => ("shared-subscription", text),
            ("shared_group", Field::Text(text)) => ("shared-group", text),
            ("qos" | "retain" | "shared_subscription" | "shared_group", Field::Null) => continue,
            _ => {
                return Err(format!(
                    "the column {name:?} is unknown or has an invalid value; allowed: topic, activity, qos, retain, \
                     shared_subscription, shared_group"
                ));
            }
        };
        entry.insert(key.to_owned(), Value::String(text));
    }
    claim::permissions(&json!([entry]))
        .map_err(|error| error.reason().replace("a permission in the token", "a row"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_has_our_columns_or_those_of_emqx() {
        let text = |text: &str| Field::Text(text.into());
        let expected = json!([{"topic": "d/${{username}}/${{clientid}}", "activity": "PUBLISH", "qos": "ONE"}]);
        let ours = vec![
            ("topic", text("d/${{username}}/${{clientid}}")),
            ("activity", text("PUBLISH")),
            ("qos", text("ONE")),
        ];
        let theirs = vec![
            ("permission", text("allow")),
            ("action", text("publish")),
            ("topic", text("d/${username}/${clientid}")),
            ("qos", Field::Number(1)),
            ("retain", Field::Null),
        ];
        for fields in [ours, theirs] {
            assert_eq!(
                permission_of(fields).ok(),
                Some(claim::permissions(&expected).unwrap())
            );
        }
        for wrong in [
            ("permission", text("deny")),
            ("activity", Field::Null),
            ("activity", text("read")),
            ("acces", text("1")),
            ("qos", Field::Number(3)),
        ] {
            assert!(
                permission_of(vec![("topic", text("a")), wrong.clone()]).is_err(),
                "{wrong:?}"
            );
        }
        assert!(permission_of(vec![("topic", text("a#"))]).is_err());
    }
}
