//! The Kafka bridge.
