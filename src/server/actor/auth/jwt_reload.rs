//! Reloads the JWT key files when they change. Invalid files are logged, and the previous keys stay
//! in use.

use std::time::Duration;

use crate::auth::{FileRbac, Jwt};
use crate::config::jwt::{self, Finding, JwtSettings};
use crate::reload::{self, FileState, ReloadStatus};

/// The JWT authenticator, and the last seen state of its key files.
pub struct JwtKeyReloader {
    jwt: Jwt,
    seen: Vec<Option<FileState>>,
    status: ReloadStatus,
    has_key_url: bool,
}

impl JwtKeyReloader {
    /// Loads the keys at startup. Blocks.
    pub fn start(settings: JwtSettings, rbac: Option<FileRbac>) -> Self {
        let seen = file_states(&settings);
        // The configuration check has just read the keys, and refuses to start if they are invalid.
        let keys = jwt::load(&settings.sources)
            .map_err(messages)
            .map(|loaded| loaded.keys);
        if let Err(findings) = &keys {
            log_errors(
                findings,
                "JWT keys are invalid; all tokens are refused until the keys are corrected",
            );
        }
        Self {
            jwt: Jwt::new(settings, keys.unwrap_or_default(), rbac),
            seen,
            status: ReloadStatus::new("the JWT keys"),
            has_key_url: false,
        }
    }

    /// With further keys from a URL, the files need no key for the accepted algorithms.
    #[must_use]
    pub fn with_key_url(self, has_key_url: bool) -> Self {
        Self {
            has_key_url,
            ..self
        }
    }

    pub fn jwt(&self) -> &Jwt {
        &self.jwt
    }

    /// Reloads the keys if a file has changed. Blocks.
    fn check(&mut self) {
        let settings = self.jwt.settings();
        let seen = file_states(settings);
        if seen == self.seen {
            return;
        }
        let loaded = jwt::load(&settings.sources)
            .map_err(messages)
            .and_then(
                |loaded| match loaded.algorithm_error(&settings.algorithms) {
                    Some(error) if !self.has_key_url => Err(vec![format!("<algorithm>: {error}")]),
                    _ => Ok(loaded),
                },
            );
        self.status.set_refused(loaded.is_err());
        match loaded {
            Ok(loaded) => {
                for finding in &loaded.warnings {
                    tracing::warn!("JWT key: {}", finding.message);
                }
                let keys = loaded.keys.len();
                self.jwt.replace(loaded.keys);
                tracing::info!(
                    keys,
                    names = ?self.jwt.key_names(),
                    "reloaded JWT keys; they apply to new connections"
                );
            }
            Err(findings) => log_errors(
                &findings,
                "changed JWT keys are invalid; keeping the previous keys",
            ),
        }
        self.seen = seen;
    }
}

fn file_states(settings: &JwtSettings) -> Vec<Option<FileState>> {
    settings
        .sources
        .files()
        .into_iter()
        .map(FileState::at)
        .collect()
}

fn messages(findings: Vec<Finding>) -> Vec<String> {
    findings.into_iter().map(|it| it.message).collect()
}

fn log_errors(findings: &[String], what: &str) {
    for finding in findings {
        tracing::error!("{what}: {finding}");
    }
}

/// Checks the files at the reload interval until the future is dropped.
pub async fn run(mut reloader: JwtKeyReloader) {
    let period = Duration::from_secs(reloader.jwt.settings().reload_interval_s.into());
    reload::poll(period, move || reloader.check()).await;
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::config::jwt::KeySources;

    #[test]
    fn a_changed_key_set_is_loaded_and_an_unusable_one_changes_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let jwks = folder.path().join("jwks.json");
        // A new inode each time, so the test does not depend on file timestamps.
        let put = |text: &str| {
            let new = folder.path().join("new");
            fs::write(&new, text).unwrap();
            fs::rename(&new, &jwks).unwrap();
        };
        let set = |kid: &str| {
            format!("{{\"keys\": [{{\"kty\": \"oct\", \"kid\": \"{kid}\", \"k\": \"AQAB\"}}]}}")
        };
        let sources = KeySources {
            secret: None,
            secret_file: None,
            secret_base64: false,
            public_keys: Vec::new(),
            jwks: Some(jwks.clone()),
        };
        let settings = JwtSettings {
            reload_interval_s: 1,
            leeway_s: 0,
            ..JwtSettings::of(sources)
        };
        let mut reloader = JwtKeyReloader::start(settings, None);
        let names = |reloader: &JwtKeyReloader| reloader.jwt.key_names();
        assert!(names(&reloader).is_empty(), "there is no file");
        let mut checked = |text: Option<&str>| {
            match text {
                Some(text) => put(text),
                None => fs::remove_file(&jwks).unwrap(),
            }
            reloader.check();
            names(&reloader)
        };
        assert_eq!(checked(Some(&set("a"))), ["a"]);
        assert_eq!(checked(Some(&set("b"))), ["b"]);
        assert_eq!(checked(Some("{\"keys\": []}")), ["b"]);
        assert_eq!(checked(None), ["b"]);
        assert_eq!(checked(Some(&set("c"))), ["c"]);
    }
}
