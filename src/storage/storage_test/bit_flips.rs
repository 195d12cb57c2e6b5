//! Tests of flipped bits in the state.

use std::io::Read;
use std::os::unix::fs::FileExt;

use super::rebuild::start;
use super::*;

const MARK: &str = "the payload";

/// Changes the first byte of `MARK` in the files whose paths contain `kind`. Returns their number.
fn damage(data: &Path, kind: &str, mask: u8) -> usize {
    let mut count = 0;
    for path in files(&data.join("state"))
        .iter()
        .filter(|path| path.to_string_lossy().contains(kind))
    {
        let file = fs::File::options()
            .read(true)
            .write(true)
            .open(path)
            .unwrap();
        let mut bytes = Vec::new();
        (&file).take(64 * 1024).read_to_end(&mut bytes).unwrap();
        if let Some(at) = bytes
            .windows(MARK.len())
            .position(|window| window == MARK.as_bytes())
        {
            file.write_all_at(&[bytes[at] ^ mask], at as u64).unwrap();
            count += 1;
        }
    }
    count
}

#[test]
fn a_start_corrects_one_flipped_bit_in_a_manifest_and_reports_other_damage() {
    type Change = fn(&mut Vec<u8>);
    let dir = tempfile::tempdir().unwrap();
    let whole = dir.path().join("whole");
    let bad = dir.path().join("bad");
    let storage = open(&whole);
    for value in ["old", "new"] {
        let changes = vec![(b"key".to_vec(), Some(value.into()))];
        storage
            .state(1)
            .unwrap()
            .write(changes, Vec::new())
            .unwrap();
        storage.file_states().flush_memtable(1);
    }
    drop(storage);
    let is_table = |path: &PathBuf| {
        path.parent().unwrap().ends_with("tables")
            && !path.starts_with(whole.join("state/keyspaces/0"))
    };
    let table = files(&whole.join("state"))
        .into_iter()
        .find(is_table)
        .unwrap();
    let keyspace = table.ancestors().nth(2).unwrap();
    let current = fs::read(keyspace.join("current")).unwrap();
    let manifest = format!("v{}", u64::from_le_bytes(*current.first_chunk().unwrap()));
    let cases: [(Change, bool); 4] = [
        (|bytes| bytes[20] ^= 0b100, true),
        (|bytes| bytes[20] ^= 0b110, false),
        (|bytes| bytes.fill(0), false),
        (Vec::clear, false),
    ];
    for name in [manifest.as_str(), "current"] {
        for (number, (change, is_corrected)) in cases.into_iter().enumerate() {
            copy_directory(&whole, &bad);
            let path = bad.join(keyspace.strip_prefix(&whole).unwrap()).join(name);
            let mut bytes = fs::read(&path).unwrap();
            change(&mut bytes);
            fs::write(&path, bytes).unwrap();
            match start(&bad).map(|storage| records(&storage.state(1).unwrap())) {
                Ok(found) if is_corrected => assert_eq!(found, [pair("key", "new")]),
                Err(StorageError::Damaged { .. }) if !is_corrected => {}
                other => panic!("{name}, case {number}: {other:?}"),
            }
            fs::remove_dir_all(&bad).unwrap();
        }
    }
}

#[test]
fn a_start_corrects_one_flipped_bit_in_a_value_and_reports_two() {
    for (kind, padding) in [(".jnl", 10), ("/tables/", 10), ("/blobs/", 10_000)] {
        let dir = tempfile::tempdir().unwrap();
        let stored = vec![
            pair("a", &"a".repeat(5000)),
            pair("b", &(MARK.to_owned() + &"b".repeat(padding))),
            pair("c", "c"),
        ];
        let storage = open(dir.path());
        let changes = stored
            .iter()
            .cloned()
            .map(|(key, value)| (key, Some(value)))
            .collect();
        storage
            .state(1)
            .unwrap()
            .write(changes, Vec::new())
            .unwrap();
        storage.file_states().flush_memtable(1);
        drop(storage);

        assert_eq!(damage(dir.path(), kind, 0b100), 1, "{kind}");
        assert_eq!(
            records(&start(dir.path()).unwrap().state(1).unwrap()),
            stored,
            "{kind}"
        );

        assert_eq!(
            damage(dir.path(), kind, 0b110),
            1,
            "{kind}: the file is corrected"
        );
        let loaded =
            start(dir.path()).and_then(|storage| storage.state(1)?.load(&mut |_, _| Ok(())));
        // The engine reads a blob only if the journal no longer has its value.
        assert!(
            matches!(loaded, Err(StorageError::Damaged { .. })) || kind == "/blobs/",
            "{kind}: {loaded:?}"
        );
        assert_eq!(damage(dir.path(), kind, 0), 0, "{kind}: the damage stays");
    }
}
