//! The `extensions` folder of a HiveMQ installation.
//!
//! Java extensions cannot run here. Each enabled one is either built in, and then its settings
//! apply, or it is reported as not running. That is an error if it controls access.

pub(crate) mod dns;
mod prometheus;
pub(crate) mod properties;

use std::fs;
use std::path::{Path, PathBuf};

use crate::diagnostic::{Diagnostic, Level, Report};
use crate::home::{self, DISABLED, EXTENSIONS};
use crate::limits::FILE_SIZE_MAX;
use crate::placeholder::Expanded;
use crate::schema::View;
use crate::sections::environment::{ALLOW_ALL_CLIENTS, EXTENSION_FOLDER};
use crate::{Settings, rbac, read_bounded, text, xml};

const ALLOW_ALL: &str = "hivemq-allow-all-extension";
const DESCRIPTOR: &str = "hivemq-extension.xml";

/// Words in the id or name of an extension that authenticates or authorizes clients.
const ACCESS_WORDS: &[&str] = &[
    "acl",
    "acls",
    "auth",
    "authn",
    "authz",
    "blacklist",
    "deny",
    "ese",
    "jwt",
    "kerberos",
    "keycloak",
    "krb",
    "ldap",
    "login",
    "logins",
    "oauth",
    "oauth2",
    "oidc",
    "permission",
    "permissions",
    "rbac",
    "scram",
    "security",
    "whitelist",
];
const ACCESS_PREFIXES: &[&str] = &["authentic", "authoriz", "authoris"];

/// Features that replace an extension, by a word in its id.
const REPLACEMENTS: &[(&str, &str)] = &[
    (
        "mongodb",
        "configure <mongodb> in config.xml instead (docs/mongodb.md)",
    ),
    ("discovery", "use static or DNS discovery instead"),
    (
        "heartbeat",
        "point the load balancer at the health API instead",
    ),
    ("influxdb", "scrape the Prometheus metrics instead"),
    ("cloudwatch", "scrape the Prometheus metrics instead"),
];

/// Applies the built-in extensions that have no reader of their own, and reports all others.
pub(crate) fn apply(root: &View<'_>, settings: &mut Settings) {
    let Some(extensions) = &root.home().extensions else {
        return;
    };
    let beside = root.report().directory().join(EXTENSIONS);
    let has_extension = |folder: &Path| {
        fs::read_dir(folder)
            .is_ok_and(|entries| entries.flatten().any(|entry| is_extension(&entry.path())))
    };
    if has_extension(&beside) && beside.canonicalize().ok() != extensions.canonicalize().ok() {
        let advice = format!(
            "is not read; move it to {}, or set {} to it",
            extensions.display(),
            EXTENSION_FOLDER.name
        );
        report(root, Level::Warning, &beside, advice);
    }
    let mut folders: Vec<PathBuf> = match fs::read_dir(extensions) {
        Ok(entries) => entries
            .flatten()
            .map(|entry| entry.path())
            .filter(|folder| home::is_enabled(folder))
            .collect(),
        Err(_) if !extensions.is_dir() => return,
        Err(error) => {
            let message = format!(
                "cannot be read, and may contain an extension that controls access: {error}; allow reading it"
            );
            return report(root, Level::Error, extensions, message);
        }
    };
    folders.sort();
    for folder in &folders {
        let name = folder.file_name().unwrap_or_default().to_string_lossy();
        match &*name {
            ALLOW_ALL => allow_all(root, folder, settings),
            prometheus::FOLDER => prometheus::apply(root, folder, settings),
            dns::FOLDER if settings.cluster.dns.is_some() => {}
            dns::FOLDER => report(
                root,
                Level::Info,
                folder,
                "has no effect without a cluster that has <discovery><extension/>",
            ),
            _ if is_file_rbac(folder, settings) => {}
            rbac::FOLDER if !root.flag("security/authentication/file-rbac/enabled") => {}
            rbac::FOLDER if root.at("security/authentication/file-rbac").exists() => {
                report(
                    root,
                    Level::Warning,
                    folder,
                    "is not read, because <file-rbac> in config.xml takes precedence",
                );
            }
            // Kubernetes mounts volumes through hidden folders.
            name if name.starts_with('.') || name == "lost+found" => {}
            name if root
                .schema()
                .extensions()
                .iter()
                .any(|extension| extension.folder == name) => {}
            name => not_running(root, folder, name),
        }
    }
}

fn is_extension(folder: &Path) -> bool {
    let named = folder
        .file_name()
        .is_some_and(|name| name.as_encoded_bytes().starts_with(b"hivemq-"));
    home::is_enabled(folder) && (named || folder.join(DESCRIPTOR).exists())
}

fn is_file_rbac(folder: &Path, settings: &Settings) -> bool {
    let used = settings
        .security
        .authentication
        .file_rbac
        .as_ref()
        .and_then(|rbac| rbac.folder.canonicalize().ok());
    used.is_some() && used == folder.canonicalize().ok()
}

/// `config.xml` and the environment take precedence.
fn allow_all(root: &View<'_>, folder: &Path, settings: &mut Settings) {
    let security = &mut settings.security;
    if !root.at("security/allow-anonymous/enabled").exists()
        && ALLOW_ALL_CLIENTS.value(root).is_none()
    {
        security.allow_anonymous = true;
    }
    if !security.allow_anonymous {
        return report(
            root,
            Level::Info,
            folder,
            format!("{ALLOW_ALL} has no effect, because anonymous clients are forbidden"),
        );
    }
    let who = if !security.authentication.has_authenticator() {
        "everybody is let in"
    } else {
        "everybody is let in where no authenticator decides"
    };
    let message = format!(
        "{ALLOW_ALL} is enabled: {who}, without credentials; before production, add an authenticator and remove this folder"
    );
    report(root, Level::Warning, folder, message);
}

fn not_running(root: &View<'_>, folder: &Path, name: &str) {
    let descriptor = Descriptor::read(folder);
    let off = format!("create the file {}", folder.join(DISABLED).display());
    let (level, message) = if [name, &descriptor.id, &descriptor.name]
        .into_iter()
        .any(controls_access)
    {
        let message = format!(
            "the extension {name} controls access and cannot run here, so this node would be more open than HiveMQ; move its rules to File \
             RBAC, JWT or HTTP authentication (docs/migrating.md), then {off}"
        );
        (Level::Error, message)
    } else {
        let replacement = REPLACEMENTS.iter().find(|(word, _)| name.contains(word));
        let advice = replacement
            .map(|(_, advice)| format!("{advice}; "))
            .unwrap_or_default();
        (
            Level::Warning,
            format!(
                "the extension {name} is not running: it is not built in; {advice}to silence this warning, {off}"
            ),
        )
    };
    let file = if descriptor.line > 0 {
        folder.join(DESCRIPTOR)
    } else {
        folder.to_owned()
    };
    let file = file.display().to_string();
    let line = descriptor.line;
    root.report()
        .adopt(Diagnostic::new(level, file, line, &message));
}

fn controls_access(name: &str) -> bool {
    // A capital after a small letter or a digit starts a word too.
    let mut spaced = String::new();
    for c in name.chars() {
        if c.is_uppercase()
            && spaced.ends_with(|last: char| last.is_lowercase() || last.is_ascii_digit())
        {
            spaced.push(' ');
        }
        spaced.push(c);
    }
    let is_access = |word: &str| {
        ACCESS_WORDS.contains(&word)
            || ACCESS_PREFIXES
                .iter()
                .any(|prefix| word.starts_with(prefix))
    };
    spaced
        .to_lowercase()
        .split(|c: char| !c.is_alphanumeric())
        .any(is_access)
}

/// The content of `hivemq-extension.xml`. Empty if that cannot be read.
#[derive(Default)]
struct Descriptor {
    id: String,
    name: String,
    /// The line of `<id>`.
    line: u32,
}

impl Descriptor {
    fn read(folder: &Path) -> Self {
        let read = || {
            let raw = read_bounded(&folder.join(DESCRIPTOR), FILE_SIZE_MAX).ok()?;
            let unused = Report::new(DESCRIPTOR);
            let document = xml::parse(&Expanded::verbatim(&text::decode_lossy(&raw)), &unused)?;
            let id = document.child("id")?;
            let name = document.child("name").map(|name| name.text.clone());
            Some(Self {
                id: id.text.clone(),
                name: name.unwrap_or_default(),
                line: id.line,
            })
        };
        read().unwrap_or_default()
    }
}

fn report(root: &View<'_>, level: Level, path: &Path, message: impl AsRef<str>) {
    root.report().adopt(Diagnostic::new(
        level,
        path.display().to_string(),
        0,
        message.as_ref(),
    ));
}

#[cfg(test)]
#[path = "extensions_test.rs"]
mod tests;
