//! A login attempt, which lives in a cookie, so that any node can finish it.
//!
//! `state`, `nonce` and the PKCE verifier are derived from the whole cookie, which has a random
//! part. The cookie therefore needs no signature: a changed one fits no code and no ID token.

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use url::Url;

use crate::rest::access::tag;

pub(super) const LIFETIME_S: u64 = 600;
const PAGE_BYTES_MAX: usize = 1024;

/// The cookie's value: the random part, the expiry and the page to return to, joined by dots.
pub(super) struct Attempt(String);

impl Attempt {
    pub(super) fn new(page: &str, now_ms: u64) -> Self {
        let random = URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>());
        let page = URL_SAFE_NO_PAD.encode(if page.len() <= PAGE_BYTES_MAX {
            page
        } else {
            ""
        });
        Self(format!("{random}.{}.{page}", now_ms + LIFETIME_S * 1000))
    }

    /// Returns `None` if the cookie has expired, or belongs to another `state`.
    pub(super) fn resume(cookie: &str, state: &str, now_ms: u64) -> Option<Self> {
        let expires_at_ms: u64 = cookie.split('.').nth(1)?.parse().ok()?;
        Some(Self(cookie.to_owned()))
            .filter(|attempt| now_ms < expires_at_ms && attempt.state() == state)
    }

    pub(super) fn cookie_value(&self) -> &str {
        &self.0
    }

    pub(super) fn state(&self) -> String {
        tag(&self.0, b"state")
    }

    pub(super) fn nonce(&self) -> String {
        tag(&self.0, b"nonce")
    }

    pub(super) fn verifier(&self) -> String {
        tag(&self.0, b"verifier")
    }

    /// The method S256 of RFC 7636.
    pub(super) fn challenge(&self) -> String {
        URL_SAFE_NO_PAD.encode(digest(&SHA256, self.verifier().as_bytes()))
    }

    /// The requested page if it is below `/console/`, and otherwise the console's first page.
    pub(super) fn return_url(&self, console: &Url) -> Url {
        let requested = || {
            let page =
                String::from_utf8(URL_SAFE_NO_PAD.decode(self.0.split('.').nth(2)?).ok()?).ok()?;
            console.join(page.strip_prefix("/console/")?).ok()
        };
        requested()
            .filter(|url| url.as_str().starts_with(console.as_str()))
            .unwrap_or_else(|| console.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cookie_fits_only_its_own_state_for_ten_minutes() {
        let attempt = Attempt::new("", 0);
        let other = Attempt::new("", 0);
        let resumes =
            |cookie: &str, now_ms| Attempt::resume(cookie, &attempt.state(), now_ms).is_some();
        assert!(resumes(&attempt.0, 599_999) && !resumes(&attempt.0, 600_000));
        assert!(!resumes(&other.0, 0) && !resumes("", 0));
        assert!(!resumes(&attempt.0.replace(".600000.", ".900000."), 0));
    }

    #[test]
    fn the_browser_returns_only_to_the_console() {
        let console = Url::parse("https://mq.example/prefix/console/").unwrap();
        let target = |page: &str| Attempt::new(page, 0).return_url(&console);
        assert_eq!(
            target("/console/#/client?id=a%2Fb").as_str(),
            "https://mq.example/prefix/console/#/client?id=a%2Fb"
        );
        let long = format!("/console/#{}", "a".repeat(PAGE_BYTES_MAX));
        for page in [
            "",
            "https://other.example/",
            "/console///other.example",
            "/console/\\\\other.example",
            "/console/%2e%2e/api",
            &long,
        ] {
            assert_eq!(target(page), console, "{page}");
        }
    }
}
