//! Gives the admin service the cluster commands, and the files of a diagnostic archive.

use std::sync::Arc;

use futures_util::future::BoxFuture;

use crate::actor::ServerContext;
use crate::addon::sections::{ClusterEventsSettings, PresenceSettings, SparkplugSettings};
use crate::broker::commands::NodeCommands;
use crate::broker::sample::Sampler;
use crate::broker::services::Parts;
use crate::config::Config;
use crate::service::ServiceContext;
use crate::sys_topics::SysTopicsSettings;
use troupemq_admin::rest::model::StatusReport;
use troupemq_admin::service::{ClusterCommand, NodeControl, Progress};

/// Files about the process and its machine. None holds arguments or environment variables.
const SYSTEM_FILES: [&str; 5] = [
    "/proc/version",
    "/proc/loadavg",
    "/proc/meminfo",
    "/proc/self/status",
    "/proc/self/limits",
];

pub(super) struct Control {
    commands: Arc<NodeCommands>,
    sampler: Arc<Sampler>,
    node: Arc<ServerContext>,
    config: Arc<Config>,
}

impl Control {
    pub(super) fn new(context: &ServiceContext, parts: &Parts) -> Self {
        Self {
            commands: Arc::clone(&parts.commands),
            sampler: Arc::clone(&parts.sampler),
            node: Arc::clone(context.node()),
            config: Arc::clone(context.config()),
        }
    }
}

impl NodeControl for Control {
    fn status(&self) -> StatusReport {
        self.commands.status()
    }

    fn is_topic_off(&self, level: &str) -> bool {
        let config = &self.config;
        let addons = &config.loaded.settings.addons;
        let is_on = match level {
            "$SYS" => config.section().is_some_and(SysTopicsSettings::is_enabled),
            "$presence" => config
                .section()
                .is_some_and(|presence: &PresenceSettings| presence.enabled),
            "$sparkplug" => config
                .section()
                .is_some_and(|sparkplug: &SparkplugSettings| sparkplug.enabled),
            "$client-events" => addons.lifecycle.enabled,
            "$cluster-events" => config
                .section()
                .is_some_and(|events: &ClusterEventsSettings| events.enabled),
            "$dropped" => addons.dropped,
            "$expired" => addons.expired,
            "$dead" => addons.dead,
            _ => true,
        };
        !is_on
    }

    fn run(
        &self,
        command: ClusterCommand,
        progress: Progress,
    ) -> BoxFuture<'static, Result<String, String>> {
        let commands = Arc::clone(&self.commands);
        Box::pin(async move { commands.run(command, progress).await })
    }

    fn diagnostics(&self) -> Vec<(String, String)> {
        let status = self.status().completed(&self.node);
        let status = serde_json::to_string_pretty(&status).unwrap_or_default();
        let warnings = self.config.loaded.warnings.iter();
        let warnings: Vec<String> = warnings.map(ToString::to_string).collect();
        let system = SYSTEM_FILES.map(|path| {
            format!(
                "# {path}\n{}",
                std::fs::read_to_string(path).unwrap_or_default()
            )
        });
        let files = [
            ("status.json", status),
            (
                "metrics.txt",
                self.node.metrics.scrape(self.sampler.as_ref()),
            ),
            (
                "settings.txt",
                format!("{}\n{}", self.config.render(), warnings.join("\n")),
            ),
            ("system.txt", system.join("\n")),
        ];
        files.map(|(name, text)| (name.to_owned(), text)).into()
    }
}
