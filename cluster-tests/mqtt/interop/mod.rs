//! Interoperability tests with third-party MQTT clients.

pub(crate) mod javascript;
mod mosquitto;
pub(crate) mod python;
