//! Downloads to files, and the progress bar of transfers.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use reqwest::Method;
use serde_json::json;

use super::api::Api;
use super::{Error, output};

/// It is drawn only if standard error is a terminal.
pub(super) fn progress_bar(phase: &'static str, length: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("{msg:12} {wide_bar} {percent:>3} %")
        .unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::new(length)
        .with_style(style)
        .with_message(phase)
        .with_finish(ProgressFinish::AndClear)
}

/// A file that gets its name only when it is complete and on disk.
pub(super) struct Download<'a> {
    path: &'a Path,
    partial: PathBuf,
    file: File,
    verify: fn(&Path) -> io::Result<()>,
}

impl<'a> Download<'a> {
    pub(super) fn prepare(path: &'a Path) -> Result<Self, Error> {
        if path.symlink_metadata().is_ok() {
            return Err(Error::Usage(format!(
                "{} exists; give the name of a new file",
                path.display()
            )));
        }
        let mut partial = path.as_os_str().to_owned();
        partial.push(format!(".{}.partial", std::process::id()));
        // The file may hold payloads or passwords, so only its owner may read it.
        let file = OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&partial);
        let file = file
            .map_err(|error| Error::Usage(format!("cannot create {}: {error}", path.display())))?;
        Ok(Self {
            path,
            partial: partial.into(),
            file,
            verify: |_| Ok(()),
        })
    }

    /// Like `prepare`, but a damaged backup is not saved.
    pub(super) fn prepare_backup(path: &'a Path) -> Result<Self, Error> {
        let mut download = Self::prepare(path)?;
        download.verify = troupemq_admin::backup::verify_checksum;
        Ok(download)
    }

    /// Downloads `source`, which is relative to `/api/v1/`, and prints where it is.
    pub(super) fn save(self, api: &Api, source: &str, json: bool) -> Result<(), Error> {
        let path = self.path;
        let bytes = self.run(api, source)?;
        let saved = json!({ "file": path.display().to_string(), "bytes": bytes });
        output::print(json, &saved, || {
            Ok(format!(
                "saved as {} ({})",
                path.display(),
                output::bytes(bytes)
            ))
        })
    }

    /// Returns the size of the file.
    pub(super) fn run(self, api: &Api, source: &str) -> Result<u64, Error> {
        let response = api.send(api.request(Method::GET, source))?;
        let expected = response.content_length();
        let mut reader = progress_bar("downloading", expected.unwrap_or(0)).wrap_read(response);
        let saved = io::copy(&mut reader, &mut &self.file).and_then(|bytes| {
            if expected.is_some_and(|expected| expected != bytes) {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            (self.verify)(&self.partial)?;
            self.finish()?;
            Ok(bytes)
        });
        saved.map_err(|error| {
            Error::Failed(format!(
                "cannot download to {}: {error}",
                self.path.display()
            ))
        })
    }

    /// Saves content that has already arrived.
    pub(super) fn write(self, content: &str) -> io::Result<()> {
        io::Write::write_all(&mut &self.file, content.as_bytes())?;
        self.finish()
    }

    fn finish(&self) -> io::Result<()> {
        self.file.sync_all()?;
        std::fs::rename(&self.partial, self.path)?;
        File::open(Path::new(".").join(self.path.parent().unwrap_or(self.path)))?.sync_all()
    }
}

impl Drop for Download<'_> {
    fn drop(&mut self) {
        let _renamed = std::fs::remove_file(&self.partial);
    }
}
