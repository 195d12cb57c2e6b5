//! The elements that name a server: `<url>`, `<password>` and `<tls>`. No message repeats a part of
//! the URL.

use troupemq_config::tls::ClientTls;
use troupemq_config::{Rule, View};

#[cfg(feature = "postgresql")]
pub(super) use built::{Endpoint, Server, ServerRole, Trust};

/// Nothing is kept in a build without the feature.
#[cfg(not(feature = "postgresql"))]
#[derive(Clone)]
pub(super) struct Server;

pub(super) fn rules() -> impl Iterator<Item = Rule> {
    let url = "The server, as `postgresql://user:password@host:5432/database?sslmode=verify-full`. Only a server on loopback, or one \
               with `<tls>`, needs no `sslmode`.";
    let own = [
        Rule::secret("url", url).if_absent("required"),
        Rule::secret(
            "password",
            "The password, as it is. It replaces the one in the URL.",
        )
        .if_absent("that of the URL"),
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
        section.error(
            "the element <url> is missing or empty; add <url>postgresql://user@host:5432/database</url>",
        );
        return None;
    };
    let element = ClientTls::read(&section.at("tls"));
    let server = Server::parse(url.expose(), element.clone());
    let mut server = server
        .inspect_err(|problem| section.at("url").error(problem.as_str()))
        .ok()?;
    if element.is_none_or(|tls| {
        (&tls.keystore, &tls.truststore) != (&server.tls.keystore, &server.tls.truststore)
    }) {
        server.tls.announce_expiry(&section.at("url"));
    }
    if let Some(password) = section.secret("password") {
        server.config.password(password.expose());
    }
    if !server.has_ssl_mode && !server.is_local() {
        section.at("url").error(
            "names a server on another machine, but no sslmode; add ?sslmode=verify-full to the URL, or ?sslmode=prefer to \
             accept plain text and any certificate",
        );
    }
    Some(server)
}

#[cfg(feature = "postgresql")]
mod built {
    use std::net::IpAddr;

    use tokio_postgres::Config;
    use tokio_postgres::config::{Host, SslMode};
    use troupemq_config::settings::StoreSettings;
    use troupemq_config::tls::ClientTls;

    const PORT: u16 = 5432;
    const FORM: &str = "write it as postgresql://user:password@host:5432/database";
    /// The parameters that the client library reads.
    const PARAMETERS: &str = "host, hostaddr, port, user, password, dbname, options, application_name, connect_timeout, \
        keepalives, keepalives_idle, keepalives_interval, tcp_user_timeout, target_session_attrs, load_balance_hosts, \
        channel_binding, sslnegotiation";

    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub(in crate::postgresql) enum Trust {
        /// As in libpq, `prefer` and `require` accept any certificate, unless root certificates are
        /// given.
        Any,
        Roots,
    }

    /// The values of `target_session_attrs` that the client library lacks.
    #[derive(Clone, Copy, PartialEq, Eq)]
    pub(in crate::postgresql) enum ServerRole {
        Any,
        Primary,
        Standby,
    }

    /// One host of the URL.
    #[derive(Clone)]
    pub(in crate::postgresql) struct Endpoint {
        pub host: Host,
        pub address: Option<IpAddr>,
        pub port: u16,
    }

    /// It has no `Debug`, so that no part of the URL is printed.
    #[derive(Clone)]
    pub(in crate::postgresql) struct Server {
        pub config: Config,
        pub tls: ClientTls,
        pub trust: Trust,
        /// Whether the URL or a `<tls>` element chooses the mode.
        pub has_ssl_mode: bool,
        /// In the order of preference.
        pub roles: &'static [ServerRole],
    }

    impl Server {
        pub(super) fn parse(url: &str, element: Option<ClientTls>) -> Result<Self, String> {
            if !url.starts_with("postgresql://") && !url.starts_with("postgres://") {
                return Err(format!("is not a PostgreSQL URL; {FORM}"));
            }
            if url.matches('@').count() > 1 {
                return Err("has more than one @; write it as %40 in a name or password, or put the password in <password>".into());
            }
            let after_credentials = url.find('@').unwrap_or(0);
            let query_at = url
                .match_indices('?')
                .map(|(at, _)| at)
                .find(|at| *at > after_credentials)
                .unwrap_or(url.len());
            let (address, query) = url.split_at(query_at);
            let has_element = element.is_some();
            let mut tls = element.unwrap_or_default();
            let mut mode = None;
            let mut passed = Vec::new();
            let mut has_roots = has_element;
            let mut roles: &[ServerRole] = &[ServerRole::Any];
            for pair in query
                .trim_start_matches('?')
                .split('&')
                .filter(|pair| !pair.is_empty())
            {
                let Some((name, value)) = url::form_urlencoded::parse(pair.as_bytes()).next()
                else {
                    continue;
                };
                let store = || Some(StoreSettings::at(value.as_ref().into()));
                match &*name {
                    "sslmode" => mode = Some(value.into_owned()),
                    "sslrootcert" if value == "system" => {
                        has_roots = true;
                        mode = mode.or_else(|| Some("verify-full".into()));
                    }
                    "sslrootcert" => {
                        has_roots = true;
                        tls.truststore = store();
                    }
                    "sslcert" => tls.keystore = store(),
                    "sslkey" => tls.private_key_path = Some(value.as_ref().into()),
                    "target_session_attrs" if value == "primary" => roles = &[ServerRole::Primary],
                    "target_session_attrs" if value == "standby" => roles = &[ServerRole::Standby],
                    "target_session_attrs" if value == "prefer-standby" => {
                        roles = &[ServerRole::Standby, ServerRole::Any]
                    }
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
            let (ssl_mode, is_verified, checks_name) =
                Self::tls_mode(mode.as_deref(), has_element, has_roots)?;
            config.ssl_mode(ssl_mode);
            // Without a trust store, any public certificate would pass.
            tls.hostname_verification &= checks_name || tls.truststore.is_none();
            tls.load().map_err(|error| {
                format!("names a certificate or key that cannot be used: {error}")
            })?;
            if config.get_application_name().is_none() {
                config.application_name("troupemq");
            }
            Ok(Self {
                config,
                tls,
                roles,
                has_ssl_mode: mode.is_some() || has_element,
                trust: if is_verified {
                    Trust::Roots
                } else {
                    Trust::Any
                },
            })
        }

        /// Returns the driver's mode for an `sslmode`, whether the certificate is verified, and
        /// whether its name is checked.
        fn tls_mode(
            sslmode: Option<&str>,
            has_element: bool,
            has_roots: bool,
        ) -> Result<(SslMode, bool, bool), String> {
            Ok(match sslmode {
                Some("disable" | "allow" | "prefer") if has_element => {
                    return Err(
                        "has an sslmode that allows plain text, but there is a <tls> element; remove one of them".into(),
                    );
                }
                None if has_element => (SslMode::Require, true, true),
                Some("disable") => (SslMode::Disable, false, false),
                None | Some("allow" | "prefer") => (SslMode::Prefer, has_roots, false),
                Some("require") => (SslMode::Require, has_roots, has_element),
                Some("verify-ca") => (SslMode::Require, true, false),
                Some("verify-full") => (SslMode::Require, true, true),
                Some(_) => {
                    return Err(
                        "has an unknown sslmode; allowed: disable, prefer, require, verify-ca, verify-full".into(),
                    );
                }
            })
        }

        /// `None` if the numbers of hosts, addresses and ports do not fit.
        pub(in crate::postgresql) fn endpoints(&self) -> Option<Vec<Endpoint>> {
            let hosts = self.config.get_hosts();
            let addresses = self.config.get_hostaddrs();
            let ports = self.config.get_ports();
            let count = hosts.len().max(addresses.len());
            if ![0, count].contains(&hosts.len().min(addresses.len()))
                || ![0, 1, count].contains(&ports.len())
            {
                return None;
            }
            let endpoint = |index: usize| {
                let address = addresses.get(index).copied();
                // The TLS handshake needs a name.
                let host = match hosts.get(index) {
                    Some(host) if address.is_none() || *host != Host::Tcp(String::new()) => {
                        host.clone()
                    }
                    _ => Host::Tcp(address?.to_string()),
                };
                Some(Endpoint {
                    host,
                    address,
                    port: ports.get(index).or(ports.first()).copied().unwrap_or(PORT),
                })
            };
            (0..count).map(endpoint).collect()
        }

        /// The client library cannot remove a host from a configuration, so this copies the other
        /// parameters.
        pub(in crate::postgresql) fn config_for(&self, endpoint: &Endpoint) -> Config {
            let all = &self.config;
            let mut one = Config::new();
            match &endpoint.host {
                Host::Tcp(name) => one.host(name),
                Host::Unix(path) => one.host_path(path),
            };
            one.port(endpoint.port)
                .ssl_mode(all.get_ssl_mode())
                .ssl_negotiation(all.get_ssl_negotiation())
                .channel_binding(all.get_channel_binding())
                .target_session_attrs(all.get_target_session_attrs())
                .load_balance_hosts(all.get_load_balance_hosts())
                .keepalives(all.get_keepalives())
                .keepalives_idle(all.get_keepalives_idle());
            set(&mut one, Config::hostaddr, endpoint.address);
            set(&mut one, Config::user, all.get_user());
            set(&mut one, Config::password, all.get_password());
            set(&mut one, Config::dbname, all.get_dbname());
            set(&mut one, Config::options, all.get_options());
            set(
                &mut one,
                Config::application_name,
                all.get_application_name(),
            );
            set(
                &mut one,
                Config::connect_timeout,
                all.get_connect_timeout().copied(),
            );
            set(
                &mut one,
                Config::tcp_user_timeout,
                all.get_tcp_user_timeout().copied(),
            );
            set(
                &mut one,
                Config::keepalives_interval,
                all.get_keepalives_interval(),
            );
            one
        }

        /// The URL without the user, the password and the parameters.
        pub(in crate::postgresql) fn destination(&self) -> String {
            let text = |Endpoint { host, port, .. }| match host {
                Host::Tcp(name) if name.contains(':') => format!("[{name}]:{port}"),
                Host::Tcp(name) => format!("{name}:{port}"),
                Host::Unix(path) => format!("{}:{port}", path.display()),
            };
            let hosts: Vec<String> = self.endpoints().into_iter().flatten().map(text).collect();
            format!(
                "postgresql://{}/{}",
                hosts.join(","),
                self.config.get_dbname().unwrap_or_default()
            )
        }

        pub(super) fn is_local(&self) -> bool {
            let is_local = |endpoint: &Endpoint| match (endpoint.address, &endpoint.host) {
                (Some(address), _) => address.is_loopback(),
                (None, Host::Tcp(name)) => {
                    name == "localhost"
                        || name
                            .parse()
                            .is_ok_and(|address: IpAddr| address.is_loopback())
                }
                (None, Host::Unix(_)) => true,
            };
            self.endpoints().iter().flatten().all(is_local)
        }
    }

    fn set<T>(config: &mut Config, setter: fn(&mut Config, T) -> &mut Config, value: Option<T>) {
        if let Some(value) = value {
            setter(config, value);
        }
    }

    #[cfg(test)]
    mod tests {
        use super::*;

        #[test]
        fn the_configuration_of_one_host_keeps_every_parameter() {
            let query = "host=db&hostaddr=127.0.0.1&port=1&user=u&password=p&dbname=d&options=o&application_name=a&\
                connect_timeout=2&keepalives=0&keepalives_idle=3&keepalives_interval=4&tcp_user_timeout=5&\
                target_session_attrs=read-write&load_balance_hosts=random&channel_binding=require&sslnegotiation=direct";
            assert!(
                query
                    .split('&')
                    .map(|pair| pair.split_once('=').unwrap().0)
                    .eq(PARAMETERS.split(", "))
            );
            let server =
                Server::parse(&format!("postgresql://?{query}&sslmode=require"), None).unwrap();
            assert_eq!(
                server.config_for(&server.endpoints().unwrap()[0]),
                server.config
            );
        }

        #[test]
        fn the_destination_has_only_the_hosts_and_the_database() {
            for (url, expected) in [
                (
                    "postgres://u:hunter2@db1,[::1]:6432/iot?password=hunter2",
                    "postgresql://db1:5432,[::1]:6432/iot",
                ),
                (
                    "postgres://u@:1/iot?hostaddr=127.0.0.1",
                    "postgresql://127.0.0.1:1/iot",
                ),
            ] {
                assert_eq!(Server::parse(url, None).unwrap().destination(), expected);
            }
        }

        #[test]
        fn the_ssl_modes_are_those_of_libpq() {
            for (query, has_element, expected) in [
                ("", false, (SslMode::Prefer, Trust::Any)),
                ("?sslmode=disable", false, (SslMode::Disable, Trust::Any)),
                (
                    "?sslmode=require&channel_binding=require",
                    false,
                    (SslMode::Require, Trust::Any),
                ),
                (
                    "?sslmode=verify-full",
                    false,
                    (SslMode::Require, Trust::Roots),
                ),
                (
                    "?sslrootcert=system",
                    false,
                    (SslMode::Require, Trust::Roots),
                ),
                ("", true, (SslMode::Require, Trust::Roots)),
                ("?sslmode=require", true, (SslMode::Require, Trust::Roots)),
            ] {
                let server = Server::parse(
                    &format!("postgres://u:a?b@db/iot{query}"),
                    has_element.then(ClientTls::default),
                );
                let server = server.unwrap_or_else(|problem| panic!("{query}: {problem}"));
                assert_eq!(
                    (server.config.get_ssl_mode(), server.trust),
                    expected,
                    "{query}"
                );
                assert_eq!(
                    (server.config.get_password(), server.config.get_dbname()),
                    (Some(&b"a?b"[..]), Some("iot"))
                );
            }
        }

        #[test]
        fn only_a_server_on_loopback_needs_no_ssl_mode() {
            let schema =
                troupemq_config::Schema::new().with::<crate::postgresql::PostgresSettings>();
            for (server, more, is_accepted) in [
                ("127.0.0.1/iot", "", true),
                ("localhost,[::1]/iot", "", true),
                ("%2Frun%2Fpostgresql/iot", "", true),
                ("db/iot?hostaddr=127.0.0.1", "", true),
                ("db/iot?sslmode=prefer", "", true),
                ("db/iot?sslrootcert=system", "", true),
                ("db/iot", "<tls/>", true),
                ("db/iot", "", false),
                ("db/iot", "<tls><enabled>false</enabled></tls>", false),
                ("localhost,db/iot", "", false),
                ("localhost/iot?hostaddr=192.0.2.1", "", false),
            ] {
                let text = format!(
                    "<hivemq><security><allow-anonymous><enabled>true</enabled></allow-anonymous></security>\
                     <postgresql><url>postgresql://u@{server}</url>{more}</postgresql></hivemq>"
                );
                let errors = schema.parse(text.as_bytes(), "c.xml", &|_| None).err();
                let errors = errors.map(|errors| errors.to_string()).unwrap_or_default();
                assert_eq!(
                    !errors.contains("but no sslmode"),
                    is_accepted,
                    "{server}: {errors}"
                );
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
                (
                    "postgresql://u:hunter2@db/iot?sslrootcert=/missing.pem",
                    "cannot be used",
                ),
            ] {
                let problem = Server::parse(url, None).err().unwrap();
                assert!(
                    problem.contains(expected) && !problem.contains("hunter2"),
                    "{url}: {problem}"
                );
            }
        }
    }
}
