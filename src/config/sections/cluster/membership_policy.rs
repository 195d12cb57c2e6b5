//! When nodes bootstrap a cluster, which nodes vote, when a voter may stop, and where to look for
//! peers.
//!
//! These settings are environment variables, so that a deployment can change them without changing
//! `config.xml`. The zone is also an element.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::time::Duration;

use super::{is_host_name, name_format};
use crate::Level;
use crate::diagnostic::quote;
use crate::schema::View;
use crate::sections::environment::{
    BOOTSTRAP, DEMOTE_DEAD_VOTERS_AFTER, MAJORITY_WAIT, NODE_ZONES, SEED_SERVICE, Variable, ZONE,
};

const SECONDS_MAX: u64 = 7 * 86_400;

/// When nodes without data create a new cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Bootstrap {
    /// When a majority of the expected nodes have waited a while for the rest.
    Majority,
    /// When all expected nodes are present, or an operator accepts the loss of the others' data.
    #[default]
    All,
    /// Only when an operator accepts the loss of the previous cluster's data.
    Manual,
}

/// The membership decisions that a node takes without an operator.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MembershipPolicy {
    pub bootstrap: Bootstrap,
    /// A voter that is dead for this long becomes a learner. `None` means never.
    pub demote_dead_voters_after: Option<Duration>,
    /// How long a requested stop waits while the majority needs this node. `None` means not at all.
    pub majority_wait: Option<Duration>,
    /// The `host:port` of a load balancer that forwards each connection to some node.
    pub seed_service: Option<String>,
    /// This node's failure domain. Voters are spread over zones.
    pub zone: Option<String>,
}

impl MembershipPolicy {
    /// Reads the policy. `env` looks up environment variables.
    ///
    /// # Errors
    ///
    /// Describes the first invalid variable.
    pub fn from_env(env: impl Fn(&str) -> Option<String>) -> Result<Self, String> {
        let value = |variable: Variable| {
            env(variable.name)
                .map(|text| text.trim().to_owned())
                .filter(|text| !text.is_empty())
        };
        let invalid = |variable: Variable, text: &str, allowed: &str| {
            format!(
                "environment variable {}: found {}; allowed: {allowed}; correct the value",
                variable.name,
                quote(text)
            )
        };
        let bootstrap = value(BOOTSTRAP).map(|text| match text.to_ascii_lowercase().as_str() {
            "majority" => Ok(Bootstrap::Majority),
            "all" => Ok(Bootstrap::All),
            "manual" => Ok(Bootstrap::Manual),
            _ => Err(invalid(BOOTSTRAP, &text, "majority, all or manual")),
        });
        let duration = |variable: Variable| {
            let allowed = format!("1 to {SECONDS_MAX} seconds, or 0 for never");
            match value(variable).map(|text| (text.parse::<u64>(), text)) {
                None | Some((Ok(0), _)) => Ok(None),
                Some((Ok(seconds @ ..=SECONDS_MAX), _)) => Ok(Some(Duration::from_secs(seconds))),
                Some((_, text)) => Err(invalid(variable, &text, &allowed)),
            }
        };
        let seed_service = value(SEED_SERVICE).map(|text| {
            if is_host_and_port(&text) {
                Ok(text)
            } else {
                Err(invalid(SEED_SERVICE, &text, "host:port"))
            }
        });
        let zone = value(ZONE).map(|text| {
            if is_host_name(&text) {
                Ok(text)
            } else {
                Err(invalid(ZONE, &text, &name_format()))
            }
        });
        Ok(Self {
            bootstrap: bootstrap.transpose()?.unwrap_or_default(),
            demote_dead_voters_after: duration(DEMOTE_DEAD_VOTERS_AFTER)?,
            majority_wait: duration(MAJORITY_WAIT)?,
            seed_service: seed_service.transpose()?,
            zone: zone.transpose()?,
        })
    }
}

fn is_host_and_port(text: &str) -> bool {
    text.rsplit_once(':').is_some_and(|(host, port)| {
        port.parse::<NonZeroU16>().is_ok()
            && (text.parse::<SocketAddr>().is_ok() || (!host.is_empty() && is_host_name(host)))
    })
}

/// Reports an invalid variable when the configuration is loaded.
pub(super) fn check(cluster: &View<'_>) {
    if let Err(message) = MembershipPolicy::from_env(|name| cluster.env(name)) {
        cluster.report().add(Level::Error, 0, "", message);
    }
}

/// Reads `<zone>`, or else the variables. `None` on a single node.
pub(super) fn zone(cluster: &View<'_>, node_name: &str) -> Option<String> {
    let element = cluster.at("zone");
    if element.content().is_some_and(|zone| !is_host_name(zone)) {
        element.invalid(&name_format());
    }
    if !cluster.flag("enabled") {
        return None;
    }
    let listed = listed_zone(cluster, node_name);
    ZONE.unless_overridden(&element)
        .or_else(|| element.content().map(str::to_owned))
        .or(listed)
}

/// Checks the whole list of zones, and returns this node's.
fn listed_zone(view: &View<'_>, node_name: &str) -> Option<String> {
    let text = NODE_ZONES.value(view)?;
    let is_name = |name: &str| !name.is_empty() && is_host_name(name);
    let mut zones = BTreeMap::new();
    for entry in text.split(',').map(str::trim) {
        let pair = entry
            .split_once('=')
            .filter(|(node, zone)| is_name(node) && is_name(zone));
        if pair.is_none_or(|(node, zone)| zones.insert(node, zone).is_some()) {
            NODE_ZONES.invalid(
                view,
                entry,
                &format!("NODE=ZONE, once per node, with names of {}", name_format()),
            );
        }
    }
    zones.get(node_name).map(|zone| (*zone).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bootstrap: &str, demote: &str) -> Result<MembershipPolicy, String> {
        MembershipPolicy::from_env(|name| {
            let values = [
                (BOOTSTRAP.name, bootstrap),
                (DEMOTE_DEAD_VOTERS_AFTER.name, demote),
            ];
            values
                .into_iter()
                .find(|(known, _)| *known == name)
                .map(|(_, value)| value.to_owned())
        })
    }

    #[test]
    fn valid_values_are_read() {
        assert_eq!(
            MembershipPolicy::from_env(|_| None),
            Ok(MembershipPolicy::default())
        );
        for (bootstrap, demote, expected, seconds) in [
            ("", " ", Bootstrap::All, None),
            ("majority", "0", Bootstrap::Majority, None),
            (" ALL ", "30", Bootstrap::All, Some(30)),
            ("manual", "604800", Bootstrap::Manual, Some(604_800)),
        ] {
            let expected = MembershipPolicy {
                bootstrap: expected,
                demote_dead_voters_after: seconds.map(Duration::from_secs),
                ..MembershipPolicy::default()
            };
            assert_eq!(read(bootstrap, demote), Ok(expected));
        }
    }

    #[test]
    fn the_seed_service_is_a_host_and_a_port() {
        let read = |text: &str| {
            MembershipPolicy::from_env(|name| (name == SEED_SERVICE.name).then(|| text.to_owned()))
        };
        for text in ["seed.mqtt:7000", "10.0.0.1:1", "[::1]:7000"] {
            assert_eq!(read(text).unwrap().seed_service.as_deref(), Some(text));
        }
        for text in [
            "seed",
            ":7000",
            "seed:0",
            "seed:70000",
            "tcp://seed:7000",
            "::1:7000",
        ] {
            assert!(
                read(text).unwrap_err().contains("TROUPEMQ_SEED_SERVICE"),
                "{text}"
            );
        }
    }

    #[test]
    fn an_invalid_value_names_the_variable_and_the_allowed_values() {
        let error = read("never", "").unwrap_err();
        assert!(
            error.contains("TROUPEMQ_BOOTSTRAP") && error.contains("majority, all or manual"),
            "{error}"
        );
        for demote in ["-1", "30s", "604801"] {
            let error = read("", demote).unwrap_err();
            assert!(
                error.contains("TROUPEMQ_DEMOTE_DEAD_VOTERS_AFTER") && error.contains("seconds"),
                "{error}"
            );
        }
    }
}
