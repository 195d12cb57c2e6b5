//! The clients' TLS configuration: trusted CAs, client certificate and session resumption.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::pki_types::ServerName;
use troupemq_config::tls::pem::{self, Trust};

use super::tickets::{RotatedTickets, Tickets};
use crate::failure::Failure;

/// TLS options before files are read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsPlan {
    /// PEM file of trusted CAs; by default the system's.
    pub ca_file: Option<PathBuf>,
    /// Accepts any server certificate.
    pub insecure: bool,
    /// PEM files of the certificate and key that every client presents.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// Expected name in the server's certificate; by default the host name.
    pub server_name: Option<String>,
    /// Resumes sessions from shared tickets instead of making full handshakes. In `connect`, each
    /// client first connects once to get a ticket.
    pub resume: bool,
}

/// The loaded TLS configuration.
#[derive(Clone)]
pub(crate) struct Tls {
    /// One for all servers, or one for each if the tickets rotate.
    configs: Vec<Arc<ClientConfig>>,
    offers_rotated: Arc<AtomicBool>,
    server_name: Option<ServerName<'static>>,
    pub(crate) resume: bool,
}

impl Tls {
    /// # Errors
    /// `Plan` if a file is unreadable or invalid.
    pub(crate) fn new(plan: &TlsPlan, is_post_quantum: bool) -> Result<Self, Failure> {
        let trust = if plan.insecure {
            Trust::Any
        } else {
            Trust::Issued(plan.ca_file.as_deref())
        };
        let identity = plan
            .identity
            .as_ref()
            .map(|(certificate, key)| (certificate.as_path(), key.as_path()));
        let config = if is_post_quantum {
            pem::client_config(trust, identity)
        } else {
            pem::classical_client_config(trust, identity)
        };
        let mut config = config.map_err(Failure::Plan)?;
        config.resumption = if plan.resume {
            Resumption::store(Arc::new(Tickets::new()))
        } else {
            Resumption::disabled()
        };
        let server_name = plan.server_name.as_deref().map(name).transpose()?;
        Ok(Self {
            configs: vec![Arc::new(config)],
            offers_rotated: Arc::default(),
            server_name,
            resume: plan.resume,
        })
    }

    /// Offers the tickets of each server only to the next, after [`Self::offer_rotated_tickets`].
    pub(crate) fn rotate_tickets(&mut self, hosts: &[&str]) -> Result<(), Failure> {
        if hosts.len() < 2 {
            return Err(Failure::Plan(
                "--tls-other-server needs at least two servers; list them with commas".into(),
            ));
        }
        let stores: Vec<_> = hosts.iter().map(|_| Arc::new(Tickets::new())).collect();
        let mut configs = Vec::new();
        for (index, own) in stores.iter().enumerate() {
            let next = (index + 1) % hosts.len();
            let mut config = ClientConfig::clone(&self.configs[0]);
            config.resumption = Resumption::store(Arc::new(RotatedTickets {
                own: Arc::clone(own),
                next: Arc::clone(&stores[next]),
                next_name: self.name_of(hosts[next])?,
                offers: Arc::clone(&self.offers_rotated),
            }));
            configs.push(Arc::new(config));
        }
        self.configs = configs;
        Ok(())
    }

    pub(crate) fn offer_rotated_tickets(&self) {
        self.offers_rotated.store(true, Ordering::Relaxed);
    }

    /// `number` is the one that selected the server at `host`.
    pub(crate) fn for_server(
        &self,
        number: usize,
        host: &str,
    ) -> Result<troupemq_dial::Tls, Failure> {
        let config = &self.configs[number % self.configs.len()];
        Ok(troupemq_dial::Tls {
            connector: TlsConnector::from(Arc::clone(config)),
            name: self.name_of(host)?,
        })
    }

    fn name_of(&self, host: &str) -> Result<ServerName<'static>, Failure> {
        self.server_name.clone().map_or_else(|| name(host), Ok)
    }
}

fn name(host: &str) -> Result<ServerName<'static>, Failure> {
    pem::server_name(host).map_err(Failure::Plan)
}

#[cfg(test)]
mod tests {
    use tokio_rustls::rustls::NamedGroup;

    use super::*;

    #[test]
    fn the_post_quantum_key_exchange_can_be_left_out() {
        let groups = |is_post_quantum| {
            let plan = TlsPlan {
                insecure: true,
                ..TlsPlan::default()
            };
            let tls = Tls::new(&plan, is_post_quantum).unwrap();
            let offered = &tls.configs[0].crypto_provider().kx_groups;
            Vec::from_iter(offered.iter().map(|group| group.name()))
        };
        assert_eq!(groups(true)[0], NamedGroup::X25519MLKEM768);
        assert_eq!(groups(false), groups(true)[1..]);
    }
}
