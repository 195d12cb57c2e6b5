//! `<security><authentication><jwt>`.
//!
//! The reader loads the keys, so a missing or unusable key file is found before startup.

use std::borrow::Borrow;
use std::fmt::Display;

use crate::Settings;
use crate::jwt::{
    self, ALGORITHMS, Algorithm, Finding, JwtSettings, KeySources, Part, TokenFrom, VerifyClaim,
    WithoutPermissions, algorithm_name, algorithm_named,
};
use crate::limits::JWT_KEYS_MAX;
use crate::rbac::Template;
use crate::render::{MASK, Summary, word};
use crate::schema::{Rule, Section, View};

const TOKEN_FROM: &[(&str, TokenFrom); 2] = &[
    ("PASSWORD", TokenFrom::Password),
    ("USER_NAME", TokenFrom::UserName),
];
const WITHOUT_PERMISSIONS: &[(&str, WithoutPermissions); 3] = &[
    ("NONE", WithoutPermissions::Nothing),
    ("ALL", WithoutPermissions::All),
    ("FILE_RBAC", WithoutPermissions::FileRbac),
];

const ONE_KEY: &str = "one key source is required";
const CLAIM: &str = "a claim name, or a JSON pointer that starts with `/`";

pub(super) fn section() -> Section {
    let intro = "A signed JSON Web Token identifies a client and carries its permissions. [authentication.md](authentication.md) has examples.";
    Section::new("security/authentication/jwt", "JWT", intro)
        .rules(key_rules())
        .rules(claim_rules())
        .examples(EXAMPLE, MISTAKES)
}

fn key_rules() -> Vec<Rule> {
    vec![
        Rule::flag(
            "enabled",
            true,
            "Enables token authentication, if `<jwt>` is present.",
        ),
        Rule::choice(
            "token-from",
            TOKEN_FROM,
            "The CONNECT field that carries the token.",
        )
        .prints_if(|s| Some(word(TOKEN_FROM, &enabled(s)?.token_from))),
        Rule::word(
            "authentication-method",
            "MQTT 5 clients that use this method send the token as Authentication Data.",
        )
        .format("*name* that does not start with `SCRAM-`")
        .if_absent("none")
        .prints_with(detail(|jwt| {
            jwt.method.clone().unwrap_or("none".to_owned())
        })),
        Rule::secret(
            "secret",
            "An HMAC secret shared with the issuer. Use `${NAME}` to take it from the environment.",
        )
        .if_absent(ONE_KEY)
        .prints_with(print_key_sources),
        Rule::file(
            "secret-file",
            "A file with the HMAC secret. One trailing line break is ignored.",
        )
        .if_absent(ONE_KEY),
        Rule::flag(
            "secret-base64",
            false,
            "Decodes `secret` and `secret-file` as base64 or base64url.",
        ),
        Rule::file(
            "public-key-file",
            "A PEM file with public keys or a certificate.",
        )
        .repeated()
        .if_absent(ONE_KEY),
        Rule::file(
            "jwks-file",
            format!("A JSON Web Key Set (RFC 7517) with up to {JWT_KEYS_MAX} keys."),
        )
        .if_absent(ONE_KEY),
        Rule::number(
            "keys-reload-interval",
            1..=86_400,
            "How often the key files are checked for changes.",
        )
        .default(60)
        .unit("s")
        .prints_with(detail(|jwt| jwt.reload_interval_s)),
        Rule::text("algorithm", "An accepted signature algorithm.")
            .format(format!("`{}`", ALGORITHMS.map(algorithm_name).join("`, `")))
            .repeated()
            .if_absent("all")
            .prints_with(detail(|jwt| {
                list(jwt.algorithms.iter().copied().map(algorithm_name), "none")
            })),
    ]
}

fn claim_rules() -> Vec<Rule> {
    vec![
        Rule::number(
            "leeway",
            0..=3_600,
            "The tolerated clock skew between issuer and broker.",
        )
        .default(10)
        .unit("s")
        .prints_with(detail(|jwt| jwt.leeway_s)),
        Rule::flag("expiry-required", true, "Rejects tokens without `exp`.")
            .prints_with(detail(|jwt| jwt.expiry_required)),
        Rule::text("issuer", "An accepted value of `iss`.")
            .repeated()
            .if_absent("any; required with `jwks-url`")
            .prints_with(detail(|jwt| {
                list(jwt.issuers.iter().map(String::as_str), "any")
            })),
        Rule::text(
            "audience",
            "An accepted value of `aud`, or of one of its elements.",
        )
        .repeated()
        .if_absent("required")
        .prints_with(detail(|jwt| {
            list(jwt.audiences.iter().map(String::as_str), "any")
        })),
        Rule::flag(
            "allow-any-audience",
            false,
            "Accepts tokens for any audience, in place of `audience`.",
        ),
        Rule::flag(
            "allow-any-issuer",
            false,
            "Accepts tokens of any issuer with the keys of `jwks-url`, in place of `issuer`.",
        ),
        Rule::text("user-name-claim", "The claim with the client's user name.")
            .format(CLAIM)
            .default("sub")
            .prints_with(detail(|jwt| jwt.user_name_claim.clone())),
        Rule::group("verify-claim", "A claim that must have a given value.")
            .repeated()
            .if_absent("none")
            .prints_with(detail(|jwt| {
                list(
                    jwt.verify.iter().map(|verify| verify.claim.as_str()),
                    "none",
                )
            })),
        Rule::text("verify-claim/claim", "The claim to verify.")
            .format(CLAIM)
            .if_absent("required"),
        Rule::text(
            "verify-claim/value",
            "The required value. `${{clientid}}` and `${{username}}` stand for the CONNECT fields.",
        )
        .if_absent("required"),
        Rule::text(
            "permissions-claim",
            "The claim with the client's permissions.",
        )
        .format(CLAIM)
        .default("permissions")
        .prints_with(detail(|jwt| jwt.permissions_claim.clone())),
        Rule::text(
            "roles-claim",
            "The claim with the client's built-in or File RBAC roles.",
        )
        .format(CLAIM)
        .default("roles")
        .prints_with(detail(|jwt| jwt.roles_claim.clone())),
        Rule::choice(
            "without-permissions",
            WITHOUT_PERMISSIONS,
            "The permissions of a token that has neither claim: none, all, or those of its user in `credentials.xml`.",
        )
        .prints_with(detail(|jwt| {
            word(WITHOUT_PERMISSIONS, &jwt.without_permissions)
        })),
    ]
}

/// Returns `None` if the element is absent or disabled. `file_rbac` says whether roles exist.
pub(super) fn read(jwt: &View<'_>, file_rbac: bool) -> Option<JwtSettings> {
    if !jwt.exists() || !jwt.flag("enabled") {
        return None;
    }
    let sources = KeySources {
        secret: jwt.secret("secret"),
        secret_file: jwt.at("secret-file").file(),
        secret_base64: jwt.flag("secret-base64"),
        public_keys: jwt
            .all("public-key-file")
            .iter()
            .filter_map(View::file)
            .collect(),
        jwks: jwt.at("jwks-file").file(),
    };
    let algorithms = algorithms(jwt);
    check_keys(jwt, &sources, &algorithms);
    let without_permissions = jwt.choice("without-permissions", WITHOUT_PERMISSIONS);
    if !file_rbac && without_permissions == WithoutPermissions::FileRbac {
        jwt.at("without-permissions")
            .error(
                "found \"FILE_RBAC\", but File RBAC is off; allowed: NONE or ALL; enable <file-rbac>, or change the value",
            );
    }
    if !file_rbac && jwt.at("roles-claim").exists() {
        jwt.at("roles-claim")
            .warning("has no effect: File RBAC, which defines the roles, is off");
    }
    let texts = |name: &str| -> Vec<String> {
        jwt.all(name)
            .iter()
            .filter_map(View::content)
            .map(str::to_owned)
            .collect()
    };
    // RFC 7519 section 4.1.3 requires a receiver to refuse a token that is meant for others.
    check_claim(
        jwt,
        "audience",
        Some("tokens that were issued for other services would be accepted"),
    );
    let has_url = super::authentication::custom(jwt, "jwks-url").is_some();
    let risk = "a provider that signs for many tenants with these keys would admit all of them";
    check_claim(jwt, "issuer", has_url.then_some(risk));
    Some(JwtSettings {
        token_from: jwt.choice("token-from", TOKEN_FROM),
        method: method(jwt),
        sources,
        reload_interval_s: jwt.get("keys-reload-interval"),
        algorithms,
        leeway_s: jwt.get("leeway"),
        expiry_required: jwt.flag("expiry-required"),
        issuers: texts("issuer"),
        audiences: texts("audience"),
        user_name_claim: jwt.get("user-name-claim"),
        verify: jwt.all("verify-claim").iter().filter_map(verify).collect(),
        permissions_claim: jwt.get("permissions-claim"),
        roles_claim: jwt.get("roles-claim"),
        without_permissions,
    })
}

/// With a `risk`, the file must have the element `name`, or allow any value.
fn check_claim(jwt: &View<'_>, name: &str, risk: Option<&str>) {
    let any = format!("allow-any-{name}");
    match (jwt.at(name).exists(), jwt.flag(&any), risk) {
        (false, false, Some(risk)) => jwt.error(format!(
            "no {name} is configured, so {risk}; add <{name}> with the value in this broker's tokens, or <{any}>true</{any}>"
        )),
        (true, true, _) => jwt
            .at(&any)
            .warning(format!("has no effect: only the configured <{name}> is accepted")),
        _ => {}
    }
}

fn method(jwt: &View<'_>) -> Option<String> {
    let method = jwt.word("authentication-method")?;
    if method.starts_with("SCRAM-") {
        jwt.at("authentication-method")
            .invalid("a name that does not start with SCRAM-, such as JWT");
        return None;
    }
    Some(method.to_owned())
}

fn algorithms(jwt: &View<'_>) -> Vec<Algorithm> {
    let elements = jwt.all("algorithm");
    if elements.is_empty() {
        return ALGORITHMS.to_vec();
    }
    let parse = |element: &View<'_>| {
        let algorithm = algorithm_named(element.content()?);
        if algorithm.is_none() {
            element.invalid(&ALGORITHMS.map(algorithm_name).join(" or "));
        }
        algorithm
    };
    elements.iter().filter_map(parse).collect()
}

fn check_keys(jwt: &View<'_>, sources: &KeySources, algorithms: &[Algorithm]) {
    let secret = jwt.at("secret");
    if secret.exists() && secret.content().is_none() {
        secret.error(
            "is empty, or its variable is empty; set a secret, for example from `openssl rand -base64 48`, or remove the element",
        );
        return;
    }
    let has_url = super::authentication::custom(jwt, "jwks-url").is_some();
    if sources.is_empty() {
        // A source that is present but invalid has already been reported.
        if !has_url
            && !["secret", "secret-file", "public-key-file", "jwks-file"]
                .iter()
                .any(|name| jwt.at(name).exists())
        {
            jwt.error(
                "there is no key; add <secret>, <secret-file>, <public-key-file>, <jwks-file> or <jwks-url> with the issuer's key",
            );
        }
        return;
    }
    let locate = |Finding { part, message }: &Finding| {
        let element = match part {
            Part::Secret => jwt.at("secret"),
            Part::SecretFile => jwt.at("secret-file"),
            Part::PublicKeyFile(n) => jwt
                .all("public-key-file")
                .into_iter()
                .nth(*n)
                .unwrap_or_else(|| jwt.at("public-key-file")),
            Part::JwksFile => jwt.at("jwks-file"),
        };
        (element.redact_path(message), element)
    };
    match jwt::load(sources) {
        Ok(loaded) => {
            loaded
                .warnings
                .iter()
                .map(locate)
                .for_each(|(message, element)| element.warning(message));
            if !has_url && let Some(error) = loaded.algorithm_error(algorithms) {
                jwt.at("algorithm").error(error);
            }
        }
        Err(findings) => findings
            .iter()
            .map(locate)
            .for_each(|(message, element)| element.error(message)),
    }
}

fn verify(element: &View<'_>) -> Option<VerifyClaim> {
    let Some((claim, value)) = element
        .at("claim")
        .content()
        .zip(element.at("value").content())
    else {
        element.error(
            "<claim> or <value> is missing; add both, for example <claim>sub</claim><value>${{clientid}}</value>",
        );
        return None;
    };
    let mut unknown = Vec::new();
    let template = Template::parse(value, &mut unknown);
    if let Some(name) = unknown.first() {
        let name = element.at("value").quote(name);
        element.at("value").error(format!(
            "found an unknown placeholder, {name}; allowed: ${{{{clientid}}}} and ${{{{username}}}}"
        ));
    }
    Some(VerifyClaim {
        claim: claim.to_owned(),
        value: template,
    })
}

fn enabled(settings: &Settings) -> Option<&JwtSettings> {
    settings.security.authentication.jwt.as_ref()
}

/// Prints an indented value if JWT is enabled.
fn detail<T: Display + 'static>(value: fn(&JwtSettings) -> T) -> impl Fn(&Settings, &mut Summary) {
    move |settings, out| {
        enabled(settings)
            .into_iter()
            .for_each(|jwt| out.detail(value(jwt)))
    }
}

fn print_key_sources(settings: &Settings, out: &mut Summary) {
    let Some(jwt) = enabled(settings) else { return };
    if jwt.sources.secret.is_some() {
        out.detail(MASK);
    }
    for path in jwt.sources.files() {
        out.line("  keys in", path.display());
    }
}

fn list(names: impl Iterator<Item = impl Borrow<str>>, if_empty: &str) -> String {
    let names: Vec<_> = names.collect();
    if names.is_empty() {
        if_empty.to_owned()
    } else {
        names.join(", ")
    }
}

const EXAMPLE: &str = "\
<security>
  <authentication>
    <jwt>
      <jwks-file>jwks.json</jwks-file>
      <algorithm>RS256</algorithm>
      <issuer>https://issuer.example.com</issuer>
      <audience>mqtt</audience>
      <verify-claim><claim>device</claim><value>${{clientid}}</value></verify-claim>
    </jwt>
  </authentication>
</security>";

const MISTAKES: &[&str] = &[
    "<security><authentication><jwt/></authentication></security>",
    "<security><authentication><jwt><secret>0123456789abcdef0123456789abcdef</secret><audience>mqtt</audience>\
         <algorithm>RS256</algorithm></jwt></authentication></security>",
    "<security><authentication><jwt><secret>0123456789abcdef0123456789abcdef</secret><audience>mqtt</audience>\
         <without-permissions>FILE_RBAC</without-permissions></jwt></authentication></security>",
    "<security><authentication><jwt><secret>0123456789abcdef0123456789abcdef</secret><audience>mqtt</audience><verify-claim>\
         <claim>device</claim><value>${{device}}</value></verify-claim></jwt></authentication></security>",
    "<security><authentication><jwt><secret>0123456789abcdef0123456789abcdef</secret><audience>mqtt</audience>\
         <algorithm>none</algorithm></jwt></authentication></security>",
];
