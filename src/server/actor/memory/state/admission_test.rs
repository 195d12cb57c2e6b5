use super::Need::{Growth, New, Spare, Work};
use super::*;
use crate::actor::memory::state::Level;

const MIB: u64 = 1 << 20;
const ALL: [Need; 4] = [New, Growth, Spare, Work];
const NOW: Now = Now {
    mono_ms: 0,
    wall_ms: 7,
};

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

/// The first node's view of three members, of which these are alive.
fn cluster(live: &[MemoryStatus]) -> MemoryAdmission {
    let admission = MemoryAdmission::new(IntCounter::new("refusals", "help").unwrap());
    sample(&admission, live);
    admission
}

fn sample(admission: &MemoryAdmission, live: &[MemoryStatus]) {
    let peers: Vec<NodeId> = (2..).take(live.len() - 1).collect();
    for (peer, status) in peers.iter().zip(&live[1..]) {
        admission.set_peer_status(*peer, *status, 0);
    }
    admission.sample((1, live[0]), &peers, 3, NOW);
}

fn refused(admission: &MemoryAdmission) -> Vec<Need> {
    let is_refused = |need: &Need| admission.admit(*need, 1_000).is_none();
    ALL.into_iter().filter(is_refused).collect()
}

#[test]
fn nodes_that_fill_together_refuse_the_needs_in_order_and_stay_ready() {
    // The state of each node; then its level, the refused needs, and whether queues may grow.
    for (each, level, count, has_queue_room) in [
        (status(400, 0, 450), Level::Ok, 0, true),
        (status(511, 0, 550), Level::Low, 0, true),
        (status(512, 0, 550), Level::Full, 1, true),
        (status(512, 127, 700), Level::Full, 1, true),
        (status(512, 128, 700), Level::Full, 2, false),
        // An upgraded node far above its mark still queues messages.
        (status(780, 10, 850), Level::Full, 2, true),
        (status(100, 0, 896), Level::Full, 3, false),
        (status(100, 0, 960), Level::Full, 4, false),
    ] {
        let admission = cluster(&[each; 3]);
        assert_eq!(
            (&refused(&admission)[..], each.level),
            (&ALL[..count], level),
            "{each:?}"
        );
        assert_eq!(
            admission.admit_entries(Growth, 1_000).is_some(),
            has_queue_room,
            "{each:?}"
        );
        assert_eq!(admission.unready_since_ms(), None);
    }
}

#[test]
fn a_node_that_is_short_of_memory_stops_only_growth_and_its_own_new_clients() {
    let (healthy, sick) = (status(100, 0, 200), status(100, 0, 990));
    let other = cluster(&[healthy, healthy, sick]);
    assert_eq!(refused(&other), [New, Growth]);
    assert!(other.admit_socket() && other.admit_entries(Growth, 1_000).is_some());
    assert_eq!(
        (other.unready_since_ms(), other.all_have_spare_memory()),
        (None, false)
    );

    let own = cluster(&[sick, healthy, healthy]);
    assert_eq!(refused(&own), [New, Growth, Spare]);
    assert!(!own.admit_socket());
    assert_eq!(own.unready_since_ms(), Some(NOW.wall_ms));
    sample(&own, &[healthy; 3]);
    assert_eq!(own.unready_since_ms(), None);
}

#[test]
fn one_short_node_refuses_no_message_however_much_is_queued() {
    let healthy = status(100, 200, 400);
    let mut smaller = healthy;
    (smaller.limit_bytes, smaller.mark_bytes) = (410 * MIB, 205 * MIB);
    for short in [status(100, 200, 990), smaller] {
        for live in [[healthy, healthy, short], [short, healthy, healthy]] {
            let admission = cluster(&live);
            assert!(admission.admit_entries(Growth, MIB).is_some());
            assert_eq!(admission.queue_space().unwrap().left_bytes, 340 * MIB);
        }
        assert!(
            cluster(&[healthy, short])
                .admit_entries(Growth, 1)
                .is_none()
        );
    }
}

#[test]
fn a_node_that_the_majority_needs_decides_and_stays_ready() {
    let (healthy, sick) = (status(100, 0, 200), status(100, 0, 990));
    assert_eq!(refused(&cluster(&[healthy, sick])), ALL);
    assert_eq!(refused(&cluster(&[healthy, sick, sick])), ALL);
    assert_eq!(cluster(&[sick, healthy]).unready_since_ms(), None);
    assert_eq!(cluster(&[sick, sick, healthy]).unready_since_ms(), None);
}

#[test]
fn without_a_mark_nothing_is_refused() {
    let mut full = status(900, 100, 1_020);
    (full.mark_bytes, full.is_off) = (full.limit_bytes, true);
    let admission = cluster(&[full.with_level(); 3]);
    assert_eq!(
        (refused(&admission), full.with_level().warning()),
        (vec![], None)
    );
    assert!(admission.admit_socket() && admission.transit_bytes_max() > 500 * MIB);
    assert!(admission.admit_entries(Growth, MIB).is_some() && admission.all_have_spare_memory());
    assert_eq!(admission.queue_space(), None);
}

#[test]
fn only_the_first_clean_sessions_may_use_the_reserve() {
    for (wills_mib, need) in [(3, Work), (4, Spare)] {
        let mut flooded = status(100, 0, 896);
        flooded.connection_bytes = 20 * MIB;
        flooded.stored.wills = wills_mib * MIB;
        assert_eq!(flooded.clean_session_need(), need);
    }
}

#[test]
fn sockets_between_two_samples_leave_room_for_messages() {
    let admission = cluster(&[status(100, 0, 940); 3]);
    let sockets = (0..10_000).filter(|_| admission.admit_socket()).count() as u64;
    assert_eq!(sockets, 4 * MIB / TLS_CONNECTION_BYTES);
    assert_eq!(admission.refusals.get(), 10_000 - sockets);
    assert!(admission.has_room(Work) && !admission.has_room(Spare));
}

#[test]
fn an_included_charge_lasts_as_long_as_the_first() {
    let empty = [status(0, 0, 20); 3];
    let (first, second) = (cluster(&empty), cluster(&empty));
    let mut charge = first.admit(New, 1).unwrap();
    charge.include(second.admit(New, 80 * MIB).unwrap());
    charge.include(second.admit_entries(Growth, 80 * MIB).unwrap());
    let admits = |mib| {
        (0..3).for_each(|_| sample(&second, &empty));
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
