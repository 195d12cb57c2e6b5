//! The MQTT bridge, against Mosquitto.

mod failover;
mod forwarding;
mod loops;
pub(crate) mod mosquitto;
mod outages;
mod refusals;

use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::integrations::kafka::support::Extension;

const CONNECTOR: &str = "bridge/b";

/// A file with the bridge `b`. `remote` is added to its `<remote-broker>`, and `more` to the
/// bridge.
pub(crate) fn extension(port: u16, remote: &str, topics: &str, more: &str) -> Extension {
    let text = format!(
        "<hivemq-bridge-extension><bridges><bridge><name>b</name><remote-broker><connection><static><host>127.0.0.1</host>\
         <port>{port}</port></static></connection>{remote}</remote-broker><topics>{topics}</topics>{more}</bridge></bridges>\
         </hivemq-bridge-extension>"
    );
    Extension::new("hivemq-bridge-extension", &text)
}

fn start(port: u16, remote: &str, topics: &str, more: &str) -> (Node, Extension) {
    let extension = extension(port, remote, topics, more);
    (extension.start(Config::default()), extension)
}

pub(crate) fn topic(filter: &str, mode: &str, more: &str) -> String {
    format!("<topic><filter>{filter}</filter><mode>{mode}</mode>{more}</topic>")
}

fn login(password: &str) -> String {
    format!(
        "<authentication><mqtt-simple-authentication><username>bridge</username><password>{password}</password>\
         </mqtt-simple-authentication></authentication>"
    )
}
