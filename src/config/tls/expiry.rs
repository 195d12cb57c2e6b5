//! When the certificates and revocation lists of a `<tls>` block expire.

use std::path::Path;

use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::prelude::{ASN1Time, X509Certificate, X509Name};

use super::legacy::parse;
use super::revocation::RevocationLists;
use super::{ClientTls, Files, Part, Resumption, TlsError, server_config};
use crate::settings::{ClientAuthentication, TlsSettings};

/// Warnings begin this long before the end.
const NOTICE_S: i64 = 14 * 86_400;
/// They cover at most this part of the lifetime. Automatic renewal usually leaves a third, so a
/// short-lived certificate or list that is renewed in time causes no warning.
const NOTICE_PARTS: i64 = 4;
/// Characters of a subject that a message repeats.
const NAME_LEN_MAX: usize = 100;

/// The end of one certificate or revocation list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expiry {
    /// The element that names its file.
    pub part: Part,
    /// Unix time.
    pub ends_s: i64,
    /// The Unix time from which it causes warnings.
    pub warns_s: i64,
    /// The certificate's subject, or the list's issuer.
    name: String,
    /// `ends_s` for a message.
    date: String,
    is_list: bool,
}

impl Expiry {
    pub(super) fn new(part: Part, name: &X509Name<'_>, starts: ASN1Time, ends: ASN1Time) -> Self {
        let ends_s = ends.timestamp();
        let at = ends.to_datetime();
        let notice_s =
            (ends_s.saturating_sub(starts.timestamp()) / NOTICE_PARTS).clamp(0, NOTICE_S);
        let date = format!(
            "{}-{:02}-{:02} {:02}:{:02} UTC",
            at.year(),
            u8::from(at.month()),
            at.day(),
            at.hour(),
            at.minute()
        );
        Self {
            part,
            ends_s,
            warns_s: ends_s - notice_s,
            name: name.to_string().chars().take(NAME_LEN_MAX).collect(),
            date,
            is_list: false,
        }
    }

    pub(super) fn of_list(
        part: Part,
        issuer: &X509Name<'_>,
        starts: ASN1Time,
        ends: ASN1Time,
    ) -> Self {
        Self {
            is_list: true,
            ..Self::new(part, issuer, starts, ends)
        }
    }

    /// Returns the one of `all` that ends first among those that cause a warning at `now_s`.
    pub fn most_urgent<'a>(
        all: impl IntoIterator<Item = &'a Self>,
        now_s: i64,
    ) -> Option<&'a Self> {
        all.into_iter()
            .filter(|expiry| expiry.warns_s <= now_s)
            .min_by_key(|expiry| expiry.ends_s)
    }

    /// Says what expires when, and what to do.
    pub fn describe(&self, now_s: i64) -> String {
        let (what, remedy) = match self.part {
            _ if self.is_list => ("the revocation list of", "replace it with a newer one"),
            Part::Truststore => ("the trusted certificate", "replace or remove it"),
            _ => ("the certificate", "renew it"),
        };
        let verb = if self.ends_s <= now_s {
            "expired"
        } else {
            "expires"
        };
        format!("{what} {:?} {verb} at {}; {remedy}", self.name, self.date)
    }
}

/// The files of one `<tls>` block.
#[derive(Debug, Clone)]
pub enum TlsBlock {
    Server(TlsSettings),
    Client(ClientTls),
}

impl TlsBlock {
    /// Returns the files in use that hold certificates or revocation lists.
    pub fn files(&self) -> Vec<(Part, &Path)> {
        let (keystore, truststore, crls) = match self {
            Self::Server(tls) if tls.client_authentication == ClientAuthentication::None => {
                (Some(&tls.keystore), None, &[][..])
            }
            Self::Server(tls) => (
                Some(&tls.keystore),
                tls.truststore.as_ref(),
                tls.crls.as_slice(),
            ),
            Self::Client(tls) => (tls.keystore.as_ref(), tls.truststore.as_ref(), &[][..]),
        };
        let stores = [(Part::Keystore, keystore), (Part::Truststore, truststore)];
        let stores = stores
            .into_iter()
            .filter_map(|(part, store)| Some((part, store?.path.as_path())));
        stores
            .chain(
                crls.iter()
                    .enumerate()
                    .map(|(n, path)| (Part::Crl(n), path.as_path())),
            )
            .collect()
    }

    /// Returns the separate file with the private key, if there is one.
    pub fn private_key_path(&self) -> Option<&Path> {
        match self {
            Self::Server(tls) => tls.private_key_path.as_deref(),
            Self::Client(tls) => tls.private_key_path.as_deref(),
        }
    }

    /// Reads the files, with blocking I/O.
    ///
    /// # Errors
    /// As for [`Files::read`], [`Files::parse`] and [`server_config`].
    pub fn expiries(&self) -> Result<Vec<Expiry>, TlsError> {
        match self {
            Self::Server(tls) => {
                let material = Files::read(tls)?.parse(tls)?;
                server_config(tls, &material, &Resumption::none())?;
                Ok(material.expiries())
            }
            Self::Client(tls) => Ok(tls.load()?.expiries()),
        }
    }
}

/// Lists the ends of a chain, a trust store and its revocation lists.
pub(super) fn all(
    chain: &[CertificateDer<'_>],
    anchors: &[CertificateDer<'_>],
    lists: &RevocationLists,
) -> Vec<Expiry> {
    let of = |part, it: &X509Certificate<'_>| {
        Expiry::new(
            part,
            it.subject(),
            it.validity().not_before,
            it.validity().not_after,
        )
    };
    let anchors: Vec<_> = anchors.iter().filter_map(|der| parse(der)).collect();
    let chain = chain
        .iter()
        .filter_map(|der| parse(der))
        .map(|certificate| of(Part::Keystore, &certificate));
    chain
        .chain(anchors.iter().map(|anchor| of(Part::Truststore, anchor)))
        .chain(lists.expiries(&anchors))
        .collect()
}

pub(crate) fn seconds(time: UnixTime) -> i64 {
    i64::try_from(time.as_secs()).unwrap_or(i64::MAX)
}
