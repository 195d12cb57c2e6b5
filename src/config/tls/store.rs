//! Parses key stores and trust stores. The format, PEM, PKCS12 or JKS, is detected from the
//! content.

use std::path::Path;
use std::sync::Arc;

use der::asn1::AnyRef;
use der::{Decode, Encode, Tag, TagNumber, Tagged};
use p12_keystore::{Pkcs12Archive, error::Error as Pkcs12Error};
use tokio_rustls::rustls;
use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{
    CertificateDer, CertificateRevocationListDer, PrivateKeyDer, PrivatePkcs8KeyDer,
};
use tokio_rustls::rustls::sign::{CertifiedKey, SigningKey};
use x509_parser::prelude::{FromDer, X509Certificate};

use super::revocation::{RevocationList, RevocationLists};
use super::{Expiry, Files, Part, TlsError, expiry, jks, legacy};
use crate::settings::{ClientAuthentication, StoreSettings, TlsSettings};
use crate::text;

/// Certificates in the chain sent to a client. Real chains rarely exceed 3.
const CHAIN_LEN_MAX: usize = 10;
/// The tag of a DER sequence, with which every PKCS12 file begins.
const DER_SEQUENCE: u8 = 0x30;
const UNUSABLE_LIST: &str =
    "has an invalid or partial revocation list, which is ignored; use the CA's own complete list";
const ENCRYPTED_PEM: &[&[u8]] = &[
    b"-----BEGIN ENCRYPTED PRIVATE KEY",
    b"Proc-Type: 4,ENCRYPTED",
];

/// The parsed contents of a `<tls>` block's files.
pub struct Material {
    pub(super) identity: CertifiedKey,
    /// The trust anchors for client certificates.
    pub(super) anchors: Vec<CertificateDer<'static>>,
    pub(super) crls: RevocationLists,
    pub(super) requires_valid_root: bool,
    warnings: Vec<TlsError>,
}

impl Material {
    /// The problems that do not prevent the use of the files.
    pub fn warnings(&self) -> &[TlsError] {
        &self.warnings
    }

    pub(crate) fn expiries(&self) -> Vec<Expiry> {
        expiry::all(&self.identity.cert, &self.anchors, &self.crls)
    }
}

/// A certificate chain with its key.
pub(super) struct Identity {
    pub(super) certified: CertifiedKey,
    pub(super) key: PrivateKeyDer<'static>,
}

/// The content of one store.
#[derive(Default)]
struct Store {
    keys: Vec<PrivateKeyDer<'static>>,
    certificates: Vec<CertificateDer<'static>>,
}

pub(super) fn parse(files: &Files, settings: &TlsSettings) -> Result<Material, TlsError> {
    let key = files
        .private_key
        .as_deref()
        .zip(settings.private_key_path.as_deref());
    let identity = identity(&files.keystore, &settings.keystore, key)?.certified;
    let truststore = files.truststore.as_ref().zip(settings.truststore.as_ref());
    let anchors = truststore
        .map(|(bytes, store)| anchors(bytes, store))
        .transpose()?
        .unwrap_or_default();
    let mut crls = Vec::new();
    for (n, (bytes, path)) in files.crls.iter().zip(&settings.crls).enumerate() {
        let lists = revocation_lists(bytes)
            .map_err(|message| TlsError::new(Part::Crl(n), path, message))?;
        // Unused lists need not be valid.
        for der in lists
            .into_iter()
            .filter(|_| settings.client_authentication != ClientAuthentication::None)
        {
            crls.push(
                RevocationList::parse(der, Part::Crl(n))
                    .map_err(|message| TlsError::new(Part::Crl(n), path, message))?,
            );
        }
    }
    let mut warnings = Vec::new();
    let used = truststore.filter(|_| settings.client_authentication != ClientAuthentication::None);
    let text = used.and_then(|(bytes, _)| pem(bytes)).unwrap_or_default();
    // Invalid PEM was reported with the certificates.
    for der in CertificateRevocationListDer::pem_slice_iter(&text).map_while(Result::ok) {
        match RevocationList::parse(der, Part::Truststore) {
            Ok(list) => crls.push(list),
            Err(_) => warnings.push((Part::Truststore, UNUSABLE_LIST)),
        }
    }
    let mut crls = RevocationLists::new(crls);
    crls.must_be_current = settings.requires_current_crl;
    warnings.extend(
        crls.match_signers(
            &anchors
                .iter()
                .filter_map(|der| legacy::parse(der))
                .collect::<Vec<_>>(),
        ),
    );
    let with_path = |(part, message)| {
        let path = if let Part::Crl(n) = part {
            settings.crls.get(n)?
        } else {
            &settings.truststore.as_ref()?.path
        };
        Some(TlsError::new(part, path, message))
    };
    let warnings = warnings.into_iter().filter_map(with_path).collect();
    Ok(Material {
        identity,
        anchors,
        crls,
        requires_valid_root: settings.requires_valid_root,
        warnings,
    })
}

/// Parses a key store. `key` is the content and path of a separate PEM file with the private key.
pub(super) fn identity(
    bytes: &[u8],
    settings: &StoreSettings,
    key: Option<(&[u8], &Path)>,
) -> Result<Identity, TlsError> {
    let mut store = open(bytes, settings, [Part::Keystore, Part::KeystorePassword])?;
    if let Some((bytes, path)) = key {
        store.keys = pem_keys(&pem(bytes).unwrap_or_default(), Part::PrivateKey, path)?;
        if store.keys.is_empty() {
            return Err(TlsError::new(
                Part::PrivateKey,
                path,
                "contains no private key in PEM",
            ));
        }
    }
    find_identity(store, &settings.path)
}

/// Parses a trust store.
pub(super) fn anchors(
    bytes: &[u8],
    settings: &StoreSettings,
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let anchors = open(
        bytes,
        settings,
        [Part::Truststore, Part::TruststorePassword],
    )?
    .certificates;
    if anchors.is_empty() {
        Err(TlsError::new(
            Part::Truststore,
            &settings.path,
            "contains no certificate",
        ))
    } else {
        Ok(anchors)
    }
}

fn open(
    bytes: &[u8],
    settings: &StoreSettings,
    [store, password]: [Part; 2],
) -> Result<Store, TlsError> {
    let path = &settings.path;
    if bytes.starts_with(jks::MAGIC) || bytes.starts_with(jks::JCEKS_MAGIC) {
        return open_jks(bytes, settings, [store, password]);
    }
    if let Some(pem) = pem(bytes) {
        let certificates = CertificateDer::pem_slice_iter(&pem)
            .collect::<Result<Vec<_>, _>>()
            .map_err(|_| TlsError::new(store, path, "is not valid PEM"))?;
        // Keys in a trust store are unused, so they are not parsed.
        let keys = if store == Part::Keystore {
            pem_keys(&pem, store, path)?
        } else {
            Vec::new()
        };
        return Ok(Store { keys, certificates });
    }
    if bytes.first() != Some(&DER_SEQUENCE) {
        return Err(TlsError::new(
            store,
            path,
            "is neither PKCS12 nor PEM nor JKS",
        ));
    }
    if X509Certificate::from_der(bytes).is_ok() {
        return Ok(Store {
            keys: Vec::new(),
            certificates: vec![bytes.to_vec().into()],
        });
    }
    let archive = Pkcs12Archive::from_pkcs12(bytes, settings.password.expose()).map_err(
        |error| match error {
            Pkcs12Error::MacError(_) => TlsError::new(password, path, "the password is incorrect"),
            error => TlsError::new(
                store,
                path,
                format!("cannot be read as PKCS12, or the password is incorrect: {error}"),
            ),
        },
    )?;
    let key = |bag: &p12_keystore::PrivateKeyBag| {
        PrivatePkcs8KeyDer::from(bag.key.as_der().to_vec()).into()
    };
    Ok(Store {
        keys: archive.keys.iter().map(key).collect(),
        certificates: archive
            .certs
            .iter()
            .map(|bag| CertificateDer::from(bag.cert.as_der().to_vec()))
            .collect(),
    })
}

fn open_jks(
    bytes: &[u8],
    settings: &StoreSettings,
    [store, password]: [Part; 2],
) -> Result<Store, TlsError> {
    let path = &settings.path;
    let secret = &settings.password;
    let opened = jks::open(bytes, secret.expose());
    if bytes.starts_with(jks::JCEKS_MAGIC)
        && (store == Part::Keystore || matches!(opened, Err(jks::Error::Damaged)))
    {
        let message = format!(
            "is a JCEKS store; allowed: PEM, PKCS12 or JKS; convert it with: keytool -importkeystore -srckeystore {0} -destkeystore \
             {0}.p12 -deststoretype pkcs12",
            path.display()
        );
        return Err(TlsError::new(store, path, message));
    }
    let entries = opened.map_err(|error| match error {
        jks::Error::Damaged => TlsError::new(
            store,
            path,
            "is a truncated or damaged JKS file; copy it again, in binary mode",
        ),
        jks::Error::Password => TlsError::new(
            password,
            path,
            "the password is incorrect, or the file is damaged",
        ),
    })?;
    let mut found = Store::default();
    for (encrypted, chain) in &entries.keys {
        // As in Java, a key entry in a trust store contributes only its own certificate.
        let used = if store == Part::Keystore {
            chain.len()
        } else {
            1
        };
        found.certificates.extend(
            chain
                .iter()
                .take(used)
                .map(|der| CertificateDer::from(der.to_vec())),
        );
        let mut passwords = settings.key_password.iter().chain([secret]);
        let key = passwords.find_map(|password| jks::decrypt(encrypted, password.expose()));
        found
            .keys
            .extend(key.map(|key| PrivatePkcs8KeyDer::from(key).into()));
    }
    if store == Part::Keystore && found.keys.is_empty() && !entries.keys.is_empty() {
        return Err(TlsError::new(
            password,
            path,
            "the private key cannot be decrypted; set <private-key-password> to its password",
        ));
    }
    found.certificates.extend(
        entries
            .trusted
            .iter()
            .map(|der| CertificateDer::from(der.to_vec())),
    );
    Ok(found)
}

/// Returns the text of a PEM file without indentation and byte order marks, which concatenation may
/// leave anywhere. `None` if the file is not PEM. Arbitrary text may precede a section.
pub fn pem(bytes: &[u8]) -> Option<Vec<u8>> {
    let text = text::decode_lossy(bytes);
    text.contains("-----BEGIN ").then(|| {
        // A file that lacks its last line break runs into the next one.
        let text = text
            .replace('\u{feff}', "")
            .replace("----------BEGIN ", "-----\n-----BEGIN ");
        text.split(['\n', '\r'])
            .flat_map(|line| line.trim().bytes().chain(*b"\n"))
            .collect()
    })
}

fn contains(bytes: &[u8], text: &[u8]) -> bool {
    bytes.windows(text.len()).any(|window| window == text)
}

fn pem_keys(
    bytes: &[u8],
    part: Part,
    path: &Path,
) -> Result<Vec<PrivateKeyDer<'static>>, TlsError> {
    if ENCRYPTED_PEM.iter().any(|mark| contains(bytes, mark)) {
        let message = "encrypted PEM keys are not supported; decrypt the key (openssl pkey -in ..) or create a PKCS12 store \
                       (openssl pkcs12 -export ..)";
        return Err(TlsError::new(part, path, message));
    }
    PrivateKeyDer::pem_slice_iter(bytes)
        .collect::<Result<_, _>>()
        .map_err(|_| TlsError::new(part, path, "is not valid PEM"))
}

/// Finds a key that matches a certificate, and orders the chain from the leaf to the root.
fn find_identity(store: Store, path: &Path) -> Result<Identity, TlsError> {
    let refuse = |message: String| TlsError::new(Part::Keystore, path, message);
    if store.keys.is_empty() {
        return Err(refuse("contains no private key".to_owned()));
    }
    if store.certificates.is_empty() {
        return Err(refuse("contains no certificate".to_owned()));
    }
    let mut unusable = None;
    for key in store.keys.into_iter().map(without_mistagged_public_key) {
        match match_key(&key, &store.certificates) {
            Ok(Some((own, signer))) => {
                return Ok(Identity {
                    certified: CertifiedKey::new(chain(own, &store.certificates), signer),
                    key,
                });
            }
            Ok(None) => {}
            Err(error) => unusable = Some(error),
        }
    }
    Err(refuse(match unusable {
        Some(error) => format!(
            "the private key has an unsupported type: {error}; allowed: RSA of 2048 to 8192 bits, P-256, P-384, P-521 or Ed25519"
        ),
        None => "the private key matches none of the certificates".to_owned(),
    }))
}

/// A certificate with its signing key.
type MatchedKey<'a> = (&'a CertificateDer<'static>, Arc<dyn SigningKey>);

fn match_key<'a>(
    key: &PrivateKeyDer<'static>,
    certificates: &'a [CertificateDer<'static>],
) -> Result<Option<MatchedKey<'a>>, rustls::Error> {
    let signer = default_provider()
        .key_provider
        .load_private_key(key.clone_key())?;
    // `CertifiedKey::keys_match` cannot parse a version 1 certificate.
    let own = certificates.iter().find(|certificate| {
        let parsed = X509Certificate::from_der(certificate)
            .ok()
            .zip(signer.public_key());
        parsed.is_some_and(|((_, certificate), key)| certificate.public_key().raw == key.as_ref())
    });
    Ok(own.map(|own| (own, signer)))
}

/// Early implementations of PKCS #8 version 2 gave the optional public key of Ed25519 a wrong tag,
/// which AWS-LC refuses.
pub(super) fn without_mistagged_public_key(key: PrivateKeyDer<'static>) -> PrivateKeyDer<'static> {
    const WRONG_TAG: Tag = Tag::ContextSpecific {
        constructed: true,
        number: TagNumber(1),
    };
    let strip = || {
        let PrivateKeyDer::Pkcs8(pkcs8) = &key else {
            return None;
        };
        let mut fields = Vec::<AnyRef<'_>>::from_der(pkcs8.secret_pkcs8_der()).ok()?;
        fields.pop_if(|last| last.tag() == WRONG_TAG)?;
        fields.to_der().ok()
    };
    strip().map_or(key, |der| PrivatePkcs8KeyDer::from(der).into())
}

fn chain(
    own: &CertificateDer<'static>,
    all: &[CertificateDer<'static>],
) -> Vec<CertificateDer<'static>> {
    let parsed: Vec<_> = all
        .iter()
        .filter_map(|der| Some((der, X509Certificate::from_der(der).ok()?.1)))
        .collect();
    let mut chain = vec![own.clone()];
    let mut last = parsed.iter().find(|(der, _)| *der == own);
    while let Some((_, certificate)) = last {
        let issuer = |(der, candidate): &&(&CertificateDer<'static>, X509Certificate<'_>)| {
            candidate.subject().as_raw() == certificate.issuer().as_raw() && !chain.contains(der)
        };
        last = parsed.iter().find(issuer);
        let Some((der, _)) = last.filter(|_| chain.len() < CHAIN_LEN_MAX) else {
            break;
        };
        chain.push((*der).clone());
    }
    chain
}

fn revocation_lists(bytes: &[u8]) -> Result<Vec<CertificateRevocationListDer<'static>>, String> {
    let Some(pem) = pem(bytes) else {
        return Ok(vec![bytes.to_vec().into()]);
    };
    let lists: Vec<_> = CertificateRevocationListDer::pem_slice_iter(&pem)
        .collect::<Result<_, _>>()
        .map_err(|_| "is not valid PEM".to_owned())?;
    if lists.is_empty() {
        Err("contains no certificate revocation list".to_owned())
    } else {
        Ok(lists)
    }
}
