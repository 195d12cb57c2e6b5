//! Fuzzes the reader of backup files and the decoder of their items.

#![allow(clippy::expect_used, reason = "test code, also built for the fuzzer")]

use std::io::Write;

use aws_lc_rs::digest::{SHA256, digest};
use troupemq_core::replica::backup::{Counts, Item, Part};

use super::error::BackupError;
use super::file::{Archive, END, TRAILER_BYTES};

const PARTS: [Part; 6] = [
    Part::Shared,
    Part::Owners,
    Part::SessionQueues,
    Part::Subscriptions,
    Part::OtherMessages,
    Part::Wills,
];

/// Reads `data` as one item and as a file. Then reads the file again with a trailer that matches
/// its content, so that a mutation passes the checksum.
///
/// # Panics
/// If an error has no position in the file, or two ways of reading an item disagree.
pub fn backup(data: &[u8]) {
    if let Ok(item) = Item::decode(data) {
        check_round_trip(&item);
    }
    let counts = check_file(data);
    let trailer_len = usize::try_from(TRAILER_BYTES).expect("the trailer is short");
    check_file(&with_trailer(
        &data[..data.len().saturating_sub(trailer_len)],
        counts,
    ));
}

/// Returns the counts of the items before the first damaged one.
fn check_file(bytes: &[u8]) -> Counts {
    let check_error = |error: &BackupError| {
        assert!(error.is_bad_file(), "{error}");
        assert!(
            !matches!(error, BackupError::Damaged { offset, .. } if *offset > bytes.len() as u64),
            "{error}"
        );
    };
    let mut file = tempfile::tempfile().expect("a temporary file");
    file.write_all(bytes)
        .expect("the temporary file is written");
    let mut counts = Counts::default();
    let Ok(archive) = Archive::open(file).inspect_err(check_error) else {
        return counts;
    };
    let read = |part| {
        let mut items = archive.items(part);
        std::iter::from_fn(|| items.next_item().inspect_err(check_error).ok()?).collect::<Vec<_>>()
    };
    let all = read(None);
    for (frame, item) in &all {
        counts.count(item);
        check_round_trip(item);
        assert_eq!(
            &archive.item_at(*frame).expect("an item is at its frame"),
            item
        );
    }
    let Ok(shared) = archive.verify(|_| Ok(())).inspect_err(check_error) else {
        return counts;
    };
    assert_eq!(counts, archive.summary.counts);
    assert!(
        all.iter()
            .filter_map(|(_, item)| item.reference())
            .all(|number| number < shared.len() as u64)
    );
    // A restore reads one part at a time.
    for part in PARTS {
        let expected = all
            .iter()
            .map(|(_, item)| item)
            .filter(|item| item.part() == part);
        assert!(
            read(Some(part)).iter().map(|(_, item)| item).eq(expected),
            "{part:?}"
        );
    }
    counts
}

fn check_round_trip(item: &Item) {
    let bytes = item.encode();
    assert_eq!(Item::decode(&bytes).map(|again| again.encode()), Ok(bytes));
}

/// `Writer` cannot be used, because the frames may be invalid.
fn with_trailer(content: &[u8], counts: Counts) -> Vec<u8> {
    let Counts {
        sessions,
        subscriptions,
        queued_messages,
        retained_messages,
        wills,
        channels,
        channel_messages,
    } = counts;
    let counts = [
        sessions,
        subscriptions,
        queued_messages,
        retained_messages,
        wills,
        channels,
        channel_messages,
    ];
    let mut file = content.to_vec();
    file.extend(counts.into_iter().flat_map(u64::to_be_bytes));
    let checksum = digest(&SHA256, &file);
    file.extend_from_slice(checksum.as_ref());
    file.extend_from_slice(END);
    file
}
