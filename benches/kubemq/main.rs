//! KubeMQ's patterns against plain MQTT and NATS JetStream.

fn main() {}
