//! `lab analyze` on captures of tunnels.

use std::fs;

use serde_json::json;

use super::{ethernet, files, rewrite, tshark};
use crate::harness::script;
use crate::tools::lab::{analyze, json, lab};

fn length(len: usize) -> [u8; 2] {
    u16::try_from(len).unwrap().to_be_bytes()
}

fn frame(parts: &[&[u8]]) -> Vec<u8> {
    [vec![2; 12], parts.concat()].concat()
}

fn ip(protocol: u8, parts: &[&[u8]]) -> Vec<u8> {
    let body = parts.concat();
    frame(&[
        b"\x08\0\x45\0",
        &length(20 + body.len()),
        &[0, 0, 0, 0, 64, protocol, 0, 0, 192, 0, 2, 1, 192, 0, 2, 2],
        &body,
    ])
}

fn udp(port: u16, parts: &[&[u8]]) -> Vec<u8> {
    let body = parts.concat();
    ip(
        17,
        &[
            b"\xFF\0",
            &port.to_be_bytes(),
            &length(8 + body.len()),
            &[0, 0],
            &body,
        ],
    )
}

/// The frames take turns in the tunnels.
fn tunnelled(index: usize, inner: &[u8]) -> Vec<u8> {
    let (ether_type, packet) = inner[12..].split_at(2);
    match index % 13 {
        // GRE, plain and with all optional fields.
        0 => ip(47, &[b"\0\0", ether_type, packet]),
        1 => ip(47, &[b"\xB0\0\x65\x58", &[0; 12], inner]),
        // ERSPAN I, II, III, and III with a subheader.
        2 => ip(47, &[b"\0\0\x88\xBE", inner]),
        3 => ip(47, &[b"\x10\0\x88\xBE\0\0\0\0\x10", &[0; 7], inner]),
        4 => ip(47, &[b"\x10\0\x22\xEB\0\0\0\0\x20", &[0; 11], inner]),
        5 => ip(
            47,
            &[
                b"\x10\0\x22\xEB\0\0\0\0\x20",
                &[0; 10],
                b"\x01\x0C",
                &[0; 7],
                inner,
            ],
        ),
        // Geneve, with an option and without Ethernet.
        6 => udp(
            6081,
            &[b"\x02\0\x65\x58\0\0\x01\0\xFF\xFF\x01\x01\0\0\0\0", inner],
        ),
        7 => udp(6081, &[b"\0\0", ether_type, &[0; 4], packet]),
        // GRE in VXLAN, GTP-U with an extension header, TZSP, MPLS and PPPoE.
        8 => udp(4789, &[b"\x08\0\0\0\0\0\x01\0", &tunnelled(0, inner)]),
        9 => udp(
            2152,
            &[
                b"\x34\xFF",
                &length(8 + packet.len()),
                b"\0\0\0\x01\0\0\0\x85\x01\x10\x01\0",
                packet,
            ],
        ),
        10 => udp(37008, &[b"\x01\0\0\x01\0\x0A\x01\x01\x01", inner]),
        11 => frame(&[b"\x88\x47\0\x10\0\x40\0\x20\x01\x40", packet]),
        _ => frame(&[
            b"\x88\x64\x11\0\0\x01",
            &length(2 + packet.len()),
            &[0, if packet[0] >> 4 == 4 { 0x21 } else { 0x57 }],
            packet,
        ]),
    }
}

#[test]
fn tunnels_do_not_change_the_report() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(
        folder.path().join("file"),
        rewrite::pcap(&rewrite::frames(&ethernet()), 1, tunnelled),
    )
    .unwrap();
    assert_eq!(
        analyze(folder.path(), "file"),
        analyze(&files(), "ethernet.pcap")
    );
    if !script::interop_skipped("the comparison of tunnels with tshark") {
        tshark::compare(folder.path(), "file");
    }
}

#[test]
fn skipped_frames_are_counted_in_a_bounded_number_of_kinds() {
    let folder = tempfile::tempdir().unwrap();
    let unreadable = |index: usize, _: &[u8]| match index {
        0 => frame(&[b"\x08\x06\0\x01\x08\0\x06\x04\0\x01", &[0; 20]]),
        1 | 2 => ip(50, &[&[1; 32]]),
        _ => udp(10_000 + index as u16, &[b"data"]),
    };
    fs::write(
        folder.path().join("file"),
        rewrite::pcap(&rewrite::frames(&ethernet())[..100], 1, unreadable),
    )
    .unwrap();
    let skipped = &json(&lab(folder.path(), "analyze file --json"))["skipped_frames"];
    assert_eq!(
        json!(["ARP", "IPsec ESP", "UDP port 10003", "other protocols"].map(|kind| &skipped[kind])),
        json!([1, 2, 1, 75])
    );
    let run = lab(folder.path(), "analyze file");
    assert!(
        run.stdout.contains("Skipped 100 frames: ARP (1)")
            && run.stderr.contains("skipped 99 frames: IPsec ESP (2)"),
        "{run:?}"
    );
}
