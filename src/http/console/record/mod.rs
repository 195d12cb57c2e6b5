//! Records what only the console needs: chart samples, connections and lost messages.
//!
//! The records are bounded. A node starts to record when it has an API listener, or hears from a
//! node that has one. A node that starts loads its loss counts and charts from files, and copies the
//! samples of its peers.

pub(crate) mod attention;
pub(crate) mod busiest;
mod charts_file;
mod checks;
pub(crate) mod connections;
mod history_file;
pub(crate) mod node;
mod old_failovers;
mod peers;
mod persistence;
pub(crate) mod samples;
pub(crate) mod timeline;
pub(crate) mod undelivered;
mod watch;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use troupemq_config::settings::PersistenceMode;
use troupemq_core::replica::{ConnectionRef, Event, NodeId, ShardId, consumer};
use troupemq_core::signal::removal::Removal;
use troupemq_core::signal::{ConnectionFacts, Initiator, Signal};
use troupemq_mqtt::ReasonCode;
use troupemq_server::actor::context::observers::{Observer, Seen};
use troupemq_server::actor::findings::{Incident, Kind};
use troupemq_server::actor::mailbox::clock;
use troupemq_server::service::ServiceContext;

use super::Sources;
use attention::{Conditions, FullQueues};
use busiest::Sampler;
use charts_file::ChartsFile;
use connections::{Connections, End};
use history_file::HistoryFile;
use samples::Samples;
use timeline::Failover;
use troupemq_admin::rest::model::Timestamp;
use undelivered::{Loss, Undelivered};
pub(crate) use watch::connections_by_node;

pub(crate) struct Recorder {
    pub context: ServiceContext,
    pub samples: Mutex<Samples>,
    /// The failovers from before cluster version 9, oldest first.
    old_failovers: Mutex<Vec<Failover>>,
    /// The last report of each node, including this one.
    pub conditions: Mutex<BTreeMap<NodeId, Conditions>>,
    pub full_stored_queues: Mutex<FullQueues>,
    sources: Sources,
    sampler: Sampler,
    /// The files are `None` in the persistence mode `in-memory`.
    file: Option<HistoryFile>,
    charts_file: Option<ChartsFile>,
    connections: Mutex<Connections>,
    losses: Mutex<Losses>,
    is_listening: bool,
    is_recording: AtomicBool,
    is_persisting: AtomicBool,
    started_ms: u64,
    started_mono_ms: u64,
}

#[derive(Default)]
struct Losses {
    local: Undelivered,
    replicated: Undelivered,
    /// This node's share of the cluster's dropped, expired and dead messages.
    totals: [u64; 3],
}

impl Recorder {
    pub(crate) fn start(
        context: &ServiceContext,
        is_listening: bool,
        sources: Sources,
    ) -> Arc<Self> {
        let now = clock::now();
        let is_persistent = context.config().loaded.settings.persistence == PersistenceMode::File;
        let recorder = Arc::new(Self {
            context: context.clone(),
            samples: Mutex::default(),
            old_failovers: Mutex::default(),
            conditions: Mutex::default(),
            full_stored_queues: Mutex::default(),
            sources,
            sampler: Sampler::default(),
            charts_file: is_persistent.then(|| ChartsFile::new(context.data())),
            file: is_persistent.then(|| HistoryFile::new(context.data())),
            connections: Mutex::default(),
            losses: Mutex::default(),
            is_listening,
            is_recording: AtomicBool::new(false),
            is_persisting: AtomicBool::new(false),
            started_ms: now.wall_ms,
            started_mono_ms: now.mono_ms,
        });
        if let Some(file) = &recorder.charts_file {
            recorder.samples.lock().adopt_week(file.load());
        }
        // Even a node that does not record keeps its file current, or this run would later look
        // like an outage.
        if let Some(previous) = recorder.restore() {
            context.client().cluster_events().set_previous_run(previous);
            recorder.persist();
        }
        peers::serve(&recorder);
        if is_listening {
            recorder.begin();
        }
        recorder
    }

    fn begin(self: &Arc<Self>) {
        if !self.context.stopping().is_cancelled()
            && !self.is_recording.swap(true, Ordering::AcqRel)
        {
            self.context
                .node()
                .observers
                .add_recorder(Arc::<Self>::clone(self));
            self.context.client().cluster_events().watch_closely();
            self.context.spawn(watch::run(Arc::clone(self)));
            self.context
                .spawn(persistence::keep_charts(Arc::clone(self)));
            self.persist();
        }
    }

    fn persist(self: &Arc<Self>) {
        if !self.is_persisting.swap(true, Ordering::AcqRel) {
            self.context.spawn(persistence::run(Arc::clone(self)));
        }
    }

    fn uptime_ms(&self) -> u64 {
        clock::now().mono_ms.saturating_sub(self.started_mono_ms)
    }

    /// Whether the events that arrive now are recent. A starting node replays old ones, and those
    /// without a time of their own cannot be dated.
    fn is_current(&self) -> bool {
        self.context
            .node()
            .cluster()
            .is_some_and(troupemq_cluster::Cluster::has_been_ready)
    }
}

impl Observer for Recorder {
    fn applied(&self, _: ShardId, events: &[Event], leads: bool) {
        for event in events {
            match event {
                Event::Outbox { event, .. } => {
                    if let Some(loss) =
                        Loss::of_event(event).filter(|loss| loss.at_ms >= self.started_ms)
                    {
                        loss.note_in(&self.context.node().findings, true);
                        let mut losses = self.losses.lock();
                        losses.replicated.record(&loss);
                        if leads {
                            loss.count_in(&mut losses.totals);
                        }
                    }
                }
                Event::Close {
                    client,
                    connection,
                    reason_code,
                } if !consumer::is_internal(client) && self.is_current() => {
                    let is_takeover = *reason_code == ReasonCode::SessionTakenOver;
                    let initiator = if is_takeover {
                        Initiator::SessionTakenOver
                    } else {
                        Initiator::Server
                    };
                    let end = End {
                        initiator,
                        reason_code: Some(reason_code.byte()),
                    };
                    self.connections
                        .lock()
                        .ended(client, *connection, Some(end), clock::wall_ms());
                }
                Event::Connected {
                    client,
                    took_over: true,
                    facts,
                    at_ms,
                    ..
                } if *at_ms >= self.started_ms => {
                    let incident = Incident::new(
                        Kind::TakenOver,
                        "",
                        facts.client_ip.as_deref().unwrap_or_default(),
                        *at_ms,
                    );
                    self.context
                        .node()
                        .findings
                        .record(client, incident.replicated(true));
                }
                _ => {}
            }
        }
    }

    fn local_signal(&self, signal: &Signal) {
        if let Some(loss) = Loss::of_signal(signal) {
            loss.note_in(&self.context.node().findings, false);
            let mut losses = self.losses.lock();
            losses.local.record(&loss);
            loss.count_in(&mut losses.totals);
        }
    }

    fn removed(&self, removal: &Removal, seen: Seen) {
        let loss = Loss::of_removal(removal);
        let is_replicated = seen.entry.is_some();
        if is_replicated && !seen.is_counted_here && loss.at_ms < self.started_ms {
            return;
        }
        loss.note_in(&self.context.node().findings, is_replicated);
        let Losses {
            local,
            replicated,
            totals,
        } = &mut *self.losses.lock();
        if is_replicated { replicated } else { local }.record(&loss);
        if seen.is_counted_here {
            loss.count_in(totals);
        }
    }

    fn connection_registered(
        &self,
        facts: &ConnectionFacts,
        connection: ConnectionRef,
        at_ms: u64,
    ) {
        if !consumer::is_internal(&facts.client_id) && self.is_current() {
            self.connections.lock().connected(connection, facts, at_ms);
        }
    }

    fn connection_released(&self, client: &str, connection: ConnectionRef) {
        if !consumer::is_internal(client) && self.is_current() {
            self.connections
                .lock()
                .ended(client, connection, None, clock::wall_ms());
        }
    }

    fn connection_closed(
        &self,
        client: &str,
        connection: ConnectionRef,
        initiator: Initiator,
        code: Option<ReasonCode>,
    ) {
        let end = End {
            initiator,
            reason_code: code.map(ReasonCode::byte),
        };
        self.connections
            .lock()
            .ended(client, connection, Some(end), clock::wall_ms());
    }
}

/// The first `bytes_max` bytes of a text, and an ellipsis if there is more.
fn clip(text: &str, bytes_max: usize) -> Cow<'_, str> {
    if text.len() <= bytes_max {
        text.into()
    } else {
        format!("{}…", &text[..text.floor_char_boundary(bytes_max)]).into()
    }
}
