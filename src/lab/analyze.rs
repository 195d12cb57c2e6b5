//! Recognises the format of a file and reports its connections.

use std::collections::BTreeMap;
use std::io::Read;

use serde::Serialize;

use crate::capture::file;
use crate::capture::link;
use crate::capture::skipped::SkippedFrames;
use crate::capture::{Flows, KeyLog};
use crate::diagnosis::{Sink, TimelineLimit, too_many_connections};
use crate::input::{Damage, Input};
use crate::recording;

/// Facts about the whole file.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Summary {
    /// `pcap`, `pcapng` or `recording`.
    pub(crate) format: Option<&'static str>,
    pub(crate) gzip: bool,
    /// The frames of a capture, or the events of a recording.
    pub(crate) records: u64,
    pub(crate) other_tcp_connections: u64,
    /// The frames that belong to no TCP connection of the analysis, by kind.
    pub(crate) skipped_frames: BTreeMap<String, u64>,
    pub(crate) warnings: Vec<String>,
    /// Everything before the damage has been reported.
    pub(crate) error: Option<Damage>,
}

/// `ports` limits a capture to these broker ports, unless it is empty.
pub(crate) fn analyze(
    source: impl Read,
    ports: &[u16],
    keys: &KeyLog,
    timeline_limit: TimelineLimit,
    sink: &mut dyn Sink,
) -> Summary {
    let mut summary = Summary::default();
    summary.error = Input::new(source)
        .and_then(|mut input| read(&mut input, ports, keys, timeline_limit, &mut summary, sink))
        .err();
    summary
}

fn read(
    input: &mut Input<'_>,
    ports: &[u16],
    keys: &KeyLog,
    timeline_limit: TimelineLimit,
    summary: &mut Summary,
    sink: &mut dyn Sink,
) -> Result<(), Damage> {
    summary.gzip = input.compressed;
    let magic = input.peek(4)?;
    let (format, reader): (_, fn(&mut Input<'_>, &KeyLog, file::Visit<'_>) -> _) =
        if file::is_pcap(magic) {
            ("pcap", |input, _, visit| file::read_pcap(input, visit))
        } else if magic == file::PCAPNG_MAGIC {
            ("pcapng", file::read_pcapng)
        } else if recording::is_recording(input.peek(512)?) {
            summary.format = Some("recording");
            return recording::read(input, timeline_limit, &mut summary.records, sink);
        } else {
            return Err(Damage::new(0, describe_foreign(input.peek(16)?)));
        };
    summary.format = Some(format);
    let mut flows = Flows::new(ports.to_vec(), timeline_limit).with_keys(keys.clone());
    let mut skipped = SkippedFrames::default();
    let max = sink.connections_max();
    let mut result = reader(input, keys, &mut |frame| {
        summary.records += 1;
        flows.advance(frame.time_us);
        let segment = link::segment(frame.link_type, frame.data, frame.cut);
        if let Some(kind) = segment.map_or_else(Some, |segment| {
            flows.push(&segment, frame.time_us, summary.records, sink)
        }) {
            skipped.count(kind, &frame);
        }
        !sink.is_closed() && flows.open_count() <= max
    });
    if flows.open_count() > max {
        result = Err(Damage::new(input.offset(), too_many_connections(max)));
    }
    flows.finish(sink);
    summary.other_tcp_connections = flows.ignored;
    summary.skipped_frames = skipped.by_name();
    result.and(skipped.warn(summary.records, &mut summary.warnings))
}

fn describe_foreign(start: &[u8]) -> String {
    let hint = match start {
        [] => {
            return "the file is empty; tcpdump writes it only when it ends, unless it runs with -U"
                .to_owned();
        }
        [b'P', b'K', 3, 4, ..] => "it is a ZIP archive; extract it first",
        [0x28, 0xB5, 0x2F, 0xFD, ..] => "it is compressed with zstd; decompress it first",
        [0xFD, b'7', b'z', b'X', ..] => "it is compressed with xz; decompress it first",
        [b'B', b'Z', b'h', ..] => "it is compressed with bzip2; decompress it first",
        [0x04, 0x22, 0x4D, 0x18, ..] => "it is compressed with LZ4; decompress it first",
        [0x1F, 0x8B, ..] => "it is compressed twice; decompress it first",
        [0xFF, 0xFE, ..] | [0xFE, 0xFF, ..] => {
            "it is UTF-16 text, as PowerShell's `>` writes it; use the original file"
        }
        [b'\r', b'\n', b'\r', ..] | [b'\n', b'\r', b'\n', ..] | [b'\n', b'\n', b'\n', ..] => {
            "it looks like pcapng with converted line ends; transfer it in binary mode"
        }
        [b'{' | b'[', ..] => {
            "it looks like JSON, but a recording has one event per line, as `lab proxy --record FILE` writes it"
        }
        _ if start
            .iter()
            .all(|byte| byte.is_ascii_graphic() || byte.is_ascii_whitespace()) =>
        {
            "it is text; save a capture with `tcpdump -w FILE`, or a recording with `lab proxy --record FILE`"
        }
        _ => "convert other capture formats with `editcap -F pcapng`",
    };
    let magic: Vec<String> = start
        .iter()
        .take(4)
        .map(|byte| format!("{byte:02x}"))
        .collect();
    format!(
        "not a pcap file, a pcapng file or a lab recording (it starts with {}): {hint}",
        magic.join(" ")
    )
}
