//! The elements of `<mqtt-addons>` that HiveMQ does not have.

use crate::config::{CustomSection, Rule, Section, View};

/// `<mqtt-addons><cluster-events-topic>`.
#[derive(Debug, Clone, Copy)]
pub struct ClusterEventsSettings {
    pub enabled: bool,
}

impl CustomSection for ClusterEventsSettings {
    fn section() -> Section {
        let intro = "The loss and the return of nodes as messages. Give all nodes the same setting. See [cluster-events.md](cluster-events.md).";
        Section::new("mqtt-addons/cluster-events-topic", "Cluster events", intro)
            .rules([Rule::flag(
                "enabled",
                false,
                "Publishes changes of the nodes, and a summary of each failover, on `$cluster-events/...`.",
            )])
            .examples(
                "<mqtt-addons>\n  <cluster-events-topic><enabled>true</enabled></cluster-events-topic>\n</mqtt-addons>",
                &[],
            )
    }

    fn read(topic: &View<'_>) -> Self {
        Self {
            enabled: topic.flag("enabled"),
        }
    }
}

/// `<mqtt-addons><presence-topic>`.
#[derive(Debug, Clone, Copy)]
pub struct PresenceSettings {
    pub enabled: bool,
}

impl CustomSection for PresenceSettings {
    fn section() -> Section {
        let intro = "Who is connected, as a state and then as changes. Give all nodes the same setting. See [presence.md](presence.md).";
        Section::new("mqtt-addons/presence-topic", "Presence", intro)
            .rules([Rule::flag(
                "enabled",
                false,
                "Publishes the state of each client on `$presence/...`.",
            )])
            .examples(
                "<mqtt-addons>\n  <presence-topic><enabled>true</enabled></presence-topic>\n</mqtt-addons>",
                &[],
            )
    }

    fn read(topic: &View<'_>) -> Self {
        Self {
            enabled: topic.flag("enabled"),
        }
    }
}

/// `<mqtt-addons><sparkplug-aware>`.
#[derive(Debug, Clone, Copy)]
pub struct SparkplugSettings {
    pub enabled: bool,
}

impl CustomSection for SparkplugSettings {
    fn section() -> Section {
        let intro = "The certificates of a Sparkplug aware server. Give all nodes the same setting. See [sparkplug.md](sparkplug.md).";
        Section::new("mqtt-addons/sparkplug-aware", "Sparkplug", intro)
            .rules([Rule::flag(
                "enabled",
                false,
                "Retains each NBIRTH and DBIRTH under `$sparkplug/certificates/...`.",
            )])
            .examples(
                "<mqtt-addons>\n  <sparkplug-aware><enabled>true</enabled></sparkplug-aware>\n</mqtt-addons>",
                &[],
            )
    }

    fn read(aware: &View<'_>) -> Self {
        Self {
            enabled: aware.flag("enabled"),
        }
    }
}
