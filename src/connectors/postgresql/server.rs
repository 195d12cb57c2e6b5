//! The elements that name a server: `<url>`, `<password>` and `<tls>`. No message repeats a part of the URL.

use troupemq_config::tls::ClientTls;
use troupemq_config::{Rule, View};

#[cfg(feature = "postgresql")]
pub(super) use built::{Server, Trust};

/// Nothing is kept in a build without the feature.
#[cfg(not(feature = "postgresql"))]
#[derive(Clone)]
pub(super) struct Server;

pub(super) fn rules() -> impl Iterator<Item = Rule> {
    let url = "The server, as `postgresql://user:password@host:5432/database?sslmode=verify-full`.";
    let own = [
        Rule::secret("url", url).if_absent("required"),
        Rule::secret("password", "The password, as it is. It replaces the one in the URL.").if_absent("that of the URL"),
    ];
    own.into_iter().chain(ClientTls::rules("tls"))
}

/// Returns `None` after an error.
#[cfg(not(feature = "postgresql"))]
pub(super) fn read(section: &View<'_>) -> Option<Server> {
    section.error(
        "this build of TroupeMQ cannot connect to PostgreSQL; use a build with the Cargo feature `postgresql`, which is a \
         default feature, or remove <postgresql>",
    );
    None
}

/// Returns `None` after an error.
#[cfg(feature = "postgresql")]
pub(super) fn read(section: &View<'_>) -> Option<Server> {
    let Some(url) = section.secret("url") else {
        section.error("the element <url> is missing or empty; add <url>postgresql://user@host:5432/database</url>");
        return None;
    };
    let element = ClientTls::read(&section.at("tls"));
    let server = Server::parse(url.expose(), element.clone());
    let mut server = server.inspect_err(|problem| section.at("url").error(problem.as_str())).ok()?;
    if element.is_none_or(|tls| (&tls.keystore, &tls.truststore) != (&server.tls.keystore, &server.tls.truststore)) {
        server.tls.announce_expiry(&section.at("url"));
    }
    if let Some(password) = section.secret("password") {
        server.config.password(password.expose());
    }
    if server.trust == Trust::Any && !server.is_local() {
        section
            .at("url")
            .warning("the server's certificate is not checked; add sslmode=verify-full to the URL, or a <tls> element");
    }
    Some(server)
}

#[cfg(feature = "postgresql")]
mod built {
    use std::net::IpAddr;

    use tokio_postgres::Config;
    use tokio_postgres::config::{Host, SslMode};
    use troupemq_config::settings::{Secret, StoreSettings};
    use troupemq_config::tls::ClientTls;

    const FORM: &str = "write it as postgresql://user:password@host:5432/database";
    /// The parameters that the client library reads.
    const PARAMETERS: &str = "host, hostaddr, port, user, password, dbname, options, application_name, connect_timeout, \
        keepalives, keepalives_idle, keepalives_interval, tcp_user_timeout, target_session_attrs, load_balance_hosts, \
        channel_binding, sslnegotiation";

    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub(in crate::postgresql) enum Trust {
        /// As in libpq, `prefer` and `require` accept any certificate, unless root certificates are given.
        Any,
        Roots,
    }

    /// It has no `Debug`, so that no part of the URL is printed.
    #[derive(Clone)]
    pub(in crate::postgresql) struct Server {
        pub config: Config,
        pub tls: ClientTls,
        pub trust: Trust,
    }

    impl Server {
        pub(super) fn parse(url: &str, element: Option<ClientTls>) -> Result<Self, String> {
            if !url.starts_with("postgresql://") && !url.starts_with("postgres://") {
                return Err(format!("is not a PostgreSQL URL; {FORM}"));
            }
            if url.matches('@').count() > 1 {
                return Err(
                    "has more than one @; write it as %40 in a name or password, or put the password in <password>".into()
                );
            }
            let after_credentials = url.find('@').unwrap_or(0);
            let query_at = url.match_indices('?').map(|(at, _)| at).find(|at| *at > after_credentials).unwrap_or(url.len());
            let (address, query) = url.split_at(query_at);
            let (has_element, mut tls, mut mode, mut passed) = (element.is_some(), element.unwrap_or_default(), None, Vec::new());
            let mut has_roots = has_element;
            for pair in query.trim_start_matches('?').split('&').filter(|pair| !pair.is_empty()) {
                let Some((name, value)) = url::form_urlencoded::parse(pair.as_bytes()).next() else { continue };
                let store = || Some(StoreSettings { path: value.as_ref().into(), password: Secret::new("") });
                match &*name {
                    "sslmode" => mode = Some(value.into_owned()),
                    "sslrootcert" if value == "system" => (has_roots, mode) = (true, mode.or_else(|| Some("verify-full".into()))),
                    "sslrootcert" => (has_roots, tls.truststore) = (true, store()),
                    "sslcert" => tls.keystore = store(),
                    "sslkey" => tls.private_key_path = Some(value.as_ref().into()),
                    name if PARAMETERS.split(", ").any(|known| known == name) => passed.push(pair),
                    _ => {
                        return Err(format!(
                            "has an unknown parameter; allowed: sslmode, sslrootcert, sslcert, sslkey, {PARAMETERS}"
                        ));
                    }
                }
            }
            let mut config: Config = format!("{address}?{}", passed.join("&"))
                .parse()
                .map_err(|_| format!("has an invalid port or parameter value; {FORM}"))?;
            if config.get_hosts().is_empty() && config.get_hostaddrs().is_empty() {
                return Err(format!("names no host; {FORM}"));
            }
            let (ssl_mode, is_verified, checks_name) = match mode.as_deref() {
                Some("disable" | "allow" | "prefer") if has_element => {
                    return Err("has an sslmode that allows plain text, but there is a <tls> element; remove one of them".into());
                }
                None if has_element => (SslMode::Require, true, true),
                Some("disable") => (SslMode::Disable, false, false),
                None | Some("allow" | "prefer") => (SslMode::Prefer, has_roots, false),
                Some("require") => (SslMode::Require, has_roots, has_element),
                Some("verify-ca") => (SslMode::Require, true, false),
                Some("verify-full") => (SslMode::Require, true, true),
                Some(_) => return Err("has an unknown sslmode; allowed: disable, prefer, require, verify-ca, verify-full".into()),
            };
            config.ssl_mode(ssl_mode);
            // Without a trust store, any public certificate would pass.
            tls.hostname_verification &= checks_name || tls.truststore.is_none();
            tls.load().map_err(|error| format!("names a certificate or key that cannot be used: {error}"))?;
            if config.get_application_name().is_none() {
                config.application_name("troupemq");
            }
            Ok(Self { config, tls, trust: if is_verified { Trust::Roots } else { Trust::Any } })
        }

        pub(super) fn is_local(&self) -> bool {
            let is_local = |host: &Host| match host {
                Host::Tcp(name) => name == "localhost" || name.parse().is_ok_and(|address: IpAddr| address.is_loopback()),
                Host::Unix(_) => true,
            };
            self.config.get_ssl_mode() == SslMode::Disable || self.config.get_hosts().iter().all(is_local)
        }
    }

    #[cfg(test)]
    mod tests {
        use super::*;

        #[test]
        fn the_ssl_modes_are_those_of_libpq() {
            for (query, has_element, expected) in [
                ("", false, (SslMode::Prefer, Trust::Any)),
                ("?sslmode=disable", false, (SslMode::Disable, Trust::Any)),
                ("?sslmode=require&channel_binding=require", false, (SslMode::Require, Trust::Any)),
                ("?sslmode=verify-full", false, (SslMode::Require, Trust::Roots)),
                ("?sslrootcert=system", false, (SslMode::Require, Trust::Roots)),
                ("", true, (SslMode::Require, Trust::Roots)),
                ("?sslmode=require", true, (SslMode::Require, Trust::Roots)),
            ] {
                let server = Server::parse(&format!("postgres://u:a?b@db/iot{query}"), has_element.then(ClientTls::default));
                let server = server.unwrap_or_else(|problem| panic!("{query}: {problem}"));
                assert_eq!((server.config.get_ssl_mode(), server.trust), expected, "{query}");
                assert_eq!((server.config.get_password(), server.config.get_dbname()), (Some(&b"a?b"[..]), Some("iot")));
            }
        }

        #[test]
        fn a_mistake_is_named_without_the_password() {
            for (url, expected) in [
                ("host=db password=hunter2", "is not a PostgreSQL URL"),
                ("postgresql://u:x@hunter2@db/iot", "more than one @"),
                ("postgresql://u:hunter2/iot", "invalid port"),
                ("postgresql://u:hunter2@/iot", "names no host"),
                ("postgresql://u@db/iot?hunter2", "unknown parameter"),
                ("postgresql://u@db/iot?sslmode=hunter2", "unknown sslmode"),
                ("postgresql://u:hunter2@db/iot?sslrootcert=/missing.pem", "cannot be used"),
            ] {
                let problem = Server::parse(url, None).err().unwrap();
                assert!(problem.contains(expected) && !problem.contains("hunter2"), "{url}: {problem}");
            }
        }
    }
}
