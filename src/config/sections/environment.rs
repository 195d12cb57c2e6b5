//! The environment variables that take effect without a placeholder.
//!
//! Most come from HiveMQ's container images, whose entry point writes them into `config.xml`. Here
//! the section readers look them up, and the file takes precedence.
//! `HIVEMQ_ALLOW_ALL_CLIENTS=false` is the one exception; see `authentication`.

use crate::diagnostic::{Level, quote};
use crate::schema::View;

#[derive(Clone, Copy)]
pub(crate) struct Variable {
    pub(crate) name: &'static str,
    pub(crate) effect: Effect,
}

#[derive(Clone, Copy)]
pub(crate) enum Effect {
    /// The element that the variable corresponds to, and a description in Markdown.
    Sets(&'static str, &'static str),
    /// The diagnostic for a variable that has no effect.
    Ignored(Level, &'static str),
}

pub(super) const HOSTNAME: Variable = sets(
    "HOSTNAME",
    "cluster/node-name",
    "The node name in a cluster. A single node ignores it.",
);
pub(super) const CLUSTER_PORT: Variable = sets(
    "HIVEMQ_CLUSTER_PORT",
    "cluster/transport/tcp/bind-port",
    "The cluster port, 1 to 65,535.",
);
pub(super) const BIND_ADDRESS: Variable = sets(
    "HIVEMQ_BIND_ADDRESS",
    "cluster/transport/tcp/bind-address",
    "The IP address of the cluster port.",
);
pub(super) const TRANSPORT_TYPE: Variable = sets(
    "HIVEMQ_CLUSTER_TRANSPORT_TYPE",
    "cluster/transport",
    "`TCP`. `UDP` is treated as TCP, with a warning. Any other value is an error.",
);
pub(super) const DNS_ADDRESS: Variable = sets(
    "HIVEMQ_DNS_DISCOVERY_ADDRESS",
    "cluster/discovery/extension/address",
    "A DNS name that resolves to the nodes.",
);
pub(super) const DNS_TIMEOUT: Variable = sets(
    "HIVEMQ_DNS_DISCOVERY_TIMEOUT",
    "cluster/discovery/extension/resolution-timeout",
    "The lookup timeout in seconds.",
);
pub(super) const DNS_RELOAD_INTERVAL: Variable = sets(
    "HIVEMQ_DNS_RELOAD_INTERVAL",
    "cluster/discovery/extension/reload-interval",
    "Seconds between lookups.",
);
pub(super) const DNS_DISCOVERY_INTERVAL: Variable = sets(
    "HIVEMQ_DNS_DISCOVERY_INTERVAL",
    "cluster/discovery/extension/reload-interval",
    "The same, under the name that HiveMQ's image uses.",
);
pub(crate) const ALLOW_ALL_CLIENTS: Variable = sets(
    "HIVEMQ_ALLOW_ALL_CLIENTS",
    "security/allow-anonymous/enabled",
    "`true` allows anonymous clients unless the file forbids them. `false` forbids them **even if the file allows them**.",
);
pub(crate) const HOME: Variable = sets(
    "HIVEMQ_HOME",
    "",
    "HiveMQ's home folder, where relative paths and `extensions` are looked for too. The default is the folder above `config.xml`.",
);
pub(crate) const EXTENSION_FOLDER: Variable = sets(
    "HIVEMQ_EXTENSION_FOLDER",
    "",
    "The folder of the extensions. The default is `extensions` in the home folder.",
);
pub(super) const LOG_FOLDER: Variable = sets(
    "HIVEMQ_LOG_FOLDER",
    "event-log/folder",
    "The directory of `event.log`.",
);
pub(super) const REST_API_ENABLED: Variable = sets(
    "HIVEMQ_REST_API_ENABLED",
    "rest-api",
    "`true` opens the REST API port on all interfaces, with a warning. Other machines need the [node's token](rest-api.md#access).",
);
pub(super) const CLUSTER_SECRET: Variable = sets(
    "TROUPEMQ_CLUSTER_SECRET",
    "cluster/secret",
    "The cluster secret.",
);
pub(super) const EXPECTED_NODES: Variable = sets(
    "TROUPEMQ_EXPECTED_NODES",
    "cluster/expected-nodes",
    "The number of nodes that bootstrap the cluster. A static list of nodes takes precedence over the value 3, which the container image \
     sets by default.",
);
pub(super) const BOOTSTRAP: Variable = sets(
    "TROUPEMQ_BOOTSTRAP",
    "cluster/expected-nodes",
    "When empty nodes create a cluster: with `all` of the expected nodes (default), with a `majority` of them, or only on an \
     operator's command (`manual`). See [operations.md](operations.md#bootstrap-policy).",
);
pub(super) const DEMOTE_DEAD_VOTERS_AFTER: Variable = sets(
    "TROUPEMQ_DEMOTE_DEAD_VOTERS_AFTER",
    "cluster",
    "Seconds after which a failed voter becomes a learner, as long as three voters remain. 0 (default) means never. See \
     [operations.md](operations.md#quorum-margin).",
);
pub(super) const MAJORITY_WAIT: Variable = sets(
    "TROUPEMQ_MAJORITY_WAIT",
    "cluster",
    "Seconds for which a node keeps serving after a stop signal, while the majority needs it. The default is 0. See \
     [operations.md](operations.md#stop-or-restart-a-node).",
);
pub(super) const SEED_SERVICE: Variable = sets(
    "TROUPEMQ_SEED_SERVICE",
    "cluster/discovery/extension",
    "The `host:port` of a load balancer in front of the nodes' cluster ports. A node connects to it while it misses a peer. See \
     [operations.md](operations.md#stale-dns-answers).",
);
pub(super) const ZONE: Variable = sets(
    "TROUPEMQ_ZONE",
    "cluster/zone",
    "The zone of this node. A single node ignores it.",
);
pub(super) const NODE_ZONES: Variable = sets(
    "TROUPEMQ_NODE_ZONES",
    "cluster/zone",
    "Zones by node name, such as `node1=a,node2=b`, for nodes that share their environment. `TROUPEMQ_ZONE` takes precedence.",
);

const NO_CONTROL_CENTER: &str =
    "has no effect: the users of the web console are in <rest-api><auth>";

pub(crate) const VARIABLES: &[Variable] = &[
    HOSTNAME,
    CLUSTER_PORT,
    BIND_ADDRESS,
    TRANSPORT_TYPE,
    DNS_ADDRESS,
    DNS_TIMEOUT,
    DNS_RELOAD_INTERVAL,
    DNS_DISCOVERY_INTERVAL,
    ALLOW_ALL_CLIENTS,
    HOME,
    EXTENSION_FOLDER,
    LOG_FOLDER,
    sets(
        "HIVEMQ_BACKUP_FOLDER",
        "",
        "The folder of [backup files](backup.md#files). The default is `backup` in the data directory.",
    ),
    REST_API_ENABLED,
    CLUSTER_SECRET,
    EXPECTED_NODES,
    BOOTSTRAP,
    DEMOTE_DEAD_VOTERS_AFTER,
    MAJORITY_WAIT,
    SEED_SERVICE,
    ZONE,
    NODE_ZONES,
    ignored(
        "HIVEMQ_LICENSE",
        Level::Info,
        "has no effect: this broker needs no license",
    ),
    ignored(
        "HIVEMQ_CONTROL_CENTER_USER",
        Level::Warning,
        NO_CONTROL_CENTER,
    ),
    ignored(
        "HIVEMQ_CONTROL_CENTER_PASSWORD",
        Level::Warning,
        NO_CONTROL_CENTER,
    ),
    ignored(
        "HIVEMQ_VERBOSE_ENTRYPOINT",
        Level::Info,
        "has no effect: there is no entry point script; use --log debug for more output",
    ),
];

const fn sets(name: &'static str, element: &'static str, description: &'static str) -> Variable {
    Variable {
        name,
        effect: Effect::Sets(element, description),
    }
}

const fn ignored(name: &'static str, level: Level, reason: &'static str) -> Variable {
    Variable {
        name,
        effect: Effect::Ignored(level, reason),
    }
}

/// Reports the variables that are set but have no effect.
pub(super) fn report_ignored(root: &View<'_>) {
    for variable in VARIABLES {
        // HiveMQ's image sets some of them to "" or "false" by default.
        if let Effect::Ignored(level, reason) = variable.effect
            && variable
                .value(root)
                .is_some_and(|value| !value.eq_ignore_ascii_case("false"))
        {
            variable.report(root, level, reason);
        }
    }
}

/// Each `view` may be any view of the document.
impl Variable {
    /// Returns the value exactly as set, even if it is empty.
    pub(super) fn raw(&self, view: &View<'_>) -> Option<String> {
        view.env(self.name)
    }

    /// Returns the trimmed value. An empty value counts as unset.
    pub(crate) fn value(&self, view: &View<'_>) -> Option<String> {
        self.raw(view)
            .map(|text| text.trim().to_owned())
            .filter(|text| !text.is_empty())
    }

    /// Returns the value unless the file contains `element`. Warns if the two differ.
    pub(super) fn unless_overridden(&self, element: &View<'_>) -> Option<String> {
        let text = self.value(element)?;
        if !element.exists() {
            return Some(text);
        }
        if element.content() != Some(text.as_str()) {
            element.warning(format!(
                "overrides the environment variable {}, which has a different value",
                self.name
            ));
        }
        None
    }

    pub(super) fn flag(&self, view: &View<'_>) -> Option<bool> {
        let text = self.value(view)?;
        let flag = text.to_ascii_lowercase().parse().ok();
        if flag.is_none() {
            self.invalid(view, &text, "true or false");
        }
        flag
    }

    pub(super) fn invalid(&self, view: &View<'_>, text: &str, allowed: &str) {
        self.report(
            view,
            Level::Error,
            &format!(
                "found {}; allowed: {allowed}; correct the value",
                quote(text)
            ),
        );
    }

    pub(super) fn report(&self, view: &View<'_>, level: Level, message: &str) {
        view.report().add(
            level,
            0,
            "",
            format!("environment variable {}: {message}", self.name),
        );
    }
}

#[cfg(test)]
#[path = "environment_test.rs"]
mod tests;
