//! The `<tls>` block of a listener. `node_tls` reuses it for the cluster transport.
//!
//! The reader opens the stores, so a missing file or wrong password is found before startup.

use std::path::PathBuf;

use tokio_rustls::rustls::SupportedCipherSuite;
use tokio_rustls::rustls::pki_types::UnixTime;

use super::{U32_MAX, listeners};
use crate::schema::{Rule, Section, View};
use crate::settings::Secret;
use crate::tls::{
    self, Expiry, Files, Material, Part, Resumption, TlsBlock, TlsError, expiry, suites,
};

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
    /// The most plaintext bytes in a TLS record that the broker sends. `None` means 16,384.
    pub record_size_max: Option<usize>,
    /// Whether a client certificate is rejected unless its issuer has a revocation list that is
    /// valid now.
    pub requires_current_crl: bool,
    /// Whether a client's chain must end at a self-signed certificate of the trust store that is
    /// valid now.
    pub requires_valid_root: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub struct StoreSettings {
    pub path: PathBuf,
    /// Empty if the store has no password.
    pub password: Secret,
    /// The password of the private key in a JKS key store, if that differs.
    pub key_password: Option<Secret>,
}

impl StoreSettings {
    /// A store without a password, such as a PEM file.
    pub fn at(path: PathBuf) -> Self {
        Self {
            path,
            password: Secret::default(),
            key_password: None,
        }
    }
}

/// Whether the server requests a client certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientAuthentication {
    None,
    /// A certificate is requested, and must be valid if the client sends one.
    Optional,
    Required,
}

pub(super) const MODES: &[(&str, ClientAuthentication); 3] = &[
    ("NONE", ClientAuthentication::None),
    ("OPTIONAL", ClientAuthentication::Optional),
    ("REQUIRED", ClientAuthentication::Required),
];

/// Protocol names as the JVM writes them.
const TLS_1_2: &str = "TLSv1.2";
const TLS_1_3: &str = "TLSv1.3";

const NO_TRUSTSTORE: &str = "a trust store is required to verify client certificates; add <truststore><path>..</path></truststore> with a \
                             PEM, PKCS12 or JKS file, or remove <client-authentication-mode> and <truststore>";

pub(crate) const TITLE: &str = "TLS for listeners";

pub(super) fn section() -> Section {
    let intro = "Stores are PEM, PKCS12 or JKS files. A node reloads them within ten seconds of a change: existing connections continue, and new \
                 handshakes use the new certificate.";
    let rules = server_rules()
        .into_iter()
        .map(|rule| rule.each(listeners::WITH_TLS));
    Section::new("listeners", TITLE, intro)
        .rules(rules)
        .examples(EXAMPLE, MISTAKES)
}

/// Returns the rules of a server's `<tls>` block.
pub(super) fn server_rules() -> Vec<Rule> {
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
    common_rules("required if client certificates are requested")
        .into_iter()
        .chain(specific.map(Rule::hivemq))
        .collect()
}

/// Returns the rules that all `<tls>` blocks share.
pub(super) fn common_rules(without_truststore: &str) -> Vec<Rule> {
    vec![
        Rule::file(
            "*/tls/keystore/path",
            "A PEM, PKCS12 or JKS file with the node's certificate, its chain and its private key.",
        )
        .if_absent("required")
        .hivemq(),
        Rule::secret(
            "*/tls/keystore/password",
            "The password of a PKCS12 or JKS key store. Encrypted PEM keys are not supported.",
        )
        .if_absent("none")
        .hivemq(),
        Rule::secret(
            "*/tls/keystore/private-key-password",
            "The password of the private key in a JKS key store.",
        )
        .if_absent("the store's password")
        .hivemq(),
        Rule::file(
            "*/tls/keystore/private-key-path",
            "A separate PEM file with the private key.",
        )
        .if_absent("the key store"),
        Rule::file(
            "*/tls/truststore/path",
            "A PEM, PKCS12, JKS or DER file with the trusted certificates: those of CAs, or of single peers.",
        )
        .if_absent(without_truststore)
        .hivemq(),
        Rule::secret(
            "*/tls/truststore/password",
            "The password of a PKCS12 or JKS trust store.",
        )
        .if_absent("none")
        .hivemq(),
        Rule::file(
            "*/tls/truststore/crl",
            "A file with certificate revocation lists, PEM or DER. Each CA's newest list counts. If any is set, a certificate whose \
             own issuer has no list is rejected too.",
        )
        .repeated()
        .if_absent("none"),
        Rule::text(
            "*/tls/protocols/protocol",
            "An enabled protocol version. Older versions are left out with a warning.",
        )
        .format(format!("`{TLS_1_2}`, `{TLS_1_3}`"))
        .repeated()
        .if_absent("both")
        .hivemq(),
        Rule::text(
            "*/tls/cipher-suites/cipher-suite",
            "An enabled cipher suite. Any other is left out with a warning, as long as one remains.",
        )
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
        listener.error(
            "the element <tls> is missing; add <tls><keystore><path>..</path><password>..</password></keystore></tls>",
        );
        return None;
    }
    server_block(&tls, tls.choice("client-authentication-mode", MODES))
}

/// Reads a server's block and opens its files.
pub(super) fn server_block(
    tls: &View<'_>,
    client_authentication: ClientAuthentication,
) -> Option<TlsSettings> {
    let before = tls.report().errors();
    let mut settings = block(tls, client_authentication, NO_TRUSTSTORE)?;
    let unused =
        client_authentication == ClientAuthentication::None && settings.truststore.is_some();
    // An unused store need not exist.
    settings
        .truststore
        .take_if(|store| unused && !store.path.exists());
    if tls.report().errors() == before {
        match open(&settings).and_then(|material| {
            tls::server_config(&settings, &material, &Resumption::none()).map(|_| material)
        }) {
            Ok(material) => announce(tls, &settings, &material),
            Err(error) => report(tls, &error),
        }
    }
    if unused && tls.report().errors() == before {
        report_unused_truststore(tls);
    }
    Some(settings)
}

/// HiveMQ's examples have a trust store without requesting certificates, so that is only a warning.
/// A revocation list shows the intent to check them, unless the mode is explicitly `NONE`.
fn report_unused_truststore(tls: &View<'_>) {
    const UNUSED: &str = "has no effect, because no client certificate is requested; set <client-authentication-mode> to REQUIRED or \
                          OPTIONAL, or remove it";
    match tls.at("truststore").all("crl").first() {
        Some(crl) if !tls.at("client-authentication-mode").exists() => crl.error(UNUSED),
        _ => tls.at("truststore").warning(UNUSED),
    }
}

/// Reads a block without opening its files. `no_truststore` is the error for a missing trust store.
pub(super) fn block(
    tls: &View<'_>,
    client_authentication: ClientAuthentication,
    no_truststore: &str,
) -> Option<TlsSettings> {
    let keystore = tls.at("keystore");
    let Some(keystore_settings) = store(&keystore) else {
        if !keystore.at("path").exists() {
            keystore.error(
                "the element <path> is missing; add <path>..</path> with a PEM, PKCS12 or JKS file",
            );
        }
        return None;
    };
    let (tls_1_2, tls_1_3) = protocols(tls);
    let private_key_path = keystore.at("private-key-path").file();
    let truststore = tls.at("truststore");
    let truststore_settings = store(&truststore);
    if truststore_settings.is_none()
        && (client_authentication != ClientAuthentication::None || truststore.exists())
    {
        truststore.error(no_truststore);
    }
    Some(TlsSettings {
        keystore: with_key_password(keystore_settings, &keystore),
        private_key_path,
        truststore: truststore_settings,
        crls: truststore
            .all("crl")
            .iter()
            .filter_map(View::file)
            .collect(),
        client_authentication,
        tls_1_2,
        tls_1_3,
        cipher_suites: cipher_suites(tls),
        prefer_server_cipher_suites: tls.flag("prefer-server-cipher-suites"),
        handshake_timeout_ms: tls.get("handshake-timeout"),
        record_size_max: None,
        requires_current_crl: false,
        requires_valid_root: false,
    })
}

pub(super) fn open(settings: &TlsSettings) -> Result<Material, TlsError> {
    Files::read(settings)?.parse(settings)
}

/// Reports the warnings about a server's files.
pub(super) fn announce(tls: &View<'_>, settings: &TlsSettings, material: &Material) {
    for warning in material.warnings() {
        element(tls, warning.part).warning(redacted(tls, warning));
    }
    announce_expiry(
        TlsBlock::Server(settings.clone()),
        &material.expiries(),
        |part| element(tls, part),
    );
}

/// Warns of each file of the block that has expired or will soon, and has a running node watch the
/// files.
pub(super) fn announce_expiry<'a>(
    block: TlsBlock,
    expiries: &[Expiry],
    element: impl Fn(Part) -> View<'a>,
) {
    let now_s = expiry::seconds(UnixTime::now());
    let parts: Vec<_> = block.files().into_iter().map(|(part, _)| part).collect();
    for &part in &parts {
        if let Some(urgent) =
            Expiry::most_urgent(expiries.iter().filter(|expiry| expiry.part == part), now_s)
        {
            element(part).warning(urgent.describe(now_s));
        }
    }
    if let Some(&part) = parts.first() {
        element(part).add_tls_block(block);
    }
}

pub(super) fn element<'a>(tls: &View<'a>, part: Part) -> View<'a> {
    match part {
        Part::Keystore => tls.at("keystore/path"),
        Part::KeystorePassword => tls.at("keystore/password"),
        Part::PrivateKey => tls.at("keystore/private-key-path"),
        Part::Truststore => tls.at("truststore/path"),
        Part::TruststorePassword => tls.at("truststore/password"),
        Part::Crl(n) => tls
            .at("truststore")
            .all("crl")
            .into_iter()
            .nth(n)
            .unwrap_or_else(|| tls.at("truststore/crl")),
        Part::CipherSuites => tls.at("cipher-suites"),
    }
}

/// Reports an error at the element that caused it.
pub(super) fn report(tls: &View<'_>, error: &TlsError) {
    element(tls, error.part).error(redacted(tls, error));
}

fn redacted(tls: &View<'_>, error: &TlsError) -> String {
    let paths = [
        "keystore/path",
        "keystore/private-key-path",
        "truststore/path",
    ]
    .map(|path| tls.at(path));
    let paths = paths.into_iter().chain(tls.at("truststore").all("crl"));
    paths.fold(error.to_string(), |message, path| {
        path.redact_path(&message)
    })
}

pub(super) fn store(store: &View<'_>) -> Option<StoreSettings> {
    Some(StoreSettings {
        path: store.at("path").file()?,
        password: store.secret("password").unwrap_or_default(),
        key_password: None,
    })
}

pub(super) fn with_key_password(store: StoreSettings, keystore: &View<'_>) -> StoreSettings {
    let key_password = keystore
        .secret("private-key-password")
        .filter(|password| *password != store.password);
    StoreSettings {
        key_password,
        ..store
    }
}

/// Returns whether TLS 1.2 and TLS 1.3 are enabled.
pub(super) fn protocols(tls: &View<'_>) -> (bool, bool) {
    let allowed = format!("{TLS_1_2} or {TLS_1_3} (older versions are insecure)");
    let find = |name: &str| {
        [TLS_1_2, TLS_1_3]
            .into_iter()
            .find(|version| version.eq_ignore_ascii_case(name))
    };
    let found = supported(&tls.at("protocols").all("protocol"), find, &allowed);
    [TLS_1_2, TLS_1_3]
        .map(|version| found.is_empty() || found.contains(&version))
        .into()
}

pub(super) fn cipher_suites(tls: &View<'_>) -> Vec<SupportedCipherSuite> {
    supported(
        &tls.at("cipher-suites").all("cipher-suite"),
        suites::find,
        &suites::names().join(" "),
    )
}

/// Returns the supported items of a list. The others cause warnings, or errors if none remains.
fn supported<T>(items: &[View<'_>], find: impl Fn(&str) -> Option<T>, allowed: &str) -> Vec<T> {
    let found: Vec<_> = items
        .iter()
        .filter_map(|item| find(item.content()?))
        .collect();
    for item in items
        .iter()
        .filter(|item| item.content().is_some_and(|name| find(name).is_none()))
    {
        if found.is_empty() {
            item.invalid(allowed);
        } else {
            let name = item.quote(item.content().unwrap_or_default());
            item.warning(format!(
                "{name} is not supported and is left out; for devices that need it, see docs/tls.md"
            ));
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
