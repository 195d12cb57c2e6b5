//! The `<tls>` block of a listener. `node_tls` reuses it for the cluster transport.
//!
//! The reader opens the stores, so a missing file or wrong password is found before startup.

use std::path::PathBuf;

use tokio_rustls::rustls::SupportedCipherSuite;

use super::{U32_MAX, listeners};
use crate::schema::{Rule, Section, View};
use crate::settings::Secret;
use crate::tls::{self, Files, Material, Part, Resumption, TlsError, suites};

/// A `<tls>` block.
#[derive(Debug, Clone, PartialEq)]
pub struct TlsSettings {
    pub keystore: StoreSettings,
    /// A separate PEM file with the private key.
    pub private_key_path: Option<PathBuf>,
    pub truststore: Option<StoreSettings>,
    /// Certificate revocation lists.
    pub crls: Vec<PathBuf>,
    pub client_authentication: ClientAuthentication,
    pub tls_1_2: bool,
    pub tls_1_3: bool,
    /// Empty means all supported suites.
    pub cipher_suites: Vec<SupportedCipherSuite>,
    pub prefer_server_cipher_suites: bool,
    /// 0 means that only the CONNECT timeout applies.
    pub handshake_timeout_ms: u64,
}

#[derive(Debug, Clone, PartialEq)]
pub struct StoreSettings {
    pub path: PathBuf,
    /// Empty if the store has no password.
    pub password: Secret,
}

/// Whether the server requests a client certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientAuthentication {
    None,
    /// A certificate is requested, and must be valid if the client sends one.
    Optional,
    Required,
}

const MODES: &[(&str, ClientAuthentication); 3] = &[
    ("NONE", ClientAuthentication::None),
    ("OPTIONAL", ClientAuthentication::Optional),
    ("REQUIRED", ClientAuthentication::Required),
];

/// Protocol names as the JVM writes them.
const TLS_1_2: &str = "TLSv1.2";
const TLS_1_3: &str = "TLSv1.3";

const NO_TRUSTSTORE: &str = "a trust store is required to verify client certificates; add <truststore><path>..</path></truststore> with a \
                             PKCS12 or PEM file, or remove <client-authentication-mode> and <truststore>";

pub(super) fn section() -> Section {
    let specific = [
        Rule::choice(
            "*/tls/client-authentication-mode",
            MODES,
            "Whether clients must send a certificate. With `OPTIONAL`, a certificate that is sent must be valid.",
        ),
        // HiveMQ has no upper bound. 49 days keeps time arithmetic far from overflow.
        Rule::number(
            "*/tls/handshake-timeout",
            0..=U32_MAX,
            "The time limit for a handshake. With 0, only `restrictions/no-connect-idle-timeout` applies.",
        )
        .default(10_000)
        .unit("ms"),
    ];
    let intro = "Stores are PKCS12 or PEM files. For a Java keystore (JKS), `troupemq config check` prints the conversion command. A node reloads \
                 the files within ten seconds of a change: existing connections continue, and new handshakes use the new certificate.";
    let rules = common_rules("required if client certificates are requested").into_iter().chain(specific.map(Rule::hivemq));
    Section::new("listeners", "TLS", intro).rules(rules.map(|rule| rule.each(listeners::WITH_TLS))).examples(EXAMPLE, MISTAKES)
}

/// Returns the rules that all `<tls>` blocks share.
pub(super) fn common_rules(without_truststore: &str) -> Vec<Rule> {
    vec![
        Rule::file("*/tls/keystore/path", "A PKCS12 or PEM file with the node's certificate, its chain and its private key.")
            .if_absent("required")
            .hivemq(),
        Rule::secret("*/tls/keystore/password", "The password of a PKCS12 key store. Encrypted PEM keys are not supported.")
            .if_absent("none")
            .hivemq(),
        Rule::secret("*/tls/keystore/private-key-password", "Ignored: the password of a PKCS12 store also decrypts its keys.")
            .if_absent("none")
            .hivemq(),
        Rule::file("*/tls/keystore/private-key-path", "A separate PEM file with the private key.").if_absent("the key store"),
        Rule::file("*/tls/truststore/path", "A PKCS12 or PEM file with the trusted CA certificates.")
            .if_absent(without_truststore)
            .hivemq(),
        Rule::secret("*/tls/truststore/password", "The password of a PKCS12 trust store.").if_absent("none").hivemq(),
        Rule::file(
            "*/tls/truststore/crl",
            "A certificate revocation list, PEM or DER. If any is set, certificates from a CA without a list are rejected too.",
        )
        .repeated()
        .if_absent("none"),
        Rule::text("*/tls/protocols/protocol", "An enabled protocol version. Older versions are not supported.")
            .format(format!("`{TLS_1_2}`, `{TLS_1_3}`"))
            .repeated()
            .if_absent("both")
            .hivemq(),
        Rule::text("*/tls/cipher-suites/cipher-suite", "An enabled cipher suite.")
            .format(format!("`{}`", suites::names().join("`, `")))
            .repeated()
            .if_absent("all")
            .hivemq(),
        Rule::flag(
            "*/tls/prefer-server-cipher-suites",
            false,
            "Selects the suite by the server's order instead of the client's.",
        )
        .hivemq(),
    ]
}

/// Reads the block of a TLS listener. Returns `None` after reporting an error.
pub(super) fn read(listener: &View<'_>) -> Option<TlsSettings> {
    let tls = listener.at("tls");
    if !tls.exists() {
        listener
            .error("the element <tls> is missing; add <tls><keystore><path>..</path><password>..</password></keystore></tls>");
        return None;
    }
    let before = tls.report().errors();
    let settings = block(&tls, tls.choice("client-authentication-mode", MODES), NO_TRUSTSTORE)?;
    if tls.report().errors() == before
        && let Err(error) = open(&settings).and_then(|material| tls::server_config(&settings, &material, &Resumption::none()))
    {
        report(&tls, &error);
    }
    Some(settings)
}

/// Reads a block without opening its files. `no_truststore` is the error for a missing trust store.
pub(super) fn block(tls: &View<'_>, client_authentication: ClientAuthentication, no_truststore: &str) -> Option<TlsSettings> {
    let keystore = tls.at("keystore");
    let Some(keystore_settings) = store(&keystore) else {
        if !keystore.at("path").exists() {
            keystore.error("the element <path> is missing; add <path>..</path> with a PKCS12 or PEM file");
        }
        return None;
    };
    let (tls_1_2, tls_1_3) = protocols(tls);
    let private_key_path = keystore.at("private-key-path").file();
    let truststore = tls.at("truststore");
    let truststore_settings = store(&truststore);
    if truststore_settings.is_none() && (client_authentication != ClientAuthentication::None || truststore.exists()) {
        truststore.error(no_truststore);
    }
    Some(TlsSettings {
        keystore: keystore_settings,
        private_key_path,
        truststore: truststore_settings,
        crls: truststore.all("crl").iter().filter_map(View::file).collect(),
        client_authentication,
        tls_1_2,
        tls_1_3,
        cipher_suites: cipher_suites(tls),
        prefer_server_cipher_suites: tls.flag("prefer-server-cipher-suites"),
        handshake_timeout_ms: tls.get("handshake-timeout"),
    })
}

pub(super) fn open(settings: &TlsSettings) -> Result<Material, TlsError> {
    Files::read(settings)?.parse(settings)
}

/// Reports an error at the element that caused it.
pub(super) fn report(tls: &View<'_>, error: &TlsError) {
    let view = match error.part {
        Part::Keystore => tls.at("keystore/path"),
        Part::KeystorePassword => tls.at("keystore/password"),
        Part::PrivateKey => tls.at("keystore/private-key-path"),
        Part::Truststore => tls.at("truststore/path"),
        Part::TruststorePassword => tls.at("truststore/password"),
        Part::Crl(n) => tls.at("truststore").all("crl").into_iter().nth(n).unwrap_or_else(|| tls.at("truststore/crl")),
        Part::CipherSuites => tls.at("cipher-suites"),
    };
    let paths = ["keystore/path", "keystore/private-key-path", "truststore/path"].map(|path| tls.at(path));
    let paths = paths.into_iter().chain(tls.at("truststore").all("crl"));
    view.error(paths.fold(error.to_string(), |message, path| path.redact_path(&message)));
}

fn store(store: &View<'_>) -> Option<StoreSettings> {
    Some(StoreSettings { path: store.at("path").file()?, password: store.secret("password").unwrap_or_default() })
}

/// Returns whether TLS 1.2 and TLS 1.3 are enabled.
fn protocols(tls: &View<'_>) -> (bool, bool) {
    let list = tls.at("protocols").all("protocol");
    let (mut tls_1_2, mut tls_1_3) = (list.is_empty(), list.is_empty());
    for item in list {
        match item.content() {
            Some(TLS_1_2) => tls_1_2 = true,
            Some(TLS_1_3) => tls_1_3 = true,
            _ => item.invalid(&format!("{TLS_1_2} or {TLS_1_3} (older versions are insecure)")),
        }
    }
    (tls_1_2, tls_1_3)
}

fn cipher_suites(tls: &View<'_>) -> Vec<SupportedCipherSuite> {
    let mut found = Vec::new();
    for item in tls.at("cipher-suites").all("cipher-suite") {
        match suites::find(item.content().unwrap_or_default()) {
            Some(suite) => found.push(suite),
            None => item.invalid(&suites::names().join(" ")),
        }
    }
    found
}

const EXAMPLE: &str = "\
<listeners>
  <tls-tcp-listener>
    <port>8883</port>
    <bind-address>0.0.0.0</bind-address>
    <tls>
      <keystore>
        <path>server.pem</path>
      </keystore>
      <truststore>
        <path>ca.pem</path>
      </truststore>
      <client-authentication-mode>REQUIRED</client-authentication-mode>
      <protocols><protocol>TLSv1.3</protocol></protocols>
    </tls>
  </tls-tcp-listener>
</listeners>";

const MISTAKES: &[&str] = &[
    "<hivemq><listeners><tls-tcp-listener><port>8883</port><bind-address>::1</bind-address></tls-tcp-listener></listeners></hivemq>",
    "<hivemq><listeners><tls-tcp-listener><port>8883</port><bind-address>::1</bind-address><tls><keystore><path>no-such.p12</path>\
         </keystore></tls></tls-tcp-listener></listeners></hivemq>",
    "<hivemq><listeners><tls-tcp-listener><port>8883</port><bind-address>::1</bind-address><tls><keystore><path>no-such.p12</path>\
         </keystore><client-authentication-mode>REQUIRED</client-authentication-mode></tls></tls-tcp-listener></listeners></hivemq>",
    "<hivemq><listeners><tls-tcp-listener><port>8883</port><bind-address>::1</bind-address><tls><keystore><path>no-such.p12</path>\
         </keystore><protocols><protocol>TLSv1.1</protocol></protocols></tls></tls-tcp-listener></listeners></hivemq>",
];
