//! Writes and rotates the files of a log: `event.log` and a bounded number of older files, of which
//! `event-1.log` is the newest.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::PathBuf;

use super::EventLogFiles;

/// A log file and its rotated predecessors. Its methods block.
pub struct Files {
    stem: &'static str,
    settings: EventLogFiles,
    current: Option<Current>,
}

struct Current {
    file: File,
    len: u64,
    /// Device and inode, to detect that the file was moved or removed.
    id: (u64, u64),
}

impl Files {
    pub(super) fn new(settings: EventLogFiles) -> Self {
        Self::named("event", settings)
    }

    /// A log whose files are called `<stem>.log`, `<stem>-1.log` and so on.
    pub fn named(stem: &'static str, settings: EventLogFiles) -> Self {
        Self {
            stem,
            settings,
            current: None,
        }
    }

    pub fn path(&self) -> PathBuf {
        self.settings.folder.join(format!("{}.log", self.stem))
    }

    fn rotated(&self, number: usize) -> PathBuf {
        self.settings
            .folder
            .join(format!("{}-{number}.log", self.stem))
    }

    /// Appends whole lines. Creates the file again if it was moved or removed.
    ///
    /// # Errors
    /// The lines may be written partly or not at all. The next write starts on a new line.
    pub fn append(&mut self, text: &[u8]) -> io::Result<()> {
        let appended = self.try_append(text);
        if appended.is_err() {
            // The next write reopens the file and terminates a partial last line.
            self.current = None;
        }
        appended
    }

    fn try_append(&mut self, text: &[u8]) -> io::Result<()> {
        if text.is_empty() {
            return Ok(());
        }
        let at_path = fs::metadata(self.path())
            .ok()
            .map(|metadata| (metadata.dev(), metadata.ino()));
        let mut current = match self.current.take() {
            Some(current) if at_path == Some(current.id) => current,
            _ => self.open()?,
        };
        let added = u64::try_from(text.len()).unwrap_or(u64::MAX);
        if current.len > 0 && current.len.saturating_add(added) > self.settings.file_bytes_max {
            drop(current);
            self.rotate()?;
            current = self.open()?;
        }
        current.file.write_all(text)?;
        current.len += added;
        self.current = Some(current);
        Ok(())
    }

    fn open(&self) -> io::Result<Current> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o750)
            .create(&self.settings.folder)?;
        let mut file = OpenOptions::new()
            .read(true)
            .append(true)
            .create(true)
            .mode(0o640)
            .open(self.path())?;
        let metadata = file.metadata()?;
        let mut len = metadata.len();
        if len > 0 {
            let mut last = [0];
            file.seek(SeekFrom::End(-1))?;
            match file.read_exact(&mut last) {
                // Nothing can be appended to a sector that cannot be read.
                Err(error) if error.raw_os_error().is_some() => {
                    self.rotate()?;
                    tracing::warn!(
                        path = %self.path().display(),
                        %error,
                        "cannot read the end of a log file; starting a new one"
                    );
                    return self.open();
                }
                read => read?,
            }
            if last != *b"\n" {
                file.write_all(b"\n")?;
                len += 1;
            }
        }
        Ok(Current {
            file,
            len,
            id: (metadata.dev(), metadata.ino()),
        })
    }

    /// Shifts each file to the next number, overwriting the oldest.
    fn rotate(&self) -> io::Result<()> {
        for number in (1..self.settings.kept_max).rev() {
            rename_if_exists(&self.rotated(number), &self.rotated(number + 1))?;
        }
        rename_if_exists(&self.path(), &self.rotated(1))
    }
}

fn rename_if_exists(from: &PathBuf, to: &PathBuf) -> io::Result<()> {
    match fs::rename(from, to) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        renamed => renamed,
    }
}
