//! Loads and validates `config.xml` and the files it refers to.
//!
//! Loading has four steps: `placeholder` substitutes environment variables, `xml` parses the text,
//! `schema` checks each element against its [`Rule`], and `sections` builds the [`Settings`]. Each
//! step reports all the errors it finds. Environment variables are read through a closure.
//!
//! The free functions know the built-in sections only. Other crates add theirs to a [`Schema`].

#![cfg_attr(
    test,
    allow(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        clippy::type_complexity,
        clippy::suspicious_map
    )
)]

use troupemq_mqtt as mqtt;

pub mod attributes;
pub mod client_template;
mod declared;
mod diagnostic;
mod extension_file;
mod extensions;
mod file_element;
mod home;
pub mod jwt;
mod limits;
mod load;
pub mod mosquitto;
pub mod mount_point;
mod network;
mod placeholder;
pub mod rbac;
mod redact;
mod reference;
mod render;
mod schema;
mod sections;
pub mod settings;
pub mod stdio;
pub mod text;
pub mod tls;
pub mod web;
pub mod without_permissions;
mod xml;

#[cfg(test)]
use std::path::Path;

pub use diagnostic::{ConfigErrors, Diagnostic, Level};
pub use extension_file::{ExtensionFile, ExtensionWatcher, LoadedExtension, parse_extension};
#[cfg(any(test, feature = "fuzzing"))]
pub use extensions::properties::fuzz_properties;
use load::read_bounded;
pub use load::{Config, Loaded};
pub use placeholder::is_column_placeholder;
pub use reference::AddedChapter;
pub use render::{must_agree, render};
pub use schema::{CustomSection, Rule, Schema, Section, View};
pub use sections::authentication::has_built_in_users;
pub use sections::listeners::TopicGrammar;
pub use sections::mqtt::Backpressure;
pub use sections::resources::{MemoryMark, ResourceSettings};
pub use settings::Settings;

/// Looks up a variable in the process environment. A value that is not UTF-8 counts as unset.
pub fn process_env(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// Reads and validates a file. `env` looks up environment variables.
#[cfg(test)]
fn load(path: &Path, env: impl Fn(&str) -> Option<String>) -> Result<Loaded, ConfigErrors> {
    Schema::builtin()
        .load(path, env)
        .map(|config| config.loaded)
}

/// Returns the configuration that `troupemq start` uses without a file: one node on 127.0.0.1.
pub fn embedded_default() -> Result<Loaded, ConfigErrors> {
    Schema::builtin()
        .embedded_default()
        .map(|config| config.loaded)
}

/// Validates the contents of a file. `file` is its name in diagnostics.
pub fn from_bytes(
    raw: &[u8],
    file: &str,
    env: &dyn Fn(&str) -> Option<String>,
) -> Result<Loaded, ConfigErrors> {
    Schema::builtin()
        .parse(raw, file, env)
        .map(|config| config.loaded)
}

/// Generates the configuration reference as Markdown, with the `added` chapters at the end.
#[cfg(test)]
fn reference(added: &[AddedChapter]) -> String {
    Schema::builtin().reference(added)
}

#[cfg(test)]
mod documentation_test;

#[cfg(test)]
#[path = "config_test.rs"]
mod tests;
