//! What a replica with damaged messages reports and gives up.

use std::sync::Arc;

use super::State;
use super::repair::Wanted;
use crate::mqtt::Message;
use crate::replica::outbox::{OutboxEvent, message_of_event};
use crate::replica::payloads::DiskReader;
use crate::replica::records::{Position, ReadError, StoredRecords};
use crate::replica::testing::{Bench, Disk, connect, disconnect, expiring, facts, group, message, on, to_session};
use crate::replica::{Command, ConnectCommand, Event, Extension, QueueOwner, Target};
use crate::signal::ConnectionFacts;
use crate::signal::namespace::Annotation;

/// A member's disk on which every message is damaged.
struct Damaged;

impl StoredRecords for Damaged {
    fn get(&self, _: &[u8]) -> Result<Option<Vec<u8>>, ReadError> {
        Err(ReadError::damaged("a bit"))
    }

    fn range(&self, _: &[u8], _: &[u8], _: &mut dyn FnMut(&[u8], &[u8]) -> bool) -> Result<(), ReadError> {
        Err(ReadError::damaged("a bit"))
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
    bench.connect(ConnectCommand { lifecycle: false, ..connect("c", on(1, 1, 1)) });
    bench.run(disconnect("c", on(1, 1, 1), false));
    bench.run(Command::Enqueue { message: expiring(topic, Some(1), bench.now_ms), targets: vec![target] });
    disk.write(&mut bench.state);
    bench.state = disk.load(0);
    bench
}

fn damaged(mut bench: Bench) -> Bench {
    bench.state.disk = Some(DiskReader::new(Arc::new(Damaged), bench.state.payloads.loaded(), 0));
    bench
}

fn to_group() -> Target {
    Target::Group { group: group("workers", "#"), queue_limit: 10, discard_oldest: false }
}

fn end_group() -> Command {
    Extension::EndGroup { group: group("workers", "#"), next_seq: 2, annotation: Annotation::new(Vec::new(), None) }.into()
}

fn consumable(state: &State) -> Vec<Arc<OutboxEvent>> {
    state.complete_events_after(Position::default(), 10).into_iter().map(|(_, event)| event).collect()
}

fn copy_of_event(peer: &Bench, key: &[u8]) -> Result<Option<Vec<u8>>, ReadError> {
    peer.state.read_copy(Wanted::Event { key: key.to_vec().into() }, peer.index).run()
}

fn property_names(message: &Message) -> Vec<&str> {
    message.user_properties.iter().map(|(name, _)| &**name).collect()
}

#[test]
fn the_report_of_a_damaged_message_gets_its_content_from_a_peer() {
    for (target, command) in [(to_session("c"), Command::Expire { limit: 10 }), (to_group(), end_group())] {
        let mut peer = replica("jobs", target.clone());
        let mut own = damaged(replica("jobs", target));
        peer.now_ms += 2_000;
        own.now_ms += 2_000;
        own.run(command.clone());
        assert_eq!(consumable(&own.state), []);

        let key = own.state.incomplete_events().next().unwrap();
        assert_eq!(copy_of_event(&peer, &key), Ok(None), "the peer is behind");
        peer.run(command);
        assert!(own.state.complete_event(&key, copy_of_event(&peer, &key).unwrap().as_deref()));
        assert_eq!(consumable(&own.state).len(), 1);
        assert_eq!(consumable(&own.state), consumable(&peer.state));
    }
}

#[test]
fn without_a_good_copy_the_report_says_that_its_content_is_omitted() {
    let mut own = damaged(replica("jobs", to_session("c")));
    let events = own.pass(2_000);
    let [Event::Outbox { event, .. }] = &events[..] else { panic!("{events:?}") };
    assert_eq!(property_names(message_of_event(event).unwrap()), ["troupemq-content-omitted"]);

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
    let (discard, _) = bench.state.discards_of_damaged(&[QueueOwner::Session("c".into()).entry_key(1)]).remove(0);
    let earlier = facts("c");
    let facts = Arc::new(ConnectionFacts { connected_at_ms: earlier.connected_at_ms + 1, ..ConnectionFacts::clone(&earlier) });
    bench.connect(ConnectCommand { clean_start: true, facts, ..connect("c", on(1, 1, 2)) });
    bench.enqueue("c", &message("jobs"));
    bench.run(discard);
    assert_eq!(bench.queued_seqs("c"), [1]);
}
