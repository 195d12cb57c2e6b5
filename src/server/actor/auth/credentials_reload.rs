//! Reloads the File RBAC credentials when the file changes, and archives the previous file as
//! HiveMQ does. An invalid file is logged, and the previous credentials stay in use.

use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use super::AuthService;
use crate::actor::mailbox::clock;
use crate::auth::FileRbac;
use crate::config::rbac::{self, Credentials};
use crate::reload::{self, FileState, ReloadStatus};
use crate::telemetry::utc::Utc;

/// The archive folder, inside the extension's folder.
const ARCHIVE: &str = "credentials-archive";
/// The most archived files. The oldest are deleted.
const ARCHIVED_MAX: usize = 100;

/// The File RBAC authenticator, and the last seen state of its file.
pub struct CredentialsReloader {
    rbac: FileRbac,
    seen: Option<FileState>,
    status: ReloadStatus,
    /// The content of the active file, to archive when it is replaced.
    in_force: Option<Vec<u8>>,
    /// Notifies the connected clients of a reload.
    service: Option<Arc<AuthService>>,
}

/// The result of checking the file.
#[derive(Debug, PartialEq, Eq)]
enum CheckResult {
    /// The file has not changed.
    Same,
    Reloaded,
    /// The metadata changed, but the content did not.
    Touched,
    /// The file is invalid. This is logged once per change.
    Refused,
}

impl CredentialsReloader {
    /// Loads the file at startup. If it is invalid, all clients are refused. See `FileRbac::new`
    /// for `secret`. Blocks.
    pub fn start(settings: rbac::FileRbacSettings, secret: &[u8; 32]) -> Self {
        let seen = FileState::at(&settings.credentials);
        let (credentials, in_force) = match rbac::load(&settings) {
            Ok(loaded) => (Some(loaded.credentials), Some(loaded.raw)),
            // The configuration check has just read the file and reported the error.
            Err(_) => (None, None),
        };
        Self {
            rbac: FileRbac::new(settings, credentials, secret),
            seen,
            status: ReloadStatus::new("the credentials of File RBAC"),
            in_force,
            service: None,
        }
    }

    /// Makes each reload apply to the clients that this service has authenticated.
    #[must_use]
    pub fn notifying(self, service: Arc<AuthService>) -> Self {
        Self {
            service: Some(service),
            ..self
        }
    }

    pub fn rbac(&self) -> &FileRbac {
        &self.rbac
    }

    /// Reloads the file if it has changed. Blocks.
    fn check(&mut self) -> CheckResult {
        let settings = self.rbac.settings();
        let seen = FileState::at(&settings.credentials);
        if seen == self.seen {
            return CheckResult::Same;
        }
        self.seen = seen;
        let loaded = rbac::load(settings);
        self.status.set_refused(loaded.is_err());
        match loaded {
            Ok(loaded) if self.in_force.as_ref() == Some(&loaded.raw) => CheckResult::Touched,
            Ok(loaded) => {
                for warning in &loaded.warnings {
                    tracing::warn!("{warning}");
                }
                self.take(loaded.credentials, loaded.raw);
                CheckResult::Reloaded
            }
            Err(errors) => {
                for error in &errors {
                    tracing::error!(
                        "changed credentials are invalid; keeping the previous credentials: {error}"
                    );
                }
                CheckResult::Refused
            }
        }
    }

    fn take(&mut self, credentials: Credentials, raw: Vec<u8>) {
        let users = credentials.users.len();
        self.rbac.replace(credentials);
        if let Some(service) = &self.service {
            service.notify_watchers();
        }
        tracing::info!(users, "reloaded credentials");
        let replaced = self.in_force.replace(raw);
        let archive = self.rbac.settings().folder.join(ARCHIVE);
        if let Some(replaced) = replaced
            && let Err(error) = archive_file(&archive, &replaced, clock::wall_ms() / 1000)
        {
            tracing::warn!(
                archive = %archive.display(),
                %error,
                "the replaced credentials cannot be archived"
            );
        }
    }
}

/// Checks the file at the reload interval until the future is dropped.
pub async fn run(mut reloader: CredentialsReloader) {
    let period = Duration::from_secs(reloader.rbac.settings().reload_interval_s.into());
    reload::poll(period, move || _ = reloader.check()).await;
}

/// Archives a replaced file, readable only by its owner. It never overwrites: further files in the
/// same second get a number in their names.
fn archive_file(archive: &Path, replaced: &[u8], seconds: u64) -> io::Result<()> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(archive)?;
    let stamp = Utc::of(seconds).for_file_name();
    let name = |number: usize| match number {
        1 => format!("{stamp}-credentials.xml"),
        number => format!("{stamp}-{number:02}-credentials.xml"),
    };
    let create = |name: String| {
        OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(archive.join(name))
    };
    let mut tries = (1..ARCHIVED_MAX).map(|number| create(name(number)));
    let taken = |tried: &io::Result<_>| {
        tried
            .as_ref()
            .is_err_and(|error| error.kind() == io::ErrorKind::AlreadyExists)
    };
    let mut file = tries
        .find(|tried| !taken(tried))
        .unwrap_or(Err(io::ErrorKind::AlreadyExists.into()))?;
    file.write_all(replaced)?;
    let mut archived: Vec<PathBuf> = fs::read_dir(archive)?
        .filter_map(|entry| Some(entry.ok()?.path()))
        .filter(|path| is_archived(path))
        .collect();
    // Names sort by time.
    archived.sort();
    let too_many = archived.len().saturating_sub(ARCHIVED_MAX);
    archived.iter().take(too_many).try_for_each(fs::remove_file)
}

fn is_archived(path: &Path) -> bool {
    path.file_name()
        .is_some_and(|name| name.to_string_lossy().ends_with("-credentials.xml"))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use crate::config::rbac::{FileRbacSettings, PasswordType};

    #[test]
    fn a_changed_file_is_taken_and_archived_and_a_bad_one_changes_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let credentials = folder.path().join("credentials.xml");
        let file = |user: &str| {
            format!(
                "<file-rbac><users><user><name>{user}</name><password>pw</password><roles><id>r</id></roles></user></users>\
                 <roles><role><id>r</id><permissions><permission><topic>#</topic></permission></permissions></role></roles></file-rbac>"
            )
        };
        // A new inode each time, so the test does not depend on file timestamps.
        let put = |text: &str| {
            let new = folder.path().join(format!("new-{}", text.len()));
            fs::write(&new, text).unwrap();
            fs::rename(&new, &credentials).unwrap();
        };
        let settings = FileRbacSettings {
            folder: folder.path().to_owned(),
            credentials: credentials.clone(),
            reload_interval_s: 1,
            password_type: PasswordType::Plain,
            listener_names: None,
            next_instead_of_fail: false,
            passwords_optional: false,
        };
        let archived = || -> Vec<String> {
            let Ok(entries) = fs::read_dir(folder.path().join(ARCHIVE)) else {
                return Vec::new();
            };
            entries
                .map(|entry| fs::read_to_string(entry.unwrap().path()).unwrap())
                .collect()
        };
        let mut reloader = CredentialsReloader::start(settings, &[1; 32]);
        let permit =
            |mode: u32| fs::set_permissions(&credentials, PermissionsExt::from_mode(mode)).unwrap();
        let request = crate::auth::Request::default();
        let knows = |reloader: &CredentialsReloader, user: &str| {
            reloader.rbac.principal(&user.into(), &request).is_some()
        };
        assert!(!knows(&reloader, "a"), "there is no file");
        put(&file("a"));
        assert_eq!(reloader.check(), CheckResult::Reloaded);
        assert!(knows(&reloader, "a") && archived().is_empty());
        put("<file-rbac><users>");
        assert_eq!(
            (reloader.check(), reloader.check()),
            (CheckResult::Refused, CheckResult::Same),
            "told once"
        );
        assert!(knows(&reloader, "a") && archived().is_empty());
        fs::remove_file(&credentials).unwrap();
        assert_eq!(
            (reloader.check(), reloader.check()),
            (CheckResult::Refused, CheckResult::Same)
        );
        assert!(knows(&reloader, "a"));
        put(&file("another"));
        assert_eq!(reloader.check(), CheckResult::Reloaded);
        assert!(!knows(&reloader, "a") && knows(&reloader, "another"));
        assert_eq!(archived(), [file("a")]);
        assert_eq!(reloader.check(), CheckResult::Same);
        // Neither identical content nor changed permissions cause a reload.
        put(&file("another"));
        assert_eq!(reloader.check(), CheckResult::Touched);
        permit(0o600);
        assert_eq!(reloader.check(), CheckResult::Touched);
        assert_eq!(archived().len(), 1);
    }

    #[test]
    fn archived_files_are_bounded_and_none_is_written_over() {
        let folder = tempfile::tempdir().unwrap();
        let archive = folder.path().join(ARCHIVE);
        let names = || {
            let mut names: Vec<String> = fs::read_dir(&archive)
                .unwrap()
                .map(|entry| entry.unwrap().file_name().into_string().unwrap())
                .collect();
            names.sort();
            names
        };
        for text in ["1", "2", "3"] {
            archive_file(&archive, text.as_bytes(), 1_700_000_000).unwrap();
        }
        let expected = [
            "20231114-22-13-20-02-credentials.xml",
            "20231114-22-13-20-03-credentials.xml",
            "20231114-22-13-20-credentials.xml",
        ];
        assert_eq!(names(), expected);
        assert_eq!(fs::read_to_string(archive.join(expected[2])).unwrap(), "1");
        assert_eq!(
            fs::metadata(archive.join(expected[0]))
                .unwrap()
                .permissions()
                .mode()
                & 0o777,
            0o600
        );
        for later in 1..=ARCHIVED_MAX as u64 {
            archive_file(&archive, b"x", 1_700_000_000 + later).unwrap();
        }
        assert_eq!(names().len(), ARCHIVED_MAX);
        assert_eq!(
            names()[0],
            "20231114-22-13-21-credentials.xml",
            "the oldest went"
        );
    }
}
