//! The public handle to the cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytestring::ByteString;
use tokio::sync::oneshot;
#[cfg(test)]
use tokio::time::timeout;

use crate::config::process_env;
use crate::config::settings::MembershipPolicy;
use crate::env::clock::monotonic_ms;
use crate::env::clock::wall_ms;
use crate::group::Group;
use crate::group::placement::VOTERS_MAX;
use crate::hooks::Hooks;
use crate::leadership::{drain, transfer};
use crate::membership::leave::{self, LeaveError};
use crate::membership::removal::{self, RemoveError};
use crate::membership::{dead_voters, majority_wait, node_info, zones};
use crate::protocol::control::Control;
use crate::protocol::ids::{group_name, node_id};
use crate::protocol::peer_message::PeerMessage;
use crate::raft::type_config::Voters;
use crate::replica::command::SubscriptionRecord;
use crate::replica::event::Outcome;
use crate::replica::meta::Member;
use crate::replica::{Command, ConnectionRef, Incarnation, NodeId, Position, ShardId, State};
use crate::settings::ClusterSettings;
use crate::shard::Shard;
use crate::shard::submit::PublishSequence;
use crate::shard::submit::pending::ClientCommands;
use crate::shard::submit::run::{CommandRun, Refusals};
use crate::shard::submit::waiter::Completed;
use crate::state::backup::{self, BackupView};
use crate::state::peers::NodeInfo;
use crate::state::queries::reachability;
use crate::state::{ClusterState, members};
use crate::storage::Storage;
use crate::telemetry::PeerLinkSample;
use crate::telemetry::histogram::{Histogram, SECONDS};

pub use crate::error::{ClusterError, SubmitError};
pub use crate::status::{ClusterStatus, GroupStatus, Loss, MemberStatus, MemberSummary, Quorum};

/// A cheaply cloneable handle to the running cluster. Dropping the last clone stops everything, as
/// in a crash.
#[derive(Clone)]
pub struct Cluster {
    inner: Arc<Inner>,
}

struct Inner {
    node: Arc<ClusterState>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.node.stop();
    }
}

/// Shutdown timeouts for the leadership transfer and, below, for announcing the shutdown.
pub const HAND_OVER: Duration = Duration::from_secs(2);
pub const ANNOUNCE_SHUTDOWN: Duration = Duration::from_secs(1);

impl Cluster {
    /// Starts the peer transport, all groups, and bootstrap or join. Does not wait for readiness:
    /// see `status().ready`. A cluster node reads its `MembershipPolicy` from the environment.
    /// A `zone` takes precedence over the one in the environment.
    pub async fn start(
        settings: ClusterSettings,
        zone: Option<String>,
        storage: Arc<Storage>,
        hooks: Arc<dyn Hooks>,
    ) -> Result<Self, ClusterError> {
        let mut policy =
            MembershipPolicy::from_env(|name| process_env(name).filter(|_| settings.enabled))
                .map_err(ClusterError::Raft)?;
        policy.zone = zone.or(policy.zone);
        let node = ClusterState::start(settings, policy, storage, hooks).await?;
        Ok(Self {
            inner: Arc::new(Inner { node }),
        })
    }

    pub fn node(&self) -> NodeId {
        self.inner.node.id
    }

    /// The incarnation to register new connections with.
    pub fn incarnation(&self) -> Incarnation {
        self.inner.node.incarnation()
    }

    /// The newest protocol version that all members support. Newer kinds of commands are refused.
    pub fn cluster_version(&self) -> u16 {
        self.inner.node.cluster_version()
    }

    /// While the cluster version is below that of this program: the names of the members that it
    /// waits for.
    pub fn unfinished_upgrade(&self) -> Option<Vec<String>> {
        Some(self.inner.node.unfinished_upgrade()?.into_keys().collect())
    }

    pub fn shards(&self) -> u16 {
        self.inner.node.settings.shards
    }

    /// Submits a command, and resolves when the local replica has applied it. The command takes
    /// effect exactly once, even across leader changes.
    ///
    /// After 5 s without a leader, commands are refused at once. A pending command fails after 10
    /// s: with `Unavailable` if it was never sent, and with `Unknown` if it may still apply. After
    /// `Unknown` for a `Connect`, submit that connection's `Disconnect`: a node's commands apply in
    /// submission order.
    pub fn submit(
        &self,
        shard: ShardId,
        command: Command,
    ) -> impl Future<Output = Result<Outcome, SubmitError>> + Send + use<> {
        self.submit_in_sequence(shard, command, None)
    }

    /// Waits until the local replica has applied this node's earlier commands, apart from
    /// acknowledgements. That can be one commit sooner than the outcome of a no-op, but it does not
    /// show that the replica is current.
    pub async fn earlier_commands_applied(&self, shard: ShardId) -> Result<(), SubmitError> {
        let barrier = self
            .shard(shard)
            .and_then(|(shard, _)| shard.submitter.barrier());
        // The no-op also ends the leader's wait for more commands.
        let no_op = self.submit(shard, Command::no_op());
        match barrier {
            Some(applied) => applied.await.map_err(|_| SubmitError::Unknown),
            None => no_op.await.map(drop),
        }
    }

    /// Waits until the commands that this node has submitted to a client's shard for that client
    /// are applied or have failed. A command stays pending until the local replica has applied it.
    /// So if the client has none pending, any later command of any node follows them in the log.
    pub async fn flush_client(
        &self,
        shard: ShardId,
        client: ByteString,
        connection: ConnectionRef,
    ) {
        let Some((replica, _)) = self.shard(shard) else {
            return;
        };
        match replica.submitter.commands_of(&client) {
            ClientCommands::Applied => {}
            ClientCommands::InFlight(applied) => _ = applied.await,
            ClientCommands::Waiting => {
                // It ends the hold of acknowledgements, and shares their entry.
                let last = Command::Acknowledge {
                    client,
                    connection,
                    steps: Vec::new(),
                };
                let _ = self.submit(shard, last).await;
            }
        }
    }

    /// Like `submit`, for a command whose effect ends with this process. On a single node, the
    /// outcome does not wait for fsync.
    pub fn submit_volatile(
        &self,
        shard: ShardId,
        command: Command,
    ) -> impl Future<Output = Result<Outcome, SubmitError>> + Send + use<> {
        let submitted = match self.shard(shard) {
            Some((shard, group)) if command.since() <= self.cluster_version() => {
                shard.submitter.submit_volatile(command, &group.view())
            }
            _ => Err(self.refuse(shard, 1)),
        };
        async move {
            submitted?
                .await
                .unwrap_or(Err(SubmitError::Unknown))
                .map(|completed| completed.outcome)
        }
    }

    /// Like `submit`, for a connection's publishes. Once one command of the sequence fails, later
    /// ones are refused.
    pub fn submit_in_sequence(
        &self,
        shard: ShardId,
        command: Command,
        sequence: Option<&Arc<PublishSequence>>,
    ) -> impl Future<Output = Result<Outcome, SubmitError>> + Send + use<> {
        let submitted = self.enqueue(shard, command, sequence);
        async move {
            submitted?
                .await
                .unwrap_or(Err(SubmitError::Unknown))
                .map(|completed| completed.outcome)
        }
    }

    /// Like `submit`, but resolves only when all nodes that serve clients have applied the command
    /// (see `visibility`). Only for commands that are acknowledged as effective.
    pub fn submit_everywhere(
        &self,
        shard: ShardId,
        command: Command,
    ) -> impl Future<Output = Result<Outcome, SubmitError>> + Send + 'static {
        self.submit_everywhere_in_sequence(shard, command, None)
    }

    /// Whether all nodes that serve clients are known to have applied an entry that this node has
    /// applied.
    pub fn is_applied_everywhere(&self, shard: ShardId, index: u64) -> bool {
        self.inner.node.visibility.is_everywhere(shard, index)
    }

    /// Whether `submit_everywhere` would wait for the lease of a peer that has no connection to
    /// this node.
    pub fn awaits_disconnected_peer(&self) -> bool {
        self.inner.node.visibility.counts_disconnected_peer()
    }

    /// Combines `submit_everywhere` and `submit_in_sequence`.
    pub fn submit_everywhere_in_sequence(
        &self,
        shard: ShardId,
        command: Command,
        sequence: Option<&Arc<PublishSequence>>,
    ) -> impl Future<Output = Result<Outcome, SubmitError>> + Send + use<> {
        debug_assert!(
            command.is_acknowledged_as_effective(),
            "peers do not report applying this kind of command"
        );
        let submitted = self.submit_in_two_steps(shard, command, sequence);
        async move {
            let (outcome, everywhere) = submitted.await?;
            everywhere.await.map(|()| outcome)
        }
    }

    /// Like `submit_in_sequence`. The second future adds the wait of `submit_everywhere`.
    pub fn submit_in_two_steps(
        &self,
        shard: ShardId,
        command: Command,
        sequence: Option<&Arc<PublishSequence>>,
    ) -> impl Future<
        Output = Result<
            (
                Outcome,
                impl Future<Output = Result<(), SubmitError>> + Send + use<>,
            ),
            SubmitError,
        >,
    > + Send
    + use<> {
        let submitted = self.enqueue(shard, command, sequence);
        let visibility = Arc::clone(&self.inner.node.visibility);
        async move {
            let Completed { outcome, index } =
                submitted?.await.unwrap_or(Err(SubmitError::Unknown))?;
            Ok((outcome, async move {
                visibility.await_peers(shard, index, 1).await
            }))
        }
    }

    /// Resolves when all nodes that serve clients have applied what this node has applied of a shard,
    /// and the commands that it has submitted there.
    pub fn barrier(
        &self,
        shard: ShardId,
    ) -> impl Future<Output = Result<(), SubmitError>> + Send + use<> {
        // Peers do not report that they have applied `Command::no_op`.
        let without_effect = Command::Unsubscribe {
            client: ByteString::new(),
            connection: ConnectionRef {
                node: self.node(),
                incarnation: self.incarnation(),
                connection: 0,
            },
            filters: Vec::new(),
        };
        let submitted = self.submit_everywhere_in_sequence(shard, without_effect, None);
        async move { submitted.await.map(drop) }
    }

    /// Resolves when all nodes that serve clients have applied an entry that this node has applied.
    ///
    /// Peers report their position when they apply a connect of this node, and they apply entries
    /// in order. So only an entry after the last such connect needs a `barrier`.
    pub async fn applied_everywhere(&self, shard: ShardId, index: u64) -> Result<(), SubmitError> {
        let reported = self
            .shard(shard)
            .and_then(|(replica, _)| replica.last_connect_index());
        if reported >= Some(index) {
            let visibility = &self.inner.node.visibility;
            visibility.await_peers(shard, index, 0).await
        } else {
            self.barrier(shard).await
        }
    }

    /// Resolves when the local replica of `shard` has consumed the outbox of `source` up to
    /// `position`. It has no time limit.
    pub async fn consumed(&self, shard: ShardId, source: ShardId, position: Position) {
        if let Some((shard, _)) = self.shard(shard) {
            shard.consumed(source, position).await;
        }
    }

    /// Submits a run, like each of its commands with `submit_in_sequence`. If they are acknowledged
    /// as effective, it is like `submit_everywhere_in_sequence`.
    pub fn submit_run(
        &self,
        shard: ShardId,
        mut run: CommandRun,
        sequence: &Arc<PublishSequence>,
    ) -> impl Future<Output = Result<Refusals, SubmitError>> + Send + use<> {
        let is_everywhere = run
            .commands
            .first()
            .is_some_and(Command::is_acknowledged_as_effective);
        let visibility = is_everywhere.then(|| Arc::clone(&self.inner.node.visibility));
        let version = self.cluster_version();
        let commands = run.commands.len();
        let submitted = match self.shard(shard) {
            Some((shard, group))
                if run
                    .commands
                    .iter()
                    .all(|command| command.since() <= version) =>
            {
                run.commands
                    .iter_mut()
                    .for_each(|command| command.shift_messages(|| shard.clock.skew_ms()));
                shard.submitter.submit_run(run, &group.view(), sequence)
            }
            _ => Err(self.refuse(shard, commands)),
        };
        if submitted.is_err() {
            sequence.mark_broken();
        }
        async move {
            let (refusals, index) = submitted?.await.unwrap_or(Err(SubmitError::Unknown))?;
            if let Some(visibility) = visibility {
                visibility.await_peers(shard, index, commands).await?;
            }
            Ok(refusals)
        }
    }

    /// Confirms subscriptions without a command, if the connection's session has them all with the
    /// same options. Resolves when all nodes that serve clients know the connection and the
    /// subscriptions. The connection must have no pending command that changes its subscriptions.
    pub fn confirm_subscriptions(
        &self,
        shard: ShardId,
        (client, connection): (&ByteString, ConnectionRef),
        subscriptions: &[SubscriptionRecord],
    ) -> Option<impl Future<Output = Result<(), SubmitError>> + Send + use<>> {
        let (replica, _) = self.shard(shard)?;
        let has_all = |state: &State| {
            let session = state
                .stored_session(client)
                .filter(|session| session.connection == Some(connection))?;
            subscriptions
                .iter()
                .all(|wanted| session.subscriptions.get(&wanted.filter) == Some(wanted))
                .then_some(())
        };
        replica.read(has_all)??;
        let index = replica.last_connect_index()?;
        let visibility = Arc::clone(&self.inner.node.visibility);
        Some(async move { visibility.await_peers(shard, index, 0).await })
    }

    fn enqueue(
        &self,
        shard: ShardId,
        command: Command,
        sequence: Option<&Arc<PublishSequence>>,
    ) -> Result<oneshot::Receiver<Result<Completed, SubmitError>>, SubmitError> {
        match self.shard(shard) {
            // A newer command is refused, because some member could not decode it.
            Some((shard, group)) if command.since() <= self.cluster_version() => shard
                .submitter
                .submit(shard.in_shard_time(command), &group.view(), sequence),
            _ => {
                sequence
                    .into_iter()
                    .for_each(|sequence| sequence.mark_broken());
                Err(self.refuse(shard, 1))
            }
        }
    }

    /// Counts commands that are refused before they reach the shard's submitter.
    fn refuse(&self, shard: ShardId, commands: usize) -> SubmitError {
        let error = SubmitError::Unavailable;
        self.shard(shard).map_or(error, |(shard, _)| {
            shard.submitter.failures.count(error, commands)
        })
    }

    /// Withdraws a `Connect` that has not been sent. Returns false if it may still take effect.
    pub fn withdraw_connect(&self, shard: ShardId, connection: ConnectionRef) -> bool {
        self.shard(shard)
            .is_some_and(|(shard, _)| shard.submitter.withdraw_connect(connection))
    }

    /// Whether this node may lack commands that other nodes have acknowledged, because it was
    /// paused, is partitioned or lags. Its clients' packets must wait.
    pub fn is_stale(&self) -> bool {
        self.inner.node.visibility.is_stale()
    }

    /// Whether all local shard replicas hold everything committed before their current leaders'
    /// terms. Until then, the node does not know all subscriptions.
    pub fn has_caught_up(&self) -> bool {
        let mut groups = self
            .inner
            .node
            .groups
            .iter()
            .filter(|group| group.shard().is_some());
        groups.all(|group| group.view().caught_up)
    }

    /// Outbox events that some shard has not consumed, sampled every 0.1 s. A consumer that matched
    /// nothing stores its position only once a second, so this may include up to a second of such
    /// events.
    pub fn unconsumed_events(&self) -> usize {
        self.inner.node.unconsumed.load(Ordering::Relaxed)
    }

    /// Whether a shard has recently queued a message that was published on any node.
    pub fn has_recent_message(&self) -> bool {
        self.local_shards()
            .iter()
            .any(|shard| shard.has_recent_message())
    }

    /// How often a lagging peer was excluded from acknowledgement waits.
    pub fn excluded_total(&self) -> u64 {
        self.inner.node.visibility.excluded_total()
    }

    /// Whether a peer runs but has stayed behind, so that its serving lease is not renewed.
    pub fn is_slow(&self, peer: NodeId) -> bool {
        self.inner
            .node
            .visibility
            .read(|tracker| tracker.slow_peers().iter().any(|(slow, _)| *slow == peer))
    }

    /// The peers that refuse connections or stay behind. They may be serving clients until their
    /// leases end.
    pub fn suspected_peers(&self) -> Vec<NodeId> {
        self.inner.node.failure_reports.suspected.lock().clone()
    }

    /// The frames that this node has written to other nodes.
    pub fn sent_frames(&self) -> u64 {
        let transport = self.inner.node.transport.as_ref();
        transport.map_or(0, |transport| transport.sent_frames.load(Ordering::Relaxed))
    }

    /// Submits a command without waiting for its outcome. Used for delivery acknowledgements.
    pub fn submit_nowait(&self, shard: ShardId, command: Command) -> Result<(), SubmitError> {
        let (shard, _) = self.shard(shard).ok_or(SubmitError::Unavailable)?;
        shard.submitter.submit_nowait(command)
    }

    /// Like `submit_nowait`, for a small command that nothing waits for. It shares the entry of
    /// this node's next command, or is sent after `hold_ms`. With 0, the command may have any size.
    pub fn submit_with_next(
        &self,
        shard: ShardId,
        command: Command,
        hold_ms: u64,
    ) -> Result<(), SubmitError> {
        let (shard, _) = self.shard(shard).ok_or(SubmitError::Unavailable)?;
        if hold_ms == 0 {
            shard.submitter.submit_nowait(command)
        } else {
            shard.submitter.submit_with_next(command, hold_ms)
        }
    }

    /// Reads the local replica of a shard under its lock, so `f` must be short. Returns `None` if
    /// the replica has failed.
    pub fn read<R>(&self, shard: ShardId, f: impl FnOnce(&State) -> R) -> Option<R> {
        let (shard, _) = self.shard(shard)?;
        shard.read(f)
    }

    /// Opens the stored records of all local replicas at one moment. They apply nothing for the
    /// time of one state write. Returns `None` if they are too far apart, so try again. It blocks,
    /// and `runtime` runs the readers.
    pub fn backup_view(
        &self,
        runtime: &tokio::runtime::Handle,
    ) -> std::io::Result<Option<BackupView>> {
        backup::view(&self.inner.node, runtime)
    }

    pub fn damage(&self) -> crate::status::DamageStatus {
        self.inner.node.damage_status()
    }

    /// This node's replicas of the shards, by shard number.
    pub fn local_shards(&self) -> &[Arc<Shard>] {
        &self.inner.node.shards
    }

    /// Whether this node leads the shard now.
    pub fn leads(&self, shard: ShardId) -> bool {
        self.shard(shard).is_some_and(|(shard, _)| shard.leads())
    }

    /// The shard's leader, if it is reachable.
    pub fn leader(&self, shard: ShardId) -> Option<NodeId> {
        self.shard(shard)
            .and_then(|(_, group)| group.view().reachable_leader())
    }

    /// Sends a message to a peer, in order. Returns false if the link is down or its buffer is
    /// full.
    #[must_use]
    pub fn send(&self, node: NodeId, message: PeerMessage) -> bool {
        self.send_for(node, message, Vec::new())
    }

    /// Like `send`. The peer also gets `sessions`.
    #[must_use]
    pub fn send_for(&self, node: NodeId, mut message: PeerMessage, sessions: Vec<u64>) -> bool {
        message.shift_time(|| self.inner.node.link_skew_ms());
        self.inner
            .node
            .transport
            .as_ref()
            .is_some_and(|transport| transport.send_for(node, message, sessions))
    }

    /// The protocol version that this node speaks with a peer. 0 before the first handshake.
    pub(crate) fn peer_protocol(&self, node: NodeId) -> u16 {
        self.inner
            .node
            .transport
            .as_ref()
            .map_or(0, |transport| transport.version(node))
    }

    /// Whether this process has completed a handshake with the peer.
    pub fn has_met(&self, node: NodeId) -> bool {
        self.peer_protocol(node) > 0
    }

    /// Changes when the message link to a peer reconnects. Messages sent before that may be lost.
    pub fn link_epoch(&self, node: NodeId) -> u64 {
        self.inner
            .node
            .transport
            .as_ref()
            .map_or(0, |transport| transport.link_epoch(node))
    }

    /// Whether a peer has read what this node sent it until `age_ms` ago.
    pub fn has_read(&self, peer: NodeId, age_ms: u64) -> bool {
        let read_ms = self
            .inner
            .node
            .transport
            .as_ref()
            .map_or(0, |transport| transport.messages_read_ms(peer));
        read_ms + age_ms >= monotonic_ms()
    }

    /// Whether this incarnation of a node has been declared dead or replaced, or the node has left.
    pub fn has_ended(&self, node: NodeId, incarnation: Incarnation) -> bool {
        let meta = &self.inner.node.meta;
        meta.is_dead(node, incarnation) || meta.member(node).is_none()
    }

    /// Stops this node because its stored data is inconsistent. `failure` then reports that storage
    /// has stopped.
    pub fn stop_storage(&self, why: String) {
        self.inner.node.storage.stop(why);
    }

    /// Whether this node had recent contact with a majority of the `meta` voters.
    pub fn reaches_majority(&self) -> bool {
        self.inner.node.reaches_majority()
    }

    /// Whether there is a link to a node.
    pub fn is_connected_to(&self, node: NodeId) -> bool {
        self.inner.node.is_connected_to(node)
    }

    /// Whether a message sent to a node now will probably arrive. It is false for a leader that was
    /// replaced for its silence.
    pub fn is_responsive(&self, peer: NodeId) -> bool {
        let node = &self.inner.node;
        let silent_ms = node
            .transport
            .as_ref()
            .map_or(0, |transport| transport.observed_silence_ms(peer));
        node.is_connected_to(peer) && silent_ms < node.settings.election_min_ms
    }

    /// The other nodes that are alive.
    pub fn peers(&self) -> Vec<NodeId> {
        let node = &self.inner.node;
        let members = node.meta.members().into_iter();
        members
            .filter(|(id, member)| *id != node.id && member.alive)
            .map(|(id, _)| id)
            .collect()
    }

    /// Whether the cluster has another member, alive or not.
    pub fn has_peers(&self) -> bool {
        self.inner.node.meta.member_count() > 1
    }

    /// Whether this process is among the `peers` of the other nodes.
    pub fn is_registered(&self) -> bool {
        self.inner.node.is_established()
    }

    /// The size of the largest snapshot that this node has refused again for lack of disk space
    /// since the last call, or 0. A leader repeats its offer for as long as it is needed.
    pub fn take_refused_snapshot_bytes(&self) -> u64 {
        self.inner.node.take_refused_snapshot_bytes()
    }

    /// Whether no link goes through a relay.
    #[cfg(test)]
    pub(crate) fn links_are_direct(&self) -> bool {
        self.inner
            .node
            .transport
            .as_ref()
            .is_some_and(|transport| transport.is_direct())
    }

    /// Whether this node is ready. Cheap enough to call for each CONNECT.
    pub fn is_ready(&self) -> bool {
        self.inner.node.is_ready()
    }

    /// Whether this node has been ready at any time since it started.
    pub fn has_been_ready(&self) -> bool {
        self.inner.node.has_been_ready()
    }

    /// Whether to accept a CONNECT: the node is ready, or was so recently that a new leader is
    /// likely to appear.
    pub fn accepts_clients(&self) -> bool {
        self.inner.node.accepts_clients()
    }

    /// The storage error that stopped a group permanently. The process should exit.
    pub fn failure(&self) -> Option<String> {
        self.inner
            .node
            .groups
            .iter()
            .find_map(|group| group.failure())
    }

    /// Explains why this node must not serve, if its data belongs to a different cluster than its
    /// configured peers. This is known at once if it is its cluster's only member, and otherwise
    /// after `ISOLATED_MS` without any other member.
    pub fn cluster_mismatch(&self) -> Option<String> {
        let node = &self.inner.node;
        let transport = node.transport.as_ref()?;
        let own = node.cluster_id()?;
        let foreign = transport.foreign_cluster()?;
        let alone = node.groups.first()?.status().voters == [node.id] && node.has_discovery();
        let isolated = !transport.peers().iter().any(|peer| peer.connected)
            && node
                .waiting()
                .is_some_and(|(_, since_ms)| wall_ms().saturating_sub(since_ms) >= ISOLATED_MS);
        (alone || isolated)
            .then(|| format!(
                "the data directory belongs to cluster {own}, which has no other reachable member, but the configured nodes \
                 belong to cluster {foreign}; use another --data directory, or remove those nodes from the configuration"
            ))
    }

    pub fn status(&self) -> ClusterStatus {
        let node = &self.inner.node;
        // A node without its lease accepts connections, but reads nothing from them.
        let is_stale = self.is_stale();
        let waiting_for = node
            .waiting()
            .or_else(|| is_stale.then(|| ("its serving lease".to_owned(), wall_ms())));
        let members = node.meta.members().into_iter();
        ClusterStatus {
            node: node.id,
            node_name: node.settings.node_name.clone(),
            incarnation: node.incarnation(),
            cluster_id: node.cluster_id(),
            members: members
                .map(|(id, member)| MemberSummary {
                    id,
                    is_reachable: member.alive && node.is_connected_to(id),
                    name: member.name,
                    address: member.address,
                })
                .collect(),
            groups: node.groups.iter().map(|group| group.status()).collect(),
            ready: node.accepts_clients() && !is_stale,
            waiting_for,
        }
    }

    /// The quorum of the group that is closest to losing its majority. `None` until this node knows
    /// any voters.
    pub fn quorum(&self) -> Option<Quorum> {
        let node = &self.inner.node;
        let voters = |group: &Arc<Group>| {
            let membership = group.membership();
            membership
                .voters()
                .filter_map(|id| Some(membership.get_node(&id)?.name.clone()))
                .collect()
        };
        Quorum::weakest(node.groups.iter().map(voters), |name| {
            node.is_connected_to(node_id(name))
        })
    }

    /// Samples of both links to every peer. Empty on a single node.
    pub fn links(&self) -> Vec<PeerLinkSample> {
        self.inner
            .node
            .transport
            .as_ref()
            .map_or_else(Vec::new, |transport| transport.links())
    }

    /// The smoothed round trip to each connected peer, by its name.
    pub fn round_trips(&self) -> BTreeMap<String, Duration> {
        let transport = self.inner.node.transport.as_ref();
        transport.map_or_else(BTreeMap::new, |transport| transport.round_trips())
    }

    /// Failover durations of all groups, in seconds.
    pub fn failover_seconds(&self) -> Histogram {
        let mut seconds = Histogram::new(SECONDS);
        self.inner
            .node
            .groups
            .iter()
            .for_each(|group| seconds.add(group.failovers().seconds()));
        seconds
    }

    /// The fill ratio of the fullest shard's pending queue, by commands or bytes.
    pub fn backlog(&self) -> f64 {
        let fullest = self
            .inner
            .node
            .shards
            .iter()
            .map(|shard| shard.submitter.fullness());
        fullest.fold(0.0, f64::max)
    }

    /// All members recorded in `meta`.
    pub fn members(&self) -> Vec<MemberStatus> {
        let node = &self.inner.node;
        let peer_info = node.operator.peer_info.lock();
        let version = |id| {
            let info = if id == node.id {
                Some(NodeInfo::of(node))
            } else {
                peer_info.get(&id).cloned()
            };
            info.map(|info| (info.program, info.protocol))
        };
        let member = |(id, member): (NodeId, Member)| MemberStatus {
            id,
            name: member.name,
            address: member.address,
            incarnation: member.incarnation,
            alive: member.alive,
            connected: node.is_connected_to(id),
            draining: drain::is_draining(node, id),
            version: version(id),
        };
        node.meta.members().into_iter().map(member).collect()
    }

    /// The earliest incarnation of each member that this process knows of. Those from before the
    /// lowest supported cluster version are left out.
    pub fn first_incarnations(&self) -> BTreeMap<NodeId, Incarnation> {
        self.inner.node.meta.first_incarnations()
    }

    /// The zone of each member that has one, by the member's name.
    pub fn zones(&self) -> BTreeMap<String, String> {
        let node = &self.inner.node;
        let zones = zones::known(node, node.meta.members().into_iter().map(|(id, _)| id));
        zones
            .into_iter()
            .map(|(id, zone)| (node.name_of(id), zone))
            .collect()
    }

    /// Commands of this node for the shard that have no outcome yet.
    pub fn pending(&self, shard: ShardId) -> usize {
        self.shard(shard)
            .map_or(0, |(shard, _)| shard.submitter.pending_count())
    }

    /// Removes a stopped node permanently, so that it no longer counts towards any majority. A node
    /// that returns under the same name joins as a new member. `report` receives progress messages.
    pub async fn remove_member(
        &self,
        node: NodeId,
        report: impl Fn(String),
    ) -> Result<(), RemoveError> {
        removal::remove(&self.inner.node, node, report).await
    }

    /// Checks that the other nodes keep their majority if this node leaves. Waits briefly for a
    /// missing leader.
    pub async fn check_leave(&self) -> Result<(), LeaveError> {
        leave::wait_check(&self.inner.node).await
    }

    /// Leaves the cluster permanently. The node must have no clients. On success the process should
    /// exit.
    pub async fn leave(&self, report: impl Fn(String)) -> Result<(), LeaveError> {
        leave::leave(&self.inner.node, report).await
    }

    /// A sentence for operators: how many members remain, and how many may fail.
    pub fn members_left(&self) -> String {
        let node = &self.inner.node;
        let count = node
            .meta
            .members()
            .iter()
            .filter(|(id, _)| *id != node.id || !node.operator.is_leaving())
            .count();
        let voters = count.min(VOTERS_MAX);
        let spare = voters.saturating_sub(1) / 2;
        let members = if count == 1 {
            "1 member is".to_owned()
        } else {
            format!("{count} members are")
        };
        match spare {
            0 => format!("{members} left, none of which may be lost"),
            _ => format!("{members} left, of which {spare} may be lost at a time"),
        }
    }

    /// Transfers leadership. Returns a description of the new leaders, or of the obstacle.
    pub async fn transfer_leadership(
        &self,
        to: Option<&str>,
        group: Option<&str>,
        report: impl Fn(String),
    ) -> Result<String, String> {
        transfer::transfer(&self.inner.node, to, group, report).await
    }

    /// Lets this node's empty replicas vote with the data they have. Data that only lost disks held
    /// is given up. If the bootstrap policy keeps this node waiting, it may bootstrap instead.
    pub fn accept_loss(&self) -> Loss {
        let node = &self.inner.node;
        if node.approve_bootstrap() {
            return Loss {
                accepted: node.groups.iter().map(|group| group.name()).collect(),
                ..Loss::default()
            };
        }
        let mut loss = Loss::default();
        for group in &node.groups {
            let votes = group.may_vote();
            let knows_voters = !group.read_metrics(members).is_empty();
            let kind = match (votes, group.view().reachable) {
                (true, true) => continue,
                (false, true) => &mut loss.led,
                (true, false) if knows_voters => &mut loss.waiting,
                (false, false) if knows_voters || group.term_reports().is_any() => {
                    node.operator.loss_accepted.lock().insert(group.index);
                    &mut loss.accepted
                }
                (_, false) => &mut loss.hopeless,
            };
            kind.push(group_name(group.index));
        }
        loss
    }

    /// Whether this node keeps damaged data that waits to be replaced.
    pub fn has_quarantined_data(&self) -> bool {
        self.inner.node.storage.quarantined().is_some()
    }

    /// A sentence for operators: which voters are reachable.
    pub fn reachability(&self) -> String {
        reachability(&self.inner.node)
    }

    /// Warnings for operators: dead members, too few zones, settings that differ between nodes, and
    /// unencrypted links.
    pub fn warnings(&self) -> Vec<String> {
        node_info::warnings(&self.inner.node)
    }

    /// Sets the kinds of files whose last change this node refused, for all members' warnings.
    pub fn set_refused_reloads(&self, kinds: Vec<String>) {
        *self.inner.node.operator.refused_reloads.lock() = kinds;
    }

    /// Whether this node refused the last change of its files for TLS between nodes.
    pub fn refuses_tls_files(&self) -> bool {
        let transport = self.inner.node.transport.as_ref();
        transport
            .and_then(|it| it.tls())
            .is_some_and(crate::transport::Tls::is_refusing)
    }

    /// When the certificates and lists in use for TLS between nodes expire.
    pub fn tls_expiries(&self) -> Option<Vec<crate::config::tls::Expiry>> {
        Some(self.inner.node.transport.as_ref()?.tls()?.expiries())
    }

    /// Whether another member has one of these settings of `must_agree`, with a value that passes
    /// `check`.
    pub fn any_peer_setting(&self, names: &[&str], check: impl Fn(&str) -> bool) -> bool {
        node_info::any_peer_setting(&self.inner.node, names, check)
    }

    /// Whether `any_peer_setting` covers all reachable members.
    pub fn has_peer_settings(&self) -> bool {
        node_info::has_all(&self.inner.node)
    }

    /// Resolves when the other nodes keep their majority without this one, when all of them stop
    /// too, or after `MembershipPolicy::majority_wait`. The node must then stop.
    pub async fn wait_for_majority(&self) {
        majority_wait::wait(&self.inner.node).await;
    }

    /// Starts the shutdown. From now on this node leads only groups that no other node can lead.
    pub fn begin_stop(&self) {
        self.inner.node.begin_stop();
    }

    /// Resolves when this node leads no group that another could lead. If dead voters are demoted,
    /// it also waits briefly until the other nodes keep their majority without this one.
    pub async fn hand_over(&self) {
        drain::hand_over(&self.inner.node).await;
        dead_voters::wait_before_stop(&self.inner.node).await;
    }

    /// Ends this node's incarnation in the cluster, and resolves when that is applied locally.
    /// Close the connections first.
    pub async fn announce_shutdown(&self) {
        if self.inner.node.transport.is_some() {
            drain::announce_shutdown(&self.inner.node).await;
        }
    }

    /// Stops and flushes. Does not leave the cluster.
    pub async fn close(&self) {
        self.inner.node.close().await;
    }

    /// Transfers leadership, announces the shutdown, flushes and closes. For nodes without clients.
    #[cfg(test)]
    pub(crate) async fn shutdown(&self) {
        self.begin_stop();
        let _ = timeout(HAND_OVER, self.hand_over()).await;
        let _ = timeout(ANNOUNCE_SHUTDOWN, self.announce_shutdown()).await;
        self.close().await;
    }

    /// Starts or ends a drain. A draining node refuses clients and gives up leadership. Not
    /// persisted.
    pub fn set_draining(&self, draining: bool) {
        self.inner.node.set_draining(draining);
    }

    pub fn is_draining(&self) -> bool {
        self.inner.node.is_draining()
    }

    /// Whether this node is draining, stopping or leaving.
    pub fn is_draining_or_stopping(&self) -> bool {
        self.inner.node.is_draining_or_stopping()
    }

    /// Names of the groups this node leads.
    pub fn led_groups(&self) -> Vec<String> {
        let led = self
            .inner
            .node
            .groups
            .iter()
            .filter(|group| group.is_leader());
        led.map(|group| group_name(group.index)).collect()
    }

    /// Asks every node, including this one, to disconnect the clients above its share.
    pub fn rebalance(&self) {
        let node = &self.inner.node;
        if let Some(transport) = &node.transport {
            transport.broadcast_control(&Control::Rebalance);
        }
        node.hooks.rebalance();
    }

    /// The number of connections on each node that accepts clients.
    pub fn clients_by_node(&self) -> BTreeMap<NodeId, u64> {
        let node = &self.inner.node;
        let members = node.meta.members().into_iter();
        let serving = members.filter(|(id, member)| {
            member.alive && node.is_connected_to(*id) && !drain::is_draining(node, *id)
        });
        let mut clients: BTreeMap<NodeId, u64> = serving.map(|(id, _)| (id, 0)).collect();
        for shard in &node.shards {
            for (of, count) in shard.state.read().connections_by_node() {
                if let Some(known) = clients.get_mut(&of) {
                    *known += count;
                }
            }
        }
        clients
    }

    /// Resolves once no majority is reachable.
    pub fn minority(&self) -> impl Future<Output = ()> + Send + 'static {
        let mut minority = self.inner.node.watch_minority();
        async move {
            if minority.wait_for(|minority| *minority).await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    #[cfg(test)]
    pub(super) fn storage(&self) -> &Storage {
        &self.inner.node.storage
    }

    #[cfg(test)]
    pub(super) fn state(&self) -> &ClusterState {
        &self.inner.node
    }

    #[cfg(test)]
    pub(super) fn groups(&self) -> &[Arc<Group>] {
        &self.inner.node.groups
    }

    fn shard(&self, shard: ShardId) -> Option<(&Arc<Shard>, &Arc<Group>)> {
        Some((
            self.inner.node.shard(shard)?,
            self.inner.node.group_of(shard)?,
        ))
    }
}

/// How long a node whose configured peers belong to another cluster waits for a member of its own
/// cluster.
const ISOLATED_MS: u64 = 10_000;
