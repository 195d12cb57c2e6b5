//! The configuration of each single node. All accept anonymous clients, set `TCP_NODELAY`, log
//! nothing per client or message, and have limits that no scene reaches.

use super::program::Kind;
pub(crate) use crate::common::nodes::DEFAULT_QUEUE;
use crate::common::nodes::queue_size_element;
use crate::side_by_side::part::Part;

pub(crate) fn file_name(kind: Kind) -> &'static str {
    if kind == Kind::Troupemq {
        "config.xml"
    } else {
        "broker.conf"
    }
}

/// The configuration and its guarantee, as the report describes them.
pub(crate) fn summary(kind: Kind, part: Part) -> &'static str {
    match kind {
        Kind::Troupemq if part == Part::Defaults => {
            "default settings with all four add-on topics enabled. A base gets high limits where queues are long. It acknowledges a \
             stored message after a majority of the nodes has flushed it to disk"
        }
        Kind::Troupemq => {
            "persistence mode `file`, all four add-on topics enabled, queues of up to 1,000,000 messages unless a scenario says \
             otherwise. It acknowledges a stored message after a majority of the nodes has flushed it to disk"
        }
        Kind::Mosquitto => "`persistence false`, queues of up to 1,000,000 messages",
        Kind::Flashmq => "no `storage_dir`, one thread per core, queues of up to 65,535 messages",
        Kind::Rabbitmq => {
            "`mqtt.durable_queue_type = quorum`, `mqtt.prefetch = 100`, a listen backlog of 4,096, no management plugin. It \
             acknowledges a stored message after a majority of the nodes has flushed it to disk"
        }
        Kind::Nats => {
            "JetStream with file storage, `stream_replicas: 3` and `ack_wait: 5s`. It acknowledges a message after a majority of the nodes has \
             it, but flushes later, so a power failure can lose acknowledged messages"
        }
        Kind::NatsSync => {
            "JetStream with file storage, `stream_replicas: 3`, `ack_wait: 5s` and `sync_interval: always`. It acknowledges a \
             message after a majority of the nodes has flushed it to disk"
        }
        Kind::Rmqtt => {
            "the plugins cluster-raft, retainer, session-storage and message-storage, and queues of up to 1,000,000 messages. \
             A queue has one copy, so the failure of its node can lose acknowledged messages"
        }
    }
}

/// A queue size of TroupeMQ that no scene reaches.
pub(crate) const LARGE_QUEUE: usize = 1_000_000;

/// All four add-on topics.
pub(crate) const ADDONS: &str = "    <mqtt-addons>
        <expired-messages-topic><enabled>true</enabled></expired-messages-topic>
        <dropped-messages-topic><enabled>true</enabled></dropped-messages-topic>
        <dead-messages-topic><enabled>true</enabled></dead-messages-topic>
        <client-lifecycle-topic><enabled>true</enabled></client-lifecycle-topic>
    </mqtt-addons>
";

/// The configuration of an optional feature of TroupeMQ.
#[derive(Default)]
pub(crate) struct Feature<'a> {
    /// Elements inside the listener.
    pub listener: &'a str,
    /// Top-level elements.
    pub sections: &'a str,
}

/// The built-in default configuration with other ports, and without the unused WebSocket listener.
pub(crate) fn troupemq(
    port: u16,
    http_port: u16,
    queue_max: usize,
    Feature { listener, sections }: &Feature<'_>,
) -> String {
    let queue_size = queue_size_element(queue_max);
    format!(
        "<hivemq>
    <listeners>
        <tcp-listener>
            <port>{port}</port><bind-address>127.0.0.1</bind-address>
            <connect-overload-protection><enabled>false</enabled></connect-overload-protection>
            {listener}
        </tcp-listener>
    </listeners>
    <http><port>{http_port}</port><bind-address>127.0.0.1</bind-address></http>
    <mqtt>
        <receive-maximum><server-receive-maximum>100</server-receive-maximum></receive-maximum>
        <queued-messages>{queue_size}</queued-messages>
    </mqtt>
    <persistence><mode>file</mode></persistence>
    <event-log><enabled>false</enabled></event-log>
{ADDONS}{sections}</hivemq>
"
    )
}

/// `user root` stops a mosquitto started by root from switching to a user that cannot read its
/// directory. It has no effect for other users. Since 2.1, its default limit on packets is 2 MB.
pub(crate) fn mosquitto(port: u16) -> String {
    format!(
        "listener {port} 127.0.0.1
user root
allow_anonymous true
persistence false
set_tcp_nodelay true
max_inflight_messages 100
max_queued_messages 1000000
max_packet_size 268435455
log_dest stderr
log_type error
"
    )
}

/// 65,535 pending messages is the highest limit that FlashMQ accepts. It sets its own limit of open
/// files, so it is given the one that the other brokers inherit.
pub(crate) fn flashmq(port: u16, open_files: usize) -> String {
    let open_files = open_files.min(1_000_000);
    format!(
        "allow_anonymous true
log_level error
rlimit_nofile {open_files}
max_qos_msg_pending_per_client 65535
max_qos_bytes_pending_per_client 1073741824
client_max_write_buffer_size 1073741824
listen {{
    protocol mqtt
    inet_protocol ip4
    inet4_bind_address 127.0.0.1
    port {port}
    tcp_nodelay true
}}
"
    )
}
