//! `<rest-api>`: access control and HTTPS listeners. `http` has the plain listeners.

use std::collections::HashSet;
use std::net::IpAddr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::oidc::{self, OidcSettings};
use super::tls;
use crate::rbac::{Hash, Password};
use crate::render::Summary;
use crate::schema::{Rule, Section, View};
use crate::settings::{Network, Secret, TlsSettings};
use crate::web;

/// Tokens are not throttled like passwords, so they must be too long to guess.
const TOKEN_BYTES_MIN: usize = 16;
const HASH_ITERATIONS_MAX: u32 = 10_000_000;
const HASH_BYTES: usize = 64;
const TRACE_BYTES_DEFAULT: u64 = 16 * 1024 * 1024;

/// The settings of the REST API, except its plain listeners, which are in `Settings::http`. Every
/// configuration has them.
#[derive(Debug, Clone, PartialEq)]
pub struct RestApiSettings {
    /// Whether `<rest-api>` enables the API.
    pub enabled: bool,
    pub https: Vec<HttpsListenerSettings>,
    pub access: ApiAccess,
    pub audit_log: bool,
    /// The size limit of one trace recording on one node.
    pub trace_max_bytes: u64,
}

#[derive(Debug, Clone, PartialEq)]
pub struct HttpsListenerSettings {
    pub name: String,
    pub bind_address: IpAddr,
    pub port: u16,
    pub tls: TlsSettings,
}

/// The callers that may use the API.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ApiAccess {
    /// Whether the file has users, tokens or single sign-on, or requires a login.
    pub authentication: bool,
    /// The role of all other callers without credentials.
    pub anonymous_role: Option<ApiRole>,
    pub users: Vec<ApiUser>,
    pub tokens: Vec<ApiToken>,
    /// In lower case, without ports.
    pub allowed_hosts: Vec<String>,
    /// The peers whose `X-Forwarded-For` gives the caller's address.
    pub trusted_proxies: Vec<Network>,
    pub oidc: Option<OidcSettings>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ApiRole {
    Viewer,
    Operator,
}

#[derive(Debug, Clone, PartialEq)]
pub struct ApiUser {
    pub name: String,
    pub password: Password,
    pub role: ApiRole,
}

#[derive(Debug, Clone, PartialEq)]
pub struct ApiToken {
    pub name: String,
    pub secret: Secret,
    pub role: ApiRole,
}

impl Default for RestApiSettings {
    fn default() -> Self {
        Self {
            enabled: false,
            https: Vec::new(),
            access: ApiAccess::default(),
            audit_log: true,
            trace_max_bytes: TRACE_BYTES_DEFAULT,
        }
    }
}

const ROLES: &[(&str, ApiRole); 2] =
    &[("viewer", ApiRole::Viewer), ("operator", ApiRole::Operator)];
const ANONYMOUS_ROLES: &[(&str, Option<ApiRole>); 3] = &[
    ("none", None),
    ("viewer", Some(ApiRole::Viewer)),
    ("operator", Some(ApiRole::Operator)),
];

impl RestApiSettings {
    fn section() -> Section {
        let role = "A viewer may read. An operator may also make changes and download files.";
        let access = [
            Rule::flag(
                "auth/enabled",
                false,
                "Requires a login or a token, also on loopback. Users, tokens or `oidc` turn it on too.",
            )
            .hivemq(),
            Rule::choice(
                "auth/anonymous-role",
                ANONYMOUS_ROLES,
                "The role of callers without credentials, from any address.",
            ),
            Rule::group("auth/users/user", "A user of the API and the web console.")
                .repeated()
                .if_absent("none"),
            Rule::word("auth/users/user/name", "The user name.").if_absent("required"),
            Rule::secret(
                "auth/users/user/password",
                "The password, usually from a placeholder.",
            )
            .if_absent("`password-hash`"),
            Rule::secret(
                "auth/users/user/password-hash",
                "The output of `troupemq password hash`.",
            )
            .if_absent("`password`"),
            Rule::choice("auth/users/user/role", ROLES, role),
            Rule::group(
                "auth/tokens/token",
                "An API token, sent as `Authorization: Bearer`.",
            )
            .repeated()
            .if_absent("none"),
            Rule::word(
                "auth/tokens/token/name",
                "The token's name in the audit log.",
            )
            .if_absent("required"),
            Rule::secret(
                "auth/tokens/token/secret",
                "The token: at least 16 printable ASCII characters.",
            )
            .if_absent("required"),
            Rule::choice("auth/tokens/token/role", ROLES, role),
            web::allowed_hosts_rule(
                "A DNS name under which callers reach the API. `*` allows all names.",
                "`localhost`; any name if logins are required on a listener outside loopback",
            ),
            Network::trusted_proxies_rule(),
            Rule::bytes(
                "trace-max-bytes",
                4096,
                "The size of one trace recording on one node.",
            )
            .default(TRACE_BYTES_DEFAULT),
        ];
        let https = [
            Rule::group("listeners/https", "An HTTPS listener.")
                .repeated()
                .if_absent("none"),
            Rule::port("listeners/https/port", "The port. 0 selects any free port.").default(8443),
            Rule::address(
                "listeners/https/bind-address",
                "127.0.0.1",
                "The local address to listen on.",
            ),
            Rule::word("listeners/https/name", "The name in logs.")
                .if_absent("`https-listener-` and the port"),
        ];
        Section::new("rest-api", "REST API", INTRO)
            .rules(access)
            .rules(https.map(Rule::hivemq))
            .rules(TlsSettings::rules("listeners/https/tls"))
            .examples(EXAMPLE, MISTAKES)
    }

    fn read(api: &View<'_>) -> Self {
        if !api.flag("enabled") {
            return Self::default();
        }
        let listeners = api.at("listeners");
        let settings = Self {
            enabled: true,
            https: listeners.all("https").iter().filter_map(https).collect(),
            access: access(api),
            audit_log: true,
            trace_max_bytes: api.get("trace-max-bytes"),
        };
        let is_exposed = |listener: &View<'_>| !listener.address("bind-address").is_loopback();
        let plain = listeners.all("http").iter().any(is_exposed);
        let exposed = plain
            || settings
                .https
                .iter()
                .any(|listener| !listener.bind_address.is_loopback());
        if exposed && settings.access.anonymous_role == Some(ApiRole::Operator) {
            api.at("auth/anonymous-role")
                .warning("everyone who reaches the listener can manage the cluster");
        } else if exposed
            && !settings.access.authentication
            && settings.access.anonymous_role.is_none()
        {
            api.warning(
                "listens outside loopback without users or tokens, so other machines need the node's own token; add \
                 <auth><users>..</users></auth>, or <auth><anonymous-role>operator</anonymous-role></auth> on a trusted network",
            );
        }
        settings
    }
}

pub(super) fn section() -> Section {
    RestApiSettings::section()
}

pub(super) fn read(root: &View<'_>) -> RestApiSettings {
    RestApiSettings {
        audit_log: root.flag("security/rest-api-audit-log/enabled"),
        ..RestApiSettings::read(&root.at("rest-api"))
    }
}

/// Prints the settings for `config check`.
pub(crate) fn print(api: &View<'_>, settings: &RestApiSettings, out: &mut Summary) {
    if settings.enabled {
        let ApiAccess {
            authentication,
            anonymous_role,
            users,
            tokens,
            allowed_hosts,
            ..
        } = &settings.access;
        let role = |role: Option<ApiRole>| {
            ANONYMOUS_ROLES
                .iter()
                .find(|(_, known)| *known == role)
                .map_or("", |(name, _)| *name)
        };
        out.heading("rest-api");
        for HttpsListenerSettings {
            name,
            bind_address,
            port,
            ..
        } in &settings.https
        {
            out.line(
                name,
                format_args!(
                    "HTTPS on {}",
                    std::net::SocketAddr::new(*bind_address, *port)
                ),
            );
        }
        out.line("auth/enabled", authentication);
        out.line("auth/anonymous-role", role(*anonymous_role));
        users.iter().for_each(|user| {
            out.line(
                "auth/users/user",
                format_args!("{} ({})", user.name, role(Some(user.role))),
            )
        });
        tokens.iter().for_each(|token| {
            out.line(
                "auth/tokens/token",
                format_args!("{} ({})", token.name, role(Some(token.role))),
            )
        });
        settings.access.oidc.iter().for_each(|oidc| oidc.print(out));
        allowed_hosts
            .iter()
            .for_each(|host| out.line("allowed-hosts/host", host));
        for proxy in api.at("trusted-proxies").all("proxy") {
            out.line("trusted-proxies/proxy", proxy.content().unwrap_or_default());
        }
        out.line("trace-max-bytes", settings.trace_max_bytes);
        out.line("audit-log", settings.audit_log);
    }
}

fn https(listener: &View<'_>) -> Option<HttpsListenerSettings> {
    let bind_address = listener.address("bind-address");
    let port = listener.get("port");
    listener.listens_on(bind_address, port);
    let name = listener
        .word("name")
        .map_or_else(|| format!("https-listener-{port}"), str::to_owned);
    Some(HttpsListenerSettings {
        name,
        bind_address,
        port,
        tls: tls::read(listener)?,
    })
}

fn access(api: &View<'_>) -> ApiAccess {
    let auth = api.at("auth");
    let user_views = auth.at("users").all("user");
    let token_views = auth.at("tokens").all("token");
    let oidc = oidc::read(&auth.at("oidc"));
    let has_credentials = !user_views.is_empty() || !token_views.is_empty() || oidc.is_some();
    let enabled = auth.at("enabled");
    if has_credentials && enabled.exists() && !auth.flag("enabled") {
        enabled.error(
            "is false, but there are users or tokens, or <oidc>; set it to true, or remove them",
        );
    }
    if !has_credentials && auth.flag("enabled") {
        auth.warning(
            "has no users or tokens, so nobody can log in; add <users><user><name>, <password> and <role></user></users>",
        );
    }
    let mut names = HashSet::new();
    let users = user_views
        .iter()
        .filter_map(|view| user(view, &mut names))
        .collect();
    let mut tokens: Vec<ApiToken> = Vec::new();
    for view in &token_views {
        let Some(token) = token(view, &mut names) else {
            continue;
        };
        if tokens.iter().any(|other| other.secret == token.secret) {
            view.at("secret")
                .error("another token has the same secret; give each token its own");
        }
        tokens.push(token);
    }
    ApiAccess {
        authentication: has_credentials || auth.flag("enabled"),
        anonymous_role: auth.choice("anonymous-role", ANONYMOUS_ROLES),
        users,
        tokens,
        allowed_hosts: web::read_allowed_hosts(api),
        trusted_proxies: Network::read_trusted_proxies(api),
        oidc,
    }
}

fn name(owner: &View<'_>, taken: &mut HashSet<String>) -> Option<String> {
    if !owner.at("name").exists() {
        owner.error("the element <name> is missing; add it");
    }
    let name = owner.word("name")?.to_owned();
    if name.contains(':') {
        owner.at("name").invalid("a name without a colon");
    } else if !taken.insert(name.clone()) {
        owner
            .at("name")
            .error("another user or token has this name; give each its own");
    }
    Some(name)
}

fn user(user: &View<'_>, names: &mut HashSet<String>) -> Option<ApiUser> {
    let name = name(user, names);
    let password = match (user.secret("password"), user.secret("password-hash")) {
        (Some(plain), None) => Password::Plain(plain.expose().as_bytes().into()),
        (None, Some(text)) => {
            let Some(hash) = parse_hash(text.expose()) else {
                let allowed =
                    "base64(salt):iterations:base64(hash), as printed by `troupemq password hash`";
                user.at("password-hash")
                    .error(format!("invalid hash; allowed: {allowed}"));
                return None;
            };
            Password::Hashed(hash)
        }
        (None, None) | (Some(_), Some(_)) => {
            user.error("needs either <password> or <password-hash>, and it must not be empty");
            return None;
        }
    };
    Some(ApiUser {
        name: name?,
        password,
        role: user.choice("role", ROLES),
    })
}

fn parse_hash(text: &str) -> Option<Hash> {
    let [salt, iterations, hash] = text.split(':').collect::<Vec<_>>().try_into().ok()?;
    Some(Hash {
        salt: STANDARD.decode(salt).ok()?.into(),
        iterations: iterations
            .parse()
            .ok()
            .filter(|iterations| (1..=HASH_ITERATIONS_MAX).contains(iterations))?,
        hash: STANDARD
            .decode(hash)
            .ok()
            .filter(|hash| hash.len() == HASH_BYTES)?
            .into(),
    })
}

fn token(token: &View<'_>, names: &mut HashSet<String>) -> Option<ApiToken> {
    let name = name(token, names);
    let is_valid = |text: &str| {
        text.len() >= TOKEN_BYTES_MIN && text.bytes().all(|byte| byte.is_ascii_graphic())
    };
    let Some(secret) = token
        .secret("secret")
        .filter(|secret| is_valid(secret.expose()))
    else {
        token.at("secret").error(format!(
            "needs at least {TOKEN_BYTES_MIN} printable ASCII characters without spaces; create one with `openssl rand -hex 24`"
        ));
        return None;
    };
    Some(ApiToken {
        name: name?,
        secret,
        role: token.choice("role", ROLES),
    })
}

const INTRO: &str = "`rest-api/enabled` and the plain listeners are in the previous chapter. There is no default password. Without users \
                     and tokens, callers on loopback are operators while MQTT needs no login. All other callers need the token in the file \
                     `api-token` of the data directory. SIGHUP reloads `auth`, `allowed-hosts` and `trusted-proxies`. \
                     See [rest-api.md](rest-api.md).";

const EXAMPLE: &str = "\
<rest-api>
  <enabled>true</enabled>
  <listeners><http><port>8888</port></http></listeners>
  <auth>
    <users>
      <user><name>admin</name><password>replace-this-password</password><role>operator</role></user>
    </users>
    <tokens>
      <token><name>monitoring</name><secret>replace-this-with-a-random-token</secret><role>viewer</role></token>
    </tokens>
  </auth>
</rest-api>";

const MISTAKES: &[&str] = &[
    "<rest-api><enabled>true</enabled><listeners><http/></listeners><auth><users><user><name>admin</name></user></users></auth></rest-api>",
    "<rest-api><enabled>true</enabled><listeners><https><port>8443</port></https></listeners></rest-api>",
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Schema;

    fn load(inside: &str) -> Result<RestApiSettings, String> {
        let mqtt = "<listeners><tcp-listener><port>1883</port><bind-address>127.0.0.1</bind-address></tcp-listener></listeners>";
        let xml = format!(
            "<hivemq>{mqtt}<rest-api><enabled>true</enabled><listeners><http/></listeners>{inside}</rest-api></hivemq>"
        );
        let config = Schema::new()
            .parse(xml.as_bytes(), "c.xml", &|_| None)
            .map_err(|errors| errors.to_string())?;
        assert!(!config.render().contains("s3cret"));
        Ok(config.loaded.settings.rest_api)
    }

    fn users(inside: &str) -> String {
        format!("<auth><users><user><name>ann</name>{inside}</user></users></auth>")
    }

    #[test]
    fn a_user_turns_authentication_on_and_is_a_viewer_by_default() {
        assert!(!load("").unwrap().access.authentication);
        let access = load(&users("<password>s3cret</password>")).unwrap().access;
        assert!(access.authentication && access.anonymous_role.is_none());
        assert_eq!(access.users[0].role, ApiRole::Viewer);
    }

    #[test]
    fn errors_name_the_cause_and_never_the_secret() {
        let token =
            |secret: &str| format!("<token><name>t</name><secret>{secret}</secret></token>");
        let long = token("s3cret-s3cret-s3cret");
        for (inside, expected) in [
            (
                "<trusted-proxies><proxy>ingress</proxy></trusted-proxies>".to_owned(),
                "an IP address",
            ),
            (users(""), "needs either <password> or <password-hash>"),
            (
                users("<password/>"),
                "needs either <password> or <password-hash>",
            ),
            (
                users("<password-hash>s3cret</password-hash>"),
                "invalid hash",
            ),
            (
                users("<password>s3cret</password><role>admin</role>"),
                "operator",
            ),
            (
                format!("<auth><tokens>{}</tokens></auth>", token("s3cret")),
                "at least 16",
            ),
            (
                format!("<auth><tokens>{long}{long}</tokens></auth>"),
                "has this name",
            ),
            (
                format!("<auth><enabled>false</enabled><tokens>{long}</tokens></auth>"),
                "there are users or tokens",
            ),
            (
                "<allowed-hosts><host>https://a.example</host></allowed-hosts>".to_owned(),
                "without scheme or port",
            ),
        ] {
            let error = load(&inside).unwrap_err();
            assert!(
                error.contains(expected) && !error.contains("s3cret"),
                "{inside}: {error}"
            );
        }
    }
}
