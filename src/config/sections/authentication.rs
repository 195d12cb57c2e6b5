//! `<security><allow-anonymous>` and `<security><authentication>`, except for `<jwt>`.
//!
//! As in HiveMQ, File RBAC is also enabled if its extension folder exists. The reader loads its
//! files, so that mistakes are found before startup.

use std::path::{Path, PathBuf};

use super::{environment, jwt};
use crate::diagnostic::{Diagnostic, Level};
use crate::home::{DISABLED, EXTENSIONS};
use crate::jwt::JwtSettings;
use crate::rbac::{self, FOLDER, FileRbacSettings, PASSWORD_TYPES};
use crate::render::{Summary, word};
use crate::schema::{Rule, Section, View, path};
use crate::settings::{ClientAuthentication, ListenerSettings, Settings};
use crate::without_permissions;

/// The configured authenticators.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AuthenticationSettings {
    /// HiveMQ's File RBAC extension.
    pub file_rbac: Option<FileRbacSettings>,
    /// Authenticates a client as the user that its certificate names.
    pub client_certificate: Option<CertificateName>,
    /// Whether that user may do everything on a node without built-in users and File RBAC.
    pub certificate_allows_all: bool,
    pub jwt: Option<JwtSettings>,
    /// The names of the enabled authenticators that have a section of their own.
    pub others: Vec<&'static str>,
}

impl AuthenticationSettings {
    pub(crate) fn has_authenticator(&self) -> bool {
        !self.is_off() || !self.others.is_empty()
    }

    /// Whether File RBAC, client certificates and JWT are all off.
    pub fn is_off(&self) -> bool {
        self.file_rbac.is_none() && self.client_certificate.is_none() && self.jwt.is_none()
    }

    /// Whether a client can pass through all authenticators without a decision.
    pub(crate) fn may_pass(&self) -> bool {
        match &self.file_rbac {
            Some(rbac) => rbac.listener_names.is_some() || rbac.next_instead_of_fail,
            // Without File RBAC behind it, JWT refuses a client that has no token.
            None => self.jwt.is_none(),
        }
    }
}

/// The certificate field that holds the user name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CertificateName {
    CommonName,
    /// The first DNS name or IP address.
    SubjectAlternativeName,
}

const CERTIFICATE_NAMES: &[(&str, CertificateName); 2] = &[
    ("COMMON_NAME", CertificateName::CommonName),
    (
        "SUBJECT_ALTERNATIVE_NAME",
        CertificateName::SubjectAlternativeName,
    ),
];

/// The names under which callers of other services pass the authenticators.
const SERVICE_LISTENERS: [&str; 2] = ["sse", "grpc"];

pub(super) fn section() -> Section {
    let rules = [
        Rule::flag(
            "allow-anonymous/enabled",
            false,
            "Accepts clients that no authenticator accepts or refuses. Without an authenticator, that is every client.",
        )
        .prints(|s| describe_anonymous(s, s.security.authentication.has_authenticator()))
        // Nodes of 0.6.0 leave the other authenticators out.
        .compares(|s| describe_anonymous(s, !s.security.authentication.is_off()).to_owned()),
        Rule::group(
            "authentication",
            "The authenticators. For `jwt`, see [JWT](#jwt).",
        )
        .per_node()
        .prints_with(print_authenticators),
        Rule::group(
            "authentication/file-rbac",
            "HiveMQ's File RBAC extension, built in: users, passwords and permissions in files.",
        )
        .per_node()
        .prints_with(print_file_rbac),
        Rule::flag(
            "authentication/file-rbac/enabled",
            true,
            "Enables File RBAC, if its element or its default folder exists.",
        ),
        Rule::file(
            "authentication/file-rbac/folder",
            "The extension's folder, which contains `conf/`.",
        )
        .if_absent(format!(
            "`{FOLDER}` in `../{EXTENSIONS}` (relative to `config.xml`) or in `{}`, if it exists and has no file `{DISABLED}`",
            environment::EXTENSION_FOLDER.name
        )),
        Rule::flag(
            "authentication/client-certificate/enabled",
            true,
            "If `<client-certificate>` is present, authenticates a client as the user that its verified certificate names. The client gets that \
             user's permissions.",
        ),
        Rule::choice(
            "authentication/client-certificate/user-name",
            CERTIFICATE_NAMES,
            "The certificate field with the user name. Of the alternative names, the first DNS name or IP address is used.",
        )
        .per_node()
        .prints_if(|s| {
            Some(word(
                CERTIFICATE_NAMES,
                &s.security.authentication.client_certificate?,
            ))
        }),
        without_permissions::rule(
            "authentication/client-certificate/without-permissions",
            "without built-in users and File RBAC",
        )
        .per_node()
        .prints_if(|s| s.security.authentication.certificate_allows_all.then_some("ALL")),
    ];
    let intro = "Which clients may connect. Permissions come from the [File RBAC files](#file-rbac-credentialsxml) and from tokens. See \
                 [authentication.md](authentication.md) and [access.md](access.md).";
    Section::new("security", "Authentication", intro)
        .rules(rules)
        .examples(EXAMPLE, MISTAKES)
        .cluster_wide()
}

/// Reads `allow-anonymous` and applies `HIVEMQ_ALLOW_ALL_CLIENTS`.
///
/// Unlike other variables, `false` overrides the file, because an operator who sets it expects it to
/// keep anonymous clients out.
pub(super) fn allow_anonymous(security: &View<'_>) -> bool {
    let element = security.at("allow-anonymous/enabled");
    let written = security.flag("allow-anonymous/enabled");
    let variable = environment::ALLOW_ALL_CLIENTS;
    let name = variable.name;
    match variable.flag(security) {
        Some(true) if !element.exists() => true,
        Some(true) if !written => {
            element.warning(format!(
                "is false, but the environment variable {name} is true; the file takes precedence"
            ));
            false
        }
        Some(false) if written => {
            element.warning(format!(
                "is true, but the environment variable {name} is false: anonymous clients are refused"
            ));
            false
        }
        _ => written,
    }
}

pub(super) fn read(
    authentication: &View<'_>,
    listeners: &[ListenerSettings],
) -> AuthenticationSettings {
    let certificate = authentication.at("client-certificate");
    let client_certificate = (certificate.exists() && certificate.flag("enabled")).then(|| {
        let mut blocks = listeners
            .iter()
            .filter_map(|listener| listener.tls.as_ref());
        if blocks.all(|tls| tls.client_authentication == ClientAuthentication::None)
            && !listeners.iter().any(|listener| listener.proxies_authenticate)
        {
            certificate.warning(
                "has no effect: no listener requests client certificates; set <client-authentication-mode> on a TLS listener",
            );
        }
        certificate.choice("user-name", CERTIFICATE_NAMES)
    });
    let element = authentication.at("file-rbac");
    let file_rbac = folder(&element)
        .map(|folder| file_rbac(&element, &folder, client_certificate.is_some(), listeners));
    let has_users = file_rbac.is_some() || has_built_in_users(authentication);
    let certificate_allows_all = client_certificate.is_some()
        && !has_users
        && without_permissions::allows_all(&certificate, "add <built-in/> to <authentication>");
    let jwt = jwt::read(&authentication.at("jwt"), has_users);
    AuthenticationSettings {
        file_rbac,
        client_certificate,
        certificate_allows_all,
        jwt,
        others: others(&authentication.document()),
    }
}

/// Returns an element that only a custom section defines, if the schema has that section and the
/// file has the element.
pub(super) fn custom<'a>(parent: &View<'a>, relative: &str) -> Option<View<'a>> {
    parent.schema().find(&path::join(parent.path(), relative))?;
    Some(parent.at(relative)).filter(View::exists)
}

fn is_enabled(parent: &View<'_>, relative: &str) -> bool {
    custom(parent, relative).is_some_and(|section| section.flag("enabled"))
}

/// Whether `<built-in>` is in effect. `view` is any view of the document.
pub fn has_built_in_users(view: &View<'_>) -> bool {
    let allows_all = environment::ALLOW_ALL_CLIENTS
        .value(view)
        .is_some_and(|value| value.eq_ignore_ascii_case("true"));
    custom(&view.document(), "security/authentication/built-in").is_some_and(|users| {
        users.flag("enabled") && !(allows_all && users.flag("unless-allow-all-clients"))
    })
}

/// Returns `<http><authorize>`, if it is in effect.
pub(crate) fn authorize<'a>(root: &View<'a>) -> Option<View<'a>> {
    custom(
        &custom(root, "security/authentication/http").filter(|http| http.flag("enabled"))?,
        "authorize",
    )
}

fn others(root: &View<'_>) -> Vec<&'static str> {
    let only_authorizes =
        authorize(root).is_some() && custom(root, "security/authentication/http/url").is_none();
    let enabled = ["postgresql", "http"]
        .into_iter()
        .filter(|name| *name != "http" || !only_authorizes)
        .filter(|name| is_enabled(root, &format!("security/authentication/{name}")));
    let has_policy = root.at("mosquitto-access/policy").exists();
    (has_built_in_users(root).then_some("built-in").into_iter())
        .chain(enabled)
        .chain(has_policy.then_some("mosquitto-access"))
        .collect()
}

fn describe_anonymous(settings: &Settings, has_authenticator: bool) -> &'static str {
    match (settings.security.allow_anonymous, has_authenticator) {
        (true, false) => "true (accepted on every address)",
        (false, false) => "false (accepted on loopback only)",
        (true, true) => "true (accepted where no authenticator decides)",
        (false, true) => "false",
    }
}

/// Prints nothing for File RBAC, client certificates and JWT, because their own lines follow.
fn print_authenticators(settings: &Settings, out: &mut Summary) {
    let authentication = &settings.security.authentication;
    if !authentication.has_authenticator() {
        out.value("none");
    } else if authentication.is_off() {
        out.value(authentication.others.join(", "));
    }
}

/// Returns the extension's folder if File RBAC is enabled.
fn folder(element: &View<'_>) -> Option<PathBuf> {
    if !element.flag("enabled") {
        return None;
    }
    if let Some(folder) = element.at("folder").file() {
        return Some(folder);
    }
    let home = element.home();
    if element.exists() {
        Some(home.extensions.as_ref()?.join(FOLDER))
    } else {
        home.enabled(FOLDER)
    }
}

fn file_rbac(
    element: &View<'_>,
    folder: &Path,
    certificates: bool,
    listeners: &[ListenerSettings],
) -> FileRbacSettings {
    let mut found = Vec::new();
    let settings = rbac::settings(folder, certificates, &mut found);
    for name in settings.listener_names.iter().flatten() {
        if !SERVICE_LISTENERS.contains(&name.as_str())
            && !listeners.iter().any(|listener| listener.name == *name)
        {
            element.warning(format!(
                "File RBAC refers to the listener {name}, which does not exist; correct <listener-names>"
            ));
        }
    }
    match rbac::load(&settings) {
        Ok(loaded) => found.extend(loaded.warnings),
        Err(errors) => found.extend(errors.into_iter().map(as_warning)),
    }
    for diagnostic in found {
        element.report().adopt(Diagnostic {
            file: element.at("folder").redact_path(&diagnostic.file),
            ..diagnostic
        });
    }
    settings
}

/// As in HiveMQ, a node starts despite invalid credentials and waits for a corrected file.
fn as_warning(error: Diagnostic) -> Diagnostic {
    let message = format!(
        "{}; until this is corrected, every client is refused",
        error.message
    );
    Diagnostic {
        level: Level::Warning,
        message,
        ..error
    }
}

fn print_file_rbac(settings: &Settings, out: &mut Summary) {
    let Some(rbac) = &settings.security.authentication.file_rbac else {
        return;
    };
    out.value(rbac.credentials.display());
    out.line(
        "  credentials-reload-interval",
        format_args!("{} s", rbac.reload_interval_s),
    );
    out.line("  password-type", word(PASSWORD_TYPES, &rbac.password_type));
    out.line(
        "  listener-names",
        rbac.listener_names
            .as_ref()
            .map_or("all".to_owned(), |names| names.join(", ")),
    );
    out.line(
        "  next-extension-instead-of-fail",
        rbac.next_instead_of_fail,
    );
}

const EXAMPLE: &str = "\
<security>
  <authentication>
    <file-rbac><folder>file-rbac</folder></file-rbac>
  </authentication>
</security>";

const MISTAKES: &[&str] = &[
    "<security><allow-anonymous>true</allow-anonymous></security>",
    "<security><allow-anonymous><enabled>yes</enabled></allow-anonymous></security>",
];
