//! What a replica with damaged messages reports and gives up.

use std::sync::Arc;

use super::State;
use super::repair::{Source, Wanted};
use super::search::LogSearch;
use crate::mqtt::Message;
use crate::replica::command::{Batch, PartCommand, Proposal};
use crate::replica::message::with_payload;
use crate::replica::outbox::{OutboxEvent, message_of_event};
use crate::replica::payloads::DiskReader;
use crate::replica::queues::QueueEntry;
use crate::replica::records::{Position, ReadError, RecordKey, StoredRecords, decode};
use crate::replica::testing::{
    Bench, Disk, connect, disconnect, expiring, facts, group, message, on, to_session,
};
use crate::replica::{Command, ConnectCommand, Event, QueueOwner, ShardId, Target};
use crate::signal::ConnectionFacts;
use crate::signal::namespace::Annotation;

/// A disk on which every message is damaged.
struct Damaged {
    is_only_copy: bool,
}

impl StoredRecords for Damaged {
    fn get(&self, _: &[u8]) -> Result<Option<Vec<u8>>, ReadError> {
        Err(ReadError::damaged("a bit"))
    }

    fn range(
        &self,
        _: &[u8],
        _: &[u8],
        _: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), ReadError> {
        Err(ReadError::damaged("a bit"))
    }

    fn is_only_copy(&self) -> bool {
        self.is_only_copy
    }

    fn has_repair(&self) -> bool {
        true
    }
}

/// A replica whose only message is on disk, and expires in a second.
fn replica(topic: &str, target: Target) -> Bench {
    let mut bench = Bench::new();
    let disk = Disk::default();
    bench.state = disk.load(0);
    bench.connect(ConnectCommand {
        lifecycle: false,
        ..connect("c", on(1, 1, 1))
    });
    bench.run(disconnect("c", on(1, 1, 1), false));
    bench.run(Command::Enqueue {
        message: expiring(topic, Some(1), bench.now_ms),
        targets: vec![target].into(),
    });
    disk.write(&mut bench.state);
    bench.state = disk.load(0);
    bench
}

fn damaged(mut bench: Bench) -> Bench {
    bench.state.disk = Some(DiskReader::new(
        Arc::new(Damaged {
            is_only_copy: false,
        }),
        bench.state.payloads.loaded(),
        0,
    ));
    bench
}

fn to_group() -> Target {
    Target::Group {
        group: group("workers", "#"),
        queue_limit: 10,
        discard_oldest: false,
    }
}

fn end_group() -> Command {
    Command::EndGroup {
        group: group("workers", "#"),
        next_seq: 2,
        annotation: Box::new(Annotation::new(Vec::new(), None)),
    }
}

fn consumable(state: &State) -> Vec<Arc<OutboxEvent>> {
    state
        .complete_events_after(Position::default(), 10)
        .into_iter()
        .map(|(_, event)| event)
        .collect()
}

fn copy_of_event(peer: &Bench, key: &[u8]) -> Result<Option<Vec<u8>>, ReadError> {
    peer.state
        .read_copy(
            Wanted::Event {
                key: key.to_vec().into(),
            },
            peer.index,
        )
        .run()
}

fn property_names(message: &Message) -> Vec<&str> {
    message
        .user_properties
        .iter()
        .map(|(name, _)| &**name)
        .collect()
}

#[test]
fn the_report_of_a_damaged_message_gets_its_content_from_a_peer() {
    for (target, command) in [
        (to_session("c"), Command::Expire { limit: 10 }),
        (to_group(), end_group()),
    ] {
        let mut peer = replica("jobs", target.clone());
        let mut own = damaged(replica("jobs", target));
        peer.now_ms += 2_000;
        own.now_ms += 2_000;
        own.run(command.clone());
        assert_eq!(consumable(&own.state), []);

        let key = own.state.incomplete_events().next().unwrap();
        assert_eq!(copy_of_event(&peer, &key), Ok(None), "the peer is behind");
        peer.run(command);
        assert!(
            own.state
                .complete_event(&key, copy_of_event(&peer, &key).unwrap().as_deref())
        );
        assert_eq!(consumable(&own.state).len(), 1);
        assert_eq!(consumable(&own.state), consumable(&peer.state));
    }
}

#[test]
fn without_a_good_copy_the_report_says_that_its_content_is_omitted() {
    let mut own = damaged(replica("jobs", to_session("c")));
    let events = own.pass(2_000);
    let [Event::Outbox { event, .. }] = &events[..] else {
        panic!("{events:?}")
    };
    assert_eq!(
        property_names(message_of_event(event).unwrap()),
        ["troupemq-content-omitted"]
    );

    let key = own.state.incomplete_events().next().unwrap();
    assert!(!own.state.is_move(&key) && own.state.complete_event(&key, None));
    assert_eq!(consumable(&own.state), [Arc::clone(event)]);
}

#[test]
fn a_peer_denies_a_report_that_it_did_not_make() {
    let mut peer = replica("$dropped/jobs", to_group());
    let mut own = damaged(replica("$dropped/jobs", to_group()));
    peer.run(end_group());
    own.run(end_group());
    let key = own.state.incomplete_events().next().unwrap();
    assert!(copy_of_event(&peer, &key).unwrap_err().is_damaged());
}

#[test]
fn giving_up_a_damaged_message_spares_the_message_of_a_newer_session() {
    let mut bench = replica("jobs", to_session("c"));
    let (discard, _) = bench
        .state
        .discards_of_damaged(&[QueueOwner::Session("c".into()).entry_key(1)])
        .remove(0);
    let earlier = facts("c");
    let facts = Arc::new(ConnectionFacts {
        connected_at_ms: earlier.connected_at_ms + 1,
        ..ConnectionFacts::clone(&earlier)
    });
    bench.connect(ConnectCommand {
        clean_start: true,
        facts,
        ..connect("c", on(1, 1, 2))
    });
    bench.enqueue("c", &message("jobs"));
    bench.run(discard);
    assert_eq!(bench.queued_seqs("c"), [1]);
}

fn enqueue_for_group(topic: &str) -> Command {
    Command::Enqueue {
        message: message(topic),
        targets: vec![to_group()].into(),
    }
}

fn remove_group() -> Command {
    Command::RemoveGroup {
        group: group("workers", "#"),
        next_seq: 2,
    }
}

fn first_of_group() -> Vec<u8> {
    QueueOwner::Group(group("workers", "#")).entry_key(1)
}

#[test]
fn giving_up_a_damaged_message_spares_the_message_of_a_newer_shared_subscription() {
    let mut bench = replica("jobs", to_group());
    let discard = |bench: &Bench| {
        bench
            .state
            .discards_of_damaged(&[first_of_group()])
            .remove(0)
            .0
    };
    let without_epoch = discard(&bench);
    bench.run(without_epoch.clone());
    let with_epoch = discard(&bench);
    bench.run(remove_group());
    bench.run(enqueue_for_group("newer"));
    for late in [without_epoch, with_epoch] {
        bench.run(late);
        assert_eq!(bench.state.queued_count(), 1);
    }
}

#[test]
fn the_epoch_of_a_shared_subscription_is_stored_until_its_queue_is_removed() {
    const KEY: &[u8] = b"\x29\0\0\0\x07workers#";
    let mut bench = Bench::new();
    let disk = Disk::default();
    let owner = QueueOwner::Group(group("workers", "#"));
    bench.run(enqueue_for_group("jobs"));
    bench.run(Command::DiscardDamaged {
        owner: Box::new(owner.clone()),
        epoch: None,
        seqs: vec![1],
    });
    disk.write(&mut bench.state);
    assert_eq!(disk.records().get(KEY), Some(&vec![1, 2]));
    assert_eq!(disk.load(0).epoch_of(&owner), Some(2));
    bench.run(remove_group());
    disk.write(&mut bench.state);
    assert!(!disk.records().contains_key(KEY));
}

#[test]
fn a_search_of_the_log_finds_each_message_that_had_the_position() {
    let found = |skip| {
        let wanted = Wanted::Entry {
            key: first_of_group().into(),
            with_payload: true,
        };
        let mut search = LogSearch::new(Disk::default().load(0), vec![wanted], skip);
        let log = [
            enqueue_for_group("a"),
            Command::Expire { limit: 1 },
            remove_group(),
            enqueue_for_group("b"),
            remove_group(),
        ];
        for (index, command) in (1..).zip(log) {
            let batch = Batch {
                node: 1,
                incarnation: 1,
                first_seq: index,
                commands: Arc::new(vec![command]),
                is_volatile: false,
            };
            search.apply(
                index,
                &Proposal {
                    at_ms: 0,
                    batches: vec![batch],
                },
            );
        }
        let copy = search.finish().remove(0)?.run().unwrap().unwrap();
        decode::<QueueEntry>(b"", &copy).unwrap().message
    };
    assert_eq!(
        [0, 1, 2].map(found),
        [Some(message("a")), Some(message("b")), None]
    );
}

#[test]
fn a_shared_payload_is_asked_for_through_each_of_its_queues() {
    let mut bench = Bench::new();
    let disk = Disk::default();
    bench.connect(connect("c", on(1, 1, 1)));
    let message = with_payload(&message("jobs"), vec![7; 20_000].into());
    bench.run(Command::Enqueue {
        message,
        targets: vec![to_session("c"), to_group()].into(),
    });
    disk.write(&mut bench.state);
    let is_part = |key: &&Vec<u8>| matches!(RecordKey::decode(key), Ok(RecordKey::PayloadPart(..)));
    let parts: Vec<Vec<u8>> = disk.records().keys().filter(is_part).cloned().collect();
    let entries = [
        QueueOwner::Session("c".into()).entry_key(1),
        first_of_group(),
    ];
    let wanted = entries.map(|entry| Wanted::Part {
        entry: entry.into(),
        of_message: false,
        ordinal: 0,
    });
    assert_eq!(disk.load(0).sources(&parts), [Source::Peer(wanted.into())]);
}

#[test]
fn only_a_single_node_gives_up_a_damaged_upload_when_it_loads() {
    let mut bench = Bench::new();
    bench.run(Command::Part(PartCommand {
        bytes_total: 200,
        offset: 0,
        bytes: vec![7; 100].into(),
    }));
    for is_only_copy in [true, false] {
        let mut state = State::with_disk(ShardId(0), Arc::new(Damaged { is_only_copy }), 0);
        bench
            .state
            .records()
            .for_each(|(key, value)| state.load(&key, &value).unwrap());
        state.finish_load();
        assert_eq!(state.failure().is_none(), is_only_copy);
        assert_eq!(state.take_lost_at_load().len(), usize::from(is_only_copy));
        assert_eq!(state.stored_payload_count(), usize::from(!is_only_copy));
    }
}
