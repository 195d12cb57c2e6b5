//! The service's files: writing them safely, reading them from any node, and zipping them.

use std::fs::{self, File};
use std::io::{self, Cursor, ErrorKind, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use troupemq_core::replica::NodeId;
use zip::write::SimpleFileOptions;
use zip::{CompressionMethod, ZipWriter};

use super::peers::{Request, TIMEOUT};
use super::{Admin, blocking};
use crate::rest::ApiError;
use crate::rest::model::Timestamp;

/// The part of a file in one response to another node.
const PART_BYTES: u64 = 256 * 1024;

/// A file that other nodes may read, by its id.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum AdminFile {
    Trace(String),
    Archive(String),
}

impl Admin {
    pub(super) fn trace_folder(&self) -> PathBuf {
        self.settings.folder.join("traces")
    }

    pub(super) fn archive_folder(&self) -> PathBuf {
        self.settings.folder.join("diagnostics")
    }

    pub(super) fn path_of(&self, file: &AdminFile) -> PathBuf {
        match file {
            AdminFile::Trace(id) => self.trace_folder().join(format!("{}.log", file_name(id))),
            AdminFile::Archive(id) => self.archive_folder().join(format!("{}.zip", file_name(id))),
        }
    }

    /// The part of a node's file at `offset`. It is empty at the end, and if there is no such file.
    pub(super) async fn read_file(
        &self,
        node: NodeId,
        file: &AdminFile,
        offset: u64,
    ) -> Result<Vec<u8>, ApiError> {
        let part: String = self
            .ask(
                node,
                &Request::ReadFile {
                    file: file.clone(),
                    offset,
                },
                TIMEOUT,
            )
            .await?;
        STANDARD.decode(part).map_err(ApiError::internal)
    }

    /// Returns base64.
    pub(super) async fn read_local_file(
        &self,
        file: &AdminFile,
        offset: u64,
    ) -> Result<String, ApiError> {
        if matches!(file, AdminFile::Trace(_)) && offset == 0 {
            self.flush_traces().await;
        }
        let path = self.path_of(file);
        blocking(move || read(&path, |_| offset, PART_BYTES).map(|part| STANDARD.encode(part)))
            .await?
            .map_err(file_error)
    }
}

pub(super) fn file_error(error: impl std::fmt::Display) -> ApiError {
    ApiError::unavailable(format_args!(
        "A file of the admin service cannot be used: {error}"
    ))
}

/// Replaces the characters that could leave a folder or confuse an unzip program.
pub(super) fn file_name(text: &str) -> String {
    text.replace(
        |c: char| !c.is_ascii_alphanumeric() && c != '-' && c != '_',
        "_",
    )
}

/// Reads up to `bytes_max` bytes at the offset that `start` computes from the file's length.
fn read(path: &Path, start: impl FnOnce(u64) -> u64, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut file = match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        opened => opened?,
    };
    let mut bytes = Vec::new();
    file.seek(SeekFrom::Start(start(file.metadata()?.len())))?;
    file.take(bytes_max).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// The whole lines within the last `bytes_max` bytes of a file.
pub(super) fn tail(path: &Path, bytes_max: u64) -> io::Result<String> {
    let bytes = read(path, |len| len.saturating_sub(bytes_max), bytes_max)?;
    let text = String::from_utf8_lossy(&bytes);
    let is_cut = bytes.len() as u64 == bytes_max;
    Ok(if is_cut {
        text.split_once('\n').map_or("", |(_, rest)| rest)
    } else {
        &*text
    }
    .to_owned())
}

/// Replaces a file atomically and durably, and creates its folder if needed.
pub fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    let folder = path.parent().unwrap_or(path);
    let temporary = path.with_extension("tmp");
    let missing = folder
        .ancestors()
        .take_while(|folder| !folder.as_os_str().is_empty() && !folder.exists())
        .count();
    fs::create_dir_all(folder)?;
    let mut file = File::create(&temporary)?;
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(&temporary, path)?;
    // The name of each new folder is in its parent.
    folder
        .ancestors()
        .take(missing + 1)
        .try_for_each(|folder| File::open(Path::new(".").join(folder))?.sync_all())
}

/// A zip file in memory.
pub(super) struct Zip(Box<ZipWriter<Cursor<Vec<u8>>>>);

impl Zip {
    pub(super) fn new() -> Self {
        Self(Box::new(ZipWriter::new(Cursor::default())))
    }

    pub(super) fn start_file(&mut self, name: &str) -> Result<(), ApiError> {
        let options = SimpleFileOptions::default().compression_method(CompressionMethod::Deflated);
        self.0
            .start_file(name, options.last_modified_time(now().unwrap_or_default()))
            .map_err(ApiError::internal)
    }

    /// Compresses on another thread.
    pub(super) async fn write(mut self, bytes: Vec<u8>) -> Result<Self, ApiError> {
        blocking(move || self.0.write_all(&bytes).map(|()| self))
            .await?
            .map_err(ApiError::internal)
    }

    pub(super) fn finish(self) -> Result<Vec<u8>, ApiError> {
        self.0
            .finish()
            .map(Cursor::into_inner)
            .map_err(ApiError::internal)
    }
}

fn now() -> Option<zip::DateTime> {
    let at =
        OffsetDateTime::from_unix_timestamp(i64::try_from(Timestamp::now().0 / 1000).ok()?).ok()?;
    zip::DateTime::from_date_and_time(
        at.year().try_into().ok()?,
        at.month().into(),
        at.day(),
        at.hour(),
        at.minute(),
        at.second(),
    )
    .ok()
}
