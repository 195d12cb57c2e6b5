//! Checks a connection string. The driver's messages quote parts of it, so they are not shown.

use mongodb::options::ConnectionString;

/// Standard options that this build of the driver lacks, in whole or in part, with what to do.
const LIMITED_OPTIONS: &[(&str, &str)] = &[
    ("authMechanism", "use SCRAM-SHA-256, SCRAM-SHA-1, MONGODB-X509 or PLAIN with its credentials, or remove it for the default"),
    ("compressors", "remove it, because the sink does not compress"),
    ("proxyHost", "remove it, because the sink uses no proxy"),
    ("timeoutMS", "remove it, because the sink has its own timeout for commands"),
    ("tlsAllowInvalidHostnames", "remove it, and use a host name that the server's certificate has"),
    ("tlsCertificateKeyFilePassword", "remove it, and store the key without a password"),
    ("tlsDisableCertificateRevocationCheck", "remove it, because the sink does not check revocation"),
    ("tlsDisableOCSPEndpointCheck", "remove it, because the sink does not use OCSP"),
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
    let Some((scheme, rest)) = uri.split_once("://").filter(|(scheme, _)| matches!(*scheme, "mongodb" | "mongodb+srv")) else {
        return Err("it must start with mongodb:// or mongodb+srv://".to_owned());
    };
    let parses = |rest: &str| ConnectionString::parse(format!("{scheme}://{rest}")).is_ok();
    let (before_options, options) = rest.split_once('?').unwrap_or((rest, ""));
    let (authority, database) = before_options.split_once('/').unwrap_or((before_options, ""));
    // With an unescaped character, part of a password can pass for a host and reach the log.
    let is_password_cut =
        database.contains('@') || (!authority.contains('@') && options.split('=').next().is_some_and(|key| key.contains('@')));
    if !is_password_cut && parses(rest) {
        return Ok(());
    }
    let hosts = authority.rsplit('@').next().unwrap_or(authority);
    if is_password_cut || (parses(hosts) && !parses(authority)) {
        return Err("percent-encode the characters : / ? # [ ] @ % in the user name and password, such as %40 for @".to_owned());
    }
    if !parses(hosts) {
        return Err("a host or port is invalid; write host:port, with commas between several hosts".to_owned());
    }
    if !parses(before_options) {
        return Err("the database name after the hosts is invalid".to_owned());
    }
    let options: Vec<&str> = options.split('&').collect();
    let is_valid_up_to = |count: &usize| parses(&format!("{authority}/{database}?{}", options[..*count].join("&")));
    let valid = (1..options.len()).rev().find(is_valid_up_to).unwrap_or(0);
    let key = options.get(valid).and_then(|option| option.split('=').next()).unwrap_or_default();
    let limited = LIMITED_OPTIONS.iter().copied().find(|(name, _)| name.eq_ignore_ascii_case(key));
    let other = OTHER_OPTIONS.split(' ').find(|name| name.eq_ignore_ascii_case(key));
    Err(match (limited, other) {
        (Some((name, advice)), _) => format!("the option {name} is not supported as it is written; {advice}"),
        (None, Some(name)) => {
            format!("the option {name} is unsupported, has an invalid value or conflicts with another; correct or remove it")
        }
        (None, None) => format!("option {} after the ? is unknown or malformed; correct or remove it", valid + 1),
    })
}

#[cfg(test)]
mod tests {
    use super::check;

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
            ("mongodb://ann:hunter2@db/?tls=true&compressors=zlib", "compressors is not supported"),
            ("mongodb://ann:hunter2@db/?authMechanism=DEFAULT", "remove it for the default"),
            ("mongodb://db/?tlscertificatekeyfilepassword=hunter2", "tlsCertificateKeyFilePassword is not supported"),
            ("mongodb://db/?maxPoolSize=hunter2&tls=true", "the option maxPoolSize"),
        ] {
            let error = check(uri).unwrap_err();
            assert!(error.contains(expected) && !error.contains("ter2"), "{uri}: {error}");
        }
    }
}
