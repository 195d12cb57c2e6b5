//! The settings of the built-in users, and this node's replica of them.

use std::num::NonZeroU32;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use super::remote::{RemoteAnswer, RemoteAuthenticator};
use crate::auth::built_in::AccessRecords;
use crate::auth::{Refusal, Request, Verdict};
use crate::cluster::Cluster;
use crate::config::{CustomSection, Rule, Section, View, has_built_in_users};
use crate::replica::access::SHARD;

/// How long a login waits for the replica, as long as a CONNECT waits for a starting node.
const WAIT_MAX: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// `<security><authentication><built-in>`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BuiltInSettings {
    /// `None` if the users are off.
    iterations: Option<NonZeroU32>,
}

impl BuiltInSettings {
    /// The iterations for new passwords, unless the users are off.
    pub fn iterations(&self) -> Option<NonZeroU32> {
        self.iterations
    }
}

impl CustomSection for BuiltInSettings {
    fn section() -> Section {
        let rules = [
            Rule::flag(
                "enabled",
                true,
                "Checks logins against the cluster's own users, if `<built-in>` is present.",
            ),
            Rule::flag(
                "unless-allow-all-clients",
                false,
                "Turns the users off if `HIVEMQ_ALLOW_ALL_CLIENTS` is `true`. The container image's file sets it.",
            ),
            Rule::number(
                "password-iterations",
                1..=1_000_000,
                "The PBKDF2 iterations for a password that is set from now on. A login takes time in proportion.",
            )
            .default(4096),
        ];
        let intro = "Users, roles and revoked certificates that are managed at run time. See [users.md](users.md).";
        Section::new("security/authentication/built-in", "Built-in users", intro)
            .rules(rules)
            .examples(
                "<security>\n  <authentication>\n    <built-in>\n      <enabled>true</enabled>\n    </built-in>\n  </authentication>\n</security>\n\
                 <rest-api>\n  <enabled>true</enabled>\n  <listeners><http><port>8888</port></http></listeners>\n</rest-api>",
                &[],
            )
    }

    fn read(built_in: &View<'_>) -> Self {
        let is_on = has_built_in_users(built_in);
        if is_on && built_in.flag("unless-allow-all-clients") {
            built_in.info(
                "clients need a login; to add one, run `troupemq role set all --topic '#'` and `troupemq user add pump-7 --role all` \
                 in this container, or start it with HIVEMQ_ALLOW_ALL_CLIENTS=true to admit everyone",
            );
        }
        Self {
            iterations: is_on
                .then(|| built_in.get("password-iterations"))
                .and_then(NonZeroU32::new),
        }
    }
}

/// Reads the access table. As an authenticator, it holds logins back while the replica may lack a
/// revocation.
#[derive(Default)]
pub struct AccessReplica(OnceLock<Cluster>);

impl AccessReplica {
    pub(crate) fn connect(&self, cluster: &Cluster) {
        self.0.get_or_init(|| cluster.clone());
    }
}

impl AccessRecords for AccessReplica {
    fn get(&self, key: &str) -> Option<Arc<str>> {
        self.0
            .get()?
            .read(SHARD, |state| state.access().get(key).cloned())?
    }
}

impl RemoteAuthenticator for AccessReplica {
    fn accepts_logins(&self) -> bool {
        false
    }

    fn begin(&self, _: &Request, _: Option<&str>) -> RemoteAnswer {
        const UNAVAILABLE: Option<Verdict> = Some(Verdict::Refuse(Refusal::UNAVAILABLE));
        let is_current = |cluster: &Cluster| cluster.has_been_ready() && !cluster.is_stale();
        let cluster = match self.0.get() {
            Some(cluster) if is_current(cluster) => return RemoteAnswer::Now(None),
            Some(cluster) if !cluster.has_been_ready() || cluster.reaches_majority() => {
                cluster.clone()
            }
            Some(_) | None => return RemoteAnswer::Now(UNAVAILABLE),
        };
        RemoteAnswer::Later(Box::pin(async move {
            let current = async {
                while !is_current(&cluster) {
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            };
            tokio::time::timeout(WAIT_MAX, current)
                .await
                .map_or(UNAVAILABLE, |()| None)
        }))
    }
}
