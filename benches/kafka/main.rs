//! The Kafka bridge against a subscriber that writes with confluent-kafka.

fn main() {}
