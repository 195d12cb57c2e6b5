//! Tests of which client certificates a trust store and its revocation lists admit.

use rcgen::{
    CertificateParams, KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384,
    PKCS_ECDSA_P521_SHA512,
};
use tempfile::TempDir;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateRevocationListDer, UnixTime};

use super::fixture::{Ca, Identity, put, settings, store};
use super::*;
use crate::settings::ClientAuthentication;

struct Trust {
    settings: TlsSettings,
    material: Material,
}

impl Trust {
    fn new(truststore: &str, lists: &[&[u8]]) -> Self {
        let directory = TempDir::new().unwrap();
        let mut settings = settings(store(
            put(
                directory.path(),
                "server.pem",
                Ca::new("server").server().pem(),
            ),
            "",
        ));
        settings.truststore = Some(store(put(directory.path(), "ca.pem", truststore), ""));
        settings.crls = lists
            .iter()
            .enumerate()
            .map(|(n, list)| put(directory.path(), &format!("{n}.crl"), list))
            .collect();
        settings.client_authentication = ClientAuthentication::Required;
        Self {
            material: Files::read(&settings).unwrap().parse(&settings).unwrap(),
            settings,
        }
    }

    fn admits(&self, client: &Identity) -> bool {
        let verifier = client_verifier(&self.settings, &self.material)
            .unwrap()
            .unwrap();
        verifier
            .verify_client_cert(client.certificate.der(), &[], UnixTime::now())
            .is_ok()
    }

    /// Which of the CA's clients with the serial numbers 1 to 3 are admitted.
    fn admitted(&self, ca: &Ca) -> Vec<u64> {
        (1..=3)
            .filter(|serial| self.admits(&ca.client(Some("car"), &[], *serial)))
            .collect()
    }

    fn warns(&self, text: &str) -> bool {
        self.material
            .warnings()
            .iter()
            .any(|warning| warning.message.contains(text))
    }
}

fn pem_of(cas: &[&Ca]) -> String {
    cas.iter().map(|ca| ca.certificate.pem()).collect()
}

#[test]
fn a_list_with_an_unsupported_signature_only_revokes() {
    const ECDSA_SHA256: [u8; 8] = [0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 2];
    let ca = Ca::new("ca");
    let mut sha224 =
        CertificateRevocationListDer::from_pem_slice(ca.revocation_list_of(2025, &[2]).as_bytes())
            .unwrap()
            .to_vec();
    while let Some(at) = sha224.windows(8).position(|oid| oid == ECDSA_SHA256) {
        sha224[at + 7] = 1;
    }
    let trust = Trust::new(
        &pem_of(&[&ca]),
        &[ca.revocation_list(&[1]).as_bytes(), &sha224],
    );
    assert_eq!(trust.admitted(&ca), [3]);
    assert!(trust.warns("1.crl: has a list with an unsupported signature algorithm"));
    assert!(
        Trust::new(&pem_of(&[&ca]), &[&sha224])
            .admitted(&ca)
            .is_empty()
    );
}

#[test]
fn a_future_list_does_not_replace_the_current_one() {
    let ca = Ca::new("ca");
    for (year, admitted) in [(2025, &[1, 3][..]), (3000, &[3])] {
        let lists = [ca.revocation_list(&[1]), ca.revocation_list_of(year, &[2])].concat();
        assert_eq!(
            Trust::new(&pem_of(&[&ca]), &[lists.as_bytes()]).admitted(&ca),
            admitted
        );
    }
}

#[test]
fn lists_of_only_other_cas_cause_a_warning() {
    let ca = Ca::new("ca");
    let signed_by =
        |signer: &Ca| Trust::new(&pem_of(&[&ca]), &[signer.revocation_list(&[]).as_bytes()]);
    assert!(signed_by(&Ca::new("ca")).warns("has no list of a CA in the trust store"));
    assert!(signed_by(&ca).material.warnings().is_empty());
}

#[test]
fn a_list_in_the_trust_store_is_used_and_other_cas_need_none() {
    let [ca, other] = ["ca", "other"].map(Ca::new);
    let trust = Trust::new(
        &[pem_of(&[&ca, &other]), ca.revocation_list(&[1])].concat(),
        &[],
    );
    assert_eq!(trust.admitted(&ca), [2, 3]);
    assert_eq!(trust.admitted(&other), [1, 2, 3]);
}

#[test]
fn a_revoked_intermediate_in_the_trust_store_admits_nobody() {
    let root = Ca::new("root");
    let factory = Ca::with("factory", Some(&root), |params| {
        params.serial_number = Some(9.into())
    });
    let line = factory.intermediate("line");
    for (revoked, admitted) in [(8, 3), (9, 0)] {
        let lists = [
            root.revocation_list(&[revoked]),
            factory.revocation_list(&[]),
            line.revocation_list(&[]),
        ]
        .concat();
        let trust = Trust::new(&pem_of(&[&root, &factory, &line]), &[lists.as_bytes()]);
        assert_eq!(
            [&factory, &line].map(|ca| trust.admitted(ca).len()),
            [admitted; 2]
        );
    }
}

#[test]
fn a_valid_root_is_required_only_on_request() {
    let expire =
        |params: &mut CertificateParams| params.not_after = rcgen::date_time_ymd(2020, 1, 1);
    let root = Ca::new("root");
    let factory = root.intermediate("factory");
    let old_root = Ca::with("old root", None, expire);
    let old_factory = Ca::with("old factory", Some(&root), expire);
    let no_ca = Ca::with("device", None, |params| {
        params.is_ca = rcgen::IsCa::ExplicitNoCa
    });
    let client = |ca: &Ca| ca.client(Some("car"), &[], 1);
    let listed = client(&root);
    let own = rcgen::generate_simple_self_signed(["car".to_owned()]).unwrap();
    for (case, truststore, client, is_valid) in [
        ("root", pem_of(&[&root]), client(&root), true),
        (
            "whole chain",
            pem_of(&[&factory, &root]),
            client(&factory),
            true,
        ),
        (
            "self-signed",
            own.cert.pem(),
            Identity {
                certificate: own.cert,
                key: own.signing_key,
            },
            true,
        ),
        (
            "only the intermediate",
            pem_of(&[&factory]),
            client(&factory),
            false,
        ),
        ("only the client", listed.certificate.pem(), listed, false),
        (
            "expired root",
            pem_of(&[&old_root]),
            client(&old_root),
            false,
        ),
        (
            "expired intermediate",
            pem_of(&[&root, &old_factory]),
            client(&old_factory),
            false,
        ),
        ("not a CA", pem_of(&[&no_ca]), client(&no_ca), false),
    ] {
        let mut trust = Trust::new(&truststore, &[]);
        assert!(trust.admits(&client), "{case}");
        trust.material.requires_valid_root = true;
        assert_eq!(trust.admits(&client), is_valid, "{case}");
    }
}

#[test]
fn no_session_is_resumed_if_the_list_must_be_current() {
    let ca = Ca::new("ca");
    for is_required in [false, true] {
        let mut trust = Trust::new(&pem_of(&[&ca]), &[ca.revocation_list(&[]).as_bytes()]);
        trust.material.crls.must_be_current = is_required;
        let config = server_config(&trust.settings, &trust.material, &Resumption::new()).unwrap();
        assert_eq!(
            [
                config.ticketer.enabled(),
                config.session_storage.can_cache()
            ],
            [!is_required; 2]
        );
    }
}

#[test]
fn each_form_of_an_ecdsa_signature_yields_the_other() {
    for algorithm in [
        &PKCS_ECDSA_P256_SHA256,
        &PKCS_ECDSA_P384_SHA384,
        &PKCS_ECDSA_P521_SHA512,
    ] {
        let first = CertificateParams::default()
            .self_signed(&KeyPair::generate_for(algorithm).unwrap())
            .unwrap()
            .der()
            .to_vec();
        let second = with_negated_signature(&first).unwrap();
        assert!(second != first && legacy::is_signed_by(&second, &legacy::parse(&first).unwrap()));
        assert_eq!(
            signed_content(&second).unwrap(),
            signed_content(&first).unwrap()
        );
        assert_eq!(with_negated_signature(&second), Some(first));
    }
}
