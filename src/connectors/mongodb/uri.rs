//! Checks a connection string. The messages of the driver's parser quote parts of it, so they are
//! not shown.

use std::path::Path;

use futures_util::FutureExt;
use mongodb::Client;
use mongodb::error::{Error, ErrorKind};
use mongodb::options::{
    AuthMechanism, ClientOptions, ConnectionString, Credential, HostInfo, ServerAddress, Tls,
    TlsOptions,
};
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use troupemq_config::settings::StoreSettings;
use troupemq_config::tls::ClientTls;

use super::database::connection_string;

const BAD_CA_FILE: &str = "tlsCAFile must name a readable PEM file with a certificate";
const BAD_KEY_FILE: &str = "tlsCertificateKeyFile must name a readable PEM file with a certificate and its unencrypted private key";

/// Standard options that this build of the driver lacks, in whole or in part, with what to do.
const LIMITED_OPTIONS: &[(&str, &str)] = &[
    (
        "authMechanism",
        "use SCRAM-SHA-256, SCRAM-SHA-1, MONGODB-X509 or PLAIN with its credentials, or remove it for the default",
    ),
    (
        "compressors",
        "remove it, because the sink does not compress",
    ),
    ("proxyHost", "remove it, because the sink uses no proxy"),
    (
        "timeoutMS",
        "remove it, because the sink has its own timeout for commands",
    ),
    (
        "tlsAllowInvalidHostnames",
        "remove it, and use a host name that the server's certificate has",
    ),
    (
        "tlsCertificateKeyFilePassword",
        "remove it, and store the key without a password",
    ),
    (
        "tlsCRLFile",
        "remove it, because the sink does not check revocation",
    ),
    (
        "tlsDisableCertificateRevocationCheck",
        "remove it, because the sink does not check revocation",
    ),
    (
        "tlsDisableOCSPEndpointCheck",
        "remove it, because the sink does not use OCSP",
    ),
];

/// The other standard options. An unknown name is not shown, because it may be part of a password.
const OTHER_OPTIONS: &str = "appName authMechanismProperties authSource connectTimeoutMS directConnection heartbeatFrequencyMS \
    journal loadBalanced localThresholdMS maxConnecting maxIdleTimeMS maxPoolSize maxStalenessSeconds minPoolSize proxyPassword \
    proxyPort proxyUsername readConcernLevel readPreference readPreferenceTags replicaSet retryReads retryWrites \
    serverMonitoringMode serverSelectionTimeoutMS serverSelectionTryOnce socketTimeoutMS srvMaxHosts srvServiceName ssl tls \
    tlsAllowInvalidCertificates tlsCAFile tlsCertificateKeyFile tlsInsecure uuidRepresentation w waitQueueMultiple \
    waitQueueTimeoutMS wTimeoutMS zlibCompressionLevel";

/// The error says what is wrong and how to correct it, without any value from the URI.
pub(super) fn check(uri: &str) -> Result<(), String> {
    let Some((scheme, rest)) = uri
        .split_once("://")
        .filter(|(scheme, _)| matches!(*scheme, "mongodb" | "mongodb+srv"))
    else {
        return Err("it must start with mongodb:// or mongodb+srv://".to_owned());
    };
    let parses = |rest: &str| ConnectionString::parse(format!("{scheme}://{rest}")).is_ok();
    let (before_options, options) = rest.split_once('?').unwrap_or((rest, ""));
    let (authority, database) = before_options
        .split_once('/')
        .unwrap_or((before_options, ""));
    // With an unescaped character, part of a password can pass for a host and reach the log.
    let is_password_cut = database.contains('@')
        || (!authority.contains('@')
            && options
                .split('=')
                .next()
                .is_some_and(|key| key.contains('@')));
    if !is_password_cut && parses(rest) {
        return Ok(());
    }
    let hosts = authority.rsplit('@').next().unwrap_or(authority);
    if is_password_cut || (parses(hosts) && !parses(authority)) {
        return Err("percent-encode the characters : / ? # [ ] @ % in the user name and password, such as %40 for @".to_owned());
    }
    if !parses(hosts) {
        return Err(
            "a host or port is invalid; write host:port, with commas between several hosts"
                .to_owned(),
        );
    }
    if !parses(before_options) {
        return Err("the database name after the hosts is invalid".to_owned());
    }
    let options: Vec<&str> = options.split('&').collect();
    let is_valid_up_to = |count: &usize| {
        parses(&format!(
            "{authority}/{database}?{}",
            options[..*count].join("&")
        ))
    };
    let valid = (1..options.len()).rev().find(is_valid_up_to).unwrap_or(0);
    let key = options
        .get(valid)
        .and_then(|option| option.split('=').next())
        .unwrap_or_default();
    if key.eq_ignore_ascii_case("authMechanism") {
        match options
            .get(valid)
            .and_then(|option| option.split_once('='))
            .map(|(_, value)| value)
        {
            Some(name @ ("SCRAM-SHA-256" | "SCRAM-SHA-1" | "PLAIN"))
                if !authority.contains('@') =>
            {
                return Err(format!(
                    "authMechanism={name} needs a user; write user:password@ before the hosts"
                ));
            }
            Some("MONGODB-X509") => {
                return Err(
                    "authMechanism=MONGODB-X509 allows no password, and only $external as authSource".to_owned(),
                );
            }
            _ => {}
        }
    }
    let limited = LIMITED_OPTIONS
        .iter()
        .copied()
        .find(|(name, _)| name.eq_ignore_ascii_case(key));
    let other = OTHER_OPTIONS
        .split(' ')
        .find(|name| name.eq_ignore_ascii_case(key));
    Err(match (limited, other) {
        (Some((name, advice)), _) => {
            format!("the option {name} is not supported as it is written; {advice}")
        }
        (None, Some(name)) => {
            format!(
                "the option {name} is unsupported, has an invalid value or conflicts with another; correct or remove it"
            )
        }
        (None, None) => format!(
            "option {} after the ? is unknown or malformed; correct or remove it",
            valid + 1
        ),
    })
}

/// For a URI that passes [`check`], finds what makes every connection fail. It reads the TLS files,
/// and uses neither the network nor DNS.
pub(super) fn check_usable(uri: &str) -> Result<(), String> {
    let mut parsed = connection_string(uri).map_err(|error| refusal(&error))?;
    if matches!(parsed.host_info, HostInfo::DnsRecord(_)) {
        // This replaces the result of the SRV lookup.
        let host = ServerAddress::parse("localhost").map_err(|error| refusal(&error))?;
        parsed.host_info = HostInfo::HostIdentifiers(vec![host]);
    }
    let tls = if let Some(Tls::Enabled(tls)) = &parsed.tls {
        Some(tls)
    } else {
        None
    };
    if let Some(credential) = &parsed.credential {
        check_login(credential, tls)?;
    }
    if let Some(tls) = tls {
        check_files(tls)?;
    }
    // The driver spawns its tasks on this runtime. It never runs, so they open no connection.
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().build() else {
        return Ok(());
    };
    let created = {
        let _entered = runtime.enter();
        // Only an SRV lookup would make the future wait.
        let options = ClientOptions::parse(parsed).into_future().now_or_never();
        options.map_or(Ok(()), |options| {
            options.and_then(Client::with_options).map(drop)
        })
    };
    // Unlike a drop, this is allowed within another runtime.
    runtime.shutdown_background();
    created.map_err(|error| refusal(&error))
}

/// Returns the TLS files that a URI names.
pub(super) fn tls_files(uri: &str) -> Option<ClientTls> {
    let Some(Tls::Enabled(options)) = connection_string(uri).ok()?.tls else {
        return None;
    };
    let files = ClientTls {
        keystore: options.cert_key_file_path.map(StoreSettings::at),
        truststore: options.ca_file_path.map(StoreSettings::at),
        ..ClientTls::default()
    };
    Some(files)
}

/// The driver finds these faults only when it logs in.
fn check_login(credential: &Credential, tls: Option<&TlsOptions>) -> Result<(), &'static str> {
    let environment = credential
        .mechanism_properties
        .as_ref()
        .and_then(|properties| properties.get_str("ENVIRONMENT").ok());
    match credential.mechanism {
        Some(AuthMechanism::MongoDbCr) => {
            Err("MongoDB no longer has MONGODB-CR; remove authMechanism")
        }
        Some(AuthMechanism::MongoDbOidc) if environment != Some("k8s") => {
            Err("the sink has no source of tokens for MONGODB-OIDC; use another authMechanism")
        }
        Some(AuthMechanism::MongoDbX509)
            if tls.is_none_or(|tls| tls.cert_key_file_path.is_none()) =>
        {
            Err("MONGODB-X509 needs a client certificate; add tls=true and tlsCertificateKeyFile")
        }
        None | Some(AuthMechanism::ScramSha1 | AuthMechanism::ScramSha256)
            if credential.password.is_none() =>
        {
            Err("the user has no password; write user:password@ before the hosts")
        }
        _ => Ok(()),
    }
}

/// The driver accepts a CA file without certificates, and then trusts no server.
fn check_files(tls: &TlsOptions) -> Result<(), &'static str> {
    let has_certificate = |path: &Path| {
        CertificateDer::pem_file_iter(path).is_ok_and(|mut all| all.any(|one| one.is_ok()))
    };
    let is_unverified = tls.allow_invalid_certificates == Some(true);
    if tls
        .ca_file_path
        .as_deref()
        .is_some_and(|path| !(path.is_file() && (is_unverified || has_certificate(path))))
    {
        return Err(BAD_CA_FILE);
    }
    if tls
        .cert_key_file_path
        .as_deref()
        .is_some_and(|path| !path.is_file())
    {
        return Err(BAD_KEY_FILE);
    }
    Ok(())
}

/// The driver's validation of parsed options quotes only numbers. Its TLS errors may quote a key
/// file.
fn refusal(error: &Error) -> String {
    match &*error.kind {
        ErrorKind::InvalidArgument { message, .. } => {
            format!(
                "{}; correct or remove the option",
                message.replace("'heartbeat_freq'", "heartbeatFrequencyMS")
            )
        }
        ErrorKind::InvalidTlsConfig { message, .. } if message.contains("root certificate") => {
            BAD_CA_FILE.to_owned()
        }
        ErrorKind::InvalidTlsConfig { .. } | ErrorKind::Io(_) => BAD_KEY_FILE.to_owned(),
        _ => "the driver refuses the options; correct or remove them".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::{check, check_usable};

    /// Within a runtime, as at a reload.
    #[tokio::test]
    async fn options_with_which_no_connection_can_succeed_are_named() {
        let not_pem = std::env::temp_dir().join(format!("troupemq-not-pem-{}", std::process::id()));
        std::fs::write(&not_pem, "hunter2").unwrap();
        let with_file = |option: &str| {
            format!(
                "mongodb://127.0.0.1/?tls=true&{option}={}",
                not_pem.display()
            )
        };
        let no_ca = with_file("tlsCAFile");
        let no_key = with_file("tlsCertificateKeyFile");
        for (uri, expected) in [
            (
                "mongodb://ann:hunter2@127.0.0.1/?tls=true&tlsCAFile=/hunter2",
                "tlsCAFile",
            ),
            (no_ca.as_str(), "tlsCAFile"),
            (no_key.as_str(), "tlsCertificateKeyFile"),
            (
                "mongodb://ann:hunter2@127.0.0.1/?maxPoolSize=0",
                "maxPoolSize",
            ),
            (
                "mongodb+srv://ann:hunter2@a.example.invalid/?maxPoolSize=0",
                "maxPoolSize",
            ),
            (
                "mongodb://127.0.0.1/?heartbeatFrequencyMS=1",
                "heartbeatFrequencyMS",
            ),
            (
                "mongodb://127.0.0.1/?socketTimeoutMS=1000",
                "socketTimeoutMS",
            ),
            (
                "mongodb://127.0.0.1:1,127.0.0.1:2/?directConnection=true",
                "directConnection",
            ),
            (
                "mongodb://127.0.0.1/?loadBalanced=true&replicaSet=a",
                "loadBalanced",
            ),
            (
                "mongodb://127.0.0.1/?authMechanism=MONGODB-OIDC",
                "MONGODB-OIDC",
            ),
            (
                "mongodb://ann:hunter2@127.0.0.1/?authMechanism=MONGODB-CR",
                "MONGODB-CR",
            ),
            (
                "mongodb://127.0.0.1/?authMechanism=MONGODB-X509",
                "client certificate",
            ),
            ("mongodb://hunter2@127.0.0.1", "no password"),
        ] {
            let error = check_usable(uri).unwrap_err();
            assert!(
                error.contains(expected) && !error.contains("hunter2"),
                "{uri}: {error}"
            );
        }
        std::fs::remove_file(&not_pem).unwrap();
    }

    #[test]
    fn usable_options_pass_without_a_lookup() {
        for uri in [
            "mongodb://127.0.0.1/?w=0&journal=true",
            "mongodb://127.0.0.1/?authSource=admin",
            "mongodb://ann:pass@127.0.0.1/?tls=true&readPreference=secondary",
            "mongodb+srv://ann:pass@a.example.invalid/?w=majority",
        ] {
            assert_eq!(check_usable(uri), Ok(()), "{uri}");
        }
    }

    #[test]
    fn usual_uris_are_accepted() {
        for uri in [
            "mongodb://127.0.0.1",
            "mongodb://ann:p%40ss@a:1,b:2/iot?replicaSet=rs&authSource=admin",
            "mongodb+srv://ann:pass@cluster0.example.net/?retryWrites=true&w=majority&appName=x",
        ] {
            assert_eq!(check(uri), Ok(()), "{uri}");
        }
    }

    #[test]
    fn an_error_names_the_part_and_no_value() {
        for (uri, expected) in [
            ("postgres://ann:hunter2@db", "must start with"),
            ("mongodb://ann:hun@ter2@db", "percent-encode"),
            ("mongodb://ann:22/hunter2@db", "percent-encode"),
            ("mongodb://ann:hunter2?@db", "percent-encode"),
            ("mongodb://ann:hunter2", "host or port"),
            ("mongodb://ann:hunter2@db/?tls=true&hunter2=1", "option 2"),
            (
                "mongodb://ann:hunter2@db/?tls=true&compressors=zlib",
                "compressors is not supported",
            ),
            (
                "mongodb://ann:hunter2@db/?authMechanism=DEFAULT",
                "remove it for the default",
            ),
            (
                "mongodb://db/?tlscertificatekeyfilepassword=hunter2",
                "tlsCertificateKeyFilePassword is not supported",
            ),
            (
                "mongodb://db/?tlsCRLFile=hunter2",
                "tlsCRLFile is not supported",
            ),
            (
                "mongodb://db/?authMechanism=SCRAM-SHA-256",
                "SCRAM-SHA-256 needs a user",
            ),
            (
                "mongodb://ann:hunter2@db/?authMechanism=MONGODB-X509",
                "allows no password",
            ),
            (
                "mongodb://db/?maxPoolSize=hunter2&tls=true",
                "the option maxPoolSize",
            ),
        ] {
            let error = check(uri).unwrap_err();
            assert!(
                error.contains(expected) && !error.contains("ter2"),
                "{uri}: {error}"
            );
        }
    }
}
