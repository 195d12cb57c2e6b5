//! Writes new files: all of them or none, and never over an existing one.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use super::Error;

pub(super) const CONFIG: &str = "config.xml";
pub(super) const PASSWORD: &str = "admin-password";
pub(super) const CA_CERTIFICATE: &str = "ca.crt";
pub(super) const CA_KEY: &str = "ca.key";
pub(super) const SERVER_CERTIFICATE: &str = "server.crt";
pub(super) const SERVER_KEY: &str = "server.key";
pub(super) const NODE_CA_CERTIFICATE: &str = "node-ca.crt";
pub(super) const NODE_CA_KEY: &str = "node-ca.key";
pub(super) const NODE_CERTIFICATE: &str = "node.crt";
pub(super) const NODE_KEY: &str = "node.key";

#[derive(Clone)]
pub(super) struct NewFile {
    /// The path below the output folder.
    pub(super) name: String,
    content: String,
    mode: u32,
}

impl NewFile {
    pub(super) fn public(name: &'static str, content: String) -> Self {
        Self {
            name: name.to_owned(),
            content,
            mode: 0o644,
        }
    }

    /// A file that only its owner can read.
    pub(super) fn private(name: &'static str, content: String) -> Self {
        Self {
            name: name.to_owned(),
            content,
            mode: 0o600,
        }
    }

    pub(super) fn within(self, folder: &str) -> Self {
        Self {
            name: format!("{folder}/{}", self.name),
            ..self
        }
    }
}

pub(super) fn write_all(folder: &Path, files: &[NewFile]) -> Result<(), Error> {
    fs::create_dir_all(folder).map_err(|source| Error::Write {
        path: folder.to_owned(),
        source,
    })?;
    let mut created = Vec::new();
    for file in files {
        let path = folder.join(&file.name);
        if let Err(source) = write(&path, file, &mut created) {
            // A file that stayed would make the next attempt fail.
            for path in created.iter().rev() {
                _ = fs::remove_file(path).or_else(|_| fs::remove_dir(path));
            }
            let exists = source.kind() == io::ErrorKind::AlreadyExists;
            return Err(if exists {
                Error::Exists(path)
            } else {
                Error::Write { path, source }
            });
        }
    }
    Ok(())
}

fn write(path: &Path, file: &NewFile, created: &mut Vec<PathBuf>) -> io::Result<()> {
    if let Some(folder) = path.parent().filter(|folder| !folder.exists()) {
        fs::create_dir(folder)?;
        created.push(folder.to_owned());
    }
    let mut opened = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(file.mode)
        .open(path)?;
    created.push(path.to_owned());
    opened.write_all(file.content.as_bytes())
}
