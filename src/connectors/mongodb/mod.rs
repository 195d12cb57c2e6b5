//! The MongoDB sink.

use troupemq_config::{CustomSection, Section, View};

/// The `<mongodb>` section.
#[derive(Debug)]
pub struct MongoSettings;

impl CustomSection for MongoSettings {
    fn section() -> Section {
        Section::new("mongodb", "MongoDB sink", "")
    }

    fn read(_: &View<'_>) -> Self {
        Self
    }
}
