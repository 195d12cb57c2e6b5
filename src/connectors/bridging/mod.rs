//! Code that the Kafka bridge and the MQTT bridge share.

pub(crate) mod ingress;
pub(crate) mod reload;

use troupemq_config::View;

/// The text of a child element, or `None` after reporting that it is missing.
pub(crate) fn required<'a>(parent: &View<'a>, name: &str) -> Option<&'a str> {
    let child = parent.at(name);
    if !child.exists() {
        parent.error(format!("the element <{name}> is missing; add it"));
    }
    child.content()
}
