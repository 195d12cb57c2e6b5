//! Compares `lab analyze --packets` with tshark.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;

use super::{ethernet, files, rewrite};
use crate::harness::{SOON, repository, script};
use crate::tools::lab::{analyze, lab};

const TYPES: &str = "- CONNECT CONNACK PUBLISH PUBACK PUBREC PUBREL PUBCOMP SUBSCRIBE SUBACK UNSUBSCRIBE UNSUBACK PINGREQ PINGRESP DISCONNECT";
const TCP_PORTS: &str = "--port 1883 --port 41883 --port 41884 --port 41887";

fn tshark(folder: &Path, file: &str, arguments: &str) -> Vec<String> {
    let decode = "-d tcp.port==41883-41884,mqtt -d tcp.port==41887,mqtt -d tcp.port==41885,http";
    let arguments = format!("-n -r {file} {decode} -T fields -e frame.number {arguments}");
    let run = script::run(
        Command::new("tshark")
            .current_dir(folder)
            .args(arguments.split(' ')),
        3 * SOON,
    );
    assert!(
        run.code == Some(0) && run.stdout.lines().count() >= 8,
        "{file}: {run:?}"
    );
    run.stdout.lines().map(str::to_owned).collect()
}

/// One line per frame, in the format of `tshark -T fields`.
fn ours(folder: &Path, file: &str, ports: &str, names: &[&str]) -> Vec<String> {
    let mut frames: BTreeMap<u64, Vec<Value>> = BTreeMap::new();
    for line in lab(folder, &format!("analyze {file} --packets --json {ports}"))
        .stdout
        .lines()
    {
        let mut packet: Value = serde_json::from_str(line).unwrap();
        // tshark does not list a packet of which a segment is missing.
        if packet["truncated"] == true {
            continue;
        }
        packet["type"] = TYPES
            .split(' ')
            .position(|name| packet["type"] == name)
            .unwrap()
            .into();
        frames
            .entry(packet["frame"].as_u64().unwrap())
            .or_default()
            .push(packet);
    }
    let line = |(frame, packets): (u64, Vec<Value>)| {
        let text = |value: &Value| {
            value
                .as_str()
                .map_or_else(|| value.to_string(), str::to_owned)
        };
        let column = |name: &&str| {
            packets
                .iter()
                .filter_map(|packet| packet.get(name))
                .map(text)
                .collect::<Vec<_>>()
                .join(",")
        };
        format!(
            "{frame}\t{}",
            names.iter().map(column).collect::<Vec<_>>().join("\t")
        )
    };
    frames.into_iter().map(line).collect()
}

pub(crate) fn compare(folder: &Path, file: &str) {
    // tshark needs this option for reordered segments, but with it stops at a gap.
    let reorder = format!(
        "-o tcp.reassemble_out_of_order:{}",
        file.contains("lossy").to_string().to_uppercase()
    );
    let expected = tshark(
        folder,
        file,
        &format!(
            "{reorder} -Y mqtt&&!websocket -e mqtt.msgtype -e mqtt.msgid -e mqtt.topic -e mqtt.clientid"
        ),
    );
    assert_eq!(
        ours(
            folder,
            file,
            TCP_PORTS,
            &["type", "packet_id", "topic", "client_id"]
        ),
        expected,
        "{file}"
    );
}

#[test]
fn the_packet_list_agrees_with_tshark() {
    if script::interop_skipped("the_packet_list_agrees_with_tshark") {
        return;
    }
    for file in [
        "ethernet.pcap",
        "sll2-nanosecond.pcap.gz",
        "two-interfaces.pcapng.gz",
        "mid-connection.pcap",
        "kernel-drops.pcap.gz",
        "vlan-lossy.pcap.gz",
    ] {
        compare(&files(), file);
    }
    compare(&repository().join("fuzz/corpus/reassembly"), "cooked.pcap");
    let folder = tempfile::tempdir().unwrap();
    for (name, bytes) in rewrite::variants(&ethernet()) {
        fs::write(folder.path().join(name), bytes).unwrap();
        compare(folder.path(), name);
    }
}

/// tshark 4.0 unmasks WebSocket frames, but does not decode the MQTT in them. Later versions may.
#[test]
fn the_packets_in_websocket_frames_agree_with_tshark() {
    if script::interop_skipped("the_packets_in_websocket_frames_agree_with_tshark") {
        return;
    }
    let mut streams = BTreeMap::<String, Vec<u8>>::new();
    let mut expected = Vec::new();
    let arguments =
        "--disable-protocol mqtt -Y websocket&&data -e tcp.srcport -e tcp.dstport -e data.data";
    for line in tshark(&files(), "ethernet.pcap", arguments) {
        let [frame, from, to, hex] = line.split('\t').collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        let stream = streams.entry(format!("{from} {to}")).or_default();
        let hex = hex.replace(',', "");
        stream.extend(
            (0..hex.len())
                .step_by(2)
                .map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()),
        );
        let mut types = Vec::new();
        let mut sizes = Vec::new();
        while let Some(len) = troupemq_mqtt::codec::frame(stream, 65_536)
            .unwrap()
            .map(|frame| frame.total_len())
            .filter(|len| *len <= stream.len())
        {
            types.push((stream[0] >> 4).to_string());
            sizes.push(len.to_string());
            stream.drain(..len);
        }
        if !types.is_empty() {
            expected.push(format!("{frame}\t{}\t{}", types.join(","), sizes.join(",")));
        }
    }
    assert_eq!(
        ours(
            &files(),
            "ethernet.pcap",
            "--port 41885",
            &["type", "bytes"]
        ),
        expected
    );
}

#[test]
fn each_pcap_variant_of_editcap_gives_the_same_report() {
    if script::interop_skipped("each_pcap_variant_of_editcap_gives_the_same_report") {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let expected = analyze(&files(), "ethernet.pcap");
    for variant in ["modpcap", "nokiapcap", "rh6_1pcap", "suse6_3pcap"] {
        let paths = [files().join("ethernet.pcap"), folder.path().join(variant)];
        assert_eq!(
            script::run(
                Command::new("editcap").args(["-F", variant]).args(paths),
                SOON
            )
            .code,
            Some(0)
        );
        assert_eq!(analyze(folder.path(), variant), expected, "{variant}");
    }
}
