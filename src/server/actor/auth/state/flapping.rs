//! Detects clients that reconnect too often or share a client id (`auth::unstable`), and bans them
//! if configured.
//!
//! Every node sees all connects and their timestamps in the shard logs, so all nodes reach the same
//! decision independently. The leader of the client's shard counts and logs it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ahash::RandomState;
use parking_lot::Mutex;

use crate::actor::mailbox::clock;
use crate::actor::mailbox::messages::HubItem;
use crate::auth::bans::{Ban, BanTarget, Bans};
use crate::auth::unstable::{Cause, Detection, Limits, Unstable};
use crate::replica::ConnectionRef;
use crate::signal::ConnectionFacts;
use crate::telemetry::RateLimited;
use crate::telemetry::event_log::Event;

use crate::actor::auth::state::operator_bans::OperatorBans;
use crate::actor::context::ServerContext;

static UNSTABLE: RateLimited = RateLimited::new(Duration::from_secs(5));

/// Detection limits and ban settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FlappingSettings {
    pub limits: Limits,
    /// Ban duration in ms. `None` disables bans.
    pub ban_ms: Option<u64>,
    /// Also ban the client's addresses.
    pub ban_addresses: bool,
}

/// A node's flapping detector, and the bans of operators. The default value detects nothing.
#[derive(Default)]
pub struct FlappingDetector(Option<Detector>, OperatorBans);

struct Detector {
    settings: FlappingSettings,
    keys: RandomState,
    state: Mutex<State>,
    /// Avoids taking the lock for each CONNECT until the first ban.
    has_bans: AtomicBool,
}

struct State {
    unstable: Unstable,
    bans: Bans,
}

impl FlappingDetector {
    pub fn new(settings: FlappingSettings) -> Self {
        let state = State {
            unstable: Unstable::new(settings.limits),
            bans: Bans::default(),
        };
        let detector = Detector {
            settings,
            keys: RandomState::new(),
            state: Mutex::new(state),
            has_bans: AtomicBool::new(false),
        };
        Self(Some(detector), OperatorBans::default())
    }

    pub(crate) fn operator_bans(&self) -> &OperatorBans {
        &self.1
    }

    /// Records a connect on any node.
    pub(crate) fn connected(
        &self,
        node: &ServerContext,
        facts: &ConnectionFacts,
        connection: ConnectionRef,
        took_over: bool,
        at_ms: u64,
        leads: bool,
    ) {
        if let Some(detector) = &self.0
            && let Some((detection, ban)) = detector.connected(facts, took_over, at_ms)
            && leads
        {
            detector.report(node, facts, &detection, ban);
        }
        // This also catches a client that was connecting while another connect triggered the ban.
        if node.is_local(connection.key())
            && let Some(reason) = self.ban_reason(&facts.client_id, facts.client_ip.as_deref())
            && let Some(hub) = node.hub_of(connection.connection)
        {
            hub.post(HubItem::Banned {
                connection: connection.connection,
                reason,
            });
        }
    }

    /// If this is false, `ban_reason` finds no ban.
    pub(crate) fn may_have_bans(&self) -> bool {
        self.1.has_bans()
            || self
                .0
                .as_ref()
                .is_some_and(|detector| detector.has_bans.load(Ordering::Relaxed))
    }

    /// The reason to give to the client, if it is banned.
    pub fn ban_reason(&self, client_id: &str, address: Option<&str>) -> Option<String> {
        if let Some(reason) = self.1.reason(client_id, address) {
            return Some(reason);
        }
        let detector = self
            .0
            .as_ref()
            .filter(|detector| detector.has_bans.load(Ordering::Relaxed))?;
        let now_ms = clock::wall_ms();
        let ban = detector
            .state
            .lock()
            .bans
            .find(client_id, address, now_ms)?;
        Some(reason(&ban, now_ms))
    }

    pub fn bans(&self) -> Vec<(BanTarget, Ban)> {
        self.0.as_ref().map_or_else(Vec::new, |detector| {
            detector.state.lock().bans.list(clock::wall_ms())
        })
    }

    /// Adds bans that were detected before a restart, or that a backup has. Returns those that are
    /// new.
    pub fn restore(&self, bans: impl IntoIterator<Item = (BanTarget, Ban)>) -> usize {
        let Some(detector) = self
            .0
            .as_ref()
            .filter(|detector| detector.settings.ban_ms.is_some())
        else {
            return 0;
        };
        let mut state = detector.state.lock();
        let now_ms = clock::wall_ms();
        let before = state.bans.len(now_ms);
        bans.into_iter()
            .filter(|(_, ban)| ban.until_ms > now_ms)
            .for_each(|(target, ban)| state.bans.add(target, ban));
        detector
            .has_bans
            .fetch_or(!state.bans.is_empty(), Ordering::Relaxed);
        state.bans.len(now_ms).saturating_sub(before)
    }

    pub fn bans_len(&self) -> usize {
        self.0.as_ref().map_or(0, |detector| {
            detector.state.lock().bans.len(clock::wall_ms())
        }) + self.1.active()
    }

    /// Removes a ban. Returns true if there was one.
    pub fn unban(&self, target: &BanTarget) -> bool {
        let removed = self
            .0
            .as_ref()
            .is_some_and(|detector| detector.state.lock().bans.remove(target));
        if removed {
            tracing::info!(whom = ?target, "ban removed by an operator");
        }
        removed
    }
}

impl Detector {
    fn connected(
        &self,
        facts: &ConnectionFacts,
        took_over: bool,
        at_ms: u64,
    ) -> Option<(Detection, Option<Ban>)> {
        let key = self.keys.hash_one(&facts.client_id);
        let mut state = self.state.lock();
        let detection =
            state
                .unstable
                .connected(key, facts.client_ip.as_deref(), took_over, at_ms)?;
        let ban = self.settings.ban_ms.map(|ban_ms| Ban {
            since_ms: at_ms,
            until_ms: at_ms.saturating_add(ban_ms),
            cause: detection.cause,
        });
        if let Some(ban) = ban {
            state
                .bans
                .add(BanTarget::ClientId(facts.client_id.clone()), ban);
            for address in detection
                .addresses
                .iter()
                .filter(|_| self.settings.ban_addresses)
            {
                state.bans.add(BanTarget::Address(address.clone()), ban);
            }
            self.has_bans.store(true, Ordering::Relaxed);
        }
        Some((detection, ban))
    }

    fn report(
        &self,
        node: &ServerContext,
        facts: &ConnectionFacts,
        detection: &Detection,
        ban: Option<Ban>,
    ) {
        let takeovers = detection.cause == Cause::Fight;
        node.metrics.own.unstable_client(takeovers);
        let ips: Vec<&str> = detection
            .addresses
            .iter()
            .map(|address| &**address)
            .collect();
        let seconds = self.settings.limits.window_ms / 1000;
        let banned_s = ban.and(self.settings.ban_ms).map(|ms| ms / 1000);
        node.events.record(&Event::Unstable {
            client_id: &facts.client_id,
            ips: &ips,
            count: detection.count,
            seconds,
            takeovers,
            banned_s,
        });
        let client_id = facts
            .client_id
            .get(..facts.client_id.floor_char_boundary(CLIENT_ID_BYTES_MAX))
            .unwrap_or_default();
        crate::warn_limited!(
            UNSTABLE,
            client_id,
            addresses = ?ips,
            cause = ?detection.cause,
            count = detection.count,
            within_s = seconds,
            banned_s,
            "unstable client detected"
        );
    }
}

/// The most bytes of a client id that are logged.
const CLIENT_ID_BYTES_MAX: usize = 100;

/// The Reason String for a banned client.
fn reason(ban: &Ban, now_ms: u64) -> String {
    let why = match ban.cause {
        Cause::Flapping => "it connected too often",
        Cause::Fight => "several clients fought over the client identifier",
    };
    format!(
        "banned for {} more seconds, since {why}",
        ban.until_ms.saturating_sub(now_ms).div_ceil(1000)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mqtt::ProtocolVersion;

    fn facts(client_id: &str, ip: &str) -> ConnectionFacts {
        ConnectionFacts {
            client_id: client_id.into(),
            client_id_assigned: false,
            client_ip: Some(ip.into()),
            node_ip: None,
            listener_port: None,
            secure: false,
            protocol: ProtocolVersion::V5,
            username: None,
            details: Default::default(),
            connected_at_ms: 0,
        }
    }

    fn guard(ban_ms: Option<u64>, ban_addresses: bool) -> FlappingDetector {
        let limits = Limits {
            window_ms: 60_000,
            connects: 10,
            takeovers: 2,
        };
        FlappingDetector::new(FlappingSettings {
            limits,
            ban_ms,
            ban_addresses,
        })
    }

    /// Takes over `c` twice, from two addresses. Returns true if the second takeover is detected.
    fn fight(guard: &FlappingDetector, at_ms: u64) -> bool {
        let detector = guard.0.as_ref().unwrap();
        let connects = [
            ("192.0.2.1", false),
            ("192.0.2.2", true),
            ("192.0.2.1", true),
        ];
        let seen = connects.map(|(ip, took_over)| {
            detector
                .connected(&facts("c", ip), took_over, at_ms)
                .is_some()
        });
        assert_eq!(seen[..2], [false, false]);
        seen[2]
    }

    #[test]
    fn repeated_takeovers_ban_the_client_id_and_optionally_the_address() {
        let now_ms = clock::wall_ms();
        // (ban duration, ban addresses, banned?) for `c` from a third address, and for another
        // client from the first and from the third.
        for (ban_ms, addresses, expected) in [
            (None, true, [false, false, false]),
            (Some(60_000), false, [true, false, false]),
            (Some(60_000), true, [true, true, false]),
        ] {
            let guard = guard(ban_ms, addresses);
            assert!(fight(&guard, now_ms));
            let out = |id, ip| guard.ban_reason(id, Some(ip)).is_some();
            assert_eq!(
                [
                    out("c", "192.0.2.3"),
                    out("d", "192.0.2.1"),
                    out("d", "192.0.2.3")
                ],
                expected,
                "{ban_ms:?} {addresses}"
            );
        }
    }

    #[test]
    fn a_ban_counts_from_the_time_of_the_connect_not_from_its_replay() {
        let guard = guard(Some(60_000), false);
        assert!(fight(&guard, clock::wall_ms() - 61_000));
        assert_eq!((guard.ban_reason("c", None), guard.bans_len()), (None, 0));
        assert!(fight(&guard, clock::wall_ms() - 30_000));
        let reason = guard.ban_reason("c", None).unwrap();
        assert!(
            reason.starts_with("banned for ")
                && reason.ends_with("since several clients fought over the client identifier"),
            "{reason}"
        );
        assert_eq!(guard.bans_len(), 1);
        assert!(
            guard.unban(&BanTarget::ClientId("c".into())) && guard.ban_reason("c", None).is_none()
        );
    }

    #[test]
    fn both_kinds_of_ban_enable_the_check() {
        let detected = guard(Some(60_000), false);
        let by_operator = FlappingDetector::default();
        assert!(!detected.may_have_bans() && !by_operator.may_have_bans());
        assert!(fight(&detected, clock::wall_ms()));
        let mut bans = crate::actor::auth::state::operator_bans::BanSet::default();
        bans.ban_client_id("c".to_owned(), u64::MAX);
        by_operator.operator_bans().replace(bans);
        assert!(detected.may_have_bans() && by_operator.may_have_bans());
    }

    #[test]
    fn a_detector_without_settings_bans_no_client() {
        let guard = FlappingDetector::default();
        assert_eq!(
            (
                guard.ban_reason("c", None),
                guard.bans().len(),
                guard.bans_len()
            ),
            (None, 0, 0)
        );
        assert!(!guard.unban(&BanTarget::ClientId("c".into())));
    }
}
