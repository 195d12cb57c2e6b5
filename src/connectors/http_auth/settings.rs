//! `<security><authentication><http>`, and the elements of `<jwt>` for a key set at a URL.

use std::time::Duration;

use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use troupemq_config::client_template::ATTRIBUTE;
use troupemq_config::tls::ClientTls;
use troupemq_config::{CustomSection, Rule, Section, View};
use url::{Host, Url};

use super::request::RequestFormat;
use crate::http_headers;
use crate::remote_login::LoginLimits;

const LOGIN_PLACEHOLDERS: &[&str] = &[
    "clientid",
    "username",
    "password",
    "peerhost",
    "listener",
    "cert_common_name",
];
const TOPIC_PLACEHOLDERS: &[&str] = &[
    "clientid",
    "username",
    "peerhost",
    "listener",
    "cert_common_name",
    "mountpoint",
    ATTRIBUTE,
    "topic",
    "action",
    "qos",
    "retain",
];

/// The server that a section names.
#[derive(Clone)]
pub(super) struct Target {
    pub(super) url: Url,
    pub(super) tls: ClientTls,
    pub(super) timeout: Duration,
}

/// `<security><authentication><http>`. It has no `Debug`, because a URL may contain a secret.
#[derive(Clone)]
pub struct HttpAuthSettings {
    /// `None` if the element is disabled, or only authorizes.
    pub(super) target: Option<Target>,
    pub(super) format: RequestFormat,
    pub(super) authorize: Option<AuthorizeSettings>,
    pub(super) limits: LoginLimits,
    pub(super) sends_client_id: bool,
    pub(super) sends_address: bool,
    /// A client whose answer has no permissions may do everything.
    pub(super) is_unrestricted_by_default: bool,
}

const WITHOUT_PERMISSIONS: &[(&str, bool); 2] = &[("NONE", false), ("ALL", true)];

impl HttpAuthSettings {
    /// Whether the service is asked about topics.
    pub(crate) fn authorizes(&self) -> bool {
        self.authorize.is_some()
    }

    /// Whether the service is asked about logins.
    pub fn is_enabled(&self) -> bool {
        self.target.is_some()
    }
}

impl CustomSection for HttpAuthSettings {
    fn section() -> Section {
        let rules = [
            Rule::flag("enabled", true, "Asks the service, if `<http>` is present."),
            Rule::text("url", "Receives a POST for each login.")
                .url()
                .format("an `http` or `https` URL")
                .if_absent("required, unless there is `authorize`"),
            Rule::secret(
                "authorization",
                "The `Authorization` header of all requests, such as `Bearer ${TOKEN}`.",
            )
            .if_absent("none"),
        ];
        let request = [
            Rule::flag(
                "send-client-id",
                true,
                "Sends the client ID. Without it, the clients of one user share a cache entry.",
            ),
            Rule::flag("send-address", true, "Sends the client's IP address."),
            Rule::choice(
                "without-permissions",
                WITHOUT_PERMISSIONS,
                "The permissions of a client whose answer names none.",
            ),
        ];
        let header = "A further header of all requests. With `Content-Type: application/x-www-form-urlencoded`, the body is a form.";
        let intro = "A web service decides on each login, and returns the client's permissions or decides on each topic. See \
                     [authentication.md](authentication.md#http-service) and [http-authorization.md](http-authorization.md).";
        Section::new(
            "security/authentication/http",
            "Authentication by HTTP",
            intro,
        )
        .rules(rules)
        .rules(http_headers::rules("header", header))
        .rules(RequestFormat::field_rules(
            "field",
            "A further member in the body for a login.",
            LOGIN_PLACEHOLDERS,
        ))
        .rules(LoginLimits::rules(32))
        .rules(request)
        .rules(AuthorizeSettings::rules())
        .rules(ClientTls::rules("tls"))
        .examples(EXAMPLE, MISTAKES)
    }

    fn read(http: &View<'_>) -> Self {
        let is_enabled = http.flag("enabled");
        if is_enabled && !http.at("url").exists() && !http.at("authorize").exists() {
            http.error(
                "the element <url> is missing; add <url>https://..</url> with the address of the service",
            );
        }
        let authorization = http.secret("authorization").and_then(|secret| {
            let mut value = HeaderValue::from_str(secret.expose()).ok();
            match &mut value {
                Some(value) => value.set_sensitive(true),
                None => http
                    .at("authorization")
                    .error("contains a line break or a control character; remove it"),
            }
            value
        });
        let risk = "passwords cross the network unencrypted";
        let login = is_enabled
            .then(|| {
                // Earlier releases accept this, so it must not stop a node.
                if has_placeholder(&http.at("url")) {
                    http.at("url").warning(PLACEHOLDER_IN_URL);
                }
                target(
                    &http.at("url"),
                    &http.at("tls"),
                    http.get("timeout-ms"),
                    risk,
                )
            })
            .flatten();
        let headers = authorization
            .map(|value| (AUTHORIZATION, value))
            .into_iter()
            .collect();
        let format = RequestFormat::read(http, headers, LOGIN_PLACEHOLDERS);
        if is_enabled && !http.at("url").exists() && http.at("field").exists() {
            http.at("field")
                .error(
                    "is for logins, but <http> has no <url>; add one, or move the field into <authorize>",
                );
        }
        Self {
            authorize: is_enabled
                .then(|| AuthorizeSettings::read(http, login.as_ref(), format.headers.clone()))
                .flatten(),
            target: login,
            format,
            limits: LoginLimits::read(http),
            sends_client_id: http.flag("send-client-id"),
            sends_address: http.flag("send-address"),
            is_unrestricted_by_default: http.choice("without-permissions", WITHOUT_PERMISSIONS),
        }
    }
}

const EXAMPLE: &str = "\
<security>
  <authentication>
    <http><url>https://auth.example.com/mqtt</url></http>
  </authentication>
</security>";

const MISTAKES: &[&str] = &[
    "<security><authentication><http/></authentication></security>",
    "<security><authentication><http><url>auth.example.com</url></http></authentication></security>",
];

/// `<http><authorize>`.
#[derive(Clone)]
pub(super) struct AuthorizeSettings {
    pub(super) target: Target,
    pub(super) format: RequestFormat,
    pub(super) cache_ttl: Duration,
    pub(super) requests_max: usize,
}

impl AuthorizeSettings {
    fn rules() -> impl Iterator<Item = Rule> {
        let own = [
            Rule::group(
                "authorize",
                "Asks the service about the topics of all clients except superusers, however they logged in.",
            )
            .if_absent("off"),
            Rule::text("authorize/url", "Receives a POST for each topic.")
                .url()
.format("an `http` or `https` URL")
                .if_absent("required"),
            Rule::number(
                "authorize/cache-ttl",
                0..=86_400,
                "How long a connection keeps an answer. With 0, it asks each time.",
            )
            .default(60)
            .unit("s"),
            Rule::number(
                "authorize/timeout-ms",
                1..=25_000,
                "The time for an answer.",
            )
            .if_absent("as for logins")
            .unit("ms"),
            Rule::number(
                "authorize/max-concurrent-requests",
                1..=1024,
                "Requests about topics that one node has open at once.",
            )
            .default(32),
        ];
        own.into_iter()
            .chain(http_headers::rules(
                "authorize/header",
                "Adds or replaces a header in the requests about topics.",
            ))
            .chain(RequestFormat::field_rules(
                "authorize/field",
                "A further member in the body for a topic.",
                TOPIC_PLACEHOLDERS,
            ))
    }

    /// `login` and `headers` are those of the requests about logins.
    fn read(http: &View<'_>, login: Option<&Target>, headers: HeaderMap) -> Option<Self> {
        let authorize = Some(http.at("authorize")).filter(View::exists)?;
        let url = authorize.at("url");
        if !url.exists() {
            authorize.error(
                "the element <url> is missing; add <url>https://..</url> with the address that decides on topics",
            );
        } else if has_placeholder(&url) {
            url.error(PLACEHOLDER_IN_URL);
        }
        let format = RequestFormat::read(&authorize, headers, TOPIC_PLACEHOLDERS);
        let timeout_ms = authorize
            .optional("timeout-ms")
            .unwrap_or_else(|| http.get("timeout-ms"));
        let risk = "anyone on the network path can grant permissions";
        let target = match login {
            Some(login) => Target {
                url: read_url(&url, risk)?,
                tls: login.tls.clone(),
                timeout: Duration::from_millis(timeout_ms),
            },
            None => target(&url, &http.at("tls"), timeout_ms, risk)?,
        };
        let cache_ttl = Duration::from_secs(authorize.get("cache-ttl"));
        Some(Self {
            target,
            format,
            cache_ttl,
            requests_max: authorize.get("max-concurrent-requests"),
        })
    }
}

/// The `jwks-*` elements of `<jwt>` that describe a key set at a URL.
#[derive(Clone)]
pub struct JwksSettings {
    /// `None` without `<jwks-url>`.
    pub(super) target: Option<Target>,
    pub(super) refresh_interval: Duration,
}

impl CustomSection for JwksSettings {
    fn section() -> Section {
        let rules = [
            Rule::text("jwks-url", "The issuer's JSON Web Key Set.")
                .url()
                .format("an `http` or `https` URL")
                .if_absent("none"),
            Rule::number(
                "jwks-refresh-interval",
                1..=86_400,
                "How often it is fetched. A token with an unknown key also fetches it.",
            )
            .default(300)
            .unit("s"),
            Rule::number("jwks-timeout-ms", 1..=25_000, "The time for one fetch.")
                .default(5000)
                .unit("ms"),
        ];
        let intro = "The keys for [JWT](#jwt) can come from the issuer. See [authentication.md](authentication.md#keys-from-a-url).";
        Section::new("security/authentication/jwt", "JWT keys from a URL", intro)
            .rules(rules)
            .rules(ClientTls::rules("jwks-tls"))
            .examples(
                "<security>\n  <authentication>\n    <jwt>\n      <jwks-url>https://issuer.example.com/.well-known/jwks.json</jwks-url>\n      \
                 <issuer>https://issuer.example.com</issuer>\n      <audience>mqtt</audience>\n    </jwt>\n  </authentication>\n</security>",
                &[],
            )
    }

    fn read(jwt: &View<'_>) -> Self {
        let risk = "anyone on the network path can replace the keys";
        let read = || {
            target(
                &jwt.at("jwks-url"),
                &jwt.at("jwks-tls"),
                jwt.get("jwks-timeout-ms"),
                risk,
            )
        };
        Self {
            target: jwt.flag("enabled").then(read).flatten(),
            refresh_interval: Duration::from_secs(jwt.get("jwks-refresh-interval")),
        }
    }
}

const PLACEHOLDER_IN_URL: &str = "the URL is the same for all clients and cannot have a placeholder; send the value in a <field>";

fn has_placeholder(url: &View<'_>) -> bool {
    url.content().is_some_and(|text| text.contains("${{"))
}

/// Reads a URL and its `<tls>` block.
fn target(element: &View<'_>, tls: &View<'_>, timeout_ms: u64, risk: &str) -> Option<Target> {
    let url = read_url(element, risk)?;
    let settings = ClientTls::read(tls);
    if url.scheme() == "http" && settings.is_some() {
        tls.error(
            "has no effect, because the URL starts with http://; change the URL to https://, or remove this element",
        );
    }
    Some(Target {
        url,
        tls: settings.unwrap_or_default(),
        timeout: Duration::from_millis(timeout_ms),
    })
}

/// No message repeats the URL. `risk` is that of plain HTTP.
fn read_url(element: &View<'_>, risk: &str) -> Option<Url> {
    let Some(url) = Url::parse(element.content()?)
        .ok()
        .filter(|url| matches!(url.scheme(), "http" | "https"))
    else {
        element.error("is not an http or https URL; write it as https://host:port/path");
        return None;
    };
    if !url.username().is_empty() || url.password().is_some() {
        element.error("contains a user name or password; remove them from the URL");
    }
    let is_loopback = match url.host() {
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        host => host == Some(Host::Domain("localhost")),
    };
    if url.scheme() == "http" && !is_loopback {
        element.warning(format!("uses plain HTTP, so {risk}; use an https URL"));
    }
    Some(url)
}
