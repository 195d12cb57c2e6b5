//! Startup: loads the Raft groups, spawns the background tasks, and connects the peer transport to
//! the shared state.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use tokio::sync::mpsc;
use tracing::{Instrument, Span};

use crate::config::settings::MembershipPolicy;
use crate::env::blocking::blocking;
use crate::env::clock::monotonic_ms;
use crate::env::socket::Listener;
use crate::error::ClusterError;
use crate::group::network::Network;
use crate::group::stale_data::DataCheck;
use crate::group::{Group, raft_config};
use crate::hooks::Hooks;
use crate::leadership::{balancer, congestion, drain, early_election, fast_election, transfer};
use crate::membership::bootstrap::{self, Source};
use crate::membership::removal::{self, remove_from_led};
use crate::membership::{
    self, Empty, addresses, dead_voters, divergence, failure_detector, liveness, node_info, refill,
    stale_data, versions, voters, zones,
};
use crate::protocol::codec::encode;
use crate::protocol::control::{Control, Progress};
use crate::protocol::ids::{META_GROUP, group_name, node_id};
use crate::protocol::peer_message::PeerMessage;
use crate::protocol::version::VERSION_MIN;
use crate::raft::PeerNode;
use crate::raft::padding::pad_through;
use crate::raft::rpc::{Request, Response};
use crate::raft::state_machine::{AppliedMarker, Machine};
use crate::replica::{Incarnation, NodeId, ShardId, since};
use crate::settings::ClusterSettings;
use crate::shard::Shard;
use crate::shard::disk::Disk;
use crate::shard::install_turns::InstallTurns;
use crate::shard::meta::Meta;
use crate::shard::submit::{Proposer, proposer};
use crate::state::queries::propose_meta;
use crate::state::{ClusterState, Parts, majority};
use crate::storage::{Identity, Storage};
use crate::tasks::{compaction, heartbeats, repair, scrub, shard_tick, visibility};
use crate::transport::{Receiver, Tls, Transport};
use crate::visibility::Visibility;

/// Capacity of the control message queue. Senders repeat their messages, so dropping one is
/// harmless.
const CONTROLS_MAX: usize = 1024;

/// Memory for stored queue messages that connections are about to read, shared by all shards.
const QUEUE_MEMORY_BYTES: usize = 24 * 1024 * 1024;

impl ClusterState {
    /// Loads the stored state, and starts all groups and, if clustering is enabled, the peer
    /// transport.
    ///
    /// An async function is compiled in each crate that awaits it, with that crate's optimisation
    /// level. The box keeps openraft's generic code in this one.
    #[inline(never)]
    pub(crate) fn start(
        settings: ClusterSettings,
        policy: MembershipPolicy,
        storage: Arc<Storage>,
        hooks: Arc<dyn Hooks>,
    ) -> BoxFuture<'static, Result<Arc<Self>, ClusterError>> {
        Box::pin(async move {
            let started = Self::load_and_start(settings, policy, Arc::clone(&storage), hooks).await;
            if let Err(ClusterError::Storage(error)) = &started {
                storage.note_damage(error);
            }
            started
        })
    }

    async fn load_and_start(
        mut settings: ClusterSettings,
        policy: MembershipPolicy,
        storage: Arc<Storage>,
        hooks: Arc<dyn Hooks>,
    ) -> Result<Arc<Self>, ClusterError> {
        settings.protocol.max = settings.protocol.max.max(VERSION_MIN);
        let identity = storage.identity();
        let id = node_id(&settings.node_name);
        let listener = listen(&settings).await?;
        let transport = if listener.is_some() {
            Some(new_transport(&settings, &identity).await?)
        } else {
            None
        };

        let config = raft_config(&settings)?;
        clear_discarded(&storage).await?;
        let histories = divergence::load(&storage).await?;
        let data_check = new_data_check(&storage);
        // A replica votes only if it is known to have kept its data. Otherwise its vote could undo
        // commits that it forgot (see `membership`).
        let was_there = |group| identity.cluster_id.is_some() && storage.votes_in(group);
        let may_vote = |group| Arc::new(AtomicBool::new(was_there(group) || transport.is_none()));
        let network = |group| Network {
            transport: transport.clone(),
            node: id,
            group,
            may_vote: may_vote(group),
            longer_log: Arc::default(),
            data_check: Arc::clone(&data_check),
            is_quarantined: storage
                .quarantined()
                .is_some_and(|damage| damage.affects(group)),
            applied: None,
        };
        let meta_store = storage.state(META_GROUP)?;
        let meta = Meta::load(meta_store.as_ref())?;
        if let Some(transport) = &transport {
            transport.set_versions(
                meta.cluster_version().max(since::BASELINE),
                settings.protocol.max,
            );
        }
        let machine: Arc<dyn Machine> = Arc::clone(&meta) as _;
        let log = storage.log(META_GROUP)?;
        let mut groups = vec![
            Group::start(
                META_GROUP,
                network(META_GROUP),
                Arc::clone(&config),
                log,
                meta_store,
                machine,
            )
            .instrument(group_span(META_GROUP))
            .await?,
        ];
        let visibility = Arc::new(Visibility::new(id, settings.shards, transport.clone()));
        let shards = load_shards(
            &settings,
            identity.incarnation,
            &storage,
            &hooks,
            &visibility,
        )
        .await?;
        pad_logs(&storage, &shards).await?;
        let mut proposers = Vec::new();
        let expected = Arc::default();
        for (group, shard) in (1..).zip(&shards) {
            shard.follow_cluster_version(&meta, transport.clone());
            let started = start_shard(network(group), &config, &storage, shard).await?;
            let (proposer, batches) = Proposer::new();
            let proposing = proposer::run(
                started.raft.clone(),
                Arc::clone(&shard.clock),
                Arc::clone(&expected),
                settings.shards,
                batches,
            );
            tokio::spawn(proposing.instrument(group_span(group)));
            groups.push(started);
            proposers.push(proposer);
        }
        for (group, earlier) in groups.iter().zip(histories) {
            group.applied_state().history.lock().prepend(earlier);
        }
        let (controls, control_queue) = mpsc::channel(CONTROLS_MAX);
        let node = Arc::new(Self::new(Parts {
            id,
            settings,
            policy,
            storage,
            hooks,
            transport,
            identity,
            groups,
            shards,
            proposers,
            meta,
            visibility,
            controls,
            data_check,
        }));
        node.spawn_tasks(control_queue);
        if let Some(listener) = listener {
            node.start_transport(listener);
        }
        Ok(node)
    }

    fn start_transport(self: &Arc<Self>, listener: Listener) {
        let Some(transport) = &self.transport else {
            return;
        };
        let inbox = Arc::new(Inbox {
            node: Arc::downgrade(self),
        });
        self.data_check.begin();
        transport.start(
            listener,
            &self.settings.seeds,
            self.settings.dns.clone(),
            inbox,
        );
    }

    fn spawn_tasks(self: &Arc<Self>, controls: mpsc::Receiver<(NodeId, Control)>) {
        for group in &self.groups {
            let shard = group.shard().and_then(|shard| self.shard(shard)).cloned();
            let on_change = move |leads| {
                if let Some(shard) = &shard {
                    shard.set_leads(leads);
                }
            };
            tokio::spawn(
                Arc::clone(group)
                    .watch_leader(self.cancel.clone(), on_change)
                    .instrument(group_span(group.index)),
            );
        }
        for (shard, proposer) in self.shards.iter().zip(&self.proposers) {
            let Some(group) = self.group_of(shard.id) else {
                continue;
            };
            let run = Arc::clone(&shard.submitter).run(
                group.watch(),
                proposer.clone(),
                self.transport.clone(),
            );
            let node = Arc::clone(self);
            let run = async move {
                node.supported_version().await;
                run.await;
            };
            self.spawn(run.instrument(group_span(group.index)));
        }
        self.spawn(handle_controls(Arc::clone(self), controls));
        self.spawn(bootstrap::run(Arc::clone(self)));
        self.spawn(membership::keep_member(Arc::clone(self)));
        self.spawn(liveness::run(Arc::clone(self)));
        self.spawn(shard_tick::run(Arc::clone(self)));
        self.spawn(compaction::run(Arc::clone(self)));
        self.spawn(repair::run(Arc::clone(self)));
        self.spawn(scrub::run(Arc::clone(self)));
        self.spawn(visibility::run(Arc::clone(self)));
        self.spawn(versions::run(Arc::clone(self)));
        if self.transport.is_some() {
            let interval = Duration::from_millis(self.settings.heartbeat_ms);
            for group in &self.groups {
                self.spawn(heartbeats::run(Arc::clone(group), interval));
            }
            self.spawn(drain::run(Arc::clone(self)));
            self.spawn(failure_detector::run(Arc::clone(self)));
            self.spawn(balancer::run(Arc::clone(self)));
            self.spawn(node_info::run(Arc::clone(self)));
            self.spawn(refill::run(Arc::clone(self)));
            self.spawn(stale_data::run(Arc::clone(self)));
            self.spawn(divergence::run(Arc::clone(self)));
            self.spawn(dead_voters::run(Arc::clone(self)));
            self.spawn(zones::run(Arc::clone(self)));
            self.spawn(voters::run(Arc::clone(self)));
            self.spawn(majority::report_to_followers(Arc::clone(self)));
            self.spawn(addresses::run(Arc::clone(self)));
            self.spawn(addresses::probe_seed_service(Arc::clone(self)));
            self.spawn(fast_election::run(Arc::clone(self)));
            self.spawn(early_election::run(Arc::clone(self)));
        }
    }

    /// Runs a task until the node stops.
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let cancel = self.cancel.clone();
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = cancel.cancelled() => {}
                () = task => {}
            }
        });
    }
}

/// The number of shards that a node without data should take from its configured peers, in place of
/// `settings.shards`. Errors in the settings are left to the start, which reports them.
///
/// The storage, the groups and the actors are all created for one number. So a node asks before it
/// starts, and must restart if a peer with another number appears later (`membership::bootstrap`).
pub async fn ask_peers_for_shards(settings: &ClusterSettings, identity: &Identity) -> Option<u16> {
    let policy = MembershipPolicy::from_env(crate::config::process_env).ok()?;
    let mut addresses = settings.seeds.clone();
    addresses.extend(policy.seed_service);
    let transport = new_transport(settings, identity).await.ok()?;
    transport
        .ask_for_shards(&addresses, settings.dns.as_ref())
        .await
}

/// Empties the replicas whose damaged data was given up before this start.
async fn clear_discarded(storage: &Arc<Storage>) -> Result<(), ClusterError> {
    let applied =
        encode(&AppliedMarker::default()).map_err(|error| ClusterError::Raft(error.to_string()))?;
    let storage = Arc::clone(storage);
    Ok(blocking(move || storage.clear_discarded(&applied))
        .await
        .map_err(|_| ClusterError::Stopped)??)
}

/// Makes each log of a single node reach the last outbox position that any shard has consumed.
async fn pad_logs(storage: &Storage, shards: &[Arc<Shard>]) -> Result<(), ClusterError> {
    if !storage.is_alone() || shards.len() == 1 {
        return Ok(());
    }
    for (group, source) in (1..).zip(shards) {
        let taken = |shard: &Arc<Shard>| shard.state.read().taken(source.id).index;
        let index = shards.iter().map(taken).max().unwrap_or(0);
        let (log, state) = (storage.log(group)?, storage.state(group)?);
        blocking(move || pad_through(log.as_ref(), state.as_ref(), index))
            .await
            .map_err(|_| ClusterError::Stopped)?
            .map_err(|error| {
                let failed = |error| ClusterError::Raft(format!("{}: {error}", group_name(group)));
                error.downcast().map_or_else(failed, ClusterError::Storage)
            })?;
    }
    Ok(())
}

/// Loads the stored state of all shards, each on its own thread.
async fn load_shards(
    settings: &ClusterSettings,
    incarnation: Incarnation,
    storage: &Arc<Storage>,
    hooks: &Arc<dyn Hooks>,
    visibility: &Arc<Visibility>,
) -> Result<Vec<Arc<Shard>>, ClusterError> {
    let shards = settings.shards;
    let resident_bytes_max = QUEUE_MEMORY_BYTES / usize::from(shards.max(1));
    let install_turns = Arc::<InstallTurns>::default();
    let load = |number| {
        let install_turns = Arc::clone(&install_turns);
        let storage = Arc::clone(storage);
        let hooks = Arc::clone(hooks);
        let visibility = Arc::clone(visibility);
        blocking(move || {
            let disk = Disk::new(storage.state(number + 1)?, &storage, resident_bytes_max)
                .with_shards(shards)
                .with_install_turns(install_turns);
            Shard::load(
                ShardId(number),
                visibility.own,
                incarnation,
                disk,
                hooks,
                visibility,
            )
        })
    };
    // Wait for all of them even if one fails, so that no thread still uses the storage afterwards.
    let loaded = join_all((0..shards).map(load)).await;
    loaded
        .into_iter()
        .map(|shard| Ok(shard.map_err(|_| ClusterError::Stopped)??))
        .collect()
}

/// The span of a Raft group's tasks. It is disabled at the default log level.
fn group_span(index: u16) -> Span {
    tracing::debug_span!("raft_group", group = group_name(index))
}

async fn listen(settings: &ClusterSettings) -> Result<Option<Listener>, ClusterError> {
    let Some(address) = settings.bind.filter(|_| settings.enabled) else {
        return Ok(None);
    };
    let listener = Listener::bind(address)
        .await
        .map_err(|source| ClusterError::Bind { address, source })?;
    Ok(Some(listener))
}

/// Receives traffic from peers. Holds the state weakly, because the state owns the transport.
struct Inbox {
    node: Weak<ClusterState>,
}

impl Receiver for Inbox {
    fn call(&self, from: NodeId, group: u16, request: Request) -> BoxFuture<'static, Response> {
        let request = match (request, self.node.upgrade()) {
            (Request::ReadCopies(wanted), Some(node)) => {
                return async move { node.read_copies(group, wanted).await }.boxed();
            }
            (request, _) => request,
        };
        let found = self
            .node
            .upgrade()
            .and_then(|node| Some((node.groups.get(usize::from(group)).cloned()?, node)));
        async move {
            match found {
                Some((group, node)) => node.execute_if_fits(&group, from, request).await,
                None => Response::Refused("no such group here".to_owned()),
            }
        }
        .boxed()
    }

    fn message(&self, from: NodeId, message: PeerMessage, sessions: &[u64]) {
        let Some(node) = self.node.upgrade() else {
            return;
        };
        match message {
            PeerMessage::Commands { shard, batch } => {
                // If the queue is full or this node does not lead, the origin resends the batch.
                if let Some(proposer) = node.proposers.get(usize::from(shard.0)) {
                    proposer.offer(batch);
                }
            }
            mut message => {
                message.shift_time(|| node.link_skew_ms().saturating_neg());
                node.hooks.peer_message_for(from, message, sessions);
            }
        }
    }

    fn pressed(&self) -> bool {
        self.node.upgrade().is_some_and(|node| node.hooks.pressed())
    }

    fn progress(&self, from: NodeId, progress: Progress) {
        if let Some(node) = self.node.upgrade() {
            visibility::on_progress(&node, from, progress);
        }
    }

    fn control(&self, from: NodeId, control: Control) {
        if let Some(node) = self.node.upgrade() {
            let _ = node.controls.try_send((from, control));
        }
    }

    fn link_up(&self, peer: NodeId) {
        if let Some(node) = self.node.upgrade() {
            divergence::report(&node, peer);
            stale_data::ask(&node, peer);
            node.shards.iter().for_each(|shard| shard.submitter.wake());
        }
    }

    fn link_down(&self, _peer: NodeId) {
        if let Some(node) = self.node.upgrade() {
            node.link_notify.notify_one();
            node.failure_reports.notify.notify_one();
        }
    }
}

async fn new_transport(
    settings: &ClusterSettings,
    identity: &Identity,
) -> Result<Arc<Transport>, ClusterError> {
    let name = settings.node_name.clone();
    let tls = match settings.tls.clone() {
        // This reads files and derives keys from passwords, so it blocks.
        Some(tls) => Some(
            tokio::task::spawn_blocking(move || Tls::load(tls, &name))
                .await
                .map_err(|_| ClusterError::Stopped)??,
        ),
        None => None,
    };
    let silence = Duration::from_millis(settings.silence_ms());
    let transport = Transport::new(
        &settings.node_name,
        &settings.advertised,
        identity.incarnation,
        settings.shards,
        &settings.secret,
        silence,
        tls,
    );
    transport.set_identity(identity.incarnation, identity.cluster_id.clone());
    Ok(transport)
}

fn new_data_check(storage: &Storage) -> Arc<DataCheck> {
    let members = storage
        .peer_names()
        .unwrap_or_default()
        .iter()
        .map(|name| node_id(name))
        .collect();
    Arc::new(DataCheck::new(storage.unconfirmed_data(), members))
}

/// Starts a shard's Raft group.
async fn start_shard(
    network: Network,
    config: &Arc<openraft::Config>,
    storage: &Storage,
    shard: &Arc<Shard>,
) -> Result<Arc<Group>, ClusterError> {
    let group = network.group;
    let store = storage.state(group)?;
    let machine: Arc<dyn Machine> = Arc::clone(shard) as _;
    Group::start(
        group,
        network,
        Arc::clone(config),
        storage.log(group)?,
        store,
        machine,
    )
    .instrument(group_span(group))
    .await
}

/// Dispatches control messages from peers.
async fn handle_controls(node: Arc<ClusterState>, mut controls: mpsc::Receiver<(NodeId, Control)>) {
    while let Some((from, control)) = controls.recv().await {
        match control {
            Control::Meta(commands) => {
                let node = Arc::clone(&node);
                tokio::spawn(async move {
                    if node.meta_group().view().leader == Some(node.id) {
                        propose_meta(&node, commands).await;
                    }
                });
            }
            Control::Join { name, address } => {
                membership::admit(&node, from, PeerNode { name, address }, None)
            }
            Control::JoinEmpty {
                name,
                address,
                process,
                groups,
            } => {
                node.refills
                    .lock()
                    .record_empty(from, groups.clone(), monotonic_ms());
                membership::send_terms(&node, from, process, &groups);
                membership::admit(
                    &node,
                    from,
                    PeerNode { name, address },
                    Some(Empty { process, groups }),
                );
            }
            Control::Damaged { groups } => {
                node.refills
                    .lock()
                    .record_damaged(from, groups, monotonic_ms())
            }
            Control::Histories(histories) => divergence::on_report(&node, from, &histories),
            Control::DataVersion(version) => stale_data::on_version(&node, from, version),
            Control::AskKnownData { process } => stale_data::on_request(&node, from, process),
            Control::KnownData {
                process,
                version,
                acknowledged,
            } => {
                stale_data::on_response(&node, from, process, version, &acknowledged).await;
            }
            Control::Counted {
                group,
                index,
                process,
            } => membership::counted(&node, from, group, index, process),
            Control::Terms { .. } => {}
            Control::LeaderIds { process, groups } => {
                membership::record_terms(&node, from, process, groups)
            }
            Control::Addresses(reached) => addresses::on_message(&node, &reached),
            Control::BootstrapApproved => node.record_bootstrap_approval(),
            Control::NoMajority { groups } => node.record_leader_report(from, &groups),
            Control::AskShardTimes { sent_ms } => {
                shard_tick::peer_time::on_request(&node, from, sent_ms)
            }
            Control::ShardTimes { sent_ms, times_ms } => {
                shard_tick::peer_time::on_response(&node, from, sent_ms, &times_ms)
            }
            Control::About(text) => node_info::on_message(&node, from, &text),
            Control::Forget { node: removed } => removal::on_request(&node, from, removed),
            Control::Forgotten {
                node: removed,
                error,
            } => {
                if removed == node.id {
                    *node.operator.forgotten.lock() = Some(error.map_or(Ok(()), Err));
                }
            }
            Control::Transfer { group, to } => transfer::on_request(&node, group, to),
            Control::Congested { group, to } => congestion::on_request(&node, group, to),
            Control::KeepLeading { group } => node.operator.keep(group),
            Control::Remove { node: removed } => remove_from_led(&node, removed),
            Control::Cluster { id, members } => {
                membership::on_cluster_message(&node, from, &id, members, Source::Joined).await
            }
            Control::Founded { id, members } => {
                membership::on_cluster_message(&node, from, &id, members, Source::Founded).await
            }
            Control::PromiseRequest { bootstrap_node } => {
                membership::answer_vote_request(&node, from, &bootstrap_node).await
            }
            Control::Draining { draining } => drain::on_message(&node, from, draining),
            Control::Rebalance => node.hooks.rebalance(),
            Control::PromiseReply { promised_to } => {
                node.bootstrap_votes.lock().insert(from, promised_to);
            }
            Control::Gone {
                node: gone,
                log_ends,
            } => {
                if node.meta.member(from).is_some() && node.meta.member(gone).is_some() {
                    node.failure_reports.record(from, gone, log_ends);
                }
            }
        }
    }
}
