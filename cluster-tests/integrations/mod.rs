//! Connectors to other systems, and the protocols beside plain MQTT.

pub(crate) mod bridge;
pub(crate) mod kafka;
pub(crate) mod kubemq;
pub(crate) mod mongodb;
pub(crate) mod postgresql;
pub(crate) mod sparkplug;
pub(crate) mod sse;
pub(crate) mod webhook;
