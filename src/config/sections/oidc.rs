//! `<rest-api><auth><oidc>`: single sign-on with an OpenID Connect provider.

use url::Url;

use super::authentication;
use crate::jwt::{ALGORITHMS, Algorithm, JwtSettings, KeySources, TokenFrom, WithoutPermissions};
use crate::render::{MASK, Summary};
use crate::schema::{Rule, Section, View};
use crate::settings::Secret;
use crate::tls::ClientTls;
use crate::web;

const LOGIN_LIFETIME_S_MAX: i64 = 12 * 3600;
/// The tolerated clock skew between the provider and a node.
const LEEWAY_S: u32 = 10;
const CLAIM: &str = "a claim name, or a path such as `realm_access.roles`";

/// The provider whose tokens the REST API accepts, and the roles of its users.
#[derive(Debug, Clone, PartialEq)]
pub struct OidcSettings {
    /// As written, because it is compared byte for byte.
    pub issuer: String,
    pub client_id: String,
    pub client_secret: Option<Secret>,
    /// The accepted values of `aud` in a bearer token. Never empty.
    pub audiences: Vec<String>,
    /// A header that may carry a token besides `Authorization`, in lower case.
    pub header: Option<String>,
    /// Ends with `/console/`. Without it, the console has no login button.
    pub console_url: Option<Url>,
    /// Separated by spaces. They include `openid`.
    pub scopes: String,
    pub name_claim: Option<String>,
    pub roles_claim: String,
    /// The values of the roles claim that make a user an operator.
    pub operators: Vec<String>,
    /// The values of the roles claim that make a user a viewer.
    pub viewers: Vec<String>,
    pub login_lifetime_s: u64,
    pub tls: ClientTls,
}

impl OidcSettings {
    /// The conditions for a token of this issuer that is meant for one of `audiences`.
    pub fn token_settings(&self, audiences: Vec<String>) -> JwtSettings {
        let has_public_key = |algorithm: &Algorithm| {
            !matches!(
                algorithm,
                Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512
            )
        };
        JwtSettings {
            algorithms: ALGORITHMS.into_iter().filter(has_public_key).collect(),
            leeway_s: LEEWAY_S,
            expiry_required: true,
            issuers: vec![self.issuer.clone()],
            audiences,
            // The other fields concern only MQTT logins.
            token_from: TokenFrom::Password,
            method: None,
            sources: KeySources {
                secret: None,
                secret_file: None,
                secret_base64: false,
                public_keys: Vec::new(),
                jwks: None,
            },
            reload_interval_s: u32::MAX,
            user_name_claim: String::new(),
            verify: Vec::new(),
            permissions_claim: String::new(),
            roles_claim: String::new(),
            without_permissions: WithoutPermissions::Nothing,
        }
    }

    pub(super) fn print(&self, out: &mut Summary) {
        let mut line = |name: &str, value: &str| out.line(&format!("auth/oidc/{name}"), value);
        line("issuer", &self.issuer);
        line("client-id", &self.client_id);
        line(
            "client-secret",
            if self.client_secret.is_some() {
                MASK
            } else {
                "none"
            },
        );
        line(
            "console-url",
            self.console_url.as_ref().map_or("none", Url::as_str),
        );
        line("roles-claim", &self.roles_claim);
        self.operators
            .iter()
            .for_each(|value| line("operator", value));
        self.viewers.iter().for_each(|value| line("viewer", value));
        self.name_claim
            .iter()
            .for_each(|claim| line("name-claim", claim));
        self.audiences
            .iter()
            .for_each(|audience| line("audience", audience));
        self.header.iter().for_each(|header| line("header", header));
        line("scopes", &self.scopes);
        line("login-lifetime", &format!("{} s", self.login_lifetime_s));
    }
}

pub(super) fn section() -> Section {
    let one_role = "`operator` or `viewer` is required";
    let rules = [
        Rule::text(
            "issuer",
            "The provider's issuer, exactly as in its discovery document.",
        )
        .format("an `http` or `https` URL")
        .if_absent("required"),
        Rule::text("client-id", "The broker's client ID at the provider.").if_absent("required"),
        Rule::secret(
            "client-secret",
            "The client's secret, usually from a placeholder.",
        )
        .if_absent("a public client"),
        Rule::text(
            "console-url",
            "The address under which browsers reach the console.",
        )
        .format("a URL that ends with `/console/`")
        .if_absent("no login button"),
        Rule::text("roles-claim", "The claim with the user's groups or roles.")
            .format(CLAIM)
            .default("groups"),
        Rule::text(
            "operator",
            "A value of that claim that gives the role operator.",
        )
        .repeated()
        .if_absent(one_role),
        Rule::text(
            "viewer",
            "A value of that claim that gives the role viewer.",
        )
        .repeated()
        .if_absent(one_role),
        Rule::text("name-claim", "The claim with the user's name.")
            .format(CLAIM)
            .if_absent("`preferred_username`, `email` or `sub`"),
        Rule::text("audience", "An accepted value of `aud` in a bearer token.")
            .repeated()
            .if_absent("`client-id`"),
        Rule::word("header", "A header in which a proxy sends the token.")
            .if_absent("only `Authorization`"),
        Rule::text(
            "scopes",
            "The scopes that the login button requests, separated by spaces.",
        )
        .default("openid profile email"),
        Rule::number(
            "login-lifetime",
            1..=LOGIN_LIFETIME_S_MAX,
            "How long a login with the button lasts.",
        )
        .default(LOGIN_LIFETIME_S_MAX)
        .unit("s"),
    ];
    let intro = "The users of an OpenID Connect provider can use the REST API and the console. See \
                 [single-sign-on.md](single-sign-on.md).";
    Section::new("rest-api/auth/oidc", "Single sign-on", intro)
        .rules(rules)
        .rules(ClientTls::rules("tls"))
        .examples(EXAMPLE, MISTAKES)
}

/// Returns `None` if the element is absent.
pub(super) fn read(oidc: &View<'_>) -> Option<OidcSettings> {
    if !oidc.exists() {
        return None;
    }
    let required = |name: &str| {
        if !oidc.at(name).exists() {
            oidc.error(format!(
                "the element <{name}> is missing; add it with the value that the provider shows"
            ));
        }
        oidc.at(name).content().unwrap_or_default().to_owned()
    };
    let issuer = required("issuer");
    let client_id = required("client-id");
    let audiences = texts(oidc, "audience");
    let settings = OidcSettings {
        issuer,
        audiences: if audiences.is_empty() {
            vec![client_id.clone()]
        } else {
            audiences
        },
        client_id,
        client_secret: oidc.secret("client-secret"),
        header: header(oidc),
        console_url: console_url(&oidc.at("console-url")),
        scopes: scopes(&oidc.get::<String>("scopes")),
        name_claim: oidc.optional("name-claim"),
        roles_claim: oidc.get("roles-claim"),
        operators: texts(oidc, "operator"),
        viewers: texts(oidc, "viewer"),
        login_lifetime_s: oidc.get("login-lifetime"),
        tls: ClientTls::read(&oidc.at("tls")).unwrap_or_default(),
    };
    check_issuer(oidc);
    if settings.operators.is_empty() && settings.viewers.is_empty() {
        oidc.error(
            "gives nobody a role; add <operator> or <viewer> with the name of a group at the provider",
        );
    }
    if oidc.at("client-secret").exists() && settings.client_secret.is_none() {
        oidc.at("client-secret")
            .error("is empty, or its variable is empty; set the secret, or remove the element");
    }
    check_device_tokens(oidc, &settings);
    Some(settings)
}

fn texts(parent: &View<'_>, name: &str) -> Vec<String> {
    parent
        .all(name)
        .iter()
        .filter_map(View::content)
        .map(str::to_owned)
        .collect()
}

/// No message repeats the URL, which may contain a password. `risk` is that of plain HTTP.
fn url(element: &View<'_>, risk: &str) -> Option<Url> {
    let is_valid = |url: &Url| {
        let has_extras = !url.username().is_empty()
            || url.password().or(url.query()).or(url.fragment()).is_some();
        matches!(url.scheme(), "http" | "https") && !has_extras
    };
    let Some(url) = Url::parse(element.content()?).ok().filter(is_valid) else {
        element.error(
            "is not an http or https URL without credentials, query and fragment; write it as https://host/path",
        );
        return None;
    };
    if url.scheme() == "http" && !web::is_loopback(url.as_str()) {
        element.warning(format!("uses plain HTTP, so {risk}; use an https URL"));
    }
    Some(url)
}

fn check_issuer(oidc: &View<'_>) {
    let element = oidc.at("issuer");
    let tls = oidc.at("tls");
    let Some(issuer) = url(&element, "anyone on the network path can replace the keys") else {
        return;
    };
    if issuer.path().ends_with("/.well-known/openid-configuration") {
        element.error(
            "is the address of the discovery document; use the value of `issuer` in that document",
        );
    }
    if issuer.scheme() == "http" && tls.exists() {
        tls.error(
            "has no effect, because the issuer starts with http://; change it to https://, or remove this element",
        );
    }
}

fn console_url(element: &View<'_>) -> Option<Url> {
    let mut url = url(element, "logins cross the network unencrypted")?;
    let path = format!("{}/", url.path().trim_end_matches('/'));
    if !path.ends_with("/console/") {
        element
            .invalid("a URL that ends with /console/, such as https://mqtt.example.com/console/");
    }
    url.set_path(&path);
    Some(url)
}

fn header(oidc: &View<'_>) -> Option<String> {
    let name = oidc.word("header")?.to_ascii_lowercase();
    if !name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
        || name == "cookie"
        || name == "host"
    {
        oidc.at("header").invalid(
            "the name of a header that holds only the token, such as X-Forwarded-Access-Token",
        );
    }
    (name != "authorization").then_some(name)
}

fn scopes(written: &str) -> String {
    let others = written
        .split_whitespace()
        .filter(|scope| *scope != "openid");
    std::iter::once("openid")
        .chain(others)
        .collect::<Vec<_>>()
        .join(" ")
}

/// Refuses settings with which one token is valid both for an MQTT client and for the API.
fn check_device_tokens(oidc: &View<'_>, settings: &OidcSettings) {
    let jwt = oidc.document().at("security/authentication/jwt");
    let issuers = texts(&jwt, "issuer");
    let audiences = texts(&jwt, "audience");
    let names_audience = audiences
        .iter()
        .any(|audience| settings.audiences.contains(audience));
    if !jwt.exists() || !jwt.flag("enabled") || !(names_audience || audiences.is_empty()) {
        return;
    }
    let message = "<security><authentication><jwt> accepts the same issuer and audience, so a token for a device could open the \
                   API; give <jwt> an <audience> or an <issuer> that differs from these";
    // Without an issuer, the keys decide. A key set usually is a provider's, a PEM file may be, and
    // an HMAC secret is not.
    let has = |source: &str| authentication::custom(&jwt, source).is_some();
    if issuers.contains(&settings.issuer)
        || (issuers.is_empty() && (names_audience || has("jwks-url") || has("jwks-file")))
    {
        oidc.error(message);
    } else if issuers.is_empty() && has("public-key-file") {
        oidc.warning(message);
    }
}

const EXAMPLE: &str = "\
<rest-api>
  <enabled>true</enabled>
  <listeners><http><port>8888</port></http></listeners>
  <auth>
    <oidc>
      <issuer>https://login.example.com/realms/ops</issuer>
      <client-id>troupemq</client-id>
      <console-url>https://mqtt.example.com/console/</console-url>
      <operator>mqtt-admins</operator>
      <viewer>mqtt-readers</viewer>
    </oidc>
  </auth>
</rest-api>";

const MISTAKES: &[&str] = &[
    "<rest-api><enabled>true</enabled><listeners><http/></listeners><auth><oidc/></auth></rest-api>",
];

#[cfg(test)]
mod tests {
    use crate::Schema;
    use crate::settings::ApiAccess;

    const MINIMAL: &str = "<issuer>https://login.example</issuer><client-id>mq</client-id><operator>admins</operator>";

    fn load(oidc: &str, beside: &str) -> Result<ApiAccess, String> {
        let xml = format!(
            "<hivemq><listeners><tcp-listener><port>1883</port><bind-address>127.0.0.1</bind-address></tcp-listener></listeners>\
             <rest-api><enabled>true</enabled><listeners><http/></listeners><auth><oidc>{oidc}</oidc></auth></rest-api>{beside}</hivemq>"
        );
        let config = Schema::new()
            .parse(xml.as_bytes(), "c.xml", &|_| None)
            .map_err(|errors| errors.to_string())?;
        assert!(!config.render().contains("s3cret"));
        Ok(config.loaded.settings.rest_api.access)
    }

    #[test]
    fn the_section_turns_authentication_on_and_keeps_the_issuer_as_written() {
        let more = "<client-secret>s3cret</client-secret><scopes>groups</scopes><console-url>https://a.example/mq/console</console-url>";
        let access = load(&format!("{MINIMAL}{more}"), "").unwrap();
        assert!(access.authentication);
        let oidc = access.oidc.unwrap();
        assert_eq!(
            (oidc.issuer.as_str(), oidc.scopes.as_str()),
            ("https://login.example", "openid groups")
        );
        assert_eq!(oidc.audiences, ["mq"]);
        assert_eq!(
            oidc.console_url.unwrap().as_str(),
            "https://a.example/mq/console/"
        );
    }

    #[test]
    fn errors_name_the_cause_and_never_a_secret() {
        for (oidc, expected) in [
            (String::new(), "<issuer> is missing"),
            (String::new(), "<client-id> is missing"),
            (String::new(), "gives nobody a role"),
            (MINIMAL.replace("https://", ""), "not an http or https URL"),
            (
                MINIMAL.replace("https://", "https://mq:s3cret@"),
                "without credentials",
            ),
            (
                MINIMAL.replace(".example", ".example/.well-known/openid-configuration"),
                "discovery document",
            ),
            (format!("{MINIMAL}<client-secret/>"), "is empty"),
            (format!("{MINIMAL}<audience/>"), "audience"),
            (
                format!("{MINIMAL}<console-url>https://a.example</console-url>"),
                "ends with /console/",
            ),
            (
                format!("{MINIMAL}<header>X-Token:</header>"),
                "the name of a header",
            ),
            (
                format!("{MINIMAL}<login-lifetime>43201</login-lifetime>"),
                "login-lifetime",
            ),
        ] {
            let error = load(&oidc, "").unwrap_err();
            assert!(
                error.contains(expected) && !error.contains("s3cret"),
                "{oidc}: {error}"
            );
        }
    }

    #[test]
    fn devices_and_the_api_cannot_share_issuer_and_audience() {
        for (jwt, is_refused) in [
            ("<issuer>https://login.example</issuer>", true),
            (
                "<issuer>https://login.example</issuer><audience>devices</audience><audience>mq</audience>",
                true,
            ),
            ("<audience>mq</audience>", true),
            (
                concat!(
                    "<jwks-file>",
                    env!("CARGO_MANIFEST_DIR"),
                    "/jwt/fixtures/jwks.json</jwks-file>"
                ),
                true,
            ),
            (
                "<issuer>https://login.example</issuer><audience>devices</audience>",
                false,
            ),
            (
                "<issuer>https://login.example</issuer><enabled>false</enabled>",
                false,
            ),
            (
                "<issuer>https://other.example</issuer><audience>mq</audience>",
                false,
            ),
            ("", false),
        ] {
            let secret = "<secret>0123456789abcdef0123456789abcdef</secret><allow-any-audience>true</allow-any-audience>";
            let loaded = load(
                MINIMAL,
                &format!(
                    "<security><authentication><jwt>{secret}{jwt}</jwt></authentication></security>"
                ),
            );
            assert_eq!(
                loaded
                    .err()
                    .map(|error| error.contains("a token for a device")),
                is_refused.then_some(true),
                "{jwt}"
            );
        }
    }
}
