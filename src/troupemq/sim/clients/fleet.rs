//! A fleet that is large enough to share backlogs. The oracle knows nothing of backlogs, and checks
//! each device like any other session.

use crate::mqtt::QoS::{AtLeastOnce, ExactlyOnce};

use crate::sim::clients::workload::{EndingQueue, Profile, Role, persistent};
use crate::sim::plan::Plan;

const PREFIX: &str = "fleet-";
/// The session that an operator purges.
pub(crate) const PURGED: &str = "fleet-purged";
/// Both have enough subscribers to share a backlog, and both match `t/pub-0/0`.
const FIRST: &str = "t/pub-0/#";
const SECOND: &str = "t/+/0";
/// It has too few subscribers for a shared backlog.
const RARE: &str = "t/pub-1/1";
/// Only the offline sessions of one shard share a backlog.
const DEVICES_PER_SHARD: usize = 12;

pub(crate) fn is_member(profile: &Profile) -> bool {
    profile.id.starts_with(PREFIX)
}

pub(super) fn profiles(plan: &Plan) -> impl Iterator<Item = Profile> {
    let ending = |id, session_expiry_s, period_ms| Profile {
        role: Role::Sleeper,
        persistent: id == PURGED,
        period_ms,
        ending_queue: Some(EndingQueue { session_expiry_s }),
        receive_maximum: Some(1),
        ack_delay_ms: 200,
        ..persistent(id, &[(FIRST, AtLeastOnce)])
    };
    let others = [
        ending("fleet-starts-clean", 7_200, 2_000..=5_000),
        ending("fleet-expires", 3, 3_500..=5_000),
        ending(PURGED, 7_200, 3_000..=8_000),
    ];
    (0..DEVICES_PER_SHARD * usize::from(plan.shards))
        .map(|number| device(plan, number))
        .chain(others)
}

/// The devices differ in their filters, the QoS of each, their windows and their absences.
fn device(plan: &Plan, number: usize) -> Profile {
    let id = format!("{PREFIX}{number}");
    let number = number % DEVICES_PER_SHARD;
    let qos = |is_exactly_once: bool| [AtLeastOnce, ExactlyOnce][usize::from(is_exactly_once)];
    let filters = [
        (number < 10).then(|| (FIRST, qos(number % 2 == 1))),
        (number >= 2).then(|| (SECOND, qos(number.is_multiple_of(3)))),
        (number % 4 == 1).then_some((RARE, AtLeastOnce)),
    ];
    let filters: Vec<_> = filters.into_iter().flatten().collect();
    let sleeper = Profile {
        role: Role::Sleeper,
        period_ms: plan.sleep_ms.clone(),
        ..persistent(&id, &filters)
    };
    match number {
        // It returns only for the final checks.
        0 => Profile {
            period_ms: 3_600_000..=3_600_000,
            ..sleeper
        },
        // These leave again before they have caught up.
        3 | 5 => Profile {
            receive_maximum: Some(2),
            ack_delay_ms: 500,
            ..sleeper
        },
        // It stays for a while, and repeats its subscriptions on each connection.
        4 => Profile {
            role: Role::Fetcher,
            period_ms: 1_000..=4_000,
            ..sleeper
        },
        _ => sleeper,
    }
}
