//! Interoperability tests with third-party MQTT clients.

pub mod javascript;
mod mosquitto;
pub mod python;
