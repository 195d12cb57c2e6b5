//! Connection options of the test client.

use std::time::Duration;

use bytes::Bytes;
use troupemq_mqtt::packet::{Connect, ConnectProperties, Will, WillProperties};
use troupemq_mqtt::{Packet, ProtocolVersion, QoS};

use super::tap::Tap;
use crate::harness::SOON;

#[derive(Debug, Clone)]
pub(crate) struct Options {
    connect: Connect,
    pub auto_ack: bool,
    /// Send each byte in a separate write.
    pub byte_by_byte: bool,
    /// Timeout for the TCP connect, and again for the CONNACK.
    pub connack_within: Duration,
    /// Observes every packet of the connection.
    pub tap: Option<Tap>,
}

impl Options {
    /// MQTT 5, Clean Start, a session that ends with the connection, no Keep Alive.
    pub(crate) fn v5(client_id: &str) -> Self {
        let connect = Connect {
            protocol: ProtocolVersion::V5,
            clean_start: true,
            keep_alive: 0,
            client_id: client_id.into(),
            will: None,
            username: None,
            password: None,
            properties: ConnectProperties::default(),
        };
        Self {
            connect,
            auto_ack: true,
            byte_by_byte: false,
            connack_within: SOON,
            tap: None,
        }
    }

    /// MQTT 3.1.1 with Clean Session.
    pub(crate) fn v3(client_id: &str) -> Self {
        let mut options = Self::v5(client_id);
        options.connect.protocol = ProtocolVersion::V3_1_1;
        options
    }

    /// Default options for the given protocol version.
    pub(crate) fn of(version: ProtocolVersion, client_id: &str) -> Self {
        let mut options = Self::v5(client_id);
        options.connect.protocol = version;
        options
    }

    /// Applies an arbitrary change to the CONNECT.
    pub(crate) fn with(mut self, change: impl FnOnce(&mut Connect)) -> Self {
        change(&mut self.connect);
        self
    }

    /// Sets the client id.
    pub(crate) fn named(mut self, client_id: &str) -> Self {
        self.connect.client_id = client_id.into();
        self
    }

    /// A session that is resumed and outlives the connection by an hour.
    pub(crate) fn persistent(mut self) -> Self {
        self.connect.clean_start = false;
        self.expiry(3600)
    }

    /// Session Expiry Interval in seconds.
    pub(crate) fn expiry(mut self, seconds: u32) -> Self {
        self.connect.properties.session_expiry_interval = Some(seconds);
        self
    }

    pub(crate) fn clean_start(mut self, clean_start: bool) -> Self {
        self.connect.clean_start = clean_start;
        self
    }

    pub(crate) fn keep_alive(mut self, seconds: u16) -> Self {
        self.connect.keep_alive = seconds;
        self
    }

    pub(crate) fn username(mut self, username: &str) -> Self {
        self.connect.username = Some(username.into());
        self
    }

    pub(crate) fn password(mut self, password: &str) -> Self {
        self.connect.password = Some(Bytes::copy_from_slice(password.as_bytes()));
        self
    }

    /// Sets the Authentication Method and the initial Authentication Data.
    pub(crate) fn authentication(mut self, method: &str, data: &str) -> Self {
        self.connect.properties.authentication_method = Some(method.into());
        self.connect.properties.authentication_data = Some(Bytes::copy_from_slice(data.as_bytes()));
        self
    }

    pub(crate) fn user_property(mut self, name: &str, value: &str) -> Self {
        self.connect
            .properties
            .user_properties
            .push((name.into(), value.into()));
        self
    }

    pub(crate) fn maximum_packet_size(mut self, bytes: u32) -> Self {
        self.connect.properties.maximum_packet_size = Some(bytes);
        self
    }

    pub(crate) fn receive_maximum(mut self, messages: u16) -> Self {
        self.connect.properties.receive_maximum = Some(messages);
        self
    }

    /// A Will with QoS 1.
    pub(crate) fn will(mut self, topic: &str, payload: &str, delay_s: u32) -> Self {
        let properties = WillProperties {
            will_delay_interval: Some(delay_s),
            ..WillProperties::default()
        };
        let payload = Bytes::copy_from_slice(payload.as_bytes());
        self.connect.will = Some(Will {
            topic: topic.into(),
            payload,
            qos: QoS::AtLeastOnce,
            retain: false,
            properties,
        });
        self
    }

    /// Sets Will Retain.
    pub(crate) fn retained_will(mut self) -> Self {
        if let Some(will) = &mut self.connect.will {
            will.retain = true;
        }
        self
    }

    pub(crate) fn byte_by_byte(mut self) -> Self {
        self.byte_by_byte = true;
        self
    }

    /// Sets the connect timeout, for a client that can try other nodes.
    pub(crate) fn connack_within(mut self, within: Duration) -> Self {
        self.connack_within = within;
        self
    }

    /// Passes every packet of the connection to the tap, in the order sent or read.
    pub(crate) fn tapped(mut self, tap: Tap) -> Self {
        self.tap = Some(tap);
        self
    }

    /// Turns off automatic acknowledgements.
    pub(crate) fn manual_ack(mut self) -> Self {
        self.auto_ack = false;
        self
    }

    pub(crate) fn version(&self) -> ProtocolVersion {
        self.connect.protocol
    }

    pub(crate) fn client_id(&self) -> &str {
        &self.connect.client_id
    }

    pub(crate) fn packet(&self) -> Packet {
        Packet::Connect(Box::new(self.connect.clone()))
    }
}
