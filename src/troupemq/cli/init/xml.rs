//! The `config.xml` of each form. No inserted value has a character that XML must escape.

use std::net::IpAddr;

use super::files::{SERVER_CERTIFICATE, SERVER_KEY};

pub(super) fn local() -> String {
    let listeners = "
    <!-- For clients on this machine. `troupemq init secure` writes a file for other machines. -->
    <listeners>
        <tcp-listener><port>1883</port><bind-address>127.0.0.1</bind-address></tcp-listener>
    </listeners>";
    document(&[
        listeners,
        SECURITY,
        LOCAL_API,
        &health("127.0.0.1"),
        QUEUES,
        ADD_ONS,
    ])
}

pub(super) fn secure(password_hash: &str) -> String {
    let [listeners, api] = with_tls("0.0.0.0", password_hash);
    document(&[
        &listeners,
        SECURITY,
        &api,
        &health("127.0.0.1"),
        QUEUES,
        ADD_ONS,
    ])
}

/// The sections for MQTT and the REST API over TLS.
fn with_tls(any: &str, password_hash: &str) -> [String; 2] {
    let tls = format!(
        "<tls><keystore><path>{SERVER_CERTIFICATE}</path><private-key-path>{SERVER_KEY}</private-key-path></keystore></tls>"
    );
    let listeners = format!(
        "
    <!-- MQTT over TLS. To use your own certificate, replace the two files. -->
    <listeners>
        <tls-tcp-listener>
            <port>8883</port>
            <bind-address>{any}</bind-address>
            {tls}
        </tls-tcp-listener>
    </listeners>"
    );
    let api = format!(
        "
    <!-- The web console, and the API that commands such as `troupemq user` call. -->
    <rest-api>
        <enabled>true</enabled>
        <listeners>
            <https>
                <port>8443</port>
                <bind-address>{any}</bind-address>
                {tls}
            </https>
        </listeners>
        <auth>
            <users>
                <user>
                    <name>admin</name>
                    <role>operator</role>
                    <!-- For another password, insert the output of `troupemq password hash`. -->
                    <password-hash>{password_hash}</password-hash>
                </user>
            </users>
        </auth>
    </rest-api>"
    );
    [listeners, api]
}

pub(super) fn cluster(
    nodes: &[String],
    address: &str,
    number: usize,
    secret: &str,
    password_hash: &str,
) -> String {
    let ip = address.parse::<IpAddr>().ok();
    let any = if ip.is_some_and(|ip| ip.is_ipv6()) {
        "::"
    } else {
        "0.0.0.0"
    };
    // On its own machine, a name often resolves to loopback.
    let bind = match ip {
        Some(ip) => format!("<bind-address>{ip}</bind-address>"),
        None => format!(
            "<bind-address>{any}</bind-address><external-address>{address}</external-address>"
        ),
    };
    let [listeners, api] = with_tls(any, password_hash);
    let nodes: Vec<String> = nodes
        .iter()
        .map(|node| format!("<node><host>{node}</host><port>7000</port></node>"))
        .collect();
    let nodes = nodes.join("\n                ");
    let cluster = format!(
        "
    <cluster>
        <enabled>true</enabled>
        <!-- The name must never change. -->
        <node-name>node{number}</node-name>
        <!-- The same on all nodes. It secures their encrypted links, and whoever knows it can join. -->
        <secret>{secret}</secret>
        <transport>
            <tcp>{bind}<bind-port>7000</bind-port></tcp>
        </transport>
        <discovery>
            <static>
                {nodes}
            </static>
        </discovery>
    </cluster>"
    );
    document(&[
        &listeners,
        &cluster,
        SECURITY,
        &api,
        &health(any),
        QUEUES,
        ADD_ONS,
    ])
}

/// Each section begins with a line break.
fn document(sections: &[&str]) -> String {
    format!("{HEADER}\n<hivemq>{}\n</hivemq>\n", sections.join("\n"))
}

fn health(address: &str) -> String {
    format!(
        "
    <!-- Health checks and metrics. They need no login. -->
    <http><port>8080</port><bind-address>{address}</bind-address></http>"
    )
}

const HEADER: &str = r#"<?xml version="1.0" encoding="UTF-8"?>
<!-- `troupemq config check` checks this file, and `troupemq config reference` lists all elements. -->"#;

const SECURITY: &str = "
    <security>
        <!-- Every client must log in. Add users in the console, or with `troupemq user add`. -->
        <authentication><built-in/></authentication>
    </security>";

const LOCAL_API: &str = "
    <!-- The web console, and the API that commands such as `troupemq user` call.
         The node keeps a token for them in its data directory. `troupemq console` prints a link with it. -->
    <rest-api>
        <enabled>true</enabled>
        <listeners>
            <http><port>8888</port><bind-address>127.0.0.1</bind-address></http>
        </listeners>
    </rest-api>";

const QUEUES: &str = "
    <mqtt>
        <!-- A shared subscription without members keeps its messages for this many seconds. -->
        <queued-messages><grace-period>300</grace-period></queued-messages>
    </mqtt>";

const ADD_ONS: &str = "
    <!-- Topics that report missed messages, clients that come and go, and lost nodes. -->
    <mqtt-addons>
        <dropped-messages-topic><enabled>true</enabled></dropped-messages-topic>
        <expired-messages-topic><enabled>true</enabled></expired-messages-topic>
        <client-lifecycle-topic><enabled>true</enabled></client-lifecycle-topic>
        <cluster-events-topic><enabled>true</enabled></cluster-events-topic>
        <presence-topic><enabled>true</enabled></presence-topic>
    </mqtt-addons>";
