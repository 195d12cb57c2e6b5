//! The bridge to another MQTT broker.
