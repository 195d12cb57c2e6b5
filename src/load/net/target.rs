//! The servers under test, and the options for connecting to them.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::time::Duration;

use super::tls::{Tls, TlsPlan};
use crate::failure::Failure;
use crate::mqtt::ProtocolVersion;

/// Connection options before host names are resolved and files are read.
#[derive(Debug, Clone)]
pub struct TargetPlan {
    /// Each is HOST or HOST:PORT. They are assigned to clients round-robin.
    pub servers: Vec<String>,
    pub version: ProtocolVersion,
    pub tls: Option<TlsPlan>,
    /// Connects over WebSocket with this path.
    pub websocket: Option<String>,
    pub username: Option<String>,
    pub password: Option<String>,
    /// Keep Alive in seconds. 0 disables pings.
    pub keep_alive: u16,
    /// Source addresses, used round-robin. If empty, the operating system chooses.
    pub sources: Vec<IpAddr>,
    /// Time limit from the first SYN to the CONNACK.
    pub connect_timeout: Duration,
}

impl Default for TargetPlan {
    /// A server on this machine, MQTT 5, plain TCP.
    fn default() -> Self {
        Self {
            servers: vec!["127.0.0.1:1883".into()],
            version: ProtocolVersion::V5,
            tls: None,
            websocket: None,
            username: None,
            password: None,
            keep_alive: 300,
            sources: Vec::new(),
            connect_timeout: Duration::from_secs(20),
        }
    }
}

/// A resolved server address.
pub(crate) struct Server {
    pub(crate) host: String,
    pub(crate) address: SocketAddr,
}

/// Connection options with host names resolved and TLS files loaded.
pub struct Target {
    pub(crate) servers: Vec<Server>,
    pub(crate) version: ProtocolVersion,
    pub(crate) tls: Option<Tls>,
    pub(crate) websocket: Option<String>,
    pub(crate) username: Option<String>,
    pub(crate) password: Option<String>,
    /// The user name and password of each client of `connect`, in place of the two above.
    pub(crate) logins: Vec<(String, String)>,
    pub(crate) keep_alive: u16,
    pub(crate) connect_timeout: Duration,
    sources: Vec<IpAddr>,
}

impl Target {
    /// Resolves the servers and loads the TLS files.
    ///
    /// # Errors
    /// `Plan` if a server cannot be resolved or a file cannot be read.
    pub fn find(plan: &TargetPlan) -> Result<Self, Failure> {
        Self::find_with(plan, true)
    }

    /// Like [`Self::find`], with the choice whether TLS offers the post-quantum key exchange.
    pub(crate) fn find_with(plan: &TargetPlan, is_post_quantum: bool) -> Result<Self, Failure> {
        let port = default_port(plan.tls.is_some(), plan.websocket.is_some());
        let servers = plan
            .servers
            .iter()
            .map(|text| find(text, port))
            .collect::<Result<Vec<_>, _>>()?;
        if servers.is_empty() {
            return Err(Failure::Plan("no server given".into()));
        }
        if plan.password.is_some() && plan.username.is_none() && !plan.version.is_v5() {
            // [MQTT-3.1.2-22] of MQTT 3.1.1.
            return Err(Failure::Plan(
                "MQTT 3.1.1 does not allow a password without a user name; add --user".into(),
            ));
        }
        Ok(Self {
            servers,
            version: plan.version,
            tls: plan
                .tls
                .as_ref()
                .map(|tls| Tls::new(tls, is_post_quantum))
                .transpose()?,
            websocket: plan.websocket.clone(),
            username: plan.username.clone(),
            password: plan.password.clone(),
            logins: Vec::new(),
            keep_alive: plan.keep_alive,
            connect_timeout: plan.connect_timeout,
            sources: plan.sources.clone(),
        })
    }

    /// See [`Tls::rotate_tickets`].
    pub(crate) fn rotate_tickets(&mut self) -> Result<(), Failure> {
        let hosts: Vec<&str> = self.servers.iter().map(|server| &*server.host).collect();
        self.tls
            .as_mut()
            .map_or(Ok(()), |tls| tls.rotate_tickets(&hosts))
    }

    pub(crate) fn is_tls(&self) -> bool {
        self.tls.is_some()
    }

    /// Whether clients should resume TLS sessions.
    pub(crate) fn resumes(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.resume)
    }

    /// The server for client `number`, chosen round-robin.
    pub(crate) fn server(&self, number: usize) -> Option<&Server> {
        self.servers.get(number % self.servers.len().max(1))
    }

    /// The source address for client `number`.
    pub(crate) fn source(&self, number: usize) -> Option<IpAddr> {
        // Divide first. Otherwise, with two servers and two sources, each server would see only one
        // source.
        self.sources
            .get(number / self.servers.len().max(1) % self.sources.len().max(1))
            .copied()
    }
}

fn default_port(tls: bool, websocket: bool) -> u16 {
    match (tls, websocket) {
        (false, false) => 1883,
        (true, false) => 8883,
        (false, true) => 8000,
        (true, true) => 8443,
    }
}

fn find(text: &str, port: u16) -> Result<Server, Failure> {
    let unknown =
        |reason: String| Failure::Plan(format!("cannot resolve {text:?}: {reason}; use HOST:PORT"));
    let with_port = if text
        .parse::<IpAddr>()
        .is_ok_and(|address| address.is_ipv6())
    {
        format!("[{text}]:{port}")
    } else if text.contains(':') {
        text.to_owned()
    } else {
        format!("{text}:{port}")
    };
    let host = with_port
        .rsplit_once(':')
        .map_or(text, |(host, _)| host)
        .trim_matches(['[', ']'])
        .to_owned();
    let mut found = with_port
        .to_socket_addrs()
        .map_err(|error| unknown(error.to_string()))?;
    let address = found.next().ok_or_else(|| unknown("no address".into()))?;
    Ok(Server { host, address })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_have_the_port_of_their_kind_unless_they_name_one() {
        let table = [
            ("127.0.0.1:2883", "127.0.0.1:2883", "127.0.0.1"),
            ("127.0.0.1", "127.0.0.1:1883", "127.0.0.1"),
            ("::1", "[::1]:1883", "::1"),
            ("[::1]:5", "[::1]:5", "::1"),
        ];
        for (text, address, host) in table {
            let server = find(text, default_port(false, false)).unwrap();
            assert_eq!(
                (server.address.to_string().as_str(), server.host.as_str()),
                (address, host)
            );
        }
        assert_eq!(
            [
                default_port(true, false),
                default_port(false, true),
                default_port(true, true)
            ],
            [8883, 8000, 8443]
        );
        for invalid in ["", "127.0.0.1:x", "127.0.0.1:99999"] {
            assert!(
                matches!(find(invalid, 1883), Err(Failure::Plan(_))),
                "{invalid}"
            );
        }
    }

    #[test]
    fn every_server_is_reached_from_every_source() {
        let plan = TargetPlan {
            servers: vec!["127.0.0.1:1".into(), "127.0.0.1:2".into()],
            sources: crate::net::source::parse("127.0.0.1..127.0.0.2").unwrap(),
            ..TargetPlan::default()
        };
        let target = Target::find(&plan).unwrap();
        let mut ways: Vec<_> = (0..4)
            .map(|n| {
                (
                    target.server(n).unwrap().address.port(),
                    target.source(n).unwrap(),
                )
            })
            .collect();
        ways.sort_unstable();
        ways.dedup();
        assert_eq!(ways.len(), 4);
        assert_eq!(target.server(4).unwrap().address.port(), 1);
    }

    #[test]
    fn a_password_alone_is_for_mqtt_5() {
        let plan = |version| TargetPlan {
            version,
            password: Some("x".into()),
            ..TargetPlan::default()
        };
        assert!(Target::find(&plan(ProtocolVersion::V5)).is_ok());
        assert!(Target::find(&plan(ProtocolVersion::V3_1_1)).is_err());
    }
}
