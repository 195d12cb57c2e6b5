//! Tests of the write-ahead log: its size and damage.

use super::references::message;
use super::*;

const BLOCK: usize = 4096;

#[test]
fn a_quiet_group_does_not_keep_the_segments_of_a_busy_one() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    storage.wal().set_segment_bytes(64 * 1024);
    let quiet = storage.log(0).unwrap();
    let busy = storage.log(1).unwrap();
    for index in 0..100 {
        append(&quiet, entries(index..index + 1)).unwrap();
        append(&busy, vec![(index, message(index, 50_000).into())]).unwrap();
        busy.purge_through(index, Bytes::new()).unwrap();
        storage.flush_idle_memtables().unwrap();
        assert!(
            disk_bytes(&dir.path().join("wal")) < 1024 * 1024,
            "at entry {index}"
        );
    }
    storage.compact_logs().unwrap();
    assert!(disk_bytes(&dir.path().join("wal")) < 256 * 1024);
    drop(storage);
    assert_eq!(all(&open(dir.path()).log(0).unwrap()), entries(0..100));
}

#[test]
fn damage_is_distinguished_from_a_torn_write_and_names_its_file() {
    fn flip(path: &Path, at: usize) {
        let mut bytes = fs::read(path).unwrap();
        bytes[at] ^= 1;
        fs::write(path, bytes).unwrap();
    }
    fn cut(path: &Path, len: usize) {
        fs::File::options()
            .write(true)
            .open(path)
            .unwrap()
            .set_len(len as u64)
            .unwrap();
    }
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    storage.wal().set_segment_bytes(4 * BLOCK as u64);
    (0..9).for_each(|index| append(&storage.log(1).unwrap(), entries(index..index + 1)).unwrap());
    // Each of the last three segments has a header and three batches.
    let cases: [(usize, fn(&Path), &str); 8] = [
        (
            0,
            |path| flip(path, 30),
            "02.seg is damaged at byte 0: the header",
        ),
        (
            0,
            |path| flip(path, 2 * BLOCK + 40),
            "02.seg is damaged at byte 8192",
        ),
        (
            1,
            |path| cut(path, 3 * BLOCK),
            "03.seg is damaged at byte 12288",
        ),
        (
            1,
            |path| fs::remove_file(path).unwrap(),
            "03.seg is damaged at byte 0: it is missing",
        ),
        (
            2,
            |path| flip(path, BLOCK + 40),
            "04.seg is damaged at byte 4096",
        ),
        (
            2,
            |path| flip(path, 3 * BLOCK + 40),
            "the end of the log is missing",
        ),
        (
            2,
            |path| fs::remove_file(path).unwrap(),
            "the end of the log is missing",
        ),
        (
            2,
            |path| fs::remove_dir_all(path.parent().unwrap()).unwrap(),
            "the newest segment of the log is missing",
        ),
    ];
    for (segment, damage, expected) in cases {
        let crashed = tempfile::tempdir().unwrap();
        copy_directory(dir.path(), crashed.path());
        let segments = files(&crashed.path().join("wal"));
        damage(&segments[segments.len() - 3 + segment]);
        let before = disk_bytes(crashed.path());
        let report = check::run(crashed.path(), &[std::env::temp_dir()]).unwrap();
        assert!(
            report.damage.iter().any(|text| text.contains(expected)),
            "{expected}: {:?}",
            report.damage
        );
        assert_eq!(disk_bytes(crashed.path()), before);
        let error = try_open(crashed.path()).err().unwrap();
        assert!(
            matches!(error, StorageError::Damaged { .. }) && error.to_string().contains(expected),
            "{expected}: {error}"
        );
        recover::run(crashed.path(), recover::IdentityPolicy::Stays, 1).unwrap();
        assert_eq!(all(&open(crashed.path()).log(1).unwrap()), []);
    }
}

/// How often the log's files grew during 100 flushes of one entry each, and by how many bytes.
fn growth(entry_bytes: usize) -> (usize, usize) {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    // The first write starts a segment.
    append(
        &storage.log(0).unwrap(),
        vec![(0, message(0, entry_bytes).into())],
    )
    .unwrap();
    let log = storage.log(1).unwrap();
    let size = || {
        files(&dir.path().join("wal"))
            .iter()
            .map(|file| usize::try_from(fs::metadata(file).unwrap().len()).unwrap())
            .sum::<usize>()
    };
    let before = size();
    let mut sizes: Vec<_> = (0..100)
        .map(|index| {
            append(&log, vec![(index, message(index, entry_bytes).into())]).unwrap();
            size()
        })
        .collect();
    sizes.dedup();
    drop((log, storage));
    assert_eq!(all(&open(dir.path()).log(1).unwrap()).len(), 100);
    (sizes.len(), sizes.last().unwrap() - before)
}

#[test]
fn a_series_of_small_batches_rarely_extends_the_file_and_large_ones_get_no_zeros() {
    let (times, bytes) = growth(100);
    assert!(
        times <= 12 && bytes <= 200 * BLOCK,
        "{times} times, {bytes} bytes"
    );
    assert_eq!(growth(BLOCK + 100), (100, 200 * BLOCK));
}
