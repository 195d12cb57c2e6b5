//! `<security><authentication><http>`, and the elements of `<jwt>` for a key set at a URL.

use std::time::Duration;

use reqwest::header::HeaderValue;
use troupemq_config::tls::ClientTls;
use troupemq_config::{CustomSection, Rule, Section, View};
use url::{Host, Url};

use crate::remote_login::LoginLimits;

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
    /// `None` if the element is disabled.
    pub(super) target: Option<Target>,
    pub(super) authorization: Option<HeaderValue>,
    pub(super) limits: LoginLimits,
    pub(super) sends_client_id: bool,
    pub(super) sends_address: bool,
    /// A client whose answer has no permissions may do everything.
    pub(super) is_unrestricted_by_default: bool,
}

const WITHOUT_PERMISSIONS: &[(&str, bool); 2] = &[("NONE", false), ("ALL", true)];

impl HttpAuthSettings {
    pub fn is_enabled(&self) -> bool {
        self.target.is_some()
    }
}

impl CustomSection for HttpAuthSettings {
    fn section() -> Section {
        let rules = [
            Rule::flag("enabled", true, "Asks the service, if `<http>` is present."),
            Rule::text("url", "Receives a POST for each login.").format("an `http` or `https` URL").if_absent("required"),
            Rule::secret("authorization", "The `Authorization` header of these requests, such as `Bearer ${TOKEN}`.")
                .if_absent("none"),
        ];
        let request = [
            Rule::flag("send-client-id", true, "Sends the client id. Without it, the clients of one user share a cache entry."),
            Rule::flag("send-address", true, "Sends the client's IP address."),
            Rule::choice("without-permissions", WITHOUT_PERMISSIONS, "The permissions of a client whose answer names none."),
        ];
        let intro = "A web service decides on each login, and returns the client's permissions. See \
                     [authentication.md](authentication.md#http-service).";
        Section::new("security/authentication/http", "Authentication by HTTP", intro).rules(rules).rules(LoginLimits::rules(32)).rules(request).rules(ClientTls::rules("tls")).examples(
            "<security>\n  <authentication>\n    <http><url>https://auth.example.com/mqtt</url></http>\n  </authentication>\n</security>",
            &[
                "<security><authentication><http/></authentication></security>",
                "<security><authentication><http><url>auth.example.com</url></http></authentication></security>",
            ],
        )
    }

    fn read(http: &View<'_>) -> Self {
        let is_enabled = http.flag("enabled");
        if is_enabled && !http.at("url").exists() {
            http.error("the element <url> is missing; add <url>https://..</url> with the address of the service");
        }
        let authorization = http.secret("authorization").and_then(|secret| {
            let mut value = HeaderValue::from_str(secret.expose()).ok();
            match &mut value {
                Some(value) => value.set_sensitive(true),
                None => http.at("authorization").error("contains a line break or a control character; remove it"),
            }
            value
        });
        let risk = "passwords cross the network unencrypted";
        Self {
            target: is_enabled.then(|| target(&http.at("url"), &http.at("tls"), http.get("timeout-ms"), risk)).flatten(),
            authorization,
            limits: LoginLimits::read(http),
            sends_client_id: http.flag("send-client-id"),
            sends_address: http.flag("send-address"),
            is_unrestricted_by_default: http.choice("without-permissions", WITHOUT_PERMISSIONS),
        }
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
            Rule::text("jwks-url", "The issuer's JSON Web Key Set.").format("an `http` or `https` URL").if_absent("none"),
            Rule::number(
                "jwks-refresh-interval",
                1..=86_400,
                "How often it is fetched. A token with an unknown key also fetches it.",
            )
            .default(300)
            .unit("s"),
            Rule::number("jwks-timeout-ms", 1..=25_000, "The time for one fetch.").default(5000).unit("ms"),
        ];
        let intro =
            "The keys for [JWT](#jwt) can come from the issuer. See [authentication.md](authentication.md#keys-from-a-url).";
        Section::new("security/authentication/jwt", "JWT keys from a URL", intro).rules(rules).rules(ClientTls::rules("jwks-tls")).examples(
            "<security>\n  <authentication>\n    <jwt>\n      <jwks-url>https://issuer.example.com/.well-known/jwks.json</jwks-url>\n      \
             <audience>mqtt</audience>\n    </jwt>\n  </authentication>\n</security>",
            &[],
        )
    }

    fn read(jwt: &View<'_>) -> Self {
        let risk = "anyone on the network path can replace the keys";
        let read = || target(&jwt.at("jwks-url"), &jwt.at("jwks-tls"), jwt.get("jwks-timeout-ms"), risk);
        Self {
            target: jwt.flag("enabled").then(read).flatten(),
            refresh_interval: Duration::from_secs(jwt.get("jwks-refresh-interval")),
        }
    }
}

/// Reads a URL and its `<tls>` block. No message repeats the URL. `risk` is that of plain HTTP.
fn target(element: &View<'_>, tls: &View<'_>, timeout_ms: u64, risk: &str) -> Option<Target> {
    let Some(url) = Url::parse(element.content()?).ok().filter(|url| matches!(url.scheme(), "http" | "https")) else {
        element.error("is not an http or https URL; write it as https://host:port/path");
        return None;
    };
    if !url.username().is_empty() || url.password().is_some() {
        element.error("contains a user name or password, which `config check` would print; remove them from the URL");
    }
    let settings = ClientTls::read(tls);
    let is_loopback = match url.host() {
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        host => host == Some(Host::Domain("localhost")),
    };
    if url.scheme() == "http" && settings.is_some() {
        tls.error("has no effect, because the URL starts with http://; change the URL to https://, or remove this element");
    } else if url.scheme() == "http" && !is_loopback {
        element.warning(format!("uses plain HTTP, so {risk}; use an https URL"));
    }
    Some(Target { url, tls: settings.unwrap_or_default(), timeout: Duration::from_millis(timeout_ms) })
}
