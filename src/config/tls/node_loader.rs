//! Loads a node's files for TLS between nodes, for `config check`, the start and reloads.

use tokio_rustls::rustls::pki_types::UnixTime;

use super::{Expiry, Fault, Files, Material, NodeConfig, Part, TlsError, names, node};
use crate::settings::NodeTlsSettings;

/// The files that a node uses for its links.
pub struct NodeLoader {
    settings: NodeTlsSettings,
    node_name: String,
    pub(crate) in_use: Loaded,
    /// A fingerprint of the files' content, or the error from reading them.
    seen: Result<u128, TlsError>,
    is_refusing: bool,
}

pub(crate) struct Loaded {
    config: NodeConfig,
    pub(crate) material: Material,
    /// Why a peer with the same trust store and clock would reject the certificate.
    pub(crate) fault: Option<Fault>,
    /// The message if the certificate does not name this node.
    pub(crate) wrong_name: Option<String>,
}

impl NodeLoader {
    /// Loads the first files. Blocks.
    ///
    /// # Errors
    /// The files are unreadable or unusable for TLS.
    pub fn start(
        settings: &NodeTlsSettings,
        node_name: &str,
        now: UnixTime,
    ) -> Result<Self, TlsError> {
        let files = Files::read(&settings.files)?;
        Ok(Self {
            in_use: Loaded::new(&files, settings, node_name, now)?,
            settings: settings.clone(),
            node_name: node_name.to_owned(),
            seen: Ok(files.fingerprint()),
            is_refusing: false,
        })
    }

    /// Loads changed files, and returns each result once. Refused files are tried again, because
    /// the issuer's clock may have been ahead. Blocks.
    pub fn reload(&mut self, now: UnixTime) -> Option<Result<(), TlsError>> {
        let files = Files::read(&self.settings.files);
        let seen = files.as_ref().map(Files::fingerprint).map_err(Clone::clone);
        let has_changed = seen != self.seen;
        if !has_changed && !self.is_refusing {
            return None;
        }
        self.seen = seen;
        let result = files.and_then(|files| self.replace(&files, now));
        self.is_refusing = result.is_err();
        (has_changed || result.is_ok()).then_some(result)
    }

    pub fn config(&self) -> &NodeConfig {
        &self.in_use.config
    }

    pub fn expiries(&self) -> Vec<Expiry> {
        self.in_use.material.expiries()
    }

    /// Whether the files on disk are not those in use.
    pub fn is_refusing(&self) -> bool {
        self.is_refusing
    }

    /// A fault that the files in use have too is no reason to refuse. The peers may have other
    /// trust stores or domains, and such a node must still be able to renew its certificate.
    /// `NotYet` is the exception, because the certificate in use may have become valid since.
    fn replace(&mut self, files: &Files, now: UnixTime) -> Result<(), TlsError> {
        let new = Loaded::new(files, &self.settings, &self.node_name, now)?;
        let fault = new
            .fault
            .as_ref()
            .filter(|fault| **fault == Fault::NotYet || new.fault != self.in_use.fault);
        let wrong_name = new
            .wrong_name
            .clone()
            .filter(|_| self.in_use.wrong_name.is_none());
        if let Some(message) = fault.map(rejection).or(wrong_name) {
            return Err(TlsError::new(
                Part::Keystore,
                &self.settings.files.keystore.path,
                message,
            ));
        }
        self.in_use = new;
        Ok(())
    }
}

impl Loaded {
    fn new(
        files: &Files,
        settings: &NodeTlsSettings,
        node_name: &str,
        now: UnixTime,
    ) -> Result<Self, TlsError> {
        let material = files.parse(&settings.files)?;
        let found = material.own_names();
        let wanted = settings.names_of(node_name);
        let has_wrong_name = settings.hostname_verification && !names::is_for(&found, &wanted);
        let wrong_name = has_wrong_name.then(|| {
            format!(
                "peers will reject this node: its certificate is for {}; allowed: the node name, \
                 {}; issue a certificate with that DNS name, or set <hostname-verification> to \
                 false on all nodes",
                names::listed(&found),
                wanted.join(" or ")
            )
        });
        Ok(Self {
            config: node::build(settings, &material)?,
            fault: material.own_fault(&settings.files, now),
            wrong_name,
            material,
        })
    }
}

pub(crate) fn rejection(fault: &Fault) -> String {
    format!(
        "peers will reject this node: its certificate {fault}; {}",
        fault.remedy()
    )
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use tempfile::TempDir;

    use super::*;
    use crate::tls::fixture::{Ca, node_settings, put};

    fn start(issuer: &Ca, trusted: &Ca) -> (TempDir, NodeLoader) {
        let home = TempDir::new().unwrap();
        let settings = node_settings(home.path(), "a", &issuer.node(&["a"], 1), trusted);
        (
            home,
            NodeLoader::start(&settings, "a", UnixTime::now()).unwrap(),
        )
    }

    #[test]
    fn files_that_peers_would_reject_do_not_replace_good_ones() {
        let [ca, other] = ["ca", "other"].map(Ca::new);
        for (file, content, cause) in [
            ("a.pem", other.node(&["a"], 2).pem(), "is not signed by"),
            ("a-ca.pem", other.certificate.pem(), "is not signed by"),
            ("a.pem", ca.expired_node(&["a"]).pem(), "has expired"),
            ("a.pem", ca.node(&["b"], 2).pem(), "is for b;"),
            ("a.pem", ca.client(None, &["a"], 2).pem(), "both server and"),
        ] {
            let (home, mut loader) = start(&ca, &ca);
            let before = Arc::clone(&loader.config().server);
            let good = std::fs::read(home.path().join(file)).unwrap();
            put(home.path(), file, content);
            let error = loader.reload(UnixTime::now()).unwrap().unwrap_err();
            assert!(error.message.contains(cause), "{error}");
            assert_eq!(loader.reload(UnixTime::now()), None);
            assert!(loader.is_refusing() && Arc::ptr_eq(&before, &loader.config().server));

            put(home.path(), file, good);
            assert_eq!(loader.reload(UnixTime::now()), Some(Ok(())));
            assert!(!loader.is_refusing());
        }
    }

    #[test]
    fn a_certificate_that_is_not_valid_yet_is_loaded_once_it_is() {
        let ca = Ca::new("ca");
        let (home, mut loader) = start(&ca, &ca);
        put(home.path(), "a.pem", ca.node(&["a"], 2).pem());
        let early = UnixTime::since_unix_epoch(Duration::ZERO);
        let error = loader.reload(early).unwrap().unwrap_err();
        assert!(error.message.contains("is not valid yet"), "{error}");
        assert_eq!(loader.reload(UnixTime::now()), Some(Ok(())));
    }

    #[test]
    fn a_node_that_trusts_only_the_ca_of_its_peers_can_renew() {
        let [own, of_peers] = ["own", "peers"].map(Ca::new);
        let (home, mut loader) = start(&own, &of_peers);
        put(home.path(), "a.pem", own.node(&["a"], 2).pem());
        assert_eq!(loader.reload(UnixTime::now()), Some(Ok(())));
        put(home.path(), "a.pem", own.expired_node(&["a"]).pem());
        assert!(loader.reload(UnixTime::now()).unwrap().is_err());
    }
}
