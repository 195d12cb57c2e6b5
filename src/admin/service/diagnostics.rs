//! Diagnostic archives: a zip file with the status, metrics, settings and recent logs of every
//! node.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use troupemq_telemetry::logging;

use super::files::{self, AdminFile, Zip, file_error, file_name};
use super::peers::Request;
use super::{Admin, blocking};
use crate::rest::ApiError;
use crate::rest::model::{DiagnosticArchive, Page, Timestamp};

/// A node keeps this many archives, and deletes older ones.
const KEPT: usize = 5;
/// The end of each log that an archive includes.
const LOG_BYTES_MAX: u64 = 256 * 1024;

impl Admin {
    /// Collects the files of all nodes, and stores the archive on this one.
    pub(crate) async fn create_archive(&self) -> Result<DiagnosticArchive, ApiError> {
        let _alone = self.zipping.lock().await;
        let all = self
            .ask_all::<Vec<(String, String)>>(&Request::Diagnostics)
            .await;
        let mut zip = Zip::new();
        for (_, node, node_files) in all.answers {
            for (name, text) in node_files {
                zip.start_file(&format!("{}/{name}", file_name(&node)))?;
                zip = zip.write(text.into_bytes()).await?;
            }
        }
        if !all.missing.is_empty() {
            zip.start_file("missing-nodes.txt")?;
            zip = zip
                .write((all.missing.join("\n") + "\n").into_bytes())
                .await?;
        }
        let content = zip.finish()?;
        let created_at = Timestamp::now();
        let time = created_at
            .to_string()
            .replace(['-', ':', 'Z'], "")
            .replace(['T', '.'], "-");
        let id = format!("{time}-{}", file_name(&self.name));
        let bytes = content.len() as u64;
        let path = self.path_of(&AdminFile::Archive(id.clone()));
        let folder = self.archive_folder();
        let store = move || {
            files::replace(&path, &content)?;
            stored(&folder)
                .iter()
                .skip(KEPT)
                .try_for_each(|(id, ..)| fs::remove_file(folder.join(format!("{id}.zip"))))
        };
        blocking(store).await?.map_err(file_error)?;
        Ok(DiagnosticArchive {
            missing_nodes: all.missing,
            ..self.archive(id, created_at, bytes)
        })
    }

    /// The archives of all nodes, newest first.
    pub(crate) async fn archives(&self) -> Page<DiagnosticArchive> {
        let mut page = self
            .ask_all::<Vec<DiagnosticArchive>>(&Request::Archives)
            .await
            .into_page(|archives| archives);
        page.items.sort_by(|one, other| other.id.cmp(&one.id));
        page
    }

    pub(crate) async fn archive_file(&self, id: &str) -> Result<Vec<u8>, ApiError> {
        let answers = self
            .ask_all::<Vec<DiagnosticArchive>>(&Request::Archives)
            .await
            .answers;
        let holder = answers
            .iter()
            .find(|(_, _, archives)| archives.iter().any(|archive| archive.id == id));
        let node = holder.ok_or_else(|| ApiError::not_found(id))?.0;
        let file = AdminFile::Archive(id.to_owned());
        let mut content = Vec::new();
        loop {
            let part = self.read_file(node, &file, content.len() as u64).await?;
            if part.is_empty() {
                return Ok(content);
            }
            content.extend(part);
        }
    }

    pub(super) async fn local_archives(&self) -> Result<Vec<DiagnosticArchive>, ApiError> {
        let folder = self.archive_folder();
        let found = blocking(move || stored(&folder)).await?;
        Ok(found
            .into_iter()
            .map(|(id, created_at, bytes)| self.archive(id, created_at, bytes))
            .collect())
    }

    pub(super) async fn local_diagnostics(&self) -> Result<Vec<(String, String)>, ApiError> {
        let control = Arc::clone(&self.control);
        let folder = self.settings.log_folder.clone();
        blocking(move || {
            let log = |name: &str| {
                files::tail(&folder.join(name), LOG_BYTES_MAX)
                    .unwrap_or_else(|error| format!("{error}\n"))
            };
            control
                .diagnostics()
                .into_iter()
                .chain(["event.log", "audit.log"].map(|name| (name.to_owned(), log(name))))
                .chain([("broker.log".to_owned(), logging::recent_lines())])
                .collect()
        })
        .await
    }

    fn archive(&self, id: String, created_at: Timestamp, bytes: u64) -> DiagnosticArchive {
        DiagnosticArchive {
            id,
            created_at,
            state: "COMPLETED".to_owned(),
            bytes,
            node: self.name.clone(),
            missing_nodes: Vec::new(),
        }
    }
}

/// The id, time and size of each archive in a folder, newest first.
fn stored(folder: &Path) -> Vec<(String, Timestamp, u64)> {
    let describe = |entry: fs::DirEntry| {
        let id = entry.file_name().to_str()?.strip_suffix(".zip")?.to_owned();
        let metadata = entry.metadata().ok()?;
        let modified = metadata
            .modified()
            .ok()?
            .duration_since(std::time::UNIX_EPOCH)
            .ok()?;
        Some((
            id,
            Timestamp(modified.as_millis().try_into().ok()?),
            metadata.len(),
        ))
    };
    let mut archives: Vec<_> = fs::read_dir(folder)
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(describe)
        .collect();
    archives.sort_unstable_by(|one, other| other.cmp(one));
    archives
}
