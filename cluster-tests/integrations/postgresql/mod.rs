//! The PostgreSQL sink and logins from a query, against a real server. psql reads the results.

mod commits;
mod dead_letters;
mod failover;
mod logins;
mod pooler;
mod refusals;
mod relay;
mod repairs;
mod rows;
mod security;
pub(crate) mod server;
mod standby;

use serde_json::Value;
use troupemq_mqtt::{QoS, ReasonCode};

use crate::harness::client::{Client, Options};
use crate::harness::node::Node;
use crate::harness::wait;
use crate::integrations::mongodb::connector;
use server::STORED;

/// A `<postgresql>` element.
pub(crate) fn section(url: &str, inside: &str) -> String {
    format!(
        "<postgresql><url>{}</url>{inside}</postgresql>",
        url.replace('&', "&amp;")
    )
}

/// A sink for the topics below its name, with these (name, value) columns.
pub(crate) fn sink(name: &str, table: &str, columns: &[(&str, &str)]) -> String {
    let column = |(name, value): &(&str, &str)| {
        format!("<column><name>{name}</name><value>{value}</value></column>")
    };
    let columns: String = columns.iter().map(column).collect();
    format!(
        "<sink><name>{name}</name><topic>{name}/#</topic><table>{table}</table>{columns}</sink>"
    )
}

/// Publishes each (topic, payload) with QoS 1, in order.
async fn publish_each(
    node: &Node,
    messages: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<[u8]>)>,
) {
    let mut client = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    for (topic, payload) in messages {
        assert_eq!(
            client
                .publish(topic.as_ref(), payload.as_ref(), QoS::AtLeastOnce)
                .await,
            ReasonCode::Success
        );
    }
    client.disconnect().await;
}

/// Waits until the health details of a sink, or `auth` for logins, have `text` in a field.
#[track_caller]
fn wait_for_status(node: &Node, name: &str, field: &str, text: &str) {
    wait::until(
        &format!("the {field} of {name} has {text:?}"),
        STORED,
        || {
            let health: Value = serde_json::from_str(&connector::health(node)).unwrap();
            health["components"][format!("postgresql-{name}")]["details"][field]
                .as_str()?
                .contains(text)
                .then_some(())
        },
    );
}

#[track_caller]
fn wait_for_error(node: &Node, name: &str, text: &str) {
    wait_for_status(node, name, "last-error", text);
}
