//! Interoperability tests with third-party MQTT clients.

mod javascript;
mod mosquitto;
mod python;
