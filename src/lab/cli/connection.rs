//! The connection options of `lab client` and `lab keepalive`.

use crate::client::{Behaviour, Options, Ping, Wait};
use crate::mqtt::{ProtocolVersion, QoS, topic_name};
use crate::net::Endpoint;
use crate::net::tls::TlsArgs;

#[derive(Debug, Clone, clap::Args)]
pub(super) struct ConnectionArgs {
    /// The broker or proxy, optionally with tls://, ws:// or wss://
    #[arg(long, value_name = "HOST:PORT")]
    pub(super) broker: Endpoint,
    /// Keep Alive to request
    #[arg(long, value_name = "SECONDS", default_value_t = 10)]
    keep_alive: u16,
    /// MQTT version
    #[arg(
        long,
        value_name = "VERSION",
        default_value = "5",
        value_parser = ["5", "5.0", "3.1.1", "3.1"]
    )]
    mqtt: String,
    /// Client ID; `lab keepalive` uses it as a prefix [default: random]
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// User name
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Password; no output shows it
    #[arg(long)]
    password: Option<String>,
    /// Topic of the periodic publishes
    #[arg(long, default_value = "troupemq/lab")]
    topic: String,
    #[command(flatten)]
    pub(super) tls: TlsArgs,
}

impl ConnectionArgs {
    pub(super) fn options(&self) -> Result<Options, String> {
        let version = match self.mqtt.as_str() {
            "3.1" => ProtocolVersion::V3_1,
            "3.1.1" => ProtocolVersion::V3_1_1,
            _ => ProtocolVersion::V5,
        };
        if !topic_name::is_valid(&self.topic) {
            return Err("--topic must not be empty or contain + or #".to_owned());
        }
        let texts = [
            ("--client-id", &self.client_id),
            ("--user", &self.user),
            ("--password", &self.password),
        ];
        if let Some((name, _)) = texts.iter().find(|(_, text)| {
            text.as_ref()
                .is_some_and(|text| text.len() > u16::MAX.into())
        }) {
            return Err(format!("{name} must not be longer than 65,535 bytes"));
        }
        if self.password.is_some() && self.user.is_none() && !version.is_v5() {
            return Err("in MQTT 3, --password needs --user".to_owned());
        }
        Ok(Options {
            client_id: self
                .client_id
                .clone()
                .unwrap_or_else(|| format!("lab{:08x}", rand::random::<u32>())),
            version,
            keep_alive: self.keep_alive,
            user: self.user.clone(),
            password: self.password.clone(),
            behaviour: Behaviour {
                ping: Ping::Idle,
                wait: Wait::KeepAlive,
            },
            topic: self.topic.clone(),
            payload: "lab".to_owned(),
            qos: QoS::AtMostOnce,
            subscribe: Vec::new(),
        })
    }
}
