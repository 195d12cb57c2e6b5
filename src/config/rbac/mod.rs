//! Reads the files of HiveMQ's File RBAC extension: users, roles and permissions as plain data.
//!
//! `troupemq config check`, startup and reloads share this code, so they find the same mistakes.

pub mod claim;
pub mod credentials;
mod elements;
mod extension;
pub mod json;
mod reader;
mod template;

use std::path::{Path, PathBuf};

pub use credentials::{
    Activity, Credentials, Hash, Password, Permission, Retain, Role, ScramVerifier, Share, User,
};
pub(super) use elements::{CREDENTIALS, EXTENSION};
pub(super) use extension::PASSWORD_TYPES;
pub use extension::PasswordType;
pub use template::{Piece, Substitutes, Template};

use super::diagnostic::{Diagnostic, Level, Report};
use super::limits::CREDENTIALS_SIZE_MAX;
use super::read_bounded;

/// The name of the extension's folder inside the extensions directory.
pub(crate) const FOLDER: &str = "hivemq-file-rbac-extension";

/// The root elements of the two files.
pub(super) const ROOTS: [&str; 2] = [extension::ROOT, credentials::ROOT];

/// The extension's `config.xml` and the location of its files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileRbacSettings {
    /// The extension's folder. Replaced credentials files are archived below it.
    pub folder: PathBuf,
    pub credentials: PathBuf,
    /// Seconds, at least 1.
    pub reload_interval_s: u32,
    pub password_type: PasswordType,
    /// `None` means all listeners.
    pub listener_names: Option<Vec<String>>,
    /// Whether a client that fails here is passed to the next authenticator.
    pub next_instead_of_fail: bool,
    /// Whether a user may lack a password, because certificate authentication is enabled.
    pub passwords_optional: bool,
}

impl FileRbacSettings {
    /// Settings for no folder and no listener.
    pub fn detached() -> Self {
        Self {
            folder: PathBuf::new(),
            credentials: PathBuf::new(),
            reload_interval_s: 1,
            password_type: PasswordType::Hashed,
            listener_names: Some(Vec::new()),
            next_instead_of_fail: false,
            passwords_optional: false,
        }
    }
}

/// A valid credentials file.
#[derive(Debug)]
pub struct Loaded {
    pub credentials: Credentials,
    /// The file's contents, for the archive when a newer file replaces it.
    pub raw: Vec<u8>,
    pub warnings: Vec<Diagnostic>,
}

/// Locates the extension's files and reads its optional `config.xml`. As in HiveMQ, a mistake there
/// causes a warning in `found`, and the default is used.
pub(super) fn settings(
    folder: &Path,
    passwords_optional: bool,
    found: &mut Vec<Diagnostic>,
) -> FileRbacSettings {
    // The legacy location takes precedence.
    let at = |legacy: &str, name: &str| {
        let legacy = folder.join(legacy);
        if legacy.exists() {
            legacy
        } else {
            folder.join("conf").join(name)
        }
    };
    let extension = extension::read(&at("extension-config.xml", "config.xml"), found);
    FileRbacSettings {
        folder: folder.to_owned(),
        credentials: at("credentials.xml", "credentials.xml"),
        reload_interval_s: extension.reload_interval_s,
        password_type: extension.password_type,
        listener_names: extension.listener_names,
        next_instead_of_fail: extension.next_instead_of_fail,
        passwords_optional,
    }
}

/// Reads the credentials. Performs blocking I/O.
///
/// # Errors
/// As in HiveMQ, any mistake invalidates the whole file.
pub fn load(settings: &FileRbacSettings) -> Result<Loaded, Vec<Diagnostic>> {
    let file = settings.credentials.display().to_string();
    let raw = read_bounded(&settings.credentials, CREDENTIALS_SIZE_MAX)
        .map_err(|error| vec![whole_file(&file, format!("cannot be read: {error}"))])?;
    if raw.len() > CREDENTIALS_SIZE_MAX {
        return Err(vec![whole_file(
            &file,
            format!("larger than {CREDENTIALS_SIZE_MAX} bytes"),
        )]);
    }
    parse(raw, settings)
}

/// Like [`load`], for the contents of the file that `settings` name.
///
/// # Errors
/// The mistakes in the file.
pub fn parse(raw: Vec<u8>, settings: &FileRbacSettings) -> Result<Loaded, Vec<Diagnostic>> {
    let report = Report::new(&settings.credentials.display().to_string());
    let credentials = credentials::parse(&raw, settings, &report);
    let (errors, warnings) = report.into_parts();
    match credentials {
        Some(credentials) if errors.is_empty() => Ok(Loaded {
            credentials,
            raw,
            warnings,
        }),
        _ => Err(errors),
    }
}

fn whole_file(file: &str, message: String) -> Diagnostic {
    Diagnostic {
        level: Level::Error,
        file: file.to_owned(),
        line: 0,
        path: String::new(),
        message,
    }
}

#[cfg(test)]
#[path = "rbac_test.rs"]
mod tests;
