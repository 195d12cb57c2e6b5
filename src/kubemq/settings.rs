//! The `<kubemq>` section.

use troupemq_config::{CustomSection, Section, View};

/// The `<kubemq>` section.
#[derive(Debug)]
pub struct KubeMqSettings;

impl CustomSection for KubeMqSettings {
    fn section() -> Section {
        Section::new("kubemq", "KubeMQ", "")
    }

    fn read(_: &View<'_>) -> Self {
        Self
    }
}
