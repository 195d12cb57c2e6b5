//! A blocking client of the REST API, and the options that configure it.

use std::fmt::Write as _;
use std::io::{self, IsTerminal, Write as _};
use std::net::{IpAddr, Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use reqwest::blocking::{Client, ClientBuilder, RequestBuilder, Response};
use reqwest::{Certificate, Method, Url};
use rustix::termios;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use troupemq_admin::rest::LocalNode;

use super::{Error, socket_error};
use crate::cli::{hide_typing, write_line};
use crate::socket;

const DEFAULT_URL: &str = "http://127.0.0.1:8888";
const DEFAULT_ADDRESS: (Ipv4Addr, u16) = (Ipv4Addr::LOCALHOST, 8888);
const DEFAULT_DATA: &str = "./data";
const SOCKET_BASE: &str = "http://localhost";
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// The limit for a response's headers, and for each read of its body.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// For requests that last as long as their work, such as a drain or an upload.
pub(super) const LONG: Duration = Duration::from_secs(24 * 3600);

// No doc comment: clap would use it as the description of the command.
#[derive(Debug, Clone, Default, Args)]
#[group(skip)]
pub(in crate::cli) struct ApiArgs {
    /// REST API of any node; defaults to TROUPEMQ_URL, or http://127.0.0.1:8888
    #[arg(long, global = true, value_name = "URL", help_heading = "REST API")]
    pub(super) url: Option<String>,

    /// API token; defaults to TROUPEMQ_TOKEN, which other users of this machine cannot read
    #[arg(long, global = true, value_name = "TOKEN", help_heading = "REST API")]
    token: Option<String>,

    /// User to log in as; defaults to TROUPEMQ_USER
    #[arg(long, global = true, value_name = "NAME", help_heading = "REST API")]
    user: Option<String>,

    /// The user's password; defaults to TROUPEMQ_PASSWORD, or is read from the terminal
    #[arg(
        long,
        global = true,
        value_name = "PASSWORD",
        help_heading = "REST API"
    )]
    password: Option<String>,

    /// PEM certificates to trust for HTTPS instead of the system's; defaults to TROUPEMQ_CA_FILE
    #[arg(long, global = true, value_name = "FILE", help_heading = "REST API")]
    ca_file: Option<PathBuf>,
}

impl ApiArgs {
    /// Whether an option or a variable refers to an API, or something listens at the default URL.
    fn finds_api(&self) -> bool {
        [
            (&self.url, "TROUPEMQ_URL"),
            (&self.token, "TROUPEMQ_TOKEN"),
            (&self.user, "TROUPEMQ_USER"),
        ]
        .iter()
        .any(|(option, name)| option.is_some() || variable(name).is_some())
            || TcpStream::connect_timeout(&DEFAULT_ADDRESS.into(), CONNECT_TIMEOUT).is_ok()
    }

    /// Whether a command that prefers the API uses the node in `./data`.
    fn falls_back_to_socket(&self) -> bool {
        socket::connect(Path::new(DEFAULT_DATA)).is_ok() && !self.finds_api()
    }

    /// Whether a command that prefers the node in `./data` uses the API. If that node has stopped,
    /// the command fails, because the API may belong to another cluster.
    pub(super) fn replaces_socket(&self) -> bool {
        !is_data_directory(Path::new(DEFAULT_DATA)) && self.finds_api()
    }
}

/// Whether a node has run in a directory. One that cannot be read counts too. A node with
/// in-memory persistence leaves at most its event log there.
fn is_data_directory(path: &Path) -> bool {
    ["identity", "lock", "log/event.log", socket::FILE_NAME]
        .iter()
        .any(|name| {
            let found = path.join(name).symlink_metadata();
            found.map_or_else(
                |error| error.kind() == io::ErrorKind::PermissionDenied,
                |_| true,
            )
        })
}

// The options of a command that prints text or JSON. No doc comment, as above.
#[derive(Debug, Clone, Args)]
#[group(skip)]
pub(super) struct CommonArgs {
    /// Print JSON instead of text
    #[arg(long, global = true)]
    json: bool,

    /// Use the socket of the node with this data directory, which needs no login
    #[arg(long, global = true, value_name = "DIR")]
    data: Option<PathBuf>,

    #[command(flatten)]
    api: ApiArgs,
}

impl CommonArgs {
    /// Returns the client, and whether to print JSON.
    pub(super) fn connect(&self) -> Result<(Api, bool), Error> {
        let api = match &self.data {
            Some(_) if self.api.url.is_some() => Err(Error::Usage(
                "--data and --url both select a node; give one of them".to_owned(),
            )),
            Some(data) => Api::through_socket(data),
            None if self.api.falls_back_to_socket() => Api::through_socket(Path::new(DEFAULT_DATA)),
            None => Api::connect(&self.api),
        };
        Ok((api?, self.json))
    }
}

pub(super) struct Api {
    client: Client,
    /// Without credentials, `/api/v1` and a trailing slash.
    base: String,
    token: Option<String>,
    /// The admin socket that takes the requests instead of `base`.
    socket: Option<socket::Address>,
}

impl Api {
    /// Logs in if a user is given. An option takes precedence over all variables.
    pub(super) fn connect(arguments: &ApiArgs) -> Result<Self, Error> {
        let url = parse_url(
            &arguments
                .url
                .clone()
                .or_else(|| variable("TROUPEMQ_URL"))
                .unwrap_or_else(|| DEFAULT_URL.to_owned()),
        )?;
        let ca_file = arguments
            .ca_file
            .clone()
            .or_else(|| variable("TROUPEMQ_CA_FILE").map(PathBuf::from));
        let base = url.as_str().trim_end_matches('/');
        let base = base
            .strip_suffix("/api/v1")
            .or_else(|| base.strip_suffix("/console"))
            .unwrap_or(base)
            .to_owned();
        let mut api = Self {
            client: client(&url, ca_file.as_deref())?,
            base,
            token: None,
            socket: None,
        };
        let token = arguments
            .token
            .clone()
            .or_else(|| variable("TROUPEMQ_TOKEN").filter(|_| arguments.user.is_none()));
        if let Some(token) = token.as_deref().map(str::trim) {
            if !token.bytes().all(|byte| (b' '..=b'~').contains(&byte)) {
                return Err(Error::Usage(
                    "the token contains characters that cannot be sent; check how it was copied"
                        .to_owned(),
                ));
            }
            api.token = Some(token.to_owned());
        } else if let Some(user) = arguments.user.clone().or_else(|| variable("TROUPEMQ_USER")) {
            let password = arguments
                .password
                .clone()
                .or_else(|| variable("TROUPEMQ_PASSWORD"))
                .map_or_else(|| ask_password(&user), Ok)?;
            let login = api.json(
                api.request(Method::POST, "auth/login")
                    .json(&json!({ "username": user, "password": password })),
            )?;
            api.token = login["token"].as_str().map(str::to_owned);
        } else if is_loopback(&url) {
            return Ok(api.or_its_socket());
        }
        Ok(api)
    }

    /// Ignores the environment, whose login is meant for another broker.
    pub(super) fn anonymous(base: String) -> Result<Self, Error> {
        let api = Self {
            client: client(&parse_url(&base)?, None)?,
            base,
            token: None,
            socket: None,
        };
        Ok(api.or_its_socket())
    }

    /// Changes to the node's admin socket, if the node needs its token and this user can open the
    /// socket. After any failure, the command's own request reports the cause.
    fn or_its_socket(self) -> Self {
        let find = || {
            let request = self.request(Method::GET, "auth/session");
            let response = request.timeout(PROBE_TIMEOUT).send().ok()?;
            let id = response.headers().get(LocalNode::HEADER)?.to_str().ok()?;
            let local = Self::through_socket(&LocalNode::data_directory(id)?).ok()?;
            (local.local_node().ok()?.id == id).then_some(local)
        };
        match find() {
            Some(local) => Self {
                base: self.base,
                ..local
            },
            None => self,
        }
    }

    pub(super) fn uses_socket(&self) -> bool {
        self.socket.is_some()
    }

    /// Only the admin socket answers this.
    pub(super) fn local_node(&self) -> Result<LocalNode, Error> {
        parse(&self.get(LocalNode::ROUTE)?)
    }

    pub(super) fn through_socket(data: &Path) -> Result<Self, Error> {
        let address = socket::connect(data)
            .and_then(|_| socket::Address::within(data))
            .map_err(|error| Error::Unreachable(socket_error::describe(data, &error)))?;
        let client = builder()
            .no_proxy()
            .tls_certs_only([])
            .unix_socket(address.path.clone())
            .build()
            .map_err(|error| Error::Failed(format!("cannot set up HTTP: {error}")))?;
        Ok(Self {
            client,
            base: SOCKET_BASE.to_owned(),
            token: None,
            socket: Some(address),
        })
    }

    pub(super) fn base(&self) -> &str {
        &self.base
    }

    /// `path` is relative to `/api/v1/`. Names in it must be encoded with [`segment`].
    pub(super) fn request(&self, method: Method, path: &str) -> RequestBuilder {
        let base = self.socket.as_ref().map_or(self.base(), |_| SOCKET_BASE);
        let request = self.client.request(method, format!("{base}/api/v1/{path}"));
        match &self.token {
            Some(token) => request.bearer_auth(token),
            None => request,
        }
    }

    pub(super) fn get(&self, path: &str) -> Result<Value, Error> {
        self.json(self.request(Method::GET, path))
    }

    pub(super) fn json(&self, request: RequestBuilder) -> Result<Value, Error> {
        let body = self
            .send(request)?
            .bytes()
            .map_err(|error| self.unreachable(&error))?;
        serde_json::from_slice(&body).map_err(|_| self.not_the_api())
    }

    /// Fails unless the status is a success.
    pub(super) fn send(&self, request: RequestBuilder) -> Result<Response, Error> {
        let response = request.send().map_err(|error| self.unreachable(&error))?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let body: Value = response.json().unwrap_or_default();
        let Some(detail) = body["errors"][0]["detail"].as_str() else {
            let is_gateway = status.is_server_error();
            return Err(if is_gateway {
                Error::Unreachable(format!("{} answered {status}", self.base))
            } else {
                self.not_the_api()
            });
        };
        let advice = if status.as_u16() == 401 && self.token.is_none() {
            " (see --token and --user)"
        } else {
            ""
        };
        Err(Error::Refused {
            status: status.as_u16(),
            message: format!("{detail}{advice}"),
        })
    }

    /// Follows a list's pages until it has `limit` items. Returns them in `items`, and in
    /// `missingNodes` the nodes that did not answer, if there are any. It also warns of those.
    pub(super) fn list(
        &self,
        path: &str,
        query: &[(&str, String)],
        limit: Option<usize>,
    ) -> Result<Value, Error> {
        let mut missing: Vec<Value> = Vec::new();
        let mut items = Vec::new();
        let mut cursor = None::<String>;
        let limit = limit.unwrap_or(usize::MAX);
        loop {
            let mut page = self.json(
                self.request(Method::GET, path)
                    .query(query)
                    .query(&[("cursor", &cursor)]),
            )?;
            items.append(
                page.get_mut("items")
                    .and_then(Value::as_array_mut)
                    .ok_or_else(|| self.not_the_api())?,
            );
            for node in page["missingNodes"].as_array().into_iter().flatten() {
                if !missing.contains(node) {
                    write_line(
                        &mut io::stderr(),
                        format_args!(
                            "troupemq: node {node} did not answer, so its items are missing"
                        ),
                    );
                    missing.push(node.clone());
                }
            }
            // Only the cursor is taken from the link, so that a proxy's path prefix stays.
            let next = page["_links"]["next"]
                .as_str()
                .and_then(|next| Url::parse(DEFAULT_URL).ok()?.join(next).ok());
            cursor = next.and_then(|next| {
                Some(
                    next.query_pairs()
                        .find(|(name, _)| name == "cursor")?
                        .1
                        .into_owned(),
                )
            });
            if cursor.is_none() || items.len() >= limit {
                items.truncate(limit);
                let mut list = Value::from_iter([("items", items)]);
                if !missing.is_empty() {
                    list["missingNodes"] = missing.into();
                }
                return Ok(list);
            }
        }
    }

    /// Call it before an upload. A node that refuses the caller closes the connection, which would
    /// look like a network fault.
    pub(super) fn check_operator(&self, task: &str) -> Result<(), Error> {
        let is_operator = self.get("auth/session")?["role"] == "operator";
        if is_operator {
            Ok(())
        } else {
            Err(Error::Failed(format!(
                "{task} needs the role operator; see --token and --user"
            )))
        }
    }

    pub(super) fn unreachable(&self, error: &(dyn std::error::Error + 'static)) -> Error {
        let cause = std::iter::successors(Some(error), |error| error.source())
            .last()
            .unwrap_or(error)
            .to_string();
        if self.socket.is_some() {
            return Error::Unreachable(format!(
                "no answer on the node's socket: {cause}; check that the node has started, and is as new as this program"
            ));
        }
        let advice = if cause.contains("certificate") {
            "set --ca-file to the certificate of its issuer, and use a host name that the certificate has"
        } else {
            "check --url (host, port, http or https), that the node runs, and that <rest-api> is enabled in its config.xml"
        };
        Error::Unreachable(format!("no answer from {}: {cause}; {advice}", self.base))
    }

    fn not_the_api(&self) -> Error {
        let advice =
            "set --url to a listener of <rest-api>, on a node that is as new as this program";
        Error::Failed(format!(
            "{} does not serve this part of the REST API; {advice}",
            self.base
        ))
    }
}

/// The parameter `limit` for a list of which `wanted` items are read, or all.
pub(super) fn page_size(wanted: Option<usize>) -> (&'static str, String) {
    (
        "limit",
        wanted.unwrap_or(usize::MAX).clamp(1, 2500).to_string(),
    )
}

/// Reads a response, or a part of one.
pub(super) fn parse<T: DeserializeOwned>(value: &Value) -> Result<T, Error> {
    T::deserialize(value).map_err(|error| {
        Error::Failed(format!(
            "unexpected response ({error}); use the same release as the cluster, or --json"
        ))
    })
}

/// Encodes a name as one path segment. URL parsers drop line breaks and resolve `.` and `..`, which
/// would address another resource.
pub(super) fn segment(name: &str) -> Result<String, Error> {
    if matches!(name, "" | "." | "..") {
        return Err(Error::Usage(format!(
            "{name:?} cannot be used in a URL; for `.` and `..`, use curl --path-as-is"
        )));
    }
    Ok(name.bytes().fold(String::new(), |mut encoded, byte| {
        if byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte) {
            encoded.push(char::from(byte));
        } else {
            _ = write!(encoded, "%{byte:02X}");
        }
        encoded
    }))
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// The errors do not repeat the text, which may contain a password.
fn parse_url(text: &str) -> Result<Url, Error> {
    let invalid = |why: &str| {
        Error::Usage(format!(
            "the URL is invalid: {why}; use a URL such as {DEFAULT_URL}"
        ))
    };
    let text = text.trim();
    let mut url = Url::parse(&if text.contains("://") {
        text.to_owned()
    } else {
        format!("http://{text}")
    })
    .map_err(|error| invalid(&error.to_string()))?;
    if !matches!(url.scheme(), "http" | "https") {
        return Err(invalid("the REST API uses http or https"));
    }
    if !url.username().is_empty() || url.password().is_some() {
        return Err(Error::Usage(
            "the URL contains credentials; pass them with --user and TROUPEMQ_PASSWORD".to_owned(),
        ));
    }
    url.set_query(None);
    url.set_fragment(None);
    Ok(url)
}

fn builder() -> ClientBuilder {
    let _already_installed =
        tokio_rustls::rustls::crypto::aws_lc_rs::default_provider().install_default();
    Client::builder()
        .user_agent(concat!("troupemq/", env!("CARGO_PKG_VERSION")))
        .redirect(reqwest::redirect::Policy::none())
        .connect_timeout(CONNECT_TIMEOUT)
        .timeout(SILENCE_MAX)
}

fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost"
        || host
            .parse::<IpAddr>()
            .is_ok_and(|address| address.is_loopback())
}

fn client(url: &Url, ca_file: Option<&Path>) -> Result<Client, Error> {
    let mut builder = builder();
    if is_loopback(url) {
        builder = builder.no_proxy();
    }
    builder = match ca_file {
        // Plain HTTP must work on a system without root certificates.
        _ if url.scheme() == "http" => builder.tls_certs_only([]),
        Some(file) => builder.tls_certs_only(certificates(file)?),
        None => builder,
    };
    builder.build().map_err(|error| {
        let cause = std::error::Error::source(&error)
            .map_or_else(|| error.to_string(), ToString::to_string);
        Error::Failed(format!(
            "cannot set up HTTPS: {cause}; set --ca-file to the certificate of the node's issuer"
        ))
    })
}

fn certificates(file: &Path) -> Result<Vec<Certificate>, Error> {
    let bytes = crate::config::stdio::read(file, crate::config::tls::pem::FILE_BYTES_MAX)
        .map_err(|error| Error::Usage(format!("cannot read {}: {error}", file.display())))?;
    let pem = crate::config::tls::pem_text(&bytes).unwrap_or_default();
    let found = Certificate::from_pem_bundle(&pem).unwrap_or_default();
    if found.is_empty() {
        let expected = "it must be a PEM file with a -----BEGIN CERTIFICATE----- line";
        return Err(Error::Usage(format!(
            "{} has no readable certificate; {expected}",
            file.display()
        )));
    }
    Ok(found)
}

fn ask_password(user: &str) -> Result<String, Error> {
    if !io::stdin().is_terminal() {
        return Err(Error::Usage(format!(
            "{user} needs a password; set TROUPEMQ_PASSWORD, or use a token"
        )));
    }
    read_secret(&format!("Password for {user}: "))
}

/// Reads a line from standard input. A terminal shows the prompt, and not what is typed.
pub(super) fn read_secret(prompt: &str) -> Result<String, Error> {
    if io::stdin().is_terminal() {
        _ = write!(io::stderr(), "{prompt}");
    }
    let hidden = hide_typing();
    let mut line = String::new();
    let read = io::stdin().read_line(&mut line);
    if let Some(before) = hidden {
        _ = termios::tcsetattr(io::stdin(), termios::OptionalActions::Now, &before);
        write_line(&mut io::stderr(), "");
    }
    read.map_err(|error| Error::Failed(format!("cannot read the password: {error}")))?;
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stays_one_segment() {
        assert_eq!(
            segment("a/b c\n%é?#..").unwrap(),
            "a%2Fb%20c%0A%25%C3%A9%3F%23.."
        );
        assert!(["", ".", ".."].iter().all(|name| segment(name).is_err()));
    }

    #[test]
    fn urls_are_accepted_as_people_copy_them() {
        let base = |url: &str| {
            Api::connect(&ApiArgs {
                url: Some(url.to_owned()),
                token: Some("t".to_owned()),
                ..ApiArgs::default()
            })
        };
        for (url, expected) in [
            ("localhost:8888", "http://localhost:8888"),
            ("http://[::1]:8888/api/v1/", "http://[::1]:8888"),
            (
                "http://localhost/broker/console/#/clients",
                "http://localhost/broker",
            ),
        ] {
            assert_eq!(base(url).unwrap().base, expected);
        }
        for url in ["mqtt://localhost", "http://", "http://ann:secret@localhost"] {
            assert!(
                matches!(base(url), Err(Error::Usage(message)) if !message.contains("secret")),
                "{url}"
            );
        }
    }
}
