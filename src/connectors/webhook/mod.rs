//! The webhook sink.

use troupemq_config::{CustomSection, Section, View};

/// The `<webhooks>` section.
#[derive(Debug)]
pub struct WebhookSettings;

impl CustomSection for WebhookSettings {
    fn section() -> Section {
        Section::new("webhooks", "Webhooks", "")
    }

    fn read(_: &View<'_>) -> Self {
        Self
    }
}
