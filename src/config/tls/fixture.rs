//! Generates certificates and TLS settings for tests.

use std::fs;
use std::path::{Path, PathBuf};

#[cfg(test)]
use p12_keystore::{
    Certificate as Pkcs12Certificate, KeyStore, KeyStoreEntry, PrivateKey, PrivateKeyChain,
};
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, CertificateRevocationListParams, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose,
    RevokedCertParams, SerialNumber, date_time_ymd,
};

use crate::settings::{ClientAuthentication, NodeTlsSettings, Secret, StoreSettings, TlsSettings};

pub struct Ca {
    issuer: Issuer<'static, KeyPair>,
    pub certificate: Certificate,
}

const NODE: &[ExtendedKeyUsagePurpose] = &[
    ExtendedKeyUsagePurpose::ServerAuth,
    ExtendedKeyUsagePurpose::ClientAuth,
];

pub struct Identity {
    pub certificate: Certificate,
    pub key: KeyPair,
}

impl Ca {
    pub fn new(name: &str) -> Self {
        Self::with(name, None, |_| {})
    }

    #[cfg(test)]
    pub(crate) fn intermediate(&self, name: &str) -> Self {
        Self::with(name, Some(self), |_| {})
    }

    pub(super) fn with(
        name: &str,
        parent: Option<&Self>,
        change: impl FnOnce(&mut CertificateParams),
    ) -> Self {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut params = ca_params(name);
        change(&mut params);
        let certificate = parent
            .map_or_else(
                || params.self_signed(&key),
                |parent| params.signed_by(&key, &parent.issuer),
            )
            .unwrap();
        Self {
            issuer: Issuer::new(params, key),
            certificate,
        }
    }

    /// Issues a server certificate for `localhost`.
    pub fn server(&self) -> Identity {
        self.issue(
            Some("server"),
            &["localhost"],
            1,
            &[ExtendedKeyUsagePurpose::ServerAuth],
            4000,
        )
    }

    pub fn client(&self, common_name: Option<&str>, names: &[&str], serial: u64) -> Identity {
        self.issue(
            common_name,
            names,
            serial,
            &[ExtendedKeyUsagePurpose::ClientAuth],
            4000,
        )
    }

    /// Issues a node certificate, valid for client and server authentication.
    pub fn node(&self, names: &[&str], serial: u64) -> Identity {
        self.issue(None, names, serial, NODE, 4000)
    }

    /// Issues an expired node certificate.
    pub fn expired_node(&self, names: &[&str]) -> Identity {
        self.issue(None, names, 1, NODE, 2020)
    }

    fn issue(
        &self,
        common_name: Option<&str>,
        names: &[&str],
        serial: u64,
        usages: &[ExtendedKeyUsagePurpose],
        until: i32,
    ) -> Identity {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut params = CertificateParams::new(names).unwrap();
        params.distinguished_name = rcgen::DistinguishedName::new();
        if let Some(common_name) = common_name {
            params
                .distinguished_name
                .push(DnType::CommonName, common_name);
        }
        params.extended_key_usages = usages.to_vec();
        params.not_after = date_time_ymd(until, 1, 1);
        params.serial_number = Some(SerialNumber::from(serial));
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        Identity {
            certificate: params.signed_by(&key, &self.issuer).unwrap(),
            key,
        }
    }

    pub fn revocation_list(&self, serials: &[u64]) -> String {
        self.revocation_list_of(2024, serials)
    }

    pub(super) fn revocation_list_of(&self, year: i32, serials: &[u64]) -> String {
        let revoked = |serial: &u64| RevokedCertParams {
            serial_number: SerialNumber::from(*serial),
            revocation_time: date_time_ymd(2024, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let params = CertificateRevocationListParams {
            this_update: date_time_ymd(year, 1, 2),
            next_update: date_time_ymd(4000, 1, 1),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: serials.iter().map(revoked).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(&self.issuer).unwrap().pem().unwrap()
    }
}

fn ca_params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

impl Identity {
    /// Returns the certificate and the key as PEM.
    pub fn pem(&self) -> String {
        format!("{}{}", self.certificate.pem(), self.key.serialize_pem())
    }

    #[cfg(test)]
    pub(crate) fn pkcs12(&self, password: &str, more: &[&Certificate]) -> Vec<u8> {
        let certificates = [&self.certificate].into_iter().chain(more.iter().copied());
        let certificates: Vec<_> = certificates
            .map(|c| Pkcs12Certificate::from_der(c.der()).unwrap())
            .collect();
        let key = PrivateKey::from_der(self.key.serialized_der()).unwrap();
        let mut store = KeyStore::new();
        store.add_entry(
            "own",
            KeyStoreEntry::PrivateKeyChain(PrivateKeyChain::new("1", key, certificates)),
        );
        store
            .writer(password)
            .encryption_iterations(10)
            .mac_iterations(10)
            .write()
            .unwrap()
    }
}

/// Writes a file and returns its path.
pub fn put(directory: &Path, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
    let path = directory.join(name);
    fs::write(&path, content).unwrap();
    path
}

pub fn store(path: PathBuf, password: &str) -> StoreSettings {
    StoreSettings {
        path,
        password: Secret::new(password),
        key_password: None,
    }
}

/// Writes a node's identity and trusted CA to files, and returns the settings that use them.
pub fn node_settings(
    directory: &Path,
    name: &str,
    identity: &Identity,
    ca: &Ca,
) -> NodeTlsSettings {
    let mut files = settings(store(
        put(directory, &format!("{name}.pem"), identity.pem()),
        "",
    ));
    files.truststore = Some(store(
        put(directory, &format!("{name}-ca.pem"), ca.certificate.pem()),
        "",
    ));
    files.client_authentication = ClientAuthentication::Required;
    NodeTlsSettings {
        files,
        hostname_verification: true,
        optional: false,
        domains: Vec::new(),
    }
}

/// Returns the default settings with this key store.
pub fn settings(keystore: StoreSettings) -> TlsSettings {
    TlsSettings {
        keystore,
        private_key_path: None,
        truststore: None,
        crls: Vec::new(),
        client_authentication: ClientAuthentication::None,
        tls_1_2: true,
        tls_1_3: true,
        cipher_suites: Vec::new(),
        prefer_server_cipher_suites: false,
        handshake_timeout_ms: 10_000,
        record_size_max: None,
        requires_current_crl: false,
        requires_valid_root: false,
    }
}
