//! `lab analyze` on captures that tcpdump made of Mosquitto's clients. They are the fuzz corpus too.

use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;

use super::{json, lab};
use crate::harness::{SOON, repository, script};

const TYPES: &str =
    "- CONNECT CONNACK PUBLISH PUBACK PUBREC PUBREL PUBCOMP SUBSCRIBE SUBACK UNSUBSCRIBE UNSUBACK PINGREQ PINGRESP DISCONNECT";

fn corpus() -> PathBuf {
    repository().join("fuzz/corpus/reassembly")
}

#[test]
fn the_packet_list_agrees_with_tshark() {
    if script::interop_skipped("the_packet_list_agrees_with_tshark") {
        return;
    }
    for file in ["ethernet.pcap", "cooked.pcap", "ethernet.pcapng", "ethernet.pcap.gz"] {
        let arguments = format!("-r {file} -d tcp.port==41883,mqtt -Y mqtt -T fields -e frame.number -e mqtt.msgtype");
        let tshark = script::run(Command::new("tshark").current_dir(corpus()).args(arguments.split(' ')), 3 * SOON);
        let frames = tshark.stdout.lines().map(|line| line.split_once('\t').unwrap());
        let name = |number: &str| TYPES.split(' ').nth(number.parse().unwrap()).unwrap();
        let expected: Vec<_> = frames
            .flat_map(|(frame, types)| types.split(',').map(move |number| format!("{frame} \"{}\"", name(number))))
            .collect();
        let listed = lab(&corpus(), &format!("analyze {file} --packets --json")).stdout;
        let mut packets: Vec<Value> = listed.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        // cooked.pcap lacks some segments, and the packets behind a hole are listed late.
        packets.sort_by_key(|packet| packet["frame"].as_u64());
        let packets = packets.iter();
        assert!(expected.len() > 15, "{}", tshark.stderr);
        assert_eq!(
            packets.map(|packet| format!("{} {}", packet["frame"], packet["type"])).collect::<Vec<_>>(),
            expected,
            "{file}"
        );
    }
}

#[test]
fn a_damaged_file_is_reported_up_to_the_offset_of_the_damage() {
    let folder = tempfile::tempdir().unwrap();
    let whole = std::fs::read(corpus().join("ethernet.pcap")).unwrap();
    for (bytes, offset, connections) in [([&whole[..], &[0xFF; 20]].concat(), whole.len(), 3), (b"a,b\n1,2\n".to_vec(), 0, 0)] {
        std::fs::write(folder.path().join("file"), bytes).unwrap();
        let run = lab(folder.path(), "analyze file --json");
        assert_eq!((run.code, json(&run)["connections"].as_array().unwrap().len()), (Some(2), connections));
        assert!(run.stderr.contains(&format!("at byte offset {offset}: ")), "{}", run.stderr);
    }
}
