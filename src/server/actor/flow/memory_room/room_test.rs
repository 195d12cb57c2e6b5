use super::Need::{Backlog, CleanSession, Growth, New, Restore, Transient};
use super::*;

const MIB: u64 = 1 << 20;
const ALL: [Need; NEEDS] = [New, Growth, Backlog, Restore, CleanSession, Transient];

/// A node of 1 GiB.
fn status(sessions_mib: u64, queues_mib: u64, used_mib: u64) -> MemoryStatus {
    let mut status = MemoryStatus {
        limit_bytes: 1024 * MIB,
        mark_bytes: 512 * MIB,
        used_bytes: used_mib * MIB,
        ..MemoryStatus::default()
    };
    status.stored.sessions = sessions_mib * MIB;
    status.stored.queues = queues_mib * MIB;
    status.with_level()
}

fn room(own: MemoryStatus, peer: MemoryStatus) -> MemoryRoom {
    let room = MemoryRoom::new(IntCounter::new("refusals", "help").unwrap());
    room.set_peer_status(2, peer, 0);
    room.sample((1, own), &[2, 3], 0);
    room
}

#[test]
fn the_fullest_node_decides_and_new_items_are_refused_first() {
    for (peer, level, refused) in [
        (status(400, 0, 450), Level::Ok, 0),
        (status(511, 0, 550), Level::Low, 0),
        (status(512, 0, 550), Level::Full, 1),
        (status(512, 127, 700), Level::Full, 1),
        (status(512, 128, 700), Level::Full, 3),
        // An upgraded node far above its mark still queues messages.
        (status(780, 10, 850), Level::Full, 2),
        (status(100, 0, 896), Level::Full, 4),
        (status(100, 0, 930), Level::Full, 5),
        (status(100, 0, 960), Level::Full, 6),
    ] {
        let room = room(status(0, 0, 20), peer);
        let is_refused = |need: &Need| room.admit(*need, 1_000).is_none();
        let found: Vec<Need> = ALL.into_iter().filter(is_refused).collect();
        assert_eq!(
            (&found[..], peer.level),
            (&ALL[..refused], level),
            "{peer:?}"
        );
        assert_eq!(room.refusals.get(), refused as u64);
        assert!(room.admit_socket(), "only its own node refuses a socket");
    }
}

#[test]
fn a_flood_of_clean_sessions_stops_at_the_reserve() {
    for (used_mib, has_room) in [(895, true), (896, false)] {
        let mut flooded = status(100, 0, used_mib);
        flooded.connection_bytes = 40 * MIB;
        flooded.stored.wills = 24 * MIB;
        let room = room(flooded, flooded);
        assert_eq!(room.has_room(CleanSession), has_room);
        assert!(room.has_room(Transient) && room.admit_socket());
    }
}

#[test]
fn sockets_between_two_samples_leave_room_for_messages() {
    let room = room(status(100, 0, 940), status(0, 0, 20));
    let sockets = (0..10_000).filter(|_| room.admit_socket()).count() as u64;
    assert_eq!(sockets, 4 * MIB / TLS_CONNECTION_BYTES);
    assert!(room.has_room(Transient) && !room.has_room(CleanSession));
}

#[test]
fn an_included_charge_lasts_as_long_as_the_first() {
    let empty = status(0, 0, 20);
    let (first, second) = (room(empty, empty), room(empty, empty));
    let mut charge = first.admit(New, 1).unwrap();
    charge.include(second.admit(New, 80 * MIB).unwrap());
    charge.include(second.admit(Backlog, 80 * MIB).unwrap());
    let admits = |mib| {
        (0..3).for_each(|_| second.sample((1, empty), &[2, 3], 0));
        second.admit(New, mib * MIB).is_some()
    };
    assert!(!admits(80));
    drop(charge);
    assert!(admits(160));
}

#[test]
fn the_warning_names_the_largest_part_and_its_remedy() {
    assert_eq!(status(100, 0, 200).warning(), None);
    let warning = status(60, 400, 500).warning().unwrap();
    for text in ["89 %", "queued messages", "client abandoned"] {
        assert!(warning.contains(text), "{warning}");
    }
    let warning = status(0, 0, 900).warning().unwrap();
    assert!(warning.contains("900 of 1024 MiB"), "{warning}");
}

#[test]
fn a_report_keeps_its_names() {
    let report = r#"{"limit_bytes":1073741824,"mark_bytes":536870912,"used_bytes":3145728,
        "stored":{"sessions":1048576,"subscriptions":0,"wills":0,"retained":0,"queues":2097152,
        "users":0,"channels":0},"connection_bytes":0,"own_connection_bytes":0,"level":"Ok"}"#;
    assert_eq!(
        serde_json::to_value(status(1, 2, 3)).unwrap(),
        serde_json::from_str::<serde_json::Value>(report).unwrap()
    );
}
