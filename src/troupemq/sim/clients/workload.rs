//! The clients of each feature.

use std::ops::RangeInclusive;

use rand::RngExt;
use rand::rngs::StdRng;

use crate::mqtt::QoS::{self, AtLeastOnce, ExactlyOnce};

use crate::sim::clients::fleet;
use crate::sim::plan::{Feature, Plan};

/// What a client does besides subscribing and publishing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// Stays connected, and reconnects if its connection ends.
    Steady,
    /// Disconnects shortly after each SUBACK and reconnects, to check retained messages.
    Visitor,
    /// Is offline most of the time, so that its queue holds messages.
    Sleeper,
    /// Never reconnects, so only the broker can end the connection that it had on a dead node.
    OneShot,
    /// Disconnects after a while, and never returns.
    Guest,
    /// Has a retained will, publishes a retained birth message on the same topic after each
    /// CONNACK, and often reconnects without a DISCONNECT.
    Device,
    /// Keeps adding subscriptions, each to a new probe topic.
    Collector,
    /// Publishes to each probe topic as soon as the collector has its SUBACK.
    Prober,
    /// Retains messages of any QoS on the same topic as the other racers.
    Racer,
    /// Answers some of the racers' messages at once, with a retained message on the same topic.
    Responder,
    /// Retains a large message on each of its topics, and then keeps replacing the last one.
    Uploader,
    /// Is often offline, and subscribes again on each connection.
    Fetcher,
}

/// A client's role and behaviour.
#[derive(Debug, Clone)]
pub(crate) struct Profile {
    /// The id, filters and topics are the full ones, as a client without a prefix sees them.
    pub id: String,
    pub tenant: Option<&'static str>,
    pub role: Role,
    pub persistent: bool,
    /// The only node that it connects to. With `None` it picks a random node each time.
    pub home: Option<usize>,
    pub filters: Vec<(String, QoS)>,
    /// The topics it publishes to. `rate` is in messages per simulated second.
    pub topics: Vec<String>,
    pub rate: f64,
    pub window: usize,
    pub retain: bool,
    /// Some of its retained messages are empty, and so delete the value.
    pub deletes: bool,
    /// One in this many messages has a Message Expiry Interval.
    pub expiry_one_in: u32,
    /// One in this many messages has a large payload.
    pub large_one_in: Option<u32>,
    pub padding_bytes_max: usize,
    /// After one in this many messages, it reconnects without waiting for the acknowledgement.
    pub abandon_one_in: Option<u32>,
    /// The Will Delay Intervals to choose from. Empty if it has no will.
    pub will_delays_s: &'static [u32],
    /// How long a device or guest stays connected, or a sleeper offline.
    pub period_ms: RangeInclusive<u64>,
    /// Maximum delay before it acknowledges a message.
    pub ack_delay_ms: u64,
    /// It is slow because of this small window, until the faults have ended.
    pub receive_maximum: Option<u16>,
    pub ending_queue: Option<EndingQueue>,
}

impl Profile {
    /// The id in its CONNECT.
    pub(crate) fn own_id(&self) -> &str {
        self.id.rsplit('#').next().unwrap_or_default()
    }

    /// A full topic or filter as the client writes it.
    pub(crate) fn own_topic(&self, full: &str) -> String {
        self.tenant.map_or_else(
            || full.to_owned(),
            |tenant| full.replacen(&tenant_prefix(tenant), "", 1),
        )
    }

    pub(crate) fn full_topic(&self, own: &str) -> String {
        self.tenant
            .filter(|_| !own.starts_with('$'))
            .map(tenant_prefix)
            .unwrap_or_default()
            + own
    }
}

/// Each has a listener of its name.
pub(crate) const TENANTS: [&str; 2] = ["acme", "Acme"];

pub(crate) fn tenant_prefix(tenant: &str) -> String {
    format!("teams/{tenant}/")
}

/// The names of the shared subscriptions with a hash strategy.
pub(crate) const BY_PUBLISHER: &str = "by-publisher";
pub(crate) const BY_TOPIC: &str = "by-topic";

/// The sessions whose checks need every message, so that the drawn queue limit must not apply.
pub(crate) const WATCHERS: &[&str] = &["events", "wills", "values", "late-values"];

/// A client with one subscription, whose replicated queue may end or be purged. Unless it is
/// persistent, it always connects with Clean Start.
#[derive(Debug, Clone, Copy)]
pub(crate) struct EndingQueue {
    pub session_expiry_s: u32,
}

/// The only subscriber of the gateways' messages.
pub(crate) const LONE_SUBSCRIBER: &str = "lone";
/// The topics of gateways start with this.
pub(crate) const GATEWAY_PREFIX: &str = "u/";

/// The topics of devices' wills and birth messages start with this.
pub(crate) const STATUS_PREFIX: &str = "s/";

/// The topics of racers start with this. Their messages have no order that a client could know.
pub(crate) const RACE_PREFIX: &str = "v/";

/// The topic changes often, because only the last messages of a topic show a wrong order.
pub(crate) fn race_topic(now_ms: u64) -> String {
    format!("{RACE_PREFIX}{}", now_ms / 300)
}

pub(crate) fn probe_topic(number: usize) -> String {
    format!("p/{number}")
}

pub(super) fn persistent(id: &str, filters: &[(&str, QoS)]) -> Profile {
    Profile {
        id: id.to_owned(),
        tenant: None,
        role: Role::Steady,
        persistent: true,
        home: None,
        filters: filters
            .iter()
            .map(|(filter, qos)| ((*filter).to_owned(), *qos))
            .collect(),
        topics: Vec::new(),
        rate: 1.0,
        window: 8,
        retain: false,
        deletes: false,
        expiry_one_in: 12,
        large_one_in: None,
        padding_bytes_max: usize::MAX,
        abandon_one_in: None,
        will_delays_s: &[],
        period_ms: 0..=0,
        ack_delay_ms: 60,
        receive_maximum: None,
        ending_queue: None,
    }
}

fn clean(id: &str, filters: &[(&str, QoS)]) -> Profile {
    Profile {
        persistent: false,
        ..persistent(id, filters)
    }
}

const WILL_DELAYS_S: &[u32] = &[0, 0, 2, 5];

/// The clients of a plan. The first two watch events and wills, and must subscribe before the
/// others connect.
pub(crate) fn profiles(plan: &Plan, nodes: usize, rng: &mut StdRng) -> Vec<Profile> {
    let events = [
        "$client-events/#",
        "$cluster-events/#",
        "$expired/t/#",
        "$dropped/t/#",
        "$dropped/p/#",
    ]
    .map(|filter| (filter, AtLeastOnce));
    let sleep_ms = plan.sleep_ms.clone();
    let sleeper = |id, filter| Profile {
        role: Role::Sleeper,
        period_ms: sleep_ms.clone(),
        ..persistent(id, &[filter])
    };
    let mut all = vec![
        persistent("events", &events),
        persistent("wills", &[("w/#", AtLeastOnce), ("s/#", AtLeastOnce)]),
        persistent("all-2", &[("t/#", ExactlyOnce)]),
        persistent("all-1", &[("t/+/0", AtLeastOnce), ("t/#", AtLeastOnce)]),
        persistent("g-1", &[("$share/g/t/#", ExactlyOnce)]),
        persistent("g-2", &[("$share/g/t/#", ExactlyOnce)]),
        // Each has one topic, so that its queue stays below a limit of 1,000.
        sleeper("sleeper-1", ("t/pub-0/0", AtLeastOnce)),
        sleeper("sleeper-2", ("t/pub-0/1", ExactlyOnce)),
    ];
    all.extend(publishers(plan, rng));
    let has_probes = plan.has(Feature::Probes);
    for node in 0..nodes {
        let at_home = |profile| Profile {
            home: Some(node),
            ..profile
        };
        let one_shot = persistent(&format!("one-shot-{node}"), &[]);
        all.push(at_home(Profile {
            role: Role::OneShot,
            will_delays_s: &[1, 2],
            ..one_shot
        }));
        if has_probes {
            all.push(at_home(Profile {
                role: Role::Prober,
                ..persistent(&format!("prober-{node}"), &[])
            }));
        }
        if plan.has(Feature::CleanSubscribers) {
            all.push(at_home(clean(
                &format!("clean-{node}"),
                &[("t/#", ExactlyOnce)],
            )));
        }
    }
    if plan.has(Feature::Retained) {
        all.extend([0, 1].map(|number| keeper(plan, number)));
    }
    if has_probes {
        let rate = if plan.is_drawn() { 0.3 } else { 4.0 };
        all.push(Profile {
            role: Role::Collector,
            rate,
            ..persistent("collector", &[("p/+", AtLeastOnce)])
        });
    }
    if plan.has(Feature::Devices) {
        all.extend(devices(plan));
        all.extend(racers(plan));
    }
    if plan.has(Feature::SlowSubscribers) {
        all.push(Profile {
            role: Role::Sleeper,
            period_ms: sleep_ms,
            ..persistent("sleeper-3", &[("t/#", AtLeastOnce)])
        });
        all.push(Profile {
            ack_delay_ms: 6_000,
            ..clean("slow", &[("t/#", AtLeastOnce)])
        });
    }
    if plan.has(Feature::SharedBacklog) {
        // Its backlog moves from the disk to the member's queue.
        all.push(Profile {
            role: Role::Sleeper,
            period_ms: 5_000..=15_000,
            ..persistent("b-1", &[("$share/b/t/pub-1/#", ExactlyOnce)])
        });
    }
    if plan.has(Feature::EndingQueues) {
        all.extend(ending_queues(plan));
    }
    if plan.has(Feature::Visitors) {
        all.extend(visitors());
    }
    if plan.has(Feature::Presence) {
        all.extend(presence_clients());
    }
    if plan.has(Feature::HashedGroups) {
        all.extend(hashed_groups());
    }
    if plan.has(Feature::Tenants) {
        for (watcher, filter) in [
            (0, "$expired/teams/+/t/#"),
            (0, "$dropped/teams/+/t/#"),
            (1, "teams/+/s/#"),
        ] {
            all[watcher].filters.push((filter.to_owned(), AtLeastOnce));
        }
        all.push(persistent("backend", &[("teams/+/t/#", ExactlyOnce)]));
        all.extend(TENANTS.into_iter().flat_map(tenant));
    }
    if plan.has(Feature::AbandonedSessions) {
        all.extend(abandoned_sessions());
    }
    if plan.has(Feature::LaggingSubscribers) {
        all.extend(lagging_subscribers());
    }
    if plan.has(Feature::Gateways) {
        let reports = format!("$dropped/{GATEWAY_PREFIX}#");
        all[0].filters.push((reports, AtLeastOnce));
        all.extend(gateways(plan));
    }
    if plan.has(Feature::Firmware) {
        if plan.is_drawn() {
            all[0].filters.push(("$dropped/f/#".into(), AtLeastOnce));
        }
        all.extend(firmware(plan));
    }
    if plan.has(Feature::Fleet) {
        all.extend(fleet::profiles(plan));
    }
    for profile in &mut all {
        profile.deletes = profile.retain && plan.has(Feature::Deletions);
    }
    all
}

fn publishers(plan: &Plan, rng: &mut StdRng) -> Vec<Profile> {
    let mut publisher = |id: &str| Profile {
        topics: (0..2).map(|at| format!("t/{id}/{at}")).collect(),
        rate: if plan.is_drawn() {
            rng.random_range(1.0..4.0)
        } else {
            6.0
        },
        expiry_one_in: plan.expiry_one_in,
        large_one_in: plan.large_one_in,
        padding_bytes_max: plan.padding_bytes_max,
        abandon_one_in: Some(plan.abandon_one_in),
        ..persistent(id, &[])
    };
    let mut all = vec![
        Profile {
            will_delays_s: WILL_DELAYS_S,
            ..publisher("pub-0")
        },
        publisher("pub-1"),
    ];
    if plan.has(Feature::CleanPublisher) {
        all.push(Profile {
            persistent: false,
            ..publisher("pub-clean")
        });
    }
    all
}

fn device(number: usize, period_ms: RangeInclusive<u64>) -> Profile {
    Profile {
        role: Role::Device,
        persistent: number.is_multiple_of(2),
        retain: true,
        will_delays_s: &[0],
        period_ms,
        ..persistent(&format!("device-{number}"), &[])
    }
}

/// Devices, and the clean sessions that watch them.
fn devices(plan: &Plan) -> Vec<Profile> {
    let (count, period_ms) = if plan.is_drawn() {
        (2, 500..=15_000)
    } else {
        (4, 200..=2_000)
    };
    let mut all: Vec<Profile> = (0..count)
        .map(|number| device(number, period_ms.clone()))
        .collect();
    all.push(Profile {
        role: Role::Visitor,
        ..clean("dashboard", &[("r/#", AtLeastOnce), ("s/#", AtLeastOnce)])
    });
    all
}

/// Racers, and their subscribers.
fn racers(plan: &Plan) -> [Profile; 8] {
    let racer = |profile| Profile {
        role: Role::Racer,
        topics: vec![race_topic(0)],
        rate: if plan.is_drawn() { 2.0 } else { 8.0 },
        retain: true,
        ..profile
    };
    let responder = |profile| Profile {
        role: Role::Responder,
        retain: true,
        ..profile
    };
    [
        racer(persistent("racer-1", &[])),
        racer(clean("racer-2", &[])),
        persistent("values", &[("v/#", ExactlyOnce)]),
        clean("values-0", &[("v/#", QoS::AtMostOnce)]),
        persistent("late-values", &[("v/+", AtLeastOnce)]),
        clean("late-values-clean", &[("v/+", AtLeastOnce)]),
        responder(persistent("responder", &[("v/+", AtLeastOnce)])),
        responder(clean("responder-clean", &[("v/+", AtLeastOnce)])),
    ]
}

/// Subscribers of presence, and clean sessions whose end they must learn although they were away.
pub(crate) fn presence_clients() -> Vec<Profile> {
    let all = [("$presence/#", AtLeastOnce)];
    let away_ms = 5_000..=20_000;
    let guest = |number| Profile {
        role: Role::Guest,
        period_ms: 500..=15_000,
        ..clean(&format!("late-guest-{number}"), &[])
    };
    let sleeper = |id, filters| Profile {
        role: Role::Sleeper,
        period_ms: away_ms.clone(),
        ..persistent(id, filters)
    };
    let subscribers = [
        Profile {
            ack_delay_ms: 3_000,
            ..persistent("presence-slow", &all)
        },
        sleeper("presence-away", &all),
        sleeper("presence-one", &[("$presence/late-guest-0", AtLeastOnce)]),
        clean("presence-clean", &[("$presence/#", QoS::AtMostOnce)]),
        persistent("presence-member", &[("$share/p/$presence/#", AtLeastOnce)]),
    ];
    subscribers.into_iter().chain((0..4).map(guest)).collect()
}

/// Clients that lose their queues in each way, and workers that are each the only member of their
/// group.
fn ending_queues(plan: &Plan) -> Vec<Profile> {
    let ending = |id: &str, filter: &str, session_expiry_s| Profile {
        ending_queue: Some(EndingQueue { session_expiry_s }),
        receive_maximum: Some(1),
        ack_delay_ms: 400,
        ..clean(id, &[(filter, AtLeastOnce)])
    };
    let away = |profile, period_ms| Profile {
        role: Role::Sleeper,
        period_ms,
        ..profile
    };
    let worker = |number| {
        ending(
            &format!("worker-{number}"),
            &format!("$share/stays-{number}/t/#"),
            0,
        )
    };
    let leaving = [
        away(ending("starts-clean", "t/#", 7_200), 1_000..=3_000),
        away(ending("expires", "t/#", 3), 3_500..=5_000),
        Profile {
            role: Role::Guest,
            period_ms: 500..=1_500,
            ack_delay_ms: 1_000,
            ..ending("quits", "$share/ends/t/#", 0)
        },
    ];
    let returning = Profile {
        ack_delay_ms: 150,
        ..ending("returns", "$share/returns/t/#", 0)
    };
    leaving
        .into_iter()
        .chain((0..3).map(|number| Profile {
            ack_delay_ms: 150,
            ..worker(number)
        }))
        // The previous release keeps no backlog after a DISCONNECT.
        .chain((!plan.is_upgrade).then(|| away(returning, 100..=500)))
        .collect()
}

/// The late ones begin their grace periods while those of the others run out.
fn abandoned_sessions() -> [Profile; 3] {
    ["abandoned", "late-abandoned-1", "late-abandoned-2"].map(|id| Profile {
        role: Role::Sleeper,
        period_ms: 3_600_000..=3_600_000,
        ..persistent(id, &[("t/#", AtLeastOnce)])
    })
}

/// Each takes about two messages a second.
fn lagging_subscribers() -> [Profile; 2] {
    [("lagging", "t/#"), ("lagging-member", "$share/lags/t/#")].map(|(id, filter)| Profile {
        receive_maximum: Some(1),
        ack_delay_ms: 1_000,
        ..persistent(id, &[(filter, AtLeastOnce)])
    })
}

/// The gateways' windows together exceed the subscriber's queue. In their own scenario, each does.
fn gateways(plan: &Plan) -> [Profile; 3] {
    let (rate, window, ack_delay_ms) = if plan.is_drawn() {
        (6.0, 25, 1_200)
    } else {
        (20.0, 45, 400)
    };
    let gateway = |id| Profile {
        topics: vec![format!("{GATEWAY_PREFIX}{id}")],
        rate,
        window,
        expiry_one_in: u32::MAX,
        abandon_one_in: Some(50),
        ..persistent(id, &[])
    };
    let filter = format!("{GATEWAY_PREFIX}#");
    let subscriber = Profile {
        receive_maximum: Some(5),
        ack_delay_ms,
        ..persistent(LONE_SUBSCRIBER, &[(&filter, AtLeastOnce)])
    };
    [subscriber, gateway("gateway-1"), gateway("gateway-2")]
}

/// A publisher of retained messages.
fn keeper(plan: &Plan, number: usize) -> Profile {
    Profile {
        topics: vec![format!("r/{number}")],
        window: 1,
        // A start needs the largest of these payloads, so damage to one costs the replica.
        large_one_in: plan.has(Feature::Segments).then_some(4),
        retain: true,
        abandon_one_in: Some(25),
        ..persistent(&format!("keeper-{number}"), &[])
    }
}

/// The publisher of files, and the devices that fetch them. The late ones leave before they have
/// all, so a later connection continues.
fn firmware(plan: &Plan) -> Vec<Profile> {
    let uploader = Profile {
        role: Role::Uploader,
        topics: (0..3).map(|number| format!("f/{number}")).collect(),
        rate: 0.15,
        window: 1,
        retain: true,
        ..persistent("uploader", &[])
    };
    // In their own scenario, they stay away with their first pages until the faults have ended.
    let (late_count, away_ms) = if plan.is_drawn() {
        (3, 4_000..=12_000)
    } else {
        (48, 3_600_000..=3_600_000)
    };
    let device = |id: String, role, qos| Profile {
        role,
        period_ms: if role == Role::Fetcher {
            4_000..=12_000
        } else {
            away_ms.clone()
        },
        receive_maximum: Some(1),
        ack_delay_ms: 3_000,
        ..persistent(&id, &[("f/#", qos)])
    };
    let late = (0..late_count).map(|number| {
        let qos = [AtLeastOnce, ExactlyOnce][number % 2];
        device(format!("late-fetcher-{number}"), Role::Sleeper, qos)
    });
    let fetcher = device("fetcher".to_owned(), Role::Fetcher, AtLeastOnce);
    late.chain([fetcher, uploader]).collect()
}

/// Each group has one member that stays, and two that keep taking keys from it.
fn hashed_groups() -> Vec<Profile> {
    let member = |name: &str, qos, number| Profile {
        role: if number == 0 {
            Role::Steady
        } else {
            Role::Sleeper
        },
        period_ms: 200..=3_000,
        ack_delay_ms: 600,
        ..persistent(
            &format!("{name}-{number}"),
            &[(&format!("$share/{name}/t/#"), qos)],
        )
    };
    (0..3)
        .flat_map(|number| {
            [
                member(BY_TOPIC, AtLeastOnce, number),
                member(BY_PUBLISHER, ExactlyOnce, number),
            ]
        })
        .collect()
}

/// The clients of one tenant. Clients without a prefix use the same names.
fn tenant(name: &'static str) -> [Profile; 5] {
    let prefix = tenant_prefix(name);
    let everything = [format!("{prefix}#"), format!("$expired/{prefix}#")];
    [
        Profile {
            topics: vec![format!("{prefix}t/pub-0/0")],
            rate: 2.0,
            expiry_one_in: 3,
            ..persistent("pub-0", &[])
        },
        Profile {
            role: Role::Sleeper,
            period_ms: 1_000..=8_000,
            ..persistent("all-2", &[(&format!("{prefix}t/#"), ExactlyOnce)])
        },
        persistent("g-1", &[(&format!("$share/g/{prefix}t/#"), ExactlyOnce)]),
        clean(
            "clean",
            &everything
                .each_ref()
                .map(|filter| (filter.as_str(), AtLeastOnce)),
        ),
        device(0, 500..=8_000),
    ]
    .map(|profile| Profile {
        id: format!("mount:{prefix}#{}", profile.id),
        tenant: Some(name),
        ..profile
    })
}

/// Clients that subscribe late or again, and further ones with Wills and shared subscriptions.
fn visitors() -> Vec<Profile> {
    vec![
        persistent("some-2", &[("t/pub-0/#", ExactlyOnce)]),
        clean("clean", &[("t/#", ExactlyOnce)]),
        persistent("g-3", &[("$share/g/t/#", ExactlyOnce)]),
        persistent("h-1", &[("$share/h/t/#", AtLeastOnce)]),
        persistent("h-2", &[("$share/h/t/#", AtLeastOnce)]),
        persistent("late-1", &[("t/#", ExactlyOnce)]),
        persistent("late-2", &[("t/#", AtLeastOnce)]),
        persistent("late-3", &[("t/+/1", ExactlyOnce)]),
        persistent("late-4", &[("t/#", ExactlyOnce)]),
        Profile {
            role: Role::Visitor,
            ..clean("visitor-1", &[("r/#", AtLeastOnce)])
        },
        Profile {
            role: Role::Visitor,
            ..clean("visitor-2", &[("r/#", ExactlyOnce)])
        },
        Profile {
            will_delays_s: WILL_DELAYS_S,
            ..persistent("willing-1", &[])
        },
        Profile {
            will_delays_s: WILL_DELAYS_S,
            ..clean("willing-2", &[])
        },
    ]
}
