//! Collects the files and messages of an import, and writes the files.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use super::bridges;
use super::source::{self, Line};
use super::xml::{self, Xml};
use crate::config::{Diagnostic, Level};

/// Bytes in a file that is copied. The configuration has the same limit.
const COPY_SIZE_MAX: u64 = 64 * 1024 * 1024;

#[derive(Default)]
pub(super) struct Output {
    /// Paths are relative to the output folder.
    files: Vec<(String, Vec<u8>)>,
    /// The original of each copy, and the copy's name in `conf`.
    copies: Vec<(PathBuf, String)>,
    diagnostics: Vec<Diagnostic>,
    blockers: Vec<String>,
    /// An XML file has a control character, so it would not load.
    has_control_character: bool,
}

impl Output {
    /// Reports a mistake in the input. Nothing is written after one.
    pub(super) fn error(&mut self, line: &Line, message: &str) {
        self.report(line.diagnostic(Level::Error, message));
    }

    /// Reports a line that is not carried over.
    pub(super) fn skip(&mut self, line: &Line, reason: &str) {
        self.report(line.diagnostic(Level::Warning, &format!("not carried over: {reason}")));
    }

    /// Reports a difference that needs no change to the result.
    pub(super) fn note(&mut self, line: &Line, message: &str) {
        self.report(line.diagnostic(Level::Info, message));
    }

    /// Reports a protection that is not carried over. The result does not start until the operator
    /// has dealt with it.
    pub(super) fn block(&mut self, line: &Line, reason: &str) {
        self.skip(line, reason);
        self.blockers.push(
            line.diagnostic(
                Level::Error,
                &format!("restricts access and is not carried over: {reason}"),
            )
            .to_string(),
        );
    }

    pub(super) fn report(&mut self, diagnostic: Diagnostic) {
        self.diagnostics.push(diagnostic);
    }

    pub(super) fn has_errors(&self) -> bool {
        self.diagnostics
            .iter()
            .any(|diagnostic| diagnostic.level == Level::Error)
    }

    pub(super) fn diagnostics(&self) -> Vec<Diagnostic> {
        let mut sorted = self.diagnostics.clone();
        sorted.sort_by(|a, b| (&a.file, a.line).cmp(&(&b.file, b.line)));
        sorted
    }

    pub(super) fn blockers(&self) -> &[String] {
        &self.blockers
    }

    pub(super) fn add_file(&mut self, path: &str, content: Vec<u8>) {
        self.files.push((path.to_owned(), content));
    }

    pub(super) fn add_xml(&mut self, path: &str, root: &Xml) {
        let document = root.document();
        self.has_control_character |= xml::has_control_character(&document);
        self.add_file(path, document.into_bytes());
    }

    /// Reports an error if a control character has reached an XML file. `lines` are the lines of
    /// the input that have one.
    pub(super) fn refuse_control_characters(&mut self, file: &Path, lines: &[Line]) {
        if !self.has_control_character {
            return;
        }
        for line in lines {
            self.error(
                line,
                "the value has a control character, which XML cannot hold; remove it",
            );
        }
        if lines.is_empty() {
            let message = "the path of this file, or of one that it names, has a control character, which XML cannot hold; \
                           rename that file or folder";
            self.report(Diagnostic::new(
                Level::Error,
                file.display().to_string(),
                0,
                message,
            ));
        }
    }

    /// Adds a file next to `config.xml`, and returns its name: `stem`, or `stem-2` if that is
    /// taken.
    pub(super) fn add_beside_config(&mut self, stem: &str, content: Vec<u8>) -> String {
        let mut name = stem.to_owned();
        let mut count = 1;
        while self
            .files
            .iter()
            .any(|(path, _)| path.strip_prefix("conf/") == Some(name.as_str()))
        {
            count += 1;
            name = format!("{stem}-{count}");
        }
        self.add_file(&format!("conf/{name}"), content);
        name
    }

    /// The content of a file that was added next to `config.xml`.
    pub(super) fn beside_config(&self, name: &str) -> &[u8] {
        self.files
            .iter()
            .find(|(path, _)| path.strip_prefix("conf/") == Some(name))
            .map_or(&[], |(_, content)| content.as_slice())
    }

    /// Copies the file that a line names next to `config.xml`, once, and returns the copy's name.
    pub(super) fn copy(&mut self, line: &Line, stem: &str) -> Option<String> {
        let path = line.path(self)?;
        if let Some((_, name)) = self.copies.iter().find(|(original, _)| *original == path) {
            return Some(name.clone());
        }
        let content = self.read(line, &path)?;
        let name = self.add_beside_config(stem, content);
        self.copies.push((path, name.clone()));
        Some(name)
    }

    /// Reads a file that a line refers to. Returns `None` after reporting an error.
    pub(super) fn read(&mut self, line: &Line, path: &Path) -> Option<Vec<u8>> {
        let content = source::read_bounded(path, COPY_SIZE_MAX);
        content
            .inspect_err(|error| {
                self.error(line, &format!("{} cannot be read: {error}", path.display()))
            })
            .ok()
    }

    /// Writes the files, readable by their owner only, and returns their paths.
    pub(super) fn write(&self, folder: &Path, force: bool) -> io::Result<Vec<PathBuf>> {
        let paths: Vec<_> = self
            .files
            .iter()
            .map(|(path, _)| folder.join(path))
            .collect();
        // Bridges from an earlier import must not run with a configuration that has none.
        let bridges = folder.join(bridges::FILE);
        for existing in paths
            .iter()
            .chain([&bridges])
            .filter(|path| path.symlink_metadata().is_ok())
        {
            if !force {
                let message = format!(
                    "{} exists; choose another folder with --output, or add --force",
                    existing.display()
                );
                return Err(io::Error::new(io::ErrorKind::AlreadyExists, message));
            }
            fs::remove_file(existing)?;
        }
        for (path, (_, content)) in paths.iter().zip(&self.files) {
            let write = || {
                fs::create_dir_all(path.parent().unwrap_or(folder))?;
                OpenOptions::new()
                    .write(true)
                    .create_new(true)
                    .mode(0o600)
                    .open(path)?
                    .write_all(content)
            };
            write().map_err(|error| {
                io::Error::new(
                    error.kind(),
                    format!("cannot write {}: {error}", path.display()),
                )
            })?;
        }
        Ok(paths)
    }
}
