//! Damages the files of the fuzz corpus.

use std::path::Path;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::analyze::{Summary, analyze};
use crate::capture::KeyLog;
use crate::diagnosis::{Report, Sink, TimelineLimit};

fn corpus() -> Vec<Vec<u8>> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/corpus/reassembly");
    let names = [
        "ethernet.pcap",
        "ethernet.pcapng",
        "ethernet.pcap.gz",
        "cooked.pcap",
        "websocket.pcap",
        "recording.jsonl",
    ];
    names
        .map(|name| std::fs::read(folder.join(name)).unwrap())
        .into()
}

fn read(file: &[u8]) -> (Summary, Vec<Report>) {
    let mut reports = Vec::new();
    (
        analyze(
            file,
            &[],
            &KeyLog::default(),
            TimelineLimit { events_max: 30 },
            &mut reports,
        ),
        reports,
    )
}

#[test]
fn a_cut_file_keeps_its_earlier_records_and_the_error_is_at_the_cut() {
    for file in corpus() {
        let mut records = 0;
        for len in (0..file.len()).step_by(13).chain([file.len()]) {
            let (summary, _) = read(&file[..len]);
            assert!(summary.records >= records, "{len}: {summary:?}");
            assert!(
                summary.gzip
                    || summary
                        .error
                        .as_ref()
                        .is_none_or(|damage| damage.offset <= len as u64),
                "{len}: {summary:?}"
            );
            records = summary.records;
        }
        let (summary, _) = read(&file[..file.len() - 2]);
        assert!(
            summary.error.is_some() && summary.records + 1 >= records && records > 10,
            "{summary:?}"
        );
    }
}

#[test]
fn changed_bytes_cause_no_panic_and_no_control_characters() {
    let mut random = StdRng::seed_from_u64(1);
    for file in corpus() {
        for _ in 0..500 {
            let mut file = file.clone();
            for _ in 0..random.random_range(1..8) {
                let at = random.random_range(0..file.len());
                file[at] = [0, 0x1B, 0xFF, b'9', random.random()][random.random_range(0..5)];
            }
            for report in read(&file).1 {
                assert!(
                    !report
                        .to_string()
                        .contains(|c: char| c.is_control() && c != '\n')
                );
            }
        }
    }
}

#[test]
fn reading_stops_at_the_first_connection_beyond_the_limit() {
    struct NoRoom;
    impl Sink for NoRoom {
        fn report(&mut self, _: Report) {}

        fn connections_max(&self) -> usize {
            0
        }
    }
    for file in corpus() {
        let limit = TimelineLimit { events_max: 30 };
        let summary = analyze(&file[..], &[], &KeyLog::default(), limit, &mut NoRoom);
        // The recording begins with a note, which belongs to no connection.
        let notes = u64::from(summary.format == Some("recording"));
        assert_eq!(summary.records, notes + 1);
        assert!(
            summary
                .error
                .unwrap()
                .to_string()
                .contains("--max-connections")
        );
    }
}
