//! Downloads to files or standard output, and the progress bar of transfers.

use std::fs::{File, OpenOptions};
use std::io::{self, IsTerminal, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use reqwest::Method;
use serde_json::{Value, json};
use troupemq_admin::rest::model::escape_json;

use super::api::Api;
use super::{Error, output};
use crate::cli::write_line;
use crate::config::stdio;

/// It is drawn only if standard error is a terminal.
pub(super) fn progress_bar(phase: &'static str, length: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("{msg:12} {wide_bar} {percent:>3} %")
        .unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::new(length)
        .with_style(style)
        .with_message(phase)
        .with_finish(ProgressFinish::AndClear)
}

/// Says where a download is.
pub(super) fn saved(path: &Path) -> String {
    if stdio::is_standard(path) {
        "written to standard output".to_owned()
    } else {
        format!("saved as {}", path.display())
    }
}

/// Prints the result of a command, on standard error if its download has taken standard output.
pub(super) fn report(
    download: Option<&Path>,
    json: bool,
    value: &Value,
    text: String,
) -> Result<(), Error> {
    if !download.is_some_and(stdio::is_standard) {
        return output::print(json, value, || Ok(text));
    }
    let as_json = json.then(|| escape_json(&format!("{value:#}")));
    write_line(&mut io::stderr(), as_json.unwrap_or(text));
    Ok(())
}

/// Standard output, or a file that gets its name only when it is complete and on disk.
pub(super) struct Download<'a> {
    path: &'a Path,
    /// `None` for standard output.
    partial: Option<PathBuf>,
    file: File,
    copy: fn(&mut dyn Read, &mut dyn Write) -> io::Result<u64>,
}

impl<'a> Download<'a> {
    /// For binary content, which a terminal would change.
    pub(super) fn prepare(path: &'a Path) -> Result<Self, Error> {
        let download = Self::prepare_text(path)?;
        if download.file.is_terminal() {
            return Err(Error::Usage(
                "standard output is a terminal; redirect it to a file, and run `kubectl exec` or \
                 `docker exec` without -t"
                    .to_owned(),
            ));
        }
        Ok(download)
    }

    /// Like `prepare`, but a damaged backup is not saved.
    pub(super) fn prepare_backup(path: &'a Path) -> Result<Self, Error> {
        let mut download = Self::prepare(path)?;
        download.copy = troupemq_admin::backup::copy_verified;
        Ok(download)
    }

    pub(super) fn prepare_text(path: &'a Path) -> Result<Self, Error> {
        let (partial, file) = if stdio::is_standard(path) {
            (None, stdio::create(path))
        } else if path.symlink_metadata().is_ok() {
            return Err(Error::Usage(format!(
                "{} exists; give the name of a new file, or - for standard output",
                path.display()
            )));
        } else {
            let mut partial = path.as_os_str().to_owned();
            partial.push(format!(".{}.partial", std::process::id()));
            // The file may hold payloads or passwords, so only its owner may read it.
            let file = OpenOptions::new()
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(&partial);
            (Some(partial.into()), file)
        };
        let file = file
            .map_err(|error| Error::Usage(format!("cannot create {}: {error}", path.display())))?;
        Ok(Self {
            path,
            partial,
            file,
            copy: |from, to| io::copy(from, to),
        })
    }

    /// Downloads `source`, which is relative to `/api/v1/`, and prints where it is.
    pub(super) fn save(self, api: &Api, source: &str, json: bool) -> Result<(), Error> {
        let path = self.path;
        let bytes = self.run(api, source)?;
        let value = json!({ "file": path.display().to_string(), "bytes": bytes });
        let text = format!("{} ({})", saved(path), output::bytes(bytes));
        report(Some(path), json, &value, text)
    }

    /// Returns the size of the file.
    pub(super) fn run(self, api: &Api, source: &str) -> Result<u64, Error> {
        let response = api.send(api.request(Method::GET, source))?;
        let expected = response.content_length();
        let mut reader = progress_bar("downloading", expected.unwrap_or(0)).wrap_read(response);
        let saved = (self.copy)(&mut reader, &mut &self.file).and_then(|bytes| {
            if expected.is_some_and(|expected| expected != bytes) {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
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
        (&self.file).write_all(content.as_bytes())?;
        self.finish()
    }

    fn finish(&self) -> io::Result<()> {
        let Some(partial) = &self.partial else {
            return Ok(());
        };
        self.file.sync_all()?;
        std::fs::rename(partial, self.path)?;
        File::open(Path::new(".").join(self.path.parent().unwrap_or(self.path)))?.sync_all()
    }
}

impl Drop for Download<'_> {
    fn drop(&mut self) {
        let _renamed = self.partial.as_ref().map(std::fs::remove_file);
    }
}
