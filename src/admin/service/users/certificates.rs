//! Revoked client certificates.

use troupemq_core::replica::access::SHARD;
use troupemq_session::auth::built_in::{REVOKED_CERTIFICATE, REVOKED_CONTENT};

use crate::rest::ApiError;
use crate::rest::model::{Precondition, RevokedCertificate, Timestamp};
use crate::service::{Admin, Cursor, Listing};

const NOTE_CHARS_MAX: usize = 200;

/// Takes a fingerprint as `openssl x509 -fingerprint -sha256` and browsers show it.
fn normalized(given: &str) -> Result<String, ApiError> {
    let digits = given
        .rsplit('=')
        .next()
        .unwrap_or_default()
        .replace([':', ' '], "")
        .to_ascii_lowercase();
    if digits.len() == 64 && digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return Ok(digits);
    }
    let why = "expected 64 hexadecimal digits, as `openssl x509 -noout -fingerprint -sha256 -in client.pem` prints them";
    Err(ApiError::invalid_path("sha256", why))
}

fn view(sha256: &str, text: &str) -> RevokedCertificate {
    let unknown = || RevokedCertificate {
        sha256: sha256.to_owned(),
        revoked_at: Timestamp(0),
        revoked_by: String::new(),
        note: None,
    };
    serde_json::from_str(text).unwrap_or_else(|_| unknown())
}

impl Admin {
    pub(crate) async fn revoked_certificates(
        &self,
        cursor: Option<&Cursor>,
        limit: usize,
    ) -> Result<Listing<RevokedCertificate>, ApiError> {
        self.access_records((REVOKED_CERTIFICATE, ""), cursor, limit, view)
            .await
    }

    /// A certificate that is already revoked keeps its entry.
    pub(crate) async fn revoke_certificate(
        &self,
        sha256: &str,
        content_sha256: Option<&str>,
        note: Option<String>,
        operator: &str,
    ) -> Result<RevokedCertificate, ApiError> {
        if note
            .as_ref()
            .is_some_and(|note| note.chars().count() > NOTE_CHARS_MAX)
        {
            return Err(ApiError::invalid_query(
                "note",
                "it is longer than 200 characters",
            ));
        }
        let content = content_sha256.map(normalized).transpose();
        let content = content.map_err(|_| {
            ApiError::invalid_query("contentSha256", "expected 64 hexadecimal digits")
        })?;
        let entry = RevokedCertificate {
            sha256: normalized(sha256)?,
            revoked_at: Timestamp::now(),
            revoked_by: operator.to_owned(),
            note,
        };
        let text = serde_json::to_string(&entry).map_err(ApiError::internal)?;
        self.catch_up_access().await?;
        let keep = |present: Option<&str>| Ok(Some(present.unwrap_or(&text).to_owned()));
        let stored = self
            .change_access_record(REVOKED_CERTIFICATE, &entry.sha256, keep)
            .await?;
        if let Some(content) = content {
            self.change_access_record(REVOKED_CONTENT, &content, |present| {
                Ok(Some(present.unwrap_or(&entry.sha256).to_owned()))
            })
            .await?;
        }
        Ok(view(&entry.sha256, &stored.unwrap_or_default()))
    }

    pub(crate) async fn accept_certificate(&self, sha256: &str) -> Result<(), ApiError> {
        let sha256 = normalized(sha256)?;
        self.catch_up_access().await?;
        let contents: Vec<String> = self.read(SHARD, |state| {
            let all = state
                .access()
                .after(REVOKED_CONTENT)
                .map_while(|(key, text)| Some((key.strip_prefix(REVOKED_CONTENT)?, text)));
            all.filter(|(_, text)| ***text == *sha256)
                .map(|(name, _)| name.to_owned())
                .collect()
        })?;
        // The listed record is removed last, so that a failed request can be repeated.
        for content in contents {
            self.change_access_record(REVOKED_CONTENT, &content, |_| Ok(None))
                .await?;
        }
        self.remove_access_record(REVOKED_CERTIFICATE, &sha256, &Precondition::default())
            .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fingerprint_is_taken_as_tools_print_it() {
        let openssl = format!("sha256 Fingerprint={}", ["0A"; 32].join(":"));
        assert_eq!(normalized(&openssl), Ok("0a".repeat(32)));
        assert!(normalized(&["0A"; 20].join(":")).is_err(), "SHA-1");
    }
}
