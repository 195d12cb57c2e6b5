//! Compares the footprint with the allocations of a shard and its routing table.

use std::sync::Arc;

use bytestring::ByteString;

use crate::mqtt::packet::PacketId;
use crate::mqtt::{Message, QoS, SubscriptionFilter};
use crate::replica::command::{Command, ConnectCommand, QueueStep, SubscriptionRecord, WillRecord};
use crate::replica::footprint::Footprint;
use crate::replica::ids::ConnectionRef;
use crate::replica::records::encode;
use crate::replica::state::State;
use crate::replica::testing::{Bench, Disk, connect, disconnect, expiring, message, subscription};
use crate::routing::{RouteState, Table};
use crate::signal::TlsNames;

const COUNT: u64 = 320;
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

/// The bytes that a node keeps allocated after it has loaded a disk, and their price.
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
    (
        allocated.bytes_current as u64,
        loaded.unwrap().footprint().total(),
    )
}

/// Checks the price of what `store` adds for a name, and returns its bytes and its price. The bytes
/// lack the allocator's rounding.
#[track_caller]
fn check_price(store: impl Fn(&mut Bench, &str)) -> (u64, u64) {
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
    let (bytes, price) = load(&disk);
    assert_eq!(bench.state.footprint().total(), price, "after a load");
    let (bytes, price) = ((bytes - empty) / COUNT, price / COUNT);
    println!(
        "{}: {bytes} bytes, priced at {price}",
        std::panic::Location::caller()
    );
    assert!((bytes * 9 / 10..bytes * 2).contains(&price));

    let sessions = bench
        .state
        .stored_sessions()
        .map(|it| Command::RemoveSession {
            client: it.client.clone(),
            reason_code: 0,
            will: false,
        });
    let retained = bench.state.retained.tree.iter().map(|it| Command::Retain {
        message: Arc::new(it.detached_with(Default::default())),
    });
    let deletions = sessions.chain(retained).collect();
    bench.apply_from(1, 1, deletions);
    disk.write(&mut bench.state);
    assert_eq!(bench.state.footprint(), Footprint::default());
    (bytes, price)
}

#[track_caller]
fn check_offline_session(fill: impl Fn(&mut Bench, &str)) -> (u64, u64) {
    check_price(|bench, client| {
        open(bench, client, |_| {});
        fill(bench, client);
        bench.run(disconnect(client, CONNECTION, false));
    })
}

#[test]
fn an_offline_session_with_one_subscription_is_small() {
    let (bytes, price) = check_offline_session(|bench, client| {
        subscribe(bench, client, &format!("{client}/commands").into())
    });
    assert!(bytes <= 1100 && price <= 1300);
}

#[test]
fn the_price_of_a_session_follows_its_names_will_and_packet_identifiers() {
    let long = "x".repeat(2000);
    check_price(|bench, client| open(bench, &format!("{client}{long}"), |_| {}));
    check_price(|bench, client| {
        open(bench, client, |command| {
            let facts = Arc::make_mut(&mut command.facts);
            facts.username = Some(long.as_str().into());
            facts.tls = TlsNames::new(Some(long.as_str().into()), Some(vec![client.into(); 50]));
        })
    });
    check_price(|bench, client| {
        open(bench, client, |command| {
            command.will = Some(WillRecord {
                message: made_of(&long.as_str().into(), 1),
                delay_interval_s: 0,
            });
        })
    });
    check_offline_session(|bench, client| {
        for packet_id in (1..100).filter_map(PacketId::new) {
            bench.run(Command::Receive {
                client: client.into(),
                connection: CONNECTION,
                packet_id,
                message: message("t"),
                dead: false,
            });
        }
    });
}

#[test]
fn the_price_of_a_subscription_follows_its_filter() {
    let long = "x".repeat(2000);
    for (shape, count) in [
        ("NAME".to_owned(), 50),
        ("site/NAME/+".to_owned(), 10),
        ("$share/g/NAME".to_owned(), 10),
        (format!("NAME/{long}"), 1),
        (format!("NAME/{long}/#"), 1),
        (format!("NAME/{}#", "a/".repeat(200)), 1),
        (format!("$share/{long}/NAME/{long}"), 1),
    ] {
        check_offline_session(|bench, client| {
            for number in 0..count {
                subscribe(
                    bench,
                    client,
                    &shape.replace("NAME", &format!("{client}-{number}")).into(),
                );
            }
        });
    }
}

#[test]
fn the_price_of_a_queue_follows_its_entries() {
    for (entries, expiry_s, payload_bytes) in [
        (1, None, 1),
        (1, Some(60), 1),
        (40, None, 1),
        (40, Some(60), 1),
        (4, None, 16 * 1024),
    ] {
        check_offline_session(|bench, client| {
            for _ in 0..entries {
                let message = expiring("t", expiry_s, bench.now_ms)
                    .detached_with(vec![0; payload_bytes].into());
                bench.enqueue(client, &Arc::new(message));
            }
        });
    }
}

#[test]
fn the_price_of_a_retained_message_follows_its_fields() {
    for (levels, properties) in [(0, 0), (1000, 0), (0, 100)] {
        check_price(|bench, name| {
            let message = made_of(&format!("{name}{}", "/a".repeat(levels)).into(), properties);
            bench.run(Command::Retain { message });
        });
    }
}

#[test]
fn a_queue_frees_its_buffer_as_it_shrinks() {
    let mut bench = Bench::new();
    open(&mut bench, "c", |_| {});
    for _ in 0..100 {
        bench.enqueue("c", &expiring("t", Some(60), bench.now_ms));
    }
    for seq in 1..=100 {
        bench.acknowledge("c", CONNECTION, seq, QueueStep::Completed);
        let queue = &bench.state.stored_session("c").unwrap().queue;
        assert!(queue.entries.capacity() <= 4 * queue.entries.len());
        assert_eq!(queue.expiring.get().is_none(), seq == 100);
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
fn a_queue_grows_until_it_is_full() {
    for discard_oldest in [false, true] {
        let mut bench = Bench::new();
        bench.connect(ConnectCommand {
            queue_limit: 2,
            discard_oldest,
            ..connect("c", CONNECTION)
        });
        for expected in [Some(0), Some(1), None, None] {
            assert_eq!(bench.state.growing_len("c"), expected);
            bench.enqueue("c", &message("t"));
        }
    }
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
    bench.state.take_queue_events();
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
            encode(bench.state.session("c").unwrap())
        );
        bench.run(disconnect("c", CONNECTION, true));
    }
}
