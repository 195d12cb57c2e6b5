//! Server-sent events.

use troupemq_config::{CustomSection, Section, View};

/// The `<sse>` section.
#[derive(Debug)]
pub struct SseSettings;

impl CustomSection for SseSettings {
    fn section() -> Section {
        Section::new("sse", "Server-sent events", "")
    }

    fn read(_: &View<'_>) -> Self {
        Self
    }
}
