//! Runs the steps of loading a configuration, and holds the result.

use std::any::Any;
use std::fs::File;
use std::io::{self, Read};
use std::net::SocketAddr;
use std::path::Path;

use crate::diagnostic::{ConfigErrors, Diagnostic, Level, Report};
use crate::extension_file::ExtensionState;
use crate::home::Home;
use crate::limits::FILE_SIZE_MAX;
use crate::render::{self, Masked, Summary};
use crate::schema::{Context, CustomSection, Schema, View, shape};
use crate::sections::{listeners, rest_api, shared_subscriptions};
use crate::settings::HttpListenerKind;
use crate::tls::TlsBlock;
use crate::{Settings, declared, extensions, placeholder, sections, text, xml};

/// The file name of the built-in configuration in diagnostics.
pub(crate) const EMBEDDED_NAME: &str = "built-in configuration";
pub(crate) const EMBEDDED: &str = include_str!("default.xml");

/// The built-in sections of a valid configuration.
#[derive(Debug, Clone, PartialEq)]
pub struct Loaded {
    pub settings: Settings,
    /// Warnings, notes and the errors that do not prevent a start, ordered by line.
    pub warnings: Vec<Diagnostic>,
}

/// A valid configuration, including the custom sections of its [`Schema`].
#[derive(Debug)]
pub struct Config {
    pub loaded: Loaded,
    custom: Vec<Box<dyn Any + Send + Sync>>,
    /// The `config check` output for the elements that are printed only if the file has them.
    written: String,
    /// The values that `written` does not show in full.
    masked: Masked,
    pub(crate) extensions: Vec<ExtensionState>,
    pub(crate) home: Home,
    tls_blocks: Vec<TlsBlock>,
}

impl Config {
    /// Returns the settings of a custom section, or `None` if the file does not contain it.
    pub fn section<T: CustomSection>(&self) -> Option<&T> {
        self.custom
            .iter()
            .find_map(|section| section.downcast_ref())
    }

    /// Returns the TLS files that this configuration and its extensions use.
    pub fn tls_blocks(&self) -> impl Iterator<Item = &TlsBlock> {
        self.tls_blocks
            .iter()
            .chain(self.extensions.iter().flat_map(ExtensionState::tls_blocks))
    }

    /// Formats the effective settings of all sections for `troupemq config check`.
    pub fn render(&self) -> String {
        let text = render::render(&self.loaded.settings);
        self.extensions
            .iter()
            .fold(text + &self.written, |text, extension| {
                text + extension.summary()
            })
    }

    /// Names the secrets and URLs of custom sections that differ from those of `other`. Comparing
    /// the outputs of [`Self::render`] would miss them.
    pub fn changed_secrets<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a str> {
        let names = self.masked.keys().chain(other.masked.keys());
        names
            .filter(|name| self.masked.get(*name) != other.masked.get(*name))
            .map(String::as_str)
    }

    /// Whether any authenticator is on, including those of custom sections.
    pub fn has_authenticator(&self) -> bool {
        self.loaded
            .settings
            .security
            .authentication
            .has_authenticator()
    }

    /// The attributes that a login must keep, because a mount point or `<authorize>` uses them.
    pub fn attribute_names(&self) -> &[String] {
        &self.loaded.settings.topic_access.attribute_names
    }
}

impl Schema {
    /// Reads and validates a file and the files next to it. `-` is standard input. `env` looks up
    /// environment variables.
    pub fn load(
        &self,
        path: &Path,
        env: impl Fn(&str) -> Option<String>,
    ) -> Result<Config, ConfigErrors> {
        let file = path.display().to_string();
        let raw = crate::stdio::read(path, FILE_SIZE_MAX as u64)
            .map_err(|error| file_error(&file, format!("cannot be read: {error}")))?;
        let mut config = self.parse(&raw, &file, &env)?;
        declared::read(path, &mut config.loaded)?;
        Ok(config)
    }

    /// Returns the configuration that `troupemq start` uses without a file, except the listener of
    /// the REST API.
    pub fn embedded_default(&self) -> Result<Config, ConfigErrors> {
        self.embedded_default_and_console()
            .map(|(config, _)| config)
    }

    /// Also returns the address of the REST API and the console. It is separate from the other
    /// listeners, because the node uses a free port if that one is taken.
    pub fn embedded_default_and_console(
        &self,
    ) -> Result<(Config, Option<SocketAddr>), ConfigErrors> {
        let mut config = self.parse(EMBEDDED.as_bytes(), EMBEDDED_NAME, &|_| None)?;
        // The file uses a custom section, which this schema may lack.
        config
            .loaded
            .warnings
            .retain(|warning| self.find(&warning.path).is_some());
        let api = config
            .loaded
            .settings
            .http
            .extract_if(.., |http| http.kind == HttpListenerKind::RestApi)
            .next();
        Ok((
            config,
            api.map(|api| SocketAddr::new(api.bind_address, api.port)),
        ))
    }

    /// Validates the contents of a file. `file` is its name in diagnostics, and relative paths are
    /// resolved against its directory.
    pub fn parse(
        &self,
        raw: &[u8],
        file: &str,
        env: &dyn Fn(&str) -> Option<String>,
    ) -> Result<Config, ConfigErrors> {
        if raw.len() > FILE_SIZE_MAX {
            return Err(file_error(
                file,
                format!("larger than {FILE_SIZE_MAX} bytes; check that this is the right file"),
            ));
        }
        let report = Report::new(file).with_secrets(self.secret_names());
        let Some(text) = text::decode_xml(raw, &report) else {
            return Err(report.into_errors());
        };
        let Some(expanded) = placeholder::expand(&text, env, &report) else {
            return Err(report.into_errors());
        };
        let Some(document) = xml::parse(&expanded, &report) else {
            return Err(report.into_errors());
        };
        let home = Home::of(file, env);
        let context = Context::new(self, &report, env, &home);
        let root = View::root(&document, &context);
        if !shape::check(&document, &root) {
            return Err(report.into_errors());
        }

        // Sections are read even after an error, so that one run reports every error.
        let mut settings = sections::read(&root);
        extensions::apply(&root, &mut settings);
        let custom = self
            .custom_readers()
            .map(|(element, read)| (root.at(element), read))
            .filter(|(view, _)| view.exists())
            .map(|(view, read)| read(&view))
            .collect();
        sections::finish(&root, &mut settings);
        let extensions = self
            .extensions()
            .iter()
            .map(|extension| extension.load_into(&report, env, &home))
            .collect();
        let tls_blocks = root.take_tls_blocks();
        let mut written = self.summarize_written(&root, &settings);

        let (errors, warnings) = report.into_parts();
        if !errors.is_empty() {
            return Err(ConfigErrors { errors, warnings });
        }
        Ok(Config {
            loaded: Loaded { settings, warnings },
            custom,
            masked: written.take_masked(),
            written: written.into_text(),
            extensions,
            home,
            tls_blocks,
        })
    }

    /// Prints the elements that `config check` shows only if the file has them.
    fn summarize_written(&self, root: &View<'_>, settings: &Settings) -> Summary {
        let mut out = Summary::default();
        for (view, listener) in listeners::elements(root).iter().zip(&settings.listeners) {
            listeners::print_written(view, &listener.name, &mut out);
        }
        for element in ["resources", "mosquitto-access", shared_subscriptions::BASE] {
            let group = root.at(element);
            if group.exists() {
                out.group(&group, &|rule| rule.printer.is_none());
            }
        }
        // A custom section may add to a built-in element, such as `<jwt>`.
        for (element, _) in self.custom_readers() {
            let group = root.at(element);
            if group.exists() {
                out.group(&group, &|rule| !self.is_builtin(&rule.path));
            }
        }
        rest_api::print(&root.at("rest-api"), &settings.rest_api, &mut out);
        out
    }
}

/// Reads at most `size_max + 1` bytes, whatever size the file system reports.
pub(crate) fn read_bounded(path: &Path, size_max: usize) -> io::Result<Vec<u8>> {
    let mut raw = Vec::new();
    let limit = u64::try_from(size_max)
        .unwrap_or(u64::MAX)
        .saturating_add(1);
    File::open(path)?.take(limit).read_to_end(&mut raw)?;
    Ok(raw)
}

fn file_error(file: &str, message: String) -> ConfigErrors {
    let error = Diagnostic {
        level: Level::Error,
        file: file.to_owned(),
        line: 0,
        path: String::new(),
        message,
    };
    ConfigErrors {
        errors: vec![error],
        warnings: Vec::new(),
    }
}
