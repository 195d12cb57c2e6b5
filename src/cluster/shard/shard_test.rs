//! Tests of how a shard applies, writes and publishes entries.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use super::submit::pending::PENDING_COMMANDS_MAX;
use super::*;
use crate::cluster_test::kit::{Plan, retain_bytes};
use crate::mqtt::{GroupId, Message, Origin, QoS, SubscriptionIds};
use crate::protocol::peer_message::PeerMessage;
use crate::raft::state_machine::StateMachine;
use crate::raft::type_config::{LogId, TypeConfig};
use crate::replica::command::{Batch, ConnectCommand, QueueStep, TakeOver};
use crate::replica::meta::MetaCommand;
use crate::replica::{Command, ConnectionRef, Target};
use crate::storage::StateStore;
use crate::storage::state::Reads;
use crate::storage::{Mode, Storage};
use crate::{ClusterSettings, SubmitError};
use openraft::entry::RaftEntry;
use openraft::storage::RaftStateMachine;
use openraft::type_config::alias::LeaderIdOf;
use openraft::vote::RaftLeaderId;
use troupemq_core::signal::{ConnectionFacts, Initiator};

/// The events, and the clock skew of the state that was last loaded.
#[derive(Default)]
struct Replies(Mutex<Vec<Event>>, Mutex<i64>);

impl Hooks for Replies {
    fn shard_loaded(&self, _: ShardId, state: &State) {
        *self.1.lock() = state.local_skew_ms();
    }

    fn applied(&self, _: ShardId, events: &[Event], _: bool) {
        self.0.lock().extend_from_slice(events);
    }

    fn leadership(&self, _: ShardId, _: bool) {}

    fn peer_message(&self, _: NodeId, _: PeerMessage) {}

    fn incarnation_lost(&self) {}
}

/// A store whose records cannot be read while it is broken, and that counts what is written.
struct Fragile {
    store: Arc<dyn StateStore>,
    broken: AtomicBool,
    /// Writes are refused.
    full: AtomicBool,
    writes: AtomicUsize,
}

impl Fragile {
    fn check(&self) -> Result<(), StorageError> {
        if self.broken.load(Ordering::Relaxed) {
            Err(StorageError::Engine("broken".to_owned()))
        } else {
            Ok(())
        }
    }
}

impl Reads for Fragile {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        self.check().and_then(|()| self.store.get(key))
    }

    fn range(
        &self,
        first: &[u8],
        last: &[u8],
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), StorageError> {
        self.check()
            .and_then(|()| self.store.range(first, last, visit))
    }
}

impl StateStore for Fragile {
    fn write(&self, changes: Changes, applied: Vec<u8>) -> Result<(), StorageError> {
        if self.full.load(Ordering::Relaxed) {
            return Err(StorageError::Engine("the disk is full".to_owned()));
        }
        self.writes.fetch_add(1, Ordering::Relaxed);
        self.store.write(changes, applied)
    }

    fn applied(&self) -> Result<Option<Vec<u8>>, StorageError> {
        self.store.applied()
    }

    fn load(
        &self,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        self.store.load(visit)
    }

    fn receive(&self) -> Result<Box<dyn Incoming>, StorageError> {
        self.store.receive()
    }

    fn flush(&self) -> Result<(), StorageError> {
        self.store.flush()
    }
}

struct Rig {
    shard: Arc<Shard>,
    machine: StateMachine,
    told: Arc<Replies>,
    store: Arc<Fragile>,
    index: u64,
}

impl Rig {
    async fn new() -> Self {
        let storage = Storage::open(std::path::Path::new(""), Mode::InMemory, "a", 1, 0).unwrap();
        let store = Arc::new(Fragile {
            store: storage.state(1).unwrap(),
            broken: AtomicBool::new(false),
            full: AtomicBool::new(false),
            writes: AtomicUsize::new(0),
        });
        let told = Arc::new(Replies::default());
        let visibility = Arc::new(Visibility::new(1, 1, None));
        let storage = Arc::new(storage);
        let disk = Disk::new(Arc::clone(&store) as _, &storage, 0);
        let shard =
            Shard::load(ShardId(0), 1, 1, disk, Arc::clone(&told) as _, visibility).unwrap();
        let log = crate::raft::log_store::RaftLog::new(storage.log(1).unwrap());
        let machine = StateMachine::new(
            Arc::clone(&shard) as _,
            Arc::clone(&store) as _,
            log,
            Arc::default(),
        )
        .await
        .unwrap();
        Self {
            shard,
            machine,
            told,
            store,
            index: 0,
        }
    }

    async fn apply(&mut self, command: Command) -> io::Result<()> {
        self.index += 1;
        let batch = Batch {
            node: 1,
            incarnation: 1,
            first_seq: self.index,
            commands: Arc::new(vec![command]),
            is_volatile: false,
        };
        let payload = Payload::Shard(Arc::new(Proposal {
            at_ms: 1000,
            batches: vec![batch],
        }));
        let leader = LeaderIdOf::<TypeConfig>::new(1, 1);
        let entry = openraft::impls::Entry::new_normal(
            LogId::new(leader.to_committed(), self.index),
            payload,
        );
        self.machine
            .apply(futures_util::stream::iter([Ok((entry, None))]))
            .await
    }

    async fn queue(&mut self, topic: &str) -> io::Result<()> {
        let target = Target::Session {
            client: "c".into(),
            qos: QoS::AtLeastOnce,
            retain: false,
            subscription_ids: SubscriptionIds::new(),
            retained_origin: false,
            routing_ns: None,
        };
        self.apply(Command::Enqueue {
            message: message(topic),
            targets: vec![target].into(),
        })
        .await
    }

    fn told(&self) -> Vec<Event> {
        std::mem::take(&mut *self.told.0.lock())
    }
}

fn message(topic: &str) -> Arc<Message> {
    Arc::new(Message {
        topic: topic.into(),
        payload: "payload".into(),
        qos: QoS::AtLeastOnce,
        retain: false,
        payload_format_indicator: None,
        content_type: None,
        response_topic: None,
        correlation_data: None,
        user_properties: Vec::new(),
        message_expiry_interval: None,
        received_at_ms: 1000,
        origin: Origin::Extension,
    })
}

fn connect(connection: ConnectionRef) -> Command {
    connect_as("c", connection)
}

fn connect_as(client_id: &str, connection: ConnectionRef) -> Command {
    let facts = ConnectionFacts {
        client_id: client_id.into(),
        client_id_assigned: false,
        client_ip: None,
        node_ip: None,
        listener_port: None,
        secure: false,
        protocol: crate::mqtt::ProtocolVersion::V5,
        username: None,
        details: Default::default(),
        connected_at_ms: 1000,
    };
    Command::Connect(Arc::new(ConnectCommand {
        connection,
        clean_start: false,
        session_expiry_interval_s: 100,
        will: None,
        facts: Arc::new(facts),
        user_properties: Vec::new(),
        queue_limit: 2,
        discard_oldest: true,
        lifecycle: false,
        take_over: TakeOver::Any,
        is_for_owner: false,
    }))
}

/// A session that is offline and whose full queue is on disk.
async fn full() -> Rig {
    let mut rig = Rig::new().await;
    let connection = ConnectionRef {
        node: 1,
        incarnation: 1,
        connection: 1,
    };
    rig.apply(connect(connection)).await.unwrap();
    let disconnect = Command::Disconnect {
        client: "c".into(),
        connection,
        initiator: Initiator::Client,
        reason_code: None,
        will: false,
        session_expiry_interval_s: None,
        sent_seq: 0,
    };
    rig.apply(disconnect).await.unwrap();
    rig.queue("one").await.unwrap();
    rig.queue("two").await.unwrap();
    rig.machine.applied().write().unwrap();
    rig.told();
    rig
}

#[tokio::test]
async fn queued_messages_leave_memory_once_written() {
    let mut rig = full().await;
    assert_eq!(
        rig.store.writes.load(Ordering::Relaxed),
        1,
        "what was applied is written together"
    );
    let look = rig.shard.state.read().read_queue("c", 0, 10);
    assert_eq!(
        look.found
            .iter()
            .filter(|found| found.entry.is_none())
            .count(),
        2
    );
    assert_eq!(look.fetch.unwrap().run().unwrap().len(), 2);
    rig.queue("three").await.unwrap();
    let topics: Vec<_> = rig.told().iter().filter_map(dropped).collect();
    assert_eq!(topics, ["one"]);
}

#[tokio::test]
async fn changes_are_written_together_when_there_are_many_of_them() {
    let mut rig = Rig::new().await;
    while rig.shard.unwritten().records < UNWRITTEN_RECORDS_MAX - 1 {
        assert_eq!(rig.store.writes.load(Ordering::Relaxed), 0);
        let connection = ConnectionRef {
            node: 1,
            incarnation: 1,
            connection: rig.index,
        };
        rig.apply(connect_as(&format!("c{}", rig.index), connection))
            .await
            .unwrap();
    }
    let connection = ConnectionRef {
        node: 1,
        incarnation: 1,
        connection: rig.index,
    };
    rig.apply(connect_as("last", connection)).await.unwrap();
    assert_eq!(
        rig.store.writes.load(Ordering::Relaxed),
        1,
        "so many are written at once"
    );
    assert_eq!(rig.shard.unwritten().records, 0);
    let applied = rig
        .machine
        .applied()
        .write()
        .unwrap()
        .last_log_id
        .map(|id| id.index());
    assert_eq!(applied, Some(rig.index));
    assert_eq!(
        rig.store.writes.load(Ordering::Relaxed),
        1,
        "nothing is left to write"
    );
}

#[tokio::test]
async fn passing_messages_do_not_postpone_the_write_of_a_connect_storm() {
    let mut rig = Rig::new().await;
    let on = |connection| ConnectionRef {
        node: 1,
        incarnation: 1,
        connection,
    };
    rig.apply(connect(on(0))).await.unwrap();
    rig.queue("t").await.unwrap();
    let acknowledge = Command::Acknowledge {
        client: "c".into(),
        connection: on(0),
        steps: vec![(1, QueueStep::Completed)],
    };
    rig.apply(acknowledge).await.unwrap();
    for number in 1..CONNECTION_CHANGES_MAX as u64 {
        assert_eq!(rig.shard.unwritten().passed, 1);
        let command = connect_as(&format!("c{number}"), on(number));
        rig.apply(command).await.unwrap();
    }
    assert_eq!(rig.shard.unwritten().passed, 0);
    rig.machine.applied().write().unwrap();
    assert_eq!(rig.shard.unwritten().passed, 1);
}

#[tokio::test]
async fn eight_new_queue_entries_count_as_one_record_towards_a_write() {
    let mut rig = Rig::new().await;
    let enqueue = || {
        let group = GroupId {
            share: "g".into(),
            filter: "t".into(),
        };
        let target = Target::Group {
            group,
            queue_limit: u32::MAX,
            discard_oldest: false,
        };
        Command::Enqueue {
            message: message("t"),
            targets: vec![target].into(),
        }
    };
    rig.apply(enqueue()).await.unwrap();
    let heads = rig.shard.unwritten().records;
    for entries in 2..=UNWRITTEN_RECORDS_MAX {
        rig.apply(enqueue()).await.unwrap();
        assert_eq!(
            rig.shard.unwritten().records,
            heads + entries / 8,
            "{entries} entries"
        );
    }
    assert_eq!(
        rig.store.writes.load(Ordering::Relaxed),
        0,
        "as many other records would have been written"
    );
}

#[tokio::test]
async fn a_session_is_one_record_only_from_the_cluster_version_that_reads_it() {
    let mut rig = Rig::new().await;
    let storage = Storage::open(std::path::Path::new(""), Mode::InMemory, "a", 1, 0).unwrap();
    let meta = Meta::load(storage.state(0).unwrap().as_ref()).unwrap();
    rig.shard.follow_cluster_version(&meta, None);
    // The kind and the format of each record after the shard's head.
    for (level, expected) in [(6, vec![(0x10, 1), (0x11, 1)]), (7, vec![(0x10, 5)])] {
        meta.apply(
            u64::from(level),
            &Payload::Meta(vec![MetaCommand::Raise { level }]),
        );
        let connection = ConnectionRef {
            node: 1,
            incarnation: 1,
            connection: u64::from(level),
        };
        rig.apply(connect_as(&format!("c{level}"), connection))
            .await
            .unwrap();
        let changes = rig.shard.take_changes().unwrap();
        let written: Vec<(u8, u8)> = changes
            .into_iter()
            .skip(1)
            .map(|(key, value)| (key[0], value.unwrap()[0]))
            .collect();
        assert_eq!(written, expected, "at cluster version {level}");
    }
}

/// Enough to be written if it were not known that they passed.
const PASSING_MAX: u64 = 4 * UNWRITTEN_RECORDS_MAX as u64;

/// What comes and goes between two writes costs the disk nothing, however much of it there is.
#[tokio::test]
async fn a_message_that_comes_and_goes_is_never_written() {
    let mut rig = Rig::new().await;
    let connection = ConnectionRef {
        node: 1,
        incarnation: 1,
        connection: 1,
    };
    rig.apply(connect(connection)).await.unwrap();
    rig.machine.applied().write().unwrap();
    for seq in 1..=PASSING_MAX {
        rig.queue("passing").await.unwrap();
        let steps = vec![(seq, QueueStep::Completed)];
        rig.apply(Command::Acknowledge {
            client: "c".into(),
            connection,
            steps,
        })
        .await
        .unwrap();
    }
    assert_eq!(rig.store.writes.load(Ordering::Relaxed), 1);
    rig.queue("stays").await.unwrap();
    let changes = rig.shard.take_changes().unwrap();
    let kinds: Vec<_> = changes
        .iter()
        .map(|(key, value)| (key[0], value.is_some()))
        .collect();
    assert_eq!(
        kinds.len(),
        3,
        "the head, the queue's head and the message that stays: {kinds:?}"
    );
    assert!(
        kinds.iter().all(|(_, is_active)| *is_active),
        "nothing is deleted that was never there: {kinds:?}"
    );
}

/// The changes of a write that failed are lost to a later one: it must not say that the store has
/// them.
#[tokio::test]
async fn after_a_write_that_failed_nothing_is_written_or_reported() {
    let mut rig = full().await;
    let stored = rig.store.applied().unwrap();
    rig.store.full.store(true, Ordering::Relaxed);
    rig.queue("three").await.unwrap();
    rig.told();
    assert!(
        rig.machine
            .applied()
            .write()
            .unwrap_err()
            .to_string()
            .contains("full")
    );
    rig.store.full.store(false, Ordering::Relaxed);
    assert!(rig.machine.applied().write().is_err());
    assert!(rig.queue("four").await.is_err());
    assert_eq!(rig.told(), Vec::new());
    assert_eq!(
        rig.store.applied().unwrap(),
        stored,
        "a restart applies it again"
    );
}

/// The message that must be dropped cannot be read, so neither its drop event nor any later result
/// is published.
#[tokio::test]
async fn state_applied_without_a_needed_message_is_not_written_or_reported() {
    let mut rig = full().await;
    rig.store.broken.store(true, Ordering::Relaxed);
    let writes = rig.store.writes.load(Ordering::Relaxed);
    let stored = rig.store.applied().unwrap();
    assert!(
        rig.queue("three")
            .await
            .unwrap_err()
            .to_string()
            .contains("broken")
    );
    rig.store.broken.store(false, Ordering::Relaxed);
    assert!(rig.queue("four").await.is_err());
    assert!(
        rig.machine.applied().write().is_err(),
        "nor does the ticker write it"
    );
    assert!(
        rig.shard.read(State::outbox_bounds).is_none(),
        "nobody acts on what it says"
    );
    assert_eq!(
        (rig.told(), rig.store.writes.load(Ordering::Relaxed)),
        (Vec::new(), writes)
    );
    assert_eq!(
        rig.store.applied().unwrap(),
        stored,
        "a restart applies it again"
    );
}

/// The hooks read the state's outbox, whose messages would otherwise expire by the wrong clock.
#[tokio::test]
async fn the_hooks_get_an_installed_snapshot_with_the_nodes_clock_skew() {
    let rig = Rig::new().await;
    rig.shard.clock.follow(rig.shard.clock.now_ms() + 3_600_000);
    let mut snapshot = rig.store.receive().unwrap();
    rig.shard.install(&mut *snapshot, Vec::new()).unwrap();
    assert!(*rig.told.1.lock() > 3_000_000);
}

/// An operator's removal of a session always has a guard, and its work follows the queue's length.
#[test]
fn the_removal_of_a_session_leaves_the_raft_thread_also_with_a_guard() {
    let guarded = |command: Command| Command::With {
        options: Vec::new(),
        command: Box::new(command),
    };
    let remove = Command::RemoveSession {
        client: "c".into(),
        reason_code: 0,
        will: false,
    };
    let remove_abandoned = Command::RemoveAbandoned {
        client: "c".into(),
        connected_at_ms: 1000,
    };
    let claim = Command::ClaimRetained {
        client: "c".into(),
        version: 1,
    };
    assert!(is_unbounded(&guarded(remove)));
    assert!(is_unbounded(&guarded(remove_abandoned)));
    assert!(!is_unbounded(&guarded(Command::no_op())));
    assert!(!is_unbounded(&claim));
}

fn dropped(event: &Event) -> Option<String> {
    let Event::Outbox { event, .. } = event else {
        return None;
    };
    let crate::replica::OutboxEvent::Dropped(dropped) = &**event else {
        return None;
    };
    Some(dropped.message.topic.to_string())
}

#[test]
fn a_single_shard_keeps_as_many_passing_messages_unwritten_as_three() {
    assert_eq!([1, 3].map(|shards| one_of(shards).limit_factor()), [3, 1]);
}

/// A shard of a cluster with this many shards.
fn one_of(shards: u16) -> Arc<Shard> {
    let storage = Storage::open(std::path::Path::new(""), Mode::InMemory, "a", shards, 0).unwrap();
    let storage = Arc::new(storage);
    let disk = Disk::new(storage.state(1).unwrap(), &storage, 0).with_shards(shards);
    let hooks = Arc::new(Replies::default());
    let visibility = Arc::new(Visibility::new(1, 1, None));
    Shard::load(ShardId(0), 1, 1, disk, hooks, visibility).unwrap()
}

/// How many copies of `command` may be pending in each shard of a cluster with this many shards.
fn pending_max(shards: u16, command: &Command) -> usize {
    let shard = one_of(shards);
    // A new incarnation keeps the limits.
    shard.submitter.renew(2);
    let mut accepted = 0;
    loop {
        if let Err(error) = shard.submitter.submit_nowait(command.clone()) {
            assert_eq!(error, SubmitError::Overloaded);
            return accepted;
        }
        accepted += 1;
    }
}

#[tokio::test]
async fn a_single_shard_has_the_pending_limits_of_three() {
    let small = Command::Expire { limit: 1 };
    assert_eq!(pending_max(3, &small), PENDING_COMMANDS_MAX);
    assert_eq!(pending_max(1, &small), 3 * PENDING_COMMANDS_MAX);
    // These reach the limits on bytes and on large payloads. The last command may exceed them.
    for payload_bytes in [10_000, 8 * 1024 * 1024] {
        let command = retain_bytes("topic", payload_bytes);
        let of_three = pending_max(3, &command);
        assert!((2..PENDING_COMMANDS_MAX).contains(&of_three), "{of_three}");
        assert_eq!(pending_max(1, &command).div_ceil(3), of_three);
    }
}

#[test]
fn a_single_shard_keeps_the_log_of_three_unless_it_has_no_peers() {
    let plan = Plan::new(1, Mode::InMemory);
    for (enabled, shards, factor) in [(true, 1, 3), (true, 2, 1), (true, 3, 1), (false, 1, 1)] {
        let settings = ClusterSettings {
            enabled,
            shards,
            ..plan.settings(0)
        };
        // The limits in bytes are multiplied by this.
        assert_eq!(settings.log_factor(), factor, "{enabled} {shards}");
        let config = crate::group::raft_config(&settings).unwrap();
        assert_eq!(config.max_in_snapshot_log_to_keep, 5_000 * factor);
    }
}
