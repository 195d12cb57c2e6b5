//! The TLS configuration of an HTTPS listener, whose certificate follows its files.

use std::sync::Arc;

use parking_lot::RwLock;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::server::{ClientHello, ResolvesServerCert};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_util::sync::CancellationToken;
use troupemq_config::settings::TlsSettings;
use troupemq_config::tls::TlsError;
use troupemq_server::listener::tls::reload::{PERIOD, Reloader};

/// actix-web takes its configuration once, so only the certificate can be replaced.
#[derive(Debug)]
struct Certificate(RwLock<Arc<dyn ResolvesServerCert>>);

impl ResolvesServerCert for Certificate {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.0.read().resolve(hello)
    }
}

/// Loads the files, and watches them until `stop` is cancelled.
pub(super) fn server_config(settings: TlsSettings, stop: CancellationToken) -> Result<ServerConfig, TlsError> {
    let (mut reloader, mut config) = Reloader::start(Arc::new(settings))?;
    let certificate = Arc::new(Certificate(RwLock::new(Arc::clone(&config.cert_resolver))));
    config.cert_resolver = certificate.clone();
    // actix-web adds those of HTTP.
    config.alpn_protocols.clear();
    let check = move || match reloader.check() {
        None => {}
        Some(Ok(changed)) => {
            *certificate.0.write() = changed.cert_resolver;
            tracing::info!("reloaded the REST API's certificate; its trust store and revocation lists need a restart");
        }
        Some(Err(error)) => tracing::error!(%error, "cannot load the REST API's changed TLS files; keeping the previous ones"),
    };
    tokio::spawn(stop.run_until_cancelled_owned(troupemq_server::reload::poll(PERIOD, check)));
    Ok(config)
}
