//! Gives the admin service the commands of the admin socket, and the files of a diagnostic archive.

use std::sync::Arc;

use futures_util::future::BoxFuture;

use crate::actor::ServerContext;
use crate::addon::sections::{ClusterEventsSettings, PresenceSettings, SparkplugSettings};
use crate::admin::report::StatusReport;
use crate::admin::{Answer, Command, Handler, handler};
use crate::broker::admin::NodeAdmin;
use crate::broker::sample::Sampler;
use crate::broker::services::Parts;
use crate::config::Config;
use crate::sys_topics::SysTopicsSettings;
use crate::telemetry::Metrics;
use troupemq_http::admin::{ClusterCommand, NodeControl};
use troupemq_http::rest::model::CommandResponse;

/// Files about the process and its machine. None holds arguments or environment variables.
const SYSTEM_FILES: [&str; 5] = [
    "/proc/version",
    "/proc/loadavg",
    "/proc/meminfo",
    "/proc/self/status",
    "/proc/self/limits",
];

pub(super) struct Control {
    admin: Arc<NodeAdmin>,
    sampler: Arc<Sampler>,
    metrics: Arc<Metrics>,
    /// `None` if the broker was started from `Settings` alone.
    config: Option<Arc<Config>>,
}

impl Control {
    pub(super) fn new(node: &ServerContext, config: Option<Arc<Config>>, parts: &Parts) -> Self {
        Self {
            admin: Arc::clone(&parts.admin),
            sampler: Arc::clone(&parts.sampler),
            metrics: Arc::clone(&node.metrics),
            config,
        }
    }
}

impl NodeControl for Control {
    fn status(&self) -> StatusReport {
        self.admin.status()
    }

    fn is_topic_off(&self, level: &str) -> bool {
        let Some(config) = &self.config else {
            return false;
        };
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

    fn run(&self, command: ClusterCommand) -> BoxFuture<'static, Result<CommandResponse, String>> {
        let command = match command {
            ClusterCommand::Drain => Command::Drain,
            ClusterCommand::Undrain => Command::Undrain,
            ClusterCommand::Rebalance => Command::Rebalance,
            ClusterCommand::Leave => Command::Leave,
            ClusterCommand::Forget { member } => Command::Forget { node: member },
            ClusterCommand::TransferLeadership { to, group } => {
                Command::TransferLeadership { to, group }
            }
            ClusterCommand::AcceptLoss => Command::AcceptLoss,
        };
        let admin = Arc::clone(&self.admin);
        Box::pin(async move {
            let (answer, progress) = handler::run_collecting(admin.as_ref(), command).await;
            let message = match answer? {
                Answer::Text(text) => text,
                Answer::Status(_) => String::new(),
            };
            Ok(CommandResponse { message, progress })
        })
    }

    fn diagnostics(&self) -> Vec<(String, String)> {
        let status = serde_json::to_string_pretty(&self.status()).unwrap_or_default();
        let warnings: Vec<String> = self
            .config
            .iter()
            .flat_map(|config| &config.loaded.warnings)
            .map(ToString::to_string)
            .collect();
        let system = SYSTEM_FILES.map(|path| {
            format!(
                "# {path}\n{}",
                std::fs::read_to_string(path).unwrap_or_default()
            )
        });
        let files = [
            ("status.json", status),
            ("metrics.txt", self.metrics.scrape(self.sampler.as_ref())),
            (
                "settings.txt",
                format!(
                    "{}\n{}",
                    self.config
                        .as_deref()
                        .map(Config::render)
                        .unwrap_or_default(),
                    warnings.join("\n")
                ),
            ),
            ("system.txt", system.join("\n")),
        ];
        files.map(|(name, text)| (name.to_owned(), text)).into()
    }
}
