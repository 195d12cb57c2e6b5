//! Fuzzes the parsers of short texts from clients, REST callers and settings.

use std::fmt::{Debug, Display};
use std::str::FromStr;

use serde_json::Value;
use troupemq_admin::service::Cursor;
use troupemq_config::rbac::{claim, json};
use troupemq_config::web::foreign_host;
use troupemq_kubemq::patterns::queue::TransactionId;

pub fn short_text(data: &[u8]) {
    let text: &str = &String::from_utf8_lossy(data);
    permission(&serde_json::json!({ "topic": text }));
    if let Ok(value) = serde_json::from_str::<Value>(text) {
        permission(&value);
        let _ = claim::permissions(&value);
    }
    if let Some(name) = foreign_host(&[], text) {
        assert_eq!(foreign_host(&[name], text), None);
    }
    round_trip(Some(Cursor::after(text)));
    round_trip(text.parse::<Cursor>().ok());
    round_trip(text.parse::<TransactionId>().ok());
    troupemq_config::fuzz_properties(text);
    troupemq_connectors::fuzz::template(text);
}

fn permission(value: &Value) {
    if let Ok((first, _)) = json::from_json(value) {
        let again = json::from_json(&json::to_json(&first));
        assert_eq!(again.map(|(second, _)| second.topic), Ok(first.topic));
    }
}

fn round_trip<T: Debug + Display + FromStr + PartialEq>(value: Option<T>) {
    if let Some(value) = value {
        assert_eq!(value.to_string().parse::<T>().ok(), Some(value));
    }
}
