//! `<tls>` blocks for the sections of other crates.

use super::tls::{self, MODES, common_rules};
use crate::schema::{Rule, View};
use crate::settings::TlsSettings;
use crate::tls::{ClientTls, TlsBlock, TlsError};

/// Moves rules from `*/tls` to `path`.
fn below(path: &str, rules: impl IntoIterator<Item = Rule>) -> Vec<Rule> {
    rules
        .into_iter()
        .map(|rule| Rule {
            path: rule.path.replacen("*/tls", path, 1),
            ..rule
        })
        .collect()
}

impl TlsSettings {
    /// Returns the rules of a server's `<tls>` block at `path`, such as `listeners/https/tls`. They
    /// are those of an MQTT listener.
    pub fn rules(path: &str) -> Vec<Rule> {
        below(path, tls::server_rules())
    }

    /// Reads a block that has these [rules](Self::rules), and checks that its stores open. Returns
    /// `None` if the block is absent, or after reporting an error.
    pub fn read(tls: &View<'_>) -> Option<Self> {
        tls.exists()
            .then(|| tls::server_block(tls, tls.choice("client-authentication-mode", MODES)))
            .flatten()
    }
}

impl ClientTls {
    /// Returns the rules of a client's `<tls>` block at `path`.
    pub fn rules(path: &str) -> Vec<Rule> {
        let own = [
            Rule::flag(
                "*/tls/enabled",
                true,
                "Uses TLS, if the `<tls>` block is present.",
            ),
            Rule::flag(
                "*/tls/hostname-verification",
                true,
                "Requires the server's certificate to contain its host name.",
            ),
        ];
        let shared = common_rules("the system's root certificates")
            .into_iter()
            .filter_map(|rule| match rule.path.as_str() {
                "*/tls/truststore/crl" | "*/tls/prefer-server-cipher-suites" => None,
                "*/tls/keystore/path" => Some(
                    Rule::file(
                        &rule.path,
                        "A PEM, PKCS12 or JKS file with the client certificate, its chain and its private key.",
                    )
                    .if_absent("no client certificate")
                    .hivemq(),
                ),
                _ => Some(rule),
            });
        below(path, own.map(Rule::hivemq).into_iter().chain(shared))
    }

    /// Reads a block that has these [rules](Self::rules), and checks that its stores open. Returns
    /// `None` if the block is absent or disabled.
    pub fn read(tls: &View<'_>) -> Option<Self> {
        if !tls.exists() || !tls.flag("enabled") {
            return None;
        }
        let before = tls.report().errors();
        let [keystore, truststore] = ["keystore", "truststore"].map(|name| {
            let store = tls.at(name);
            if store.has_children() && !store.at("path").exists() {
                store.error(
                    "the element <path> is missing; add <path>..</path> with a PEM, PKCS12 or JKS file",
                );
            }
            tls::store(&store)
        });
        let (tls_1_2, tls_1_3) = tls::protocols(tls);
        let settings = Self {
            keystore: keystore.map(|store| tls::with_key_password(store, &tls.at("keystore"))),
            private_key_path: tls.at("keystore/private-key-path").file(),
            truststore,
            hostname_verification: tls.flag("hostname-verification"),
            tls_1_2,
            tls_1_3,
            cipher_suites: tls::cipher_suites(tls),
        };
        // The system's roots are those of the machine that runs the broker, so they are not
        // checked.
        let check = || {
            let material = settings.load()?;
            if settings.truststore.is_some() {
                material.rustls_config()?;
            }
            Ok::<_, TlsError>(material.expiries())
        };
        if tls.report().errors() == before {
            match check() {
                Ok(expiries) => {
                    tls::announce_expiry(TlsBlock::Client(settings.clone()), &expiries, |part| {
                        tls::element(tls, part)
                    })
                }
                Err(error) => tls::report(tls, &error),
            }
        }
        Some(settings)
    }

    /// Announces the expiry of files that a URL names, as [`Self::read`] does for those of a block.
    pub fn announce_expiry(&self, url: &View<'_>) {
        if let Ok(material) = self.load() {
            tls::announce_expiry(TlsBlock::Client(self.clone()), &material.expiries(), |_| {
                url.clone()
            });
        }
    }
}
