//! Compares the footprint with the allocations of a shard and its routing table.

use std::sync::Arc;

use bytestring::ByteString;

use crate::mqtt::packet::PacketId;
use crate::mqtt::{Message, QoS, SubscriptionFilter};
use crate::replica::access::AccessCommand;
use crate::replica::channel::{ChannelCommand, Content};
use crate::replica::command::{
    Command, ConnectCommand, QueueStep, SubscriptionRecord, Target, WillRecord,
};
use crate::replica::footprint::{Footprint, added_subscription_bytes, subscription_bytes};
use crate::replica::ids::ConnectionRef;
use crate::replica::records::encode;
use crate::replica::state::State;
use crate::replica::testing::{
    Bench, Disk, connect, disconnect, expiring, group, message, subscription,
};
use crate::routing::footprint::DISPATCHER_BYTES;
use crate::routing::{RouteState, Table};

const COUNT: u64 = 320;
/// What the allocator adds to a small allocation on average. The counter sees only the requests.
const ROUNDING_BYTES: i64 = 8;
const CONNECTION: ConnectionRef = ConnectionRef {
    node: 1,
    incarnation: 1,
    connection: 1,
};

fn open(bench: &mut Bench, client: &str, change: impl FnOnce(&mut ConnectCommand)) {
    let mut command = ConnectCommand {
        lifecycle: false,
        queue_limit: 1000,
        ..connect(client, CONNECTION)
    };
    change(&mut command);
    bench.connect(command);
}

fn subscribe(bench: &mut Bench, client: &str, text: &ByteString) {
    let record = SubscriptionRecord {
        filter: SubscriptionFilter::parse(text).unwrap(),
        ..subscription("", QoS::AtLeastOnce)
    };
    bench.run(Command::Subscribe {
        client: client.into(),
        connection: CONNECTION,
        subscriptions: vec![record],
    });
}

/// A message whose strings and data are all `text`.
fn made_of(text: &ByteString, properties: usize) -> Arc<Message> {
    Arc::new(Message {
        topic: text.clone(),
        payload: text.as_bytes().clone(),
        content_type: Some(text.clone()),
        response_topic: Some(text.clone()),
        correlation_data: Some(text.as_bytes().clone()),
        user_properties: vec![(text.clone(), text.clone()); properties],
        ..Message::clone(&message(""))
    })
}

/// The bytes that a node keeps allocated after it has loaded a disk, and the bytes that it counts
/// for them. Dispatchers are actors, so a black-box test checks their price.
fn load(disk: &Disk) -> (u64, u64) {
    let mut loaded: Option<State> = None;
    let routing = Table::new();
    let allocated = allocation_counter::measure(|| {
        for session in loaded.insert(disk.load(0)).stored_sessions_after(None) {
            routing.set_state(0, &session.client, RouteState::default());
            for it in session.subscriptions.values() {
                routing.subscribe(0, &session.client, &it.filter, it.options, it.identifier);
            }
        }
    });
    let mut counted = loaded.unwrap().footprint().total() + routing.footprint();
    routing.for_each_group(|_| counted -= DISPATCHER_BYTES);
    let measured = allocated.bytes_current + allocated.count_current * ROUNDING_BYTES;
    (measured as u64, counted)
}

/// Stores one kind of state under a name, which differs with each call.
type Store = Box<dyn Fn(&mut Bench, &str)>;

/// The measured and the counted bytes of what `store` adds for one name.
fn measure(store: &Store) -> (u64, u64) {
    let disk = Disk::default();
    let (empty, _) = load(&disk);
    let mut bench = Bench::new();
    bench.state = disk.load(0);
    for number in 0..COUNT {
        store(&mut bench, &format!("device-{number:08}"));
    }
    bench.run(Command::TrimOutbox {
        through: bench.state.outbox_bounds().0,
    });
    disk.write(&mut bench.state);
    let (measured, counted) = load(&disk);
    assert_eq!(bench.state.footprint(), disk.load(0).footprint());
    check_deletion(&mut bench, &disk);
    ((measured - empty) / COUNT, counted / COUNT)
}

/// Deletes all sessions, shared queues and retained messages, which must leave no count of them.
fn check_deletion(bench: &mut Bench, disk: &Disk) {
    let state = &bench.state;
    let remaining = Footprint {
        users: state.footprint().users,
        channels: state.footprint().channels,
        ..Footprint::default()
    };
    let sessions = state.stored_sessions().map(|it| Command::RemoveSession {
        client: it.client.clone(),
        reason_code: 0,
        will: false,
    });
    let groups = state.groups().map(|(id, it)| Command::RemoveGroup {
        group: id.clone(),
        next_seq: it.queue_head.next_seq,
    });
    let retained = state.retained.tree.iter().map(|it| Command::Retain {
        message: Arc::new(it.detached_with(Default::default())),
    });
    let deletions = sessions.chain(groups).chain(retained).collect();
    bench.apply_from(1, 1, deletions);
    disk.write(&mut bench.state);
    assert_eq!(bench.state.footprint(), remaining);
}

fn connected(change: impl Fn(&mut ConnectCommand, &str) + 'static) -> Store {
    Box::new(move |bench, client| open(bench, client, |command| change(command, client)))
}

fn offline(fill: impl Fn(&mut Bench, &str) + 'static) -> Store {
    Box::new(move |bench, client| {
        open(bench, client, |_| {});
        fill(bench, client);
        bench.run(disconnect(client, CONNECTION, false));
    })
}

/// An offline session with `count` filters. In `shape`, `ID` stands for the client id and `NO` for
/// the number of the filter.
fn filters(count: usize, shape: &str) -> Store {
    let shape = shape.to_owned();
    offline(move |bench, client| {
        for number in 0..count {
            let filter = shape.replace("ID", client);
            let filter = filter.replace("NO", &number.to_string());
            subscribe(bench, client, &filter.into());
        }
    })
}

fn queue(entries: usize, expiry_s: Option<u32>, payload_bytes: usize) -> Store {
    offline(move |bench, client| {
        for number in 0..entries {
            // Entries of one size pack better than is usual.
            let topic = "t".repeat(1 + number % 3);
            let message = expiring(&topic, expiry_s, bench.now_ms)
                .detached_with(vec![0; payload_bytes].into());
            bench.enqueue(client, &Arc::new(message));
        }
    })
}

fn shared_queues() -> Store {
    offline(|bench, client| {
        for number in 0..10 {
            let filter = format!("{client}/{number}");
            subscribe(bench, client, &format!("$share/g/{filter}").into());
            bench.run(Command::Enqueue {
                message: message("t"),
                targets: vec![Target::Group {
                    group: group("g", &filter),
                    queue_limit: 1000,
                    discard_oldest: false,
                }]
                .into(),
            });
        }
    })
}

fn packet_identifiers() -> Store {
    offline(|bench, client| {
        for packet_id in (1..100).filter_map(PacketId::new) {
            bench.run(Command::Receive {
                client: client.into(),
                connection: CONNECTION,
                packet_id,
                message: message("t"),
                dead: false,
            });
        }
    })
}

fn will(message: Arc<Message>) -> Store {
    connected(move |command, _| {
        command.will = Some(WillRecord {
            message: Arc::clone(&message),
            delay_interval_s: 0,
        });
    })
}

fn retained(message: Arc<Message>) -> Store {
    Box::new(move |bench, name| {
        let message = Arc::new(Message {
            topic: format!("{name}/{}", message.topic).into(),
            ..Message::clone(&message)
        });
        bench.run(Command::Retain { message });
    })
}

fn with_properties(count: usize, name: &str, value: &str) -> Arc<Message> {
    Arc::new(Message {
        user_properties: vec![(name.into(), value.into()); count],
        ..Message::clone(&message("t"))
    })
}

fn user() -> Store {
    Box::new(|bench, name| {
        let record = (name.into(), "x".repeat(150).into());
        bench.run(AccessCommand::Insert(vec![record]).into());
    })
}

/// A channel that has got `count` commands.
fn channel(count: usize, command: fn(ByteString, Arc<Content>) -> ChannelCommand) -> Store {
    Box::new(move |bench, name| {
        for _ in 0..count {
            bench.run(command(name.into(), Arc::default()).into());
        }
    })
}

fn send(name: ByteString, content: Arc<Content>) -> ChannelCommand {
    ChannelCommand::Send {
        name,
        content,
        delivery: Default::default(),
        capacity: Default::default(),
        channels_max: 1000,
    }
}

fn append(name: ByteString, content: Arc<Content>) -> ChannelCommand {
    ChannelCommand::Append {
        name,
        content,
        retention: Default::default(),
        channels_max: 1000,
    }
}

#[rustfmt::skip]
fn kinds() -> Vec<(&'static str, Store)> {
    let long = || "x".repeat(2000);
    let long_names = move |command: &mut ConnectCommand, client: &str| {
        let facts = Arc::make_mut(&mut command.facts);
        facts.username = Some(long().into());
        facts.set_certificate_names(Some(long().into()), Some(vec![client.into(); 50]));
    };
    let long_id = move |bench: &mut Bench, id: &str| open(bench, &(long() + id), |_| {});
    vec![
        ("offline session", offline(|_, _| {})),
        ("session with a long client id", Box::new(long_id)),
        ("session with long user and TLS names", connected(long_names)),
        ("99 Packet Identifiers", packet_identifiers()),
        ("Will", will(message("t"))),
        ("Will with long fields", will(made_of(&long().into(), 1))),
        ("Will with 100 user properties", will(with_properties(100, "k", "v"))),
        ("1 own filter", filters(1, "devices/ID/commands")),
        ("50 own filters", filters(50, "devices/ID/NO")),
        ("10 own wildcard filters", filters(10, "site/ID/NO/+")),
        ("10 own filters with common levels", filters(10, "a/b/c/d/e/f/+/g/ID-NO")),
        ("1 own long filter", filters(1, &format!("ID/{}", long()))),
        ("1 own long wildcard filter", filters(1, &format!("ID/{}/#", long()))),
        ("1 own filter of 200 levels", filters(1, &format!("ID/{}#", "a/".repeat(200)))),
        ("20 common filters", filters(20, "fleet/config/NO")),
        ("20 common wildcard filters", filters(20, "fleet/+/config/NO/#")),
        ("100 common wildcard filters", filters(100, "fleet/+/config/NO/#")),
        ("1 common long filter", filters(1, &format!("{}/#", long()))),
        ("10 own groups", filters(10, "$share/g/ID/NO")),
        ("10 own groups of one filter", filters(10, "$share/ID-NO/jobs")),
        ("1 own group with long names", filters(1, &format!("$share/{0}/ID/{0}", long()))),
        ("10 own groups with queues", shared_queues()),
        ("1 common group", filters(1, "$share/workers/jobs/+")),
        ("10 common groups", filters(10, "$share/workers/jobs/NO/+")),
        ("1 queued message", queue(1, None, 1)),
        ("17 queued messages", queue(17, None, 1)),
        ("129 queued messages", queue(129, None, 1)),
        ("256 queued messages", queue(256, None, 1)),
        ("700 queued messages", queue(700, None, 1)),
        ("1 queued message that expires", queue(1, Some(60), 1)),
        ("40 queued messages that expire", queue(40, Some(60), 1)),
        ("4 queued messages of 16 KiB", queue(4, None, 16 * 1024)),
        ("retained message", retained(message("t"))),
        ("retained message that expires", retained(expiring("t", Some(60), 1_000_000))),
        ("retained message with long fields", retained(made_of(&"a/".repeat(1000).into(), 1))),
        ("retained message with 100 empty user properties", retained(with_properties(100, "", ""))),
        ("retained message with 100 short user properties", retained(with_properties(100, "k", "v"))),
        ("retained message with 3 user properties", retained(with_properties(3, "trace-id", &"7".repeat(32)))),
        ("user", user()),
        ("queue channel with 1 message", channel(1, send)),
        ("queue channel with 100 messages", channel(100, send)),
        ("store channel with 1 event", channel(1, append)),
        ("store channel with 100 events", channel(100, append)),
    ]
}

#[test]
fn the_count_of_each_kind_of_state_is_near_its_memory() {
    let mut wrong = Vec::new();
    for (kind, store) in kinds() {
        let (measured, counted) = measure(&store);
        let ratio = counted as f64 / measured as f64;
        println!("{kind}: {measured} bytes, counted as {counted} ({ratio:.2})");
        if !(0.8..=1.5).contains(&ratio) {
            wrong.push((kind, ratio));
        }
    }
    assert_eq!(wrong, []);
}

#[test]
fn an_offline_session_with_one_subscription_is_small() {
    let (measured, counted) = measure(&filters(1, "ID/commands"));
    assert!(measured <= 1200 && counted <= 1300);
}

#[test]
fn a_subscription_is_charged_at_least_what_it_adds_to_the_count() {
    let mut bench = Bench::new();
    let routing = Table::new();
    let connection = RouteState {
        connection: Some(CONNECTION.key()),
        persistent: true,
    };
    for client in ["first", "second"] {
        open(&mut bench, client, |_| {});
        routing.set_state(0, &client.into(), connection);
        for text in ["t", "a/+/#", "a/+/b", "$share/g/t", "$share/g/c/+"] {
            let count = |bench: &Bench| bench.state.footprint().total() + routing.footprint();
            let filter = SubscriptionFilter::parse(&text.into()).unwrap();
            let (before, charge) = (count(&bench), added_subscription_bytes(&routing, &filter));
            subscribe(&mut bench, client, &text.into());
            let options = subscription("", QoS::AtLeastOnce).options;
            routing.subscribe(0, &client.into(), &filter, options, None);
            let added = count(&bench) - before;
            assert!(added <= charge && charge <= subscription_bytes(&filter));
            assert!(client == "first" || charge == added, "{text}");
        }
    }
}

#[test]
fn an_empty_queue_keeps_no_memory() {
    let mut bench = Bench::new();
    open(&mut bench, "c", |_| {});
    for _ in 0..100 {
        bench.enqueue("c", &expiring("t", Some(60), bench.now_ms));
    }
    for seq in 1..=100 {
        bench.acknowledge("c", CONNECTION, seq, QueueStep::Completed);
        let queue = &bench.state.stored_session("c").unwrap().queue;
        assert_eq!(queue.footprint() == 0, seq == 100);
    }
    bench.run(disconnect("c", CONNECTION, false));
    open(&mut bench, "other", |_| {});
    subscribe(&mut bench, "other", &"t".into());
    let queue = &bench.state.stored_session("c").unwrap().queue;
    assert_eq!(
        allocation_counter::measure(|| drop(std::hint::black_box(queue.clone()))).count_total,
        0
    );
}

#[test]
fn stored_filters_and_retained_messages_keep_no_packet_in_memory() {
    let packet = ByteString::from("$share/g/t");
    let mut bench = Bench::new();
    open(&mut bench, "c", |_| {});
    subscribe(&mut bench, "c", &packet);
    let mut message = made_of(&packet, 1);
    Arc::make_mut(&mut message).message_expiry_interval = Some(u32::MAX);
    bench.run(Command::Retain { message });
    Disk::default().write(&mut bench.state);
    assert_eq!(
        (
            bench.state.subscription_count(),
            bench.state.retained_count()
        ),
        (1, 1)
    );
    assert!(packet.as_bytes().is_unique());
}

#[test]
fn a_session_has_the_encoding_of_its_released_form() {
    let mut bench = Bench::new();
    open(&mut bench, "c", |command| {
        command.will = Some(WillRecord {
            message: message("t"),
            delay_interval_s: 5,
        })
    });
    for _ in 0..2 {
        assert_eq!(
            encode(bench.state.stored_session("c").unwrap()),
            encode(bench.state.stored_session("c").unwrap())
        );
        bench.run(disconnect("c", CONNECTION, true));
    }
}
