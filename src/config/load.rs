//! Runs the steps of loading a configuration, and holds the result.

use std::any::Any;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read};
use std::net::SocketAddr;
use std::path::Path;

use crate::diagnostic::{ConfigErrors, Diagnostic, Level, Report};
use crate::extension_file::ExtensionState;
use crate::home::Home;
use crate::limits::FILE_SIZE_MAX;
use crate::mosquitto::MosquittoAccess;
use crate::render::{self, Effective, Masked, Summary};
use crate::schema::{Context, CustomSection, Schema, View, shape};
use crate::sections::topic_access::{self, TopicAccess};
use crate::sections::{exposure, listener_options, listeners};
use crate::settings::{
    HttpListenerKind, ListenerKind, ListenerOptions, OnDeniedPublish, SharedSubscriptionSettings,
    TopicGrammar,
};
use crate::tls::TlsBlock;
use crate::{ResourceSettings, Settings, declared, extensions, placeholder, sections, text, xml};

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
    /// The `config check` output for the custom sections.
    custom_summary: String,
    /// The values that `custom_summary` does not show in full.
    masked: Masked,
    /// In the order of [`Settings::listeners`].
    listener_options: Vec<ListenerOptions>,
    pub(crate) extensions: Vec<ExtensionState>,
    pub(crate) home: Home,
    /// The authenticators that [`Settings`] has no field for.
    added_authenticators: Vec<&'static str>,
    zone: Option<String>,
    tls_blocks: Vec<TlsBlock>,
    on_denied_publish: OnDeniedPublish,
    topic_access: TopicAccess,
}

impl Config {
    /// Returns the settings of a custom section, or `None` if the file does not contain it.
    pub fn section<T: CustomSection>(&self) -> Option<&T> {
        self.custom
            .iter()
            .find_map(|section| section.downcast_ref())
    }

    /// Returns the options of the MQTT listener with this name, or the defaults if there is none.
    pub fn listener_options(&self, name: &str) -> ListenerOptions {
        let mut listeners = self
            .loaded
            .settings
            .listeners
            .iter()
            .zip(&self.listener_options);
        listeners
            .find(|(listener, _)| listener.name == name)
            .map(|(_, options)| options.clone())
            .unwrap_or_default()
    }

    /// Whether any MQTT listener has this topic grammar.
    pub fn uses_topic_grammar(&self, grammar: TopicGrammar) -> bool {
        self.listener_options
            .iter()
            .any(|options| options.topic_grammar == grammar)
    }

    /// Returns the zone of this cluster node, from `<cluster><zone>` or the environment.
    pub fn zone(&self) -> Option<&str> {
        self.zone.as_deref()
    }

    /// Returns the TLS files that this configuration and its extensions use.
    pub fn tls_blocks(&self) -> impl Iterator<Item = &TlsBlock> {
        self.tls_blocks
            .iter()
            .chain(self.extensions.iter().flat_map(ExtensionState::tls_blocks))
    }

    /// Formats the effective settings of all sections for `troupemq config check`.
    pub fn render(&self) -> String {
        let text = render::render_effective(&self.effective());
        self.extensions
            .iter()
            .fold(text + &self.custom_summary, |text, extension| {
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
        self.effective().has_authenticator()
    }

    pub fn on_denied_publish(&self) -> OnDeniedPublish {
        self.on_denied_publish
    }

    pub fn shared_subscriptions(&self) -> SharedSubscriptionSettings {
        self.section().cloned().unwrap_or_default()
    }

    /// Whether an MQTT listener or SSE has a mount point.
    pub fn has_mount_points(&self) -> bool {
        self.topic_access.has_mount_points
    }

    /// The attributes that a login must keep, because a mount point or `<authorize>` uses them.
    pub fn attribute_names(&self) -> &[String] {
        &self.topic_access.attribute_names
    }

    /// The attributes that a mount point uses.
    pub fn mount_point_attributes(&self) -> &[String] {
        &self.topic_access.mount_point_attributes
    }

    /// `None` if any client may have no prefix.
    pub fn users_without_prefix(&self) -> Option<&BTreeSet<String>> {
        self.topic_access.users_without_prefix.as_ref()
    }

    /// Like [`crate::must_agree`], with the values that [`Settings`] has no field for.
    pub fn must_agree(&self) -> Vec<(String, String)> {
        let names = self
            .loaded
            .settings
            .listeners
            .iter()
            .map(|listener| listener.name.as_str());
        let mut out = Summary::default();
        out.heading("security");
        out.line("on-denied-publish", self.on_denied_publish.name());
        self.topic_access.print_for_comparison(
            &names.zip(&self.listener_options).collect::<Vec<_>>(),
            &mut out,
        );
        self.shared_subscriptions().print_for_comparison(&mut out);
        [render::must_agree(&self.loaded.settings), out.into_pairs()].concat()
    }

    fn effective(&self) -> Effective<'_> {
        Effective {
            settings: &self.loaded.settings,
            resources: self.section().copied().unwrap_or_default(),
            zone: self.zone(),
            added_authenticators: &self.added_authenticators,
            on_denied_publish: self.on_denied_publish,
        }
    }
}

impl Schema {
    /// Reads and validates a file and the files next to it. `env` looks up environment variables.
    pub fn load(
        &self,
        path: &Path,
        env: impl Fn(&str) -> Option<String>,
    ) -> Result<Config, ConfigErrors> {
        let file = path.display().to_string();
        let raw = read_bounded(path, FILE_SIZE_MAX)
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
        let mut custom = Vec::new();
        let mut summary = Summary::default();
        let elements = listeners::elements(&root);
        let listeners = elements.iter().zip(&settings.listeners);
        let mut listener_options: Vec<_> = listeners
            .map(|(view, listener)| listener_options::read(view, &listener.name, &mut summary))
            .collect();
        for (element, read) in self.custom_readers() {
            let view = root.at(element);
            if view.exists() {
                custom.push(read(&view));
                summary.custom_section(&view);
            }
        }
        add_queue_settings(&root, &mut custom);
        custom.push(Box::new(sections::rest_api::read(&root, &mut summary)));
        exposure::check(&root, &settings.security);
        let added_authenticators = sections::authentication::added(&root);
        let has_authenticator =
            !settings.security.authentication.is_off() || !added_authenticators.is_empty();
        let mosquitto = custom
            .iter()
            .find_map(|section| section.downcast_ref::<MosquittoAccess>());
        for (listener, options) in settings.listeners.iter().zip(&mut listener_options) {
            let is_websocket = listener.kind != ListenerKind::Tcp;
            if is_websocket
                && exposure::needs_no_secret(
                    &root,
                    &settings.security,
                    mosquitto,
                    listener,
                    options,
                )
            {
                options.restrict_origins(listener.bind_address);
            }
        }
        let verifies = |listener: &str| {
            has_authenticator && !mosquitto.is_some_and(|it| it.accepts_any_name(listener))
        };
        topic_access::warn_of_unverified_names(&root, &settings.listeners, verifies);
        let topic_access = topic_access::read(&root, &listener_options);
        let on_denied_publish = OnDeniedPublish::read(&root);
        let zone = sections::cluster::membership_policy::zone(
            &root.at("cluster"),
            &settings.cluster.node_name,
        );
        let extensions = self
            .extensions()
            .iter()
            .map(|extension| extension.load_into(&report, env, &home))
            .collect();
        let tls_blocks = root.take_tls_blocks();

        let (errors, warnings) = report.into_parts();
        if !errors.is_empty() {
            return Err(ConfigErrors { errors, warnings });
        }
        let loaded = Loaded { settings, warnings };
        let masked = summary.take_masked();
        let custom_summary = summary.into_text();
        Ok(Config {
            loaded,
            custom,
            custom_summary,
            masked,
            listener_options,
            extensions,
            home,
            added_authenticators,
            zone,
            tls_blocks,
            on_denied_publish,
            topic_access,
        })
    }
}

/// Adds the queue settings of `<mqtt>` to the resource settings among the `custom` sections.
fn add_queue_settings(root: &View<'_>, custom: &mut Vec<Box<dyn Any + Send + Sync>>) {
    let written = custom
        .iter_mut()
        .find_map(|section| section.downcast_mut::<ResourceSettings>());
    let resources = written
        .as_deref()
        .copied()
        .unwrap_or_default()
        .with_queue_settings(&root.at("mqtt"));
    match written {
        Some(written) => *written = resources,
        None if resources != ResourceSettings::default() => custom.push(Box::new(resources)),
        None => {}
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
