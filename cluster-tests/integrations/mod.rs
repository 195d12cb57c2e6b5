//! Connectors to other systems, and the protocols beside plain MQTT.

pub mod bridge;
pub mod kafka;
pub mod kubemq;
pub mod mongodb;
pub mod postgresql;
pub mod sparkplug;
pub mod sse;
pub mod webhook;
