//! The XML file of a built-in extension, in the `extensions` folder of a HiveMQ installation.
//!
//! Another crate implements [`ExtensionFile`] and registers it with [`Schema::with_extension`]. The
//! file is then validated with `config.xml`, printed by `troupemq config check` and described in
//! the reference. [`Config::watch_extension`] reloads it.

use std::any::{Any, TypeId};
use std::marker::PhantomData;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_128;

use crate::diagnostic::{ConfigErrors, Diagnostic, Level, Report};
use crate::home::{DISABLED, Home};
use crate::limits::{ELEMENTS_MAX, FILE_SIZE_MAX};
use crate::render::Summary;
use crate::schema::{Context, Schema, Section, View, shape};
use crate::tls::TlsBlock;
use crate::{Config, placeholder, read_bounded, text, xml};

/// The settings in an extension's own file.
///
/// Unknown elements cause warnings, except those of TLS and authentication, which are errors. A
/// relative path starts at the file's directory, the extension's folder or the home folder,
/// whichever has the file.
pub trait ExtensionFile: Any + Send + Sync + Sized {
    /// The extension's folder inside `extensions`, such as `hivemq-kafka-extension`.
    const FOLDER: &'static str;
    /// The file's names, relative to that folder. The first that exists is read.
    const FILES: &'static [&'static str];
    /// The name of the root element.
    const ROOT: &'static str;

    /// Describes the file. The base must be `""`, so rule paths are relative to the root element.
    /// The example and the invalid examples are XML inside the root element.
    fn section() -> Section;

    /// Builds the settings. Report problems with [`View::error`], and return any value: the result
    /// is discarded after an error.
    fn read(root: &View<'_>) -> Self;

    /// Whether `${name}` stays in the text, instead of being replaced with an environment variable.
    fn keeps_placeholder(_name: &str) -> bool {
        false
    }
}

/// The valid file of an extension.
#[derive(Debug)]
pub struct LoadedExtension<T> {
    /// `None` if the extension is absent or disabled, or has no file.
    pub settings: Option<T>,
    pub warnings: Vec<Diagnostic>,
}

/// Validates the contents of an extension's file. `file` is its name in diagnostics.
///
/// # Errors
/// All mistakes in the file.
pub fn parse_extension<T: ExtensionFile>(
    raw: &[u8],
    file: &str,
    env: &dyn Fn(&str) -> Option<String>,
) -> Result<LoadedExtension<T>, ConfigErrors> {
    let extension = Extension::of::<T>();
    let report = extension.report(file);
    let parsed = extension.parse(raw, &report, env, &Home::default());
    let (errors, warnings) = report.into_parts();
    typed(parsed, errors, warnings)
}

/// Reloads the file of an extension when it changes.
pub struct ExtensionWatcher<T> {
    extension: Extension,
    home: Home,
    /// The state of the folder at the last load.
    seen: Option<u128>,
    settings: PhantomData<fn() -> T>,
}

impl<T: ExtensionFile> ExtensionWatcher<T> {
    /// Loads the file if it has changed, appeared, disappeared, or been enabled or disabled since
    /// the last load. Each change is reported once. Performs blocking I/O.
    pub fn check(
        &mut self,
        env: &dyn Fn(&str) -> Option<String>,
    ) -> Option<Result<LoadedExtension<T>, ConfigErrors>> {
        let found = self.extension.find(&self.home);
        (Some(found.fingerprint()) != self.seen).then(|| self.finish(&found, env))
    }

    /// Loads the file, changed or not. Performs blocking I/O.
    ///
    /// # Errors
    /// All mistakes in the file.
    pub fn load(
        &mut self,
        env: &dyn Fn(&str) -> Option<String>,
    ) -> Result<LoadedExtension<T>, ConfigErrors> {
        let found = self.extension.find(&self.home);
        self.finish(&found, env)
    }

    fn finish(
        &mut self,
        found: &Found,
        env: &dyn Fn(&str) -> Option<String>,
    ) -> Result<LoadedExtension<T>, ConfigErrors> {
        self.seen = Some(found.fingerprint());
        let (parsed, errors, warnings) = self.extension.load(found, env, &self.home);
        typed(parsed, errors, warnings)
    }
}

impl Config {
    /// Returns the settings in an extension's file, or `None` if the extension is absent or
    /// disabled, or has no file.
    pub fn extension<T: ExtensionFile>(&self) -> Option<&T> {
        self.extensions
            .iter()
            .find_map(|extension| extension.parsed.as_ref()?.settings.downcast_ref())
    }

    /// Returns a watcher that reports changes since this configuration was loaded.
    pub fn watch_extension<T: ExtensionFile>(&self) -> ExtensionWatcher<T> {
        let loaded = self
            .extensions
            .iter()
            .find(|extension| extension.id == TypeId::of::<T>());
        let seen = loaded.map(|extension| extension.fingerprint);
        ExtensionWatcher {
            extension: Extension::of::<T>(),
            home: self.home.clone(),
            seen,
            settings: PhantomData,
        }
    }

    /// Returns the `extensions` folder, which need not exist. `None` for the built-in
    /// configuration.
    pub fn extensions_folder(&self) -> Option<&Path> {
        self.home.extensions.as_deref()
    }
}

/// An [`ExtensionFile`] without its type.
#[derive(Clone)]
pub(crate) struct Extension {
    id: TypeId,
    pub(crate) folder: &'static str,
    pub(crate) files: &'static [&'static str],
    pub(crate) schema: Arc<Schema>,
    read: fn(&View<'_>) -> Box<dyn Any + Send + Sync>,
    keeps_placeholder: fn(&str) -> bool,
}

/// The state of one extension when `config.xml` was loaded.
#[derive(Debug)]
pub(crate) struct ExtensionState {
    id: TypeId,
    fingerprint: u128,
    parsed: Option<Parsed>,
}

impl ExtensionState {
    /// Returns the `config check` output.
    pub(crate) fn summary(&self) -> &str {
        self.parsed.as_ref().map_or("", |parsed| &parsed.summary)
    }

    pub(crate) fn tls_blocks(&self) -> &[TlsBlock] {
        self.parsed
            .as_ref()
            .map_or(&[], |parsed| &parsed.tls_blocks)
    }
}

#[derive(Debug)]
pub(crate) struct Parsed {
    settings: Box<dyn Any + Send + Sync>,
    summary: String,
    tls_blocks: Vec<TlsBlock>,
}

/// The content of an extension's folder.
enum Found {
    /// The folder is absent or disabled.
    Off,
    NoFile(PathBuf),
    File {
        folder: PathBuf,
        path: PathBuf,
        content: Result<Vec<u8>, String>,
        ignored: Vec<PathBuf>,
    },
}

impl Found {
    fn fingerprint(&self) -> u128 {
        match self {
            Self::Off => 0,
            Self::NoFile(_) => 1,
            Self::File { path, content, .. } => {
                let content = content
                    .as_ref()
                    .map_or_else(|error| error.as_bytes(), Vec::as_slice);
                xxh3_128(content) ^ xxh3_128(path.as_os_str().as_encoded_bytes()).rotate_left(1)
            }
        }
    }
}

impl Extension {
    pub(crate) fn of<T: ExtensionFile>() -> Self {
        Self {
            id: TypeId::of::<T>(),
            folder: T::FOLDER,
            files: T::FILES,
            schema: Arc::new(Schema::of_file(T::ROOT, T::section())),
            read: |root| Box::new(T::read(root)),
            keeps_placeholder: T::keeps_placeholder,
        }
    }

    /// Loads the file along with `config.xml`, and adds its diagnostics to `report`.
    pub(crate) fn load_into(
        &self,
        report: &Report,
        env: &dyn Fn(&str) -> Option<String>,
        home: &Home,
    ) -> ExtensionState {
        let found = self.find(home);
        let (parsed, errors, warnings) = self.load(&found, env, home);
        for error in errors {
            report.adopt(error);
        }
        for warning in warnings {
            report.adopt_non_fatal(warning);
        }
        ExtensionState {
            id: self.id,
            fingerprint: found.fingerprint(),
            parsed,
        }
    }

    pub(crate) fn report(&self, file: &str) -> Report {
        Report::new(file).with_secrets(self.schema.secret_names())
    }

    /// Returns `None` if the file is not well-formed. Other errors are only in `report`.
    pub(crate) fn parse(
        &self,
        raw: &[u8],
        report: &Report,
        env: &dyn Fn(&str) -> Option<String>,
        home: &Home,
    ) -> Option<Parsed> {
        if raw.len() > FILE_SIZE_MAX {
            report.error(
                0,
                "",
                format!("larger than {FILE_SIZE_MAX} bytes; check that this is the right file"),
            );
            return None;
        }
        let text = text::decode_xml(raw, report)?;
        let expanded = placeholder::expand_except(&text, env, self.keeps_placeholder, report)?;
        let document = xml::parse_up_to(ELEMENTS_MAX, self.schema.root(), &expanded, report)?;
        let context = Context::new(&self.schema, report, env, home);
        let root = View::root(&document, &context);
        shape::check(&document, &root).then(|| {
            let mut summary = Summary::default();
            summary.extension_file(self.folder, &root);
            let settings = (self.read)(&root);
            Parsed {
                settings,
                summary: summary.into_text(),
                tls_blocks: root.take_tls_blocks(),
            }
        })
    }

    fn find(&self, home: &Home) -> Found {
        let Some(folder) = home.enabled(self.folder) else {
            return Found::Off;
        };
        // A broken symbolic link counts as a file that cannot be read.
        let mut paths = self
            .files
            .iter()
            .map(|name| folder.join(name))
            .filter(|path| path.symlink_metadata().is_ok());
        let Some(path) = paths.next() else {
            return Found::NoFile(folder);
        };
        let ignored = paths.collect();
        let content = read_bounded(&path, FILE_SIZE_MAX).map_err(|error| error.to_string());
        Found::File {
            folder,
            path,
            content,
            ignored,
        }
    }

    /// Returns the settings, the errors and the warnings.
    fn load(
        &self,
        found: &Found,
        env: &dyn Fn(&str) -> Option<String>,
        home: &Home,
    ) -> (Option<Parsed>, Vec<Diagnostic>, Vec<Diagnostic>) {
        let (parsed, report) = match found {
            Found::Off => return (None, Vec::new(), Vec::new()),
            Found::NoFile(folder) => {
                let report = self.report(&folder.display().to_string());
                let name = self.files.first().unwrap_or(&"");
                let message = format!(
                    "the extension {} is not running: it has no {name}; add it, or a file {DISABLED}",
                    self.folder
                );
                report.add(Level::Warning, 0, "", message);
                (None, report)
            }
            Found::File {
                folder,
                path,
                content,
                ignored,
            } => {
                let report = self.report(&path.display().to_string());
                for other in ignored {
                    report.add(
                        Level::Warning,
                        0,
                        "",
                        format!(
                            "takes precedence over {}; remove one of them",
                            other.display()
                        ),
                    );
                }
                let home = Home {
                    folders: [folder].into_iter().chain(&home.folders).cloned().collect(),
                    ..home.clone()
                };
                let content = content
                    .as_ref()
                    .inspect_err(|error| report.error(0, "", format!("cannot be read: {error}")));
                (
                    content
                        .ok()
                        .and_then(|raw| self.parse(raw, &report, env, &home)),
                    report,
                )
            }
        };
        let (errors, warnings) = report.into_parts();
        (parsed, errors, warnings)
    }
}

fn typed<T: ExtensionFile>(
    parsed: Option<Parsed>,
    errors: Vec<Diagnostic>,
    warnings: Vec<Diagnostic>,
) -> Result<LoadedExtension<T>, ConfigErrors> {
    if !errors.is_empty() {
        return Err(ConfigErrors { errors, warnings });
    }
    let settings = parsed
        .and_then(|parsed| parsed.settings.downcast().ok())
        .map(|settings| *settings);
    Ok(LoadedExtension { settings, warnings })
}
