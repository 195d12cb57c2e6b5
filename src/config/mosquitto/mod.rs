//! `<mosquitto-access>`: authentication and permissions from Mosquitto's password and ACL files.
//!
//! The files keep their format and meaning, so `mosquitto_passwd` still maintains them.

mod acl;
mod passwords;

use std::path::{Path, PathBuf};

pub use acl::{Access, Acl, AclRule};
pub use passwords::hash as parse_hash;
pub use passwords::{PasswordHash, Passwords};

use crate::diagnostic::{ConfigErrors, Diagnostic, Report};
use crate::limits::CREDENTIALS_SIZE_MAX;
use crate::schema::{Rule, Section, View};
use crate::sections::listeners;
use crate::{read_bounded, redact, text, without_permissions};

/// Parsing stops after this many diagnostics.
const DIAGNOSTICS_MAX: usize = 20;

/// The settings of `<mosquitto-access>`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MosquittoAccess {
    /// The first that covers a listener applies to it.
    pub policies: Vec<Policy>,
}

impl MosquittoAccess {
    /// Whether a client of this listener gets the user name in its CONNECT without a check.
    pub(crate) fn accepts_any_name(&self, listener: &str) -> bool {
        let policy = self.policies.iter().find(|policy| policy.covers(listener));
        policy.is_some_and(|policy| {
            policy.allow_anonymous
                && policy.password_file.is_none()
                && !policy.use_identity_as_username
        })
    }
}

/// Mosquitto's security options for some listeners.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Policy {
    /// Empty means all listeners.
    pub listener_names: Vec<String>,
    pub password_file: Option<PathBuf>,
    pub acl_file: Option<PathBuf>,
    /// The policy has a login, no ACL file, and not `<without-permissions>ALL`.
    pub allows_nothing: bool,
    pub allow_anonymous: bool,
    pub use_identity_as_username: bool,
    pub use_username_as_clientid: bool,
    pub client_id_prefix: Option<String>,
    /// The files are not polled for changes.
    pub reload_on_sighup_only: bool,
}

impl Policy {
    pub fn covers(&self, listener: &str) -> bool {
        self.listener_names.is_empty() || self.listener_names.iter().any(|name| name == listener)
    }

    /// Reads the files, and returns them with their warnings. Performs blocking I/O.
    ///
    /// # Errors
    /// A file cannot be read, or the ACL file has a mistake.
    pub fn load(&self) -> Result<(PolicyFiles, Vec<Diagnostic>), ConfigErrors> {
        let mut found = ConfigErrors {
            errors: Vec::new(),
            warnings: Vec::new(),
        };
        let files = PolicyFiles {
            passwords: self
                .password_file
                .as_deref()
                .map(|path| read_file(path, passwords::parse, &mut found)),
            acl: self
                .acl_file
                .as_deref()
                .map(|path| read_file(path, acl::parse, &mut found)),
        };
        if found.errors.is_empty() {
            Ok((files, found.warnings))
        } else {
            Err(found)
        }
    }
}

/// The contents of the files of a [`Policy`].
#[derive(Debug, Default, PartialEq, Eq)]
pub struct PolicyFiles {
    pub passwords: Option<Passwords>,
    pub acl: Option<Acl>,
}

impl PolicyFiles {
    /// Returns files without users or rules, which allow nothing.
    pub fn empty(policy: &Policy) -> Self {
        Self {
            passwords: policy.password_file.is_some().then(Passwords::new),
            acl: policy.acl_file.is_some().then(Acl::default),
        }
    }
}

/// Returns the trimmed lines that are neither empty nor comments, with their numbers.
pub fn lines(text: &str) -> impl Iterator<Item = (u32, &str)> {
    let end = if text.contains('\n') { '\n' } else { '\r' };
    let trimmed = text
        .split(end)
        .map(|line| line.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}'));
    (1..)
        .zip(trimmed)
        .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

/// Splits a line into its first word and the rest.
pub fn split_word(line: &str) -> (&str, &str) {
    line.split_once(char::is_whitespace)
        .map_or((line, ""), |(word, rest)| (word, rest.trim_start()))
}

fn read_file<T: Default>(
    path: &Path,
    parse: fn(&str, &Report) -> T,
    found: &mut ConfigErrors,
) -> T {
    let report = Report::new(&path.display().to_string());
    let parsed = match read_bounded(path, CREDENTIALS_SIZE_MAX) {
        // Mosquitto reads bytes, so a comment may be in any encoding.
        Ok(raw) if raw.len() <= CREDENTIALS_SIZE_MAX => parse(&text::decode_lossy(&raw), &report),
        other => {
            let cause = other.map_or_else(
                |error| error.to_string(),
                |_| format!("larger than {CREDENTIALS_SIZE_MAX} bytes"),
            );
            report.error(0, "", format!("cannot be read: {cause}"));
            T::default()
        }
    };
    let (errors, warnings) = report.into_parts();
    found.errors.extend(errors);
    found.warnings.extend(warnings);
    parsed
}

pub(crate) fn section() -> Section {
    let rules = [
        Rule::group(
            "policy",
            "Mosquitto's security options. A listener gets the first policy that covers it.",
        )
        .repeated()
        .if_absent("none"),
        Rule::text("policy/listener-name", "A listener that the policy covers.")
            .repeated()
            .if_absent("all listeners"),
        Rule::file(
            "policy/password-file",
            "A file from `mosquitto_passwd`, with `$6$`, `$7$` or `$argon2id$` hashes.",
        )
        .if_absent("user names are not verified"),
        Rule::file(
            "policy/acl-file",
            "An ACL file with `user`, `topic` and `pattern` lines.",
        )
        .if_absent("`without-permissions` applies; a policy with no login allows all topics"),
        without_permissions::rule("policy/without-permissions", "without `acl-file`"),
        Rule::flag(
            "policy/allow-anonymous",
            false,
            "Accepts clients without a user name. Without a password file, accepts every client.",
        ),
        Rule::flag(
            "policy/use-identity-as-username",
            false,
            "Requires a client certificate, and uses its common name as the user name. The password file is not used.",
        ),
        Rule::flag(
            "policy/use-username-as-clientid",
            false,
            "Replaces a client's ID with its user name, and refuses a client without one.",
        ),
        Rule::text(
            "policy/client-id-prefix",
            "Refuses clients whose ID does not start with this text.",
        )
        .if_absent("any ID"),
        Rule::flag(
            "policy/reload-on-sighup-only",
            false,
            "Reloads the files only on SIGHUP, as Mosquitto does. Otherwise a node reloads them within seconds of a change, even if a \
             slow script is still writing them.",
        ),
        Rule::text(
            "not-imported",
            "Written by `troupemq config import` for a protection that it could not carry over. The node does not start until the element \
             is removed.",
        )
        .repeated()
        .if_absent("none"),
    ];
    let intro = "Authenticates clients with Mosquitto's password and ACL files. \
                 `troupemq config import` writes this section. See [from-mosquitto.md](from-mosquitto.md).";
    Section::new(
        "mosquitto-access",
        "Mosquitto's password and ACL files",
        intro,
    )
    .rules(rules)
}

pub(crate) fn read(element: &View<'_>) -> MosquittoAccess {
    for open in element.all("not-imported") {
        let text = if open.is_substituted() {
            redact::VALUE
        } else {
            open.content().unwrap_or_default()
        };
        open.error(format!(
            "{text}; remove this element once the protection is replaced or no longer needed"
        ));
    }
    let mut policies: Vec<Policy> = Vec::new();
    for view in element.all("policy") {
        let names = view.all("listener-name");
        let must_choose = view.at("password-file").exists()
            || view.flag("use-identity-as-username")
            || view.at("without-permissions").exists();
        let policy = Policy {
            listener_names: names
                .iter()
                .filter_map(View::content)
                .map(str::to_owned)
                .collect(),
            password_file: view.at("password-file").file(),
            acl_file: view.at("acl-file").file(),
            allows_nothing: must_choose
                && !view.at("acl-file").exists()
                && !without_permissions::allows_all(&view, "add <acl-file>"),
            allow_anonymous: view.flag("allow-anonymous"),
            use_identity_as_username: view.flag("use-identity-as-username"),
            use_username_as_clientid: view.flag("use-username-as-clientid"),
            client_id_prefix: view.optional("client-id-prefix"),
            reload_on_sighup_only: view.flag("reload-on-sighup-only"),
        };
        for name in names
            .iter()
            .filter(|name| !listeners::exists(name, name.content().unwrap_or_default()))
        {
            name.invalid("the name of a listener, `sse` or `grpc`");
        }
        let shadowed = |earlier: &Policy| {
            earlier.listener_names.is_empty()
                || policy
                    .listener_names
                    .iter()
                    .any(|name| earlier.covers(name))
        };
        if policies.iter().any(shadowed) {
            view.error(
                "an earlier policy covers a listener of this one; give each listener one policy, and put the general one last",
            );
        }
        // Several policies may share a file.
        let found = policy
            .load()
            .map_or_else(|failed| failed.errors, |(_, warnings)| warnings);
        for diagnostic in found {
            let file = view.at("password-file").redact_path(&diagnostic.file);
            let file = view.at("acl-file").redact_path(&file);
            view.report().adopt_once(Diagnostic { file, ..diagnostic });
        }
        policies.push(policy);
    }
    MosquittoAccess { policies }
}
