use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::Flows;
use super::link::{ACK, FIN, RST, SYN, Segment};
use crate::diagnosis::{ClosedBy, Report, TimelineLimit, Verdict};
use crate::event::{Micros, SECOND};
use crate::fuzz::{CONNECT, reassembly, segment};

#[test]
fn random_segments_cause_no_panic_and_their_order_does_not_matter() {
    let mut random = StdRng::seed_from_u64(1);
    let words: [&[u8]; 6] = [
        CONNECT,
        b"\xC0\0",
        b"\x30\x05\0\x01tab",
        b"\x82\x02",
        b"\x10\0\0\x02\0",
        b"\x12",
    ];
    for _ in 0..2000 {
        let word = |_| {
            words
                .get(random.random_range(0..9))
                .map_or_else(|| vec![random.random()], |word| word.to_vec())
        };
        reassembly(&(0..30).flat_map(word).collect::<Vec<u8>>());
    }
}

#[test]
fn closed_connections_leave_the_table() {
    let mut flows = Flows::new(Vec::new(), TimelineLimit { events_max: 8 });
    let mut reports = Vec::new();
    for port in 2000..5000 {
        for mut segment in [
            segment(true, SYN, 0, &[]),
            segment(true, ACK, 1, CONNECT),
            segment(true, RST, 17, &[]),
        ] {
            segment.source.set_port(port);
            flows.push(&segment, Micros::from(port) * 10_000, 1, &mut reports);
        }
        assert!(flows.len() <= 257);
    }
    flows.finish(&mut reports);
    assert_eq!(reports.len(), 3000);
}

const CONNACK: &[u8] = b"\x20\x03\0\0\0";

/// The capture starts at 0, and each segment has its time in seconds.
fn reports(segments: &[(Micros, Segment<'_>)]) -> Vec<Report> {
    let mut flows = Flows::new(Vec::new(), TimelineLimit { events_max: 8 });
    let mut reports = Vec::new();
    flows.advance(0);
    segments
        .iter()
        .for_each(|(at, segment)| _ = flows.push(segment, at * SECOND, 1, &mut reports));
    flows.finish(&mut reports);
    reports
}

#[test]
fn a_reused_port_starts_a_new_connection() {
    let connection = [
        (1, segment(true, SYN, 0, &[])),
        (1, segment(true, ACK, 1, CONNECT)),
        (1, segment(true, RST, 17, &[])),
    ];
    assert_eq!(reports(&[connection, connection].concat()).len(), 2);
    let after_a_late_start =
        reports(&[&[(0, segment(false, ACK, 900, b"\xD0\0"))], &connection[..]].concat());
    assert_eq!(
        after_a_late_start
            .iter()
            .map(|report| report.client_id.as_deref())
            .collect::<Vec<_>>(),
        [None, Some("c")]
    );
}

#[test]
fn a_bare_fin_is_reported_only_if_it_must_be_the_first_close() {
    let [report] = &reports(&[(5, segment(false, FIN | ACK, 7, &[]))])[..] else {
        panic!()
    };
    assert_eq!(
        (report.closed_by, report.verdict, report.idle_seconds),
        (ClosedBy::Broker, Verdict::BrokerClosed, None)
    );
    assert!(reports(&[(0, segment(false, FIN | ACK, 7, &[]))]).is_empty());
    assert!(reports(&[(5, segment(true, FIN | ACK, 7, &[]))]).is_empty());
}

#[test]
fn both_legs_of_a_proxy_show_dropped_and_injected_packets() {
    let front = |up, seq, payload| {
        let mut segment = segment(up, 0, seq, payload);
        let (client, proxy) = if up {
            (&mut segment.source, &mut segment.destination)
        } else {
            (&mut segment.destination, &mut segment.source)
        };
        client.set_port(40_000);
        proxy.set_port(25_883);
        segment
    };
    let reports = reports(&[
        (0, front(true, 0, CONNECT)),
        (0, segment(true, 0, 0, CONNECT)),
        (0, segment(false, 0, 0, CONNACK)),
        (0, front(false, 0, CONNACK)),
        (10, front(true, 16, b"\xC0\0")),
        (11, front(false, 5, b"\xE0\x01\x8D")),
    ]);
    let client_leg = &reports[0];
    assert_eq!(
        (
            client_leg.other_leg,
            client_leg.lost[0].kind,
            client_leg.lost.len()
        ),
        (Some(2), "PINGREQ", 1)
    );
    assert_eq!(
        (
            client_leg.verdict,
            client_leg.closed_by,
            client_leg.disconnect_reason_code
        ),
        (Verdict::ClosedByProxy, ClosedBy::Unknown, None)
    );
}

#[test]
fn a_packet_that_ends_in_a_second_gap_keeps_its_own_time() {
    let acknowledge = |ack| Segment {
        ack,
        ..segment(false, ACK, 0, &[])
    };
    let reports = reports(&[
        (0, segment(true, 0, 0, CONNECT)),
        (1, acknowledge(18)),
        (2, segment(true, 0, 18, b"\x30\x64\0\x06site/a")),
        (2, acknowledge(120)),
    ]);
    let publish = reports[0]
        .timeline
        .iter()
        .find(|event| event.to_string().contains("PUBLISH"))
        .unwrap();
    assert_eq!(publish.time_us, 2 * SECOND);
}
