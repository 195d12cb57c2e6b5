//! Lists the scenes, and starts the broker or cluster of each.

use troupemq_mqtt::QoS::{AtLeastOnce, AtMostOnce, ExactlyOnce};

use super::broker::config::{ADDONS, DEFAULT_QUEUE, LARGE_QUEUE};
use super::broker::program::BrokerProgram;
use super::broker::{Broker, callgrind};
use super::devices::SESSION_S;
use super::figure::{self, Round};
use super::loads::{
    fan_in, fan_out, fill, fill_160, messages, offline, paced, pairs, persistent, retained,
    serial_connects, serial_messages, serial_pairs, shared, storm,
};
use super::part::Part;
use super::peer_cluster::{PeerCluster, Security};
use super::settings::Settings;
use super::tls::{self, Tls};
use super::watch::{Stage, Subject};
use super::{
    clusters, defaults, devices, events, fleet, instructions, long_queues, operations, ordinary,
    round_trips,
};
use crate::Failure;
use crate::common::environment::{Program, Scenes};
use crate::common::nodes::{self, Trio};
use crate::common::slow_flush::SlowFlush;

const LARGE_BYTES: &str = "<resources><queue-max-bytes>64GiB</queue-max-bytes></resources>";

type Play = fn(&mut Stage<'_>) -> Result<Round, Failure>;

pub(crate) struct Scene {
    pub name: &'static str,
    pub title: &'static str,
    nodes: usize,
    /// The queue size of TroupeMQ. The peers always have their large queues.
    queue_max: usize,
    /// Whether a base gets limits that the scene does not reach. Releases up to 0.6.0 would drop
    /// its messages.
    has_long_queues: bool,
    pub part: Part,
    /// Whether the peers of its part run it too.
    has_peers: bool,
    has_slow_flushes: bool,
    has_delayed_links: bool,
    /// Whether a node fails. It is another in each round, so the worst round counts.
    pub is_failover: bool,
    tls: Option<Tls>,
    /// The scene with the same load on one plain node.
    pub baseline: Option<&'static str>,
    /// Whether the broker runs under callgrind.
    is_counted: bool,
    play: Play,
}

static SCENES: &[Scene] = &[
    recommended("fleet", "Fleet", |stage| fleet::play(stage, None)),
    failover(recommended(
        "fleet-crash",
        "Fleet, a node crashes",
        |stage| fleet::play(stage, Some(fleet::CRASH)),
    )),
    failover(recommended(
        "fleet-silent",
        "Fleet, a machine falls silent",
        |stage| fleet::play(stage, Some(fleet::SILENCE)),
    )),
    // These share a cluster, so those that create many sessions come late.
    cluster("cluster-full", "Full load", clusters::full_load),
    cluster("cluster-offline", "Offline queues", clusters::offline),
    cluster(
        "cluster-connect",
        "Connect storm, clean sessions",
        clusters::clean_storm,
    ),
    cluster(
        "cluster-connect-subscribe",
        "Connect storm, persistent sessions",
        clusters::persistent_storm,
    ),
    with_peers(slow("slow-fanin", "Slow flushes: fan-in", |stage| {
        defaults::fan_in(stage, None)
    })),
    slow(
        "slow-fanin-20",
        "Slow flushes: fan-in, MQTT 5 with Receive Maximum 20",
        |stage| defaults::fan_in(stage, Some(20)),
    ),
    with_peers(Scene {
        has_long_queues: true,
        ..slow("slow-drain", "Slow flushes: one backlog", defaults::drain)
    }),
    with_peers(slow(
        "slow-publisher",
        "Slow flushes: one publisher with 500 in flight",
        defaults::one_publisher,
    )),
    slow(
        "slow-serial",
        "Slow flushes: one message at a time",
        |stage| serial_messages(stage, SESSION_S),
    ),
    slow(
        "slow-group",
        "Slow flushes: group of three",
        defaults::group,
    ),
    default("local-fanin", "Fan-in", |stage| {
        defaults::fan_in(stage, None)
    }),
    default("local-flood", "Fan-in, flood", defaults::flood),
    default("local-group", "Group of three", defaults::group),
    default("rate-200", "200 messages a second", |stage| {
        ordinary::play(stage, 200)
    }),
    Scene {
        tls: Some(Tls::Passwords),
        ..default("tls-passwords", "TLS and generated passwords", |stage| {
            tls::passwords(stage, &[])
        })
    },
    Scene {
        tls: Some(Tls::Passwords),
        ..default(
            "tls-classical",
            "TLS without the post-quantum key exchange",
            |stage| tls::passwords(stage, &["--no-post-quantum"]),
        )
    },
    Scene {
        tls: Some(Tls::Tickets),
        ..default("tls-tickets", "TLS tickets of another node", tls::tickets)
    },
    default("fill-160", "Offline queues, 160 in flight", |stage| {
        offline(stage, fill_160(stage.settings))
    }),
    default(
        "burst-retained",
        "Burst of SUBSCRIBEs that find retained messages",
        operations::retained,
    ),
    default(
        "burst-in-turn",
        "SUBSCRIBE and PUBLISH in turn",
        operations::in_turn,
    ),
    default(
        "group-join",
        "A member joins and leaves a group",
        operations::join,
    ),
    default(
        "search",
        "Search in one session's subscriptions",
        operations::search,
    ),
    long("long-queue", "One long queue", |stage| {
        long_queues::fill_and_drain(stage, None)
    }),
    long("long-expiry", "One long queue, with expiry", |stage| {
        long_queues::fill_and_drain(stage, Some(86_400))
    }),
    long(
        "long-end",
        "A long queue's session ends",
        long_queues::end_session,
    ),
    long(
        "long-expire",
        "Messages expire inside a long queue",
        long_queues::expire_inside,
    ),
    long(
        "broadcasts",
        "Many broadcasts",
        long_queues::many_broadcasts,
    ),
    long(
        "broadcast-offline",
        "Large broadcast, offline sessions",
        long_queues::large_broadcast,
    ),
    Scene {
        queue_max: 1_000,
        ..default(
            "broadcast-limited",
            "Large broadcast, queues with a limit",
            long_queues::large_broadcast,
        )
    },
    default(
        "broadcast-connected",
        "Large broadcast, connected sessions",
        long_queues::connected_broadcast,
    ),
    Scene {
        tls: Some(Tls::LargeFleet),
        ..failover(default(
            "large-fleet",
            "Large fleet, a node crashes",
            fleet::play_large,
        ))
    },
    one("connect", "Connect, clean start", storm),
    one(
        "connect-subscribe",
        "Connect and subscribe, persistent session",
        devices::storm,
    ),
    Scene {
        part: Part::Alone,
        baseline: Some("connect-subscribe"),
        ..one(
            "connect-events",
            "Connect and subscribe, with a subscriber on `$client-events/#`",
            events::storm,
        )
    },
    Scene {
        baseline: Some("connect-subscribe"),
        ..three(
            "three-connect-subscribe",
            "Three nodes: connect and subscribe, persistent session",
            devices::storm,
        )
    },
    one(
        "reconnect",
        "Reconnect and subscribe, stored session",
        devices::reconnect,
    ),
    one("serial-connect", "One connect at a time", serial_connects),
    one("pairs-0", "Pairs, QoS 0", |stage| {
        messages(stage, pairs(stage.settings, AtMostOnce))
    }),
    one("pairs-1", "Pairs, QoS 1", |stage| {
        messages(stage, pairs(stage.settings, AtLeastOnce))
    }),
    one("pairs-2", "Pairs, QoS 2", |stage| {
        messages(stage, pairs(stage.settings, ExactlyOnce))
    }),
    one("paced-1", "Pairs, QoS 1, fixed rate", |stage| {
        messages(stage, paced(stage.settings))
    }),
    one("serial-1", "One message at a time, QoS 1", |stage| {
        serial_pairs(stage, 0)
    }),
    one(
        "serial-persistent",
        "One message at a time, persistent session, QoS 1",
        |stage| serial_pairs(stage, SESSION_S),
    ),
    one("fanout-1", "Fan-out, QoS 1", |stage| {
        messages(stage, fan_out(stage.settings))
    }),
    one("fanin-1", "Fan-in, QoS 1", |stage| {
        messages(stage, fan_in(stage.settings))
    }),
    one("shared-1", "Shared subscription, QoS 1", |stage| {
        messages(stage, shared(stage.settings))
    }),
    one(
        "pairs-persistent",
        "Pairs, persistent sessions, QoS 1",
        |stage| messages(stage, persistent(pairs(stage.settings, AtLeastOnce))),
    ),
    one(
        "fanout-persistent",
        "Fan-out, persistent sessions, QoS 1",
        |stage| messages(stage, persistent(fan_out(stage.settings))),
    ),
    one("offline", "Offline queues, QoS 1", |stage| {
        offline(stage, fill(stage.settings))
    }),
    one(
        "retained-0",
        "Retained messages, delivered with QoS 0",
        retained,
    ),
    one(
        "large",
        "Large messages, persistent session",
        operations::large,
    ),
    three("idle", "Three nodes: idle", |stage| ordinary::idle(stage)),
    three(
        "ordinary-100",
        "Three nodes: ordinary load, 100 devices",
        |stage| ordinary::play(stage, 100),
    ),
    three(
        "ordinary-1000",
        "Three nodes: ordinary load, 1,000 devices",
        |stage| ordinary::play(stage, 1_000),
    ),
    three(
        "ordinary-9000",
        "Three nodes: ordinary load, 9,000 devices",
        |stage| ordinary::play(stage, 9_000),
    ),
    Scene {
        has_delayed_links: true,
        tls: Some(Tls::BetweenNodes),
        ..default_queue(three(
            "round-trips",
            "Three nodes: a client of a follower",
            |stage| round_trips::play(stage),
        ))
    },
    Scene {
        part: Part::Alone,
        is_counted: true,
        ..default_queue(one(instructions::SCENE, "Instructions", instructions::play))
    },
];

const fn one(name: &'static str, title: &'static str, play: Play) -> Scene {
    Scene {
        name,
        title,
        nodes: 1,
        queue_max: LARGE_QUEUE,
        has_long_queues: false,
        part: Part::OneNode,
        has_peers: true,
        has_slow_flushes: false,
        has_delayed_links: false,
        is_failover: false,
        tls: None,
        baseline: None,
        is_counted: false,
        play,
    }
}

const fn three(name: &'static str, title: &'static str, play: Play) -> Scene {
    Scene {
        nodes: 3,
        part: Part::Alone,
        ..one(name, title, play)
    }
}

const fn cluster(name: &'static str, title: &'static str, play: Play) -> Scene {
    Scene {
        part: Part::Clusters,
        ..three(name, title, play)
    }
}

const fn recommended(name: &'static str, title: &'static str, play: Play) -> Scene {
    Scene {
        tls: Some(Tls::Recommended),
        ..default_queue(cluster(name, title, play))
    }
}

const fn default(name: &'static str, title: &'static str, play: Play) -> Scene {
    Scene {
        part: Part::Defaults,
        has_peers: false,
        ..default_queue(three(name, title, play))
    }
}

const fn slow(name: &'static str, title: &'static str, play: Play) -> Scene {
    Scene {
        has_slow_flushes: true,
        ..default(name, title, play)
    }
}

const fn long(name: &'static str, title: &'static str, play: Play) -> Scene {
    Scene {
        has_long_queues: true,
        ..default(name, title, play)
    }
}

const fn with_peers(scene: Scene) -> Scene {
    Scene {
        has_peers: true,
        ..scene
    }
}

const fn failover(scene: Scene) -> Scene {
    Scene {
        is_failover: true,
        ..scene
    }
}

const fn default_queue(scene: Scene) -> Scene {
    Scene {
        queue_max: DEFAULT_QUEUE,
        ..scene
    }
}

impl Scene {
    pub(crate) fn includes(&self, program: &BrokerProgram) -> bool {
        self.has_peers || !program.is_peer()
    }

    /// The peers' clusters take longer to start than these scenes take to run.
    pub(crate) fn shares_cluster(&self) -> bool {
        self.part == Part::Clusters && self.tls.is_none()
    }

    /// Starts the broker or cluster that the scene needs.
    pub(crate) fn start<'a>(
        &self,
        program: &BrokerProgram,
        settings: &'a Settings,
    ) -> Result<Stage<'a>, Failure> {
        let stage = |subject| Stage::new(subject, settings.version_in(self.part), settings);
        if self.nodes == 1 {
            let start = if self.is_counted {
                Broker::start_counted
            } else {
                Broker::start
            };
            return Ok(stage(Subject::One(start(program, self.queue_max)?)));
        }
        let flush_ms = settings
            .flush_ms
            .or(self.has_slow_flushes.then_some(defaults::FLUSH_MS));
        let slow_flush = flush_ms.map(SlowFlush::build).transpose()?;
        let (subject, files) = if program.is_peer() {
            let security = self
                .tls
                .map(|tls| Security::create(tls.users(settings)))
                .transpose()?;
            let peers = PeerCluster::start(program, slow_flush.as_ref(), security.as_ref())?;
            (
                Subject::Peers(Box::new(peers)),
                security.map(|security| security.files),
            )
        } else {
            let (queue_max, more) = if self.has_long_queues && program.is_base {
                (100 * LARGE_QUEUE, format!("{ADDONS}{LARGE_BYTES}"))
            } else {
                (self.queue_max, ADDONS.to_owned())
            };
            let program = Program::at(program.kind.name(), program.path.clone())?;
            let shape = nodes::Shape {
                nodes: self.nodes,
                queue_max,
                more: &more,
                slow_flush: slow_flush.as_ref(),
                link_proxy: self
                    .has_delayed_links
                    .then_some(settings.generator.as_path()),
                ..nodes::Shape::default()
            };
            let (trio, files) = match self.tls {
                Some(tls) => {
                    let (trio, files) = tls.start(&program, shape, tls.users(settings))?;
                    (trio, Some(files))
                }
                None => (Trio::start_as(&program, &shape)?, None),
            };
            trio.spread_now()?;
            (Subject::Three(trio), files)
        };
        let mut stage = stage(subject);
        stage.files = files;
        stage.slow_flush = slow_flush;
        Ok(stage)
    }

    pub(crate) fn play(&self, stage: &mut Stage<'_>, number: usize) -> Result<Round, Failure> {
        // The first server has the backend or the only subscriber, and is the one that fails.
        stage.first_node = number - 1;
        if self.is_failover {
            // Each round has a new cluster with another leader, so only this makes one of them fail.
            stage.first_node += stage.leader()?;
        }
        match self.part {
            Part::Clusters => stage.reset()?,
            // With several shards, the names decide which node leads a subscriber's shard, so both
            // programs of a round get the same ones.
            Part::Defaults => stage.prefix = Some(format!("round{number}-")),
            Part::OneNode | Part::Alone => {}
        }
        let Some(slow_flush) = stage.slow_flush.clone() else {
            return (self.play)(stage);
        };
        let before = slow_flush.delays()?;
        let mut round = (self.play)(stage)?;
        let after = slow_flush.delays()?;
        let flushes = (after.flushes - before.flushes) as f64;
        round.values.push((figure::DELAYED_FLUSHES, flushes));
        if flushes > 0.0 {
            let total_ms = (after.total_ns - before.total_ns) as f64 / 1e6;
            round.values.push((figure::FLUSH_DELAY, total_ms / flushes));
        } else if self.has_slow_flushes && stage.trio().is_some() {
            round.faults.push("no flush was delayed".to_owned());
        }
        Ok(round)
    }
}

/// The scenes to run in each part that has any. A baseline also runs in the part of its variants.
pub(crate) fn select(parts: &[Part]) -> Result<Vec<(Part, Vec<&'static Scene>)>, Failure> {
    let selection = Scenes::read(SCENES.iter().map(|scene| scene.name))?;
    let mut selected = Vec::new();
    for &part in parts {
        let wanted = |scene: &Scene| scene.part == part && selection.wants(scene.name, false);
        let is_baseline = |scene: &Scene| {
            SCENES
                .iter()
                .any(|other| wanted(other) && other.baseline == Some(scene.name))
        };
        let mut scenes: Vec<&Scene> = SCENES
            .iter()
            .filter(|scene| wanted(scene) || is_baseline(scene))
            .collect();
        if scenes.is_empty() {
            continue;
        }
        for skipped in scenes.extract_if(.., |scene| scene.is_counted && !callgrind::is_installed())
        {
            eprintln!("{} is skipped: valgrind is not installed", skipped.name);
        }
        selected.push((part, scenes));
    }
    Ok(selected)
}
