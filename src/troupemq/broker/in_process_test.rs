//! Tests of the parts that only code inside the process can reach, on a single node in memory.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

use super::{Broker, StartOptions};
use crate::actor::control::cluster_events::NodeHooks;
use crate::cluster::Hooks;
use crate::config::settings::PersistenceMode;
use crate::consumer::{
    self, ConnectorState, ConsumerSpec, Failure, Item, LiveEnd, LiveLimits, Overflow, PublishError,
    Sink, Written,
};
use crate::internal_client::InternalClient;
use crate::mqtt::QoS;
use crate::replica::command::TakeOver;
use crate::replica::{Batch, Command, ConnectCommand, ConnectionRef, Proposal, ShardId, State};

fn in_memory_on_a_free_port() -> Arc<crate::config::Config> {
    let mut config = crate::cli::sections::schema().embedded_default().unwrap();
    let settings = &mut config.loaded.settings;
    settings.persistence = PersistenceMode::InMemory;
    settings.http.clear();
    settings.listeners.truncate(1);
    settings.listeners[0].port = 0;
    Arc::new(config)
}

fn on_a_node(test: impl AsyncFnOnce(&Broker, &InternalClient)) {
    on_a_node_with(None, test);
}

fn on_a_node_with(shards: Option<u16>, test: impl AsyncFnOnce(&Broker, &InternalClient)) {
    let mut config = in_memory_on_a_free_port();
    Arc::get_mut(&mut config)
        .unwrap()
        .loaded
        .settings
        .cluster
        .shards = shards;
    let data = tempfile::tempdir().unwrap();
    actix_rt::System::new().block_on(async {
        let options = StartOptions {
            config: &config,
            file: None,
            data: data.path(),
            console: None,
        };
        let broker = Broker::start(options).await.unwrap();
        broker.ready().await;
        let client = broker.services().client().clone();
        tokio::time::timeout(Duration::from_secs(60), test(&broker, &client))
            .await
            .expect("the test to end");
        broker.stop(CancellationToken::new()).await;
    });
}

async fn until(condition: impl Fn() -> bool) {
    while !condition() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

async fn publish(client: &InternalClient, topic: &str, qos: QoS) -> Result<bool, PublishError> {
    client
        .publisher()
        .publish(consumer::new_message(
            topic,
            Bytes::new(),
            qos,
            consumer::origin("test"),
        ))
        .await
}

fn limits() -> LiveLimits {
    LiveLimits {
        name: "test".into(),
        messages_max: 10,
        bytes_max: 1 << 20,
        overflow: Overflow::DropNewest,
    }
}

/// Collects topics while it is up.
#[derive(Clone, Default)]
struct Topics(Arc<Mutex<(bool, Vec<String>)>>);

impl Sink for Topics {
    async fn write(&mut self, batch: &[Item]) -> Written {
        let (is_up, topics) = &mut *self.0.lock();
        if !*is_up {
            return Written::failed(Failure::new("down"));
        }
        topics.extend(batch.iter().map(|item| item.message.topic.to_string()));
        Written::all_done(batch)
    }
}

#[test]
fn a_consumer_keeps_its_backlog_through_an_outage_a_reload_and_its_retirement() {
    on_a_node(async |_, client| {
        let sink = Topics::default();
        let start = |filters: &[&str]| {
            let sink = sink.clone();
            client
                .consume(
                    ConsumerSpec::new("c", "test", filters.iter().copied()),
                    move || sink.clone(),
                )
                .unwrap()
        };
        start(&["a/#", "a/+"]).declared().await;
        assert_eq!(publish(client, "a/1", QoS::AtLeastOnce).await, Ok(true));
        assert_eq!(publish(client, "a/2", QoS::AtMostOnce).await, Ok(true));
        until(|| client.connectors()[0].state == ConnectorState::Failing).await;
        let status = client.connectors().remove(0);
        assert_eq!(
            (status.backlog, status.last_error.as_deref()),
            (2, Some("down"))
        );

        let reloaded = start(&["b"]);
        reloaded.declared().await;
        assert_eq!(publish(client, "a/3", QoS::AtLeastOnce).await, Ok(false));
        assert_eq!(publish(client, "b", QoS::ExactlyOnce).await, Ok(true));
        reloaded.retire();
        sink.0.lock().0 = true;
        until(|| client.connectors().is_empty()).await;
        assert_eq!(sink.0.lock().1, ["a/1", "a/2", "b"]);
    });
}

#[test]
fn a_purge_reports_each_message_of_a_consumer_as_dropped() {
    on_a_node(async |_, client| {
        let stopped = client
            .consume(ConsumerSpec::new("c", "test", ["t"]), Topics::default)
            .unwrap();
        stopped.declared().await;
        stopped.stop().await;
        assert_eq!(publish(client, "t", QoS::AtLeastOnce).await, Ok(true));
        assert_eq!(client.purge_consumer("c", u64::MAX).await, Ok(Some(1)));
        assert_eq!(client.purge_consumer("other", u64::MAX).await, Ok(None));
        assert!(
            client
                .node()
                .metrics
                .encode()
                .contains("troupemq_messages_removed_total{reason=\"purged\"} 1\n")
        );
        until(|| {
            client
                .node()
                .metrics
                .addon_count(crate::telemetry::AddonCounter::Dropped)
                == 1
        })
        .await;
    });
}

#[test]
fn the_wait_for_retained_messages_lasts_until_they_are_stored() {
    on_a_node(async |_, client| {
        let message = consumer::new_message(
            "t",
            Bytes::new(),
            QoS::ExactlyOnce,
            consumer::origin("test"),
        );
        let pending = client.node().retain_order.enter(&message).unwrap();
        let mut waiting = std::pin::pin!(client.wait_for_retained());
        tokio::time::pause();
        assert!(
            tokio::time::timeout(Duration::from_secs(20), &mut waiting)
                .await
                .is_err()
        );
        tokio::time::resume();
        drop(pending);
        waiting.await;
    });
}

#[test]
fn live_subscribers_get_one_copy_each_and_a_group_shares_its_messages() {
    on_a_node(async |_, client| {
        let mut all = client.subscribe(&["t/#", "t/+"], limits()).await.unwrap();
        let mut members = Vec::new();
        for _ in 0..2 {
            members.push(client.subscribe(&["$share/g/t/#"], limits()).await.unwrap());
        }
        for topic in ["t/1", "t/2"] {
            assert_eq!(publish(client, topic, QoS::AtLeastOnce).await, Ok(true));
            assert_eq!(all.recv().await.unwrap().topic, topic);
        }
        assert_eq!(
            [all.queued(), members[0].queued(), members[1].queued()],
            [0, 1, 1]
        );
        drop((all, members));
        until(|| client.node().routing.subscription_count() == 0).await;
        assert_eq!(publish(client, "t/3", QoS::AtLeastOnce).await, Ok(false));
        assert_matches!(
            publish(client, "t/+", QoS::AtLeastOnce).await,
            Err(PublishError::Invalid(_))
        );
    });
}

/// A replica whose outbox has had an event, which is already trimmed.
fn snapshot_after_an_event(shard: ShardId) -> State {
    let mut state = State::new(shard);
    let apply = |state: &mut State, seq: u64, command| {
        let batch = Batch {
            node: 7,
            incarnation: 1,
            first_seq: seq,
            commands: Arc::new(vec![command]),
            is_volatile: false,
        };
        state.apply(
            1_000_000 + seq,
            &Proposal {
                at_ms: 1,
                batches: vec![batch],
            },
        );
    };
    let connect = ConnectCommand {
        connection: ConnectionRef {
            node: 7,
            incarnation: 1,
            connection: 1,
        },
        clean_start: true,
        session_expiry_interval_s: 0,
        will: None,
        facts: crate::replica::consumer::internal_facts(&"other".into(), 1),
        user_properties: Vec::new(),
        queue_limit: 1,
        discard_oldest: false,
        lifecycle: true,
        take_over: TakeOver::Any,
        is_for_owner: false,
    };
    apply(&mut state, 1, Command::Connect(Arc::new(connect)));
    let through = state.outbox_bounds().0;
    apply(&mut state, 2, Command::TrimOutbox { through });
    state
}

#[test]
fn subscribers_without_a_stored_queue_are_disconnected_when_a_snapshot_skips_events() {
    on_a_node_with(Some(2), async |broker, client| {
        let mut live = client.subscribe(&["t"], limits()).await.unwrap();
        // MQTT 3.1.1: CONNECT of the clean session `c`, and SUBSCRIBE to `t` with QoS 1.
        let mut socket = TcpStream::connect(broker.listeners()[0].address)
            .await
            .unwrap();
        socket
            .write_all(
                b"\x10\x0d\x00\x04MQTT\x04\x02\x00\x00\x00\x01c\x82\x06\x00\x01\x00\x01t\x01",
            )
            .await
            .unwrap();
        let mut responses = [0; 9];
        socket.read_exact(&mut responses).await.unwrap();
        assert_eq!(&responses, b"\x20\x02\x00\x00\x90\x03\x00\x01\x01");

        // Not the client's shard, where a snapshot without its session would end it anyway.
        let shard = ShardId((client.node().shard_of("c").0 + 1) % broker.cluster().shards());
        NodeHooks(Arc::clone(client.node())).shard_loaded(shard, &snapshot_after_an_event(shard));
        assert_eq!(socket.read(&mut responses).await.unwrap_or(0), 0);
        assert_eq!(live.recv().await, Err(LiveEnd::Interrupted));
    });
}

#[test]
fn the_console_of_a_node_without_a_file_moves_to_a_free_port_if_its_own_is_taken() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let data = tempfile::tempdir().unwrap();
    let wanted = taken.local_addr().unwrap();
    actix_rt::System::new().block_on(async {
        let options = StartOptions {
            config: &in_memory_on_a_free_port(),
            file: None,
            data: data.path(),
            console: Some(wanted),
        };
        let broker = Broker::start(options).await.unwrap();
        broker.ready().await;
        let address = broker.api.as_ref().unwrap().endpoints()[0].address;
        let line = (
            "Web console",
            format!(
                "http://{address}/console/ (port {} is taken)",
                wanted.port()
            ),
        );
        assert!(address.ip().is_loopback() && broker.services().endpoints().contains(&line));
        let mut stream = TcpStream::connect(address).await.unwrap();
        let mut page = String::new();
        stream
            .write_all(b"GET /console/ HTTP/1.1\r\nHost: localhost\r\n\r\n")
            .await
            .unwrap();
        stream.read_to_string(&mut page).await.unwrap();
        assert!(page.starts_with("HTTP/1.1 200"), "{page}");
        broker.stop(CancellationToken::new()).await;
    });
}
