//! Polls keys, certificates and revocation lists for changes, and applies them to new handshakes.

use std::sync::Arc;
use std::time::Duration;

use tokio_rustls::rustls::ServerConfig;
use tokio_util::sync::CancellationToken;

use super::Acceptor;
use super::resumption::{Sessions, TicketKeys};
use super::wire::RECORD_HEADER_LEN;
use crate::config::settings::TlsSettings;
use crate::config::tls::{self, Files, Material, Resumption, TlsError};
use crate::reload::ReloadStatus;

/// The interval between checks, as in HiveMQ.
pub const PERIOD: Duration = Duration::from_secs(10);

/// Tracks the files of a `tls` block.
pub struct Reloader {
    settings: Arc<TlsSettings>,
    material: Material,
    resumption: Resumption,
    keys: Arc<TicketKeys>,
    /// The last fingerprint of their content, or the last read error.
    seen: Result<u128, TlsError>,
    status: ReloadStatus,
}

impl Reloader {
    /// Loads the initial configuration. Blocks.
    ///
    /// # Errors
    /// The files are unreadable or invalid.
    pub fn start(settings: Arc<TlsSettings>) -> Result<(Self, ServerConfig), TlsError> {
        Self::start_with(settings, Arc::default())
    }

    /// Like [`Self::start`], with ticket keys that other listeners share.
    pub(crate) fn start_with(
        settings: Arc<TlsSettings>,
        keys: Arc<TicketKeys>,
    ) -> Result<(Self, ServerConfig), TlsError> {
        let files = Files::read(&settings)?;
        let material = files.parse(&settings)?;
        let reloader = Self {
            settings,
            material,
            resumption: Resumption::new(),
            keys,
            seen: Ok(files.fingerprint()),
            status: ReloadStatus::new("the TLS files of a listener"),
        };
        let config = reloader.config(&reloader.material)?;
        Ok((reloader, config))
    }

    /// The contents of the files that were loaded last.
    pub fn material(&self) -> &Material {
        &self.material
    }

    /// Returns `None` if nothing changed since the last call, so each change is reported once.
    /// Blocks.
    pub fn check(&mut self) -> Option<Result<ServerConfig, TlsError>> {
        let files = Files::read(&self.settings);
        let seen = files.as_ref().map(Files::fingerprint).map_err(Clone::clone);
        if seen == self.seen {
            return None;
        }
        self.seen = seen;
        let config = files.and_then(|files| self.build(&files));
        self.status.set_refused(config.is_err());
        Some(config)
    }

    fn build(&mut self, files: &Files) -> Result<ServerConfig, TlsError> {
        let material = files.parse(&self.settings)?;
        let config = self.config(&material)?;
        for warning in material.warnings() {
            tracing::warn!("{warning}");
        }
        self.material = material;
        Ok(config)
    }

    fn config(&self, material: &Material) -> Result<ServerConfig, TlsError> {
        let mut config = tls::server_config(&self.settings, material, &self.resumption)?;
        config.max_fragment_size = self
            .settings
            .record_size_max
            .map(|size| size + RECORD_HEADER_LEN);
        let verifier = tls::client_verifier(&self.settings, material)?;
        Sessions::install(&mut config, Arc::clone(&self.keys), verifier);
        Ok(config)
    }
}

/// Checks every `period` until the listener stops. An unusable file is logged once, and the
/// previous configuration stays in use.
pub async fn watch(
    listener: String,
    mut reloader: Reloader,
    current: Arc<Acceptor>,
    period: Duration,
    stop: CancellationToken,
) {
    let check = move || match reloader.check() {
        None => {}
        Some(Ok(config)) => {
            current.replace(config);
            tracing::info!(listener, "reloaded the TLS files for new handshakes");
        }
        Some(Err(error)) => {
            tracing::error!(
                listener,
                %error,
                "cannot load the changed TLS files; keeping the previous ones"
            )
        }
    };
    stop.run_until_cancelled(crate::reload::poll(period, check))
        .await;
}
