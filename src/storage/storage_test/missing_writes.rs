//! Tests of damage that makes the engine skip writes without an error.

use super::*;

fn write(storage: &Storage, group: u16, key: &str, value: &[u8]) {
    let changes = vec![(key.into(), Some(value.to_vec()))];
    let state = storage.state(group).unwrap();
    state.write(changes, Vec::new()).unwrap();
}

/// Asserts that the offline check and a start find damage in exactly these groups, and that a
/// snapshot repairs it.
fn assert_damaged(data: &Path, groups: &[u16]) {
    let scratch = tempfile::tempdir().unwrap();
    let damage = || {
        let report = check::run(data, &[scratch.path().to_owned()]);
        report.unwrap().damage
    };
    assert_eq!(damage().len(), groups.len(), "{:?}", damage());
    for group in groups {
        // A start must find it again, whatever an earlier one has written.
        write(&open(data), *group, "later", b"value");
        let loaded = open(data).state(*group).unwrap().load(&mut |_, _| Ok(()));
        let error = loaded.unwrap_err().to_string();
        assert!(
            error.contains(&format!("at group {group} writes")),
            "{error}"
        );
        let storage = open(data);
        let mut incoming = storage.state(*group).unwrap().receive().unwrap();
        incoming.make_current(vec![9]).unwrap();
    }
    assert_eq!(damage(), Vec::<String>::new());
}

#[test]
fn a_lower_sequence_number_in_the_first_batch_of_a_journal_is_damage() {
    let dir = tempfile::tempdir().unwrap();
    let storage = open(dir.path());
    write(&storage, 1, "key", b"old");
    assert!(storage.file_states().replace_journals().unwrap());
    write(&storage, 1, "key", b"new");
    write(&storage, 1, "other", b"value");
    drop(storage);
    let journal = dir.path().join("state/1.jnl");
    let mut bytes = fs::read(&journal).unwrap();
    // The highest bit that is set.
    bytes[5] ^= 1 << bytes[5].ilog2();
    fs::write(&journal, bytes).unwrap();
    assert_damaged(dir.path(), &[1]);
}

#[test]
fn a_deleted_or_empty_sealed_journal_is_damage_to_the_groups_that_need_it() {
    let changes: [fn(&Path); 2] = [
        |path| fs::remove_file(path).unwrap(),
        |path| fs::write(path, "").unwrap(),
    ];
    for change in changes {
        let dir = tempfile::tempdir().unwrap();
        let storage = open(dir.path());
        // Group 1 has an older value in a table, group 2 has none, and group 3 has all in tables.
        write(&storage, 1, "key", b"old");
        storage.file_states().flush_memtable(1);
        (1..=3).for_each(|group| write(&storage, group, "key", b"new"));
        storage.file_states().flush_memtable(3);
        drop(storage);
        // The engine seals a journal only at 64 MB, so this splits one. A start cuts its unused end.
        let sealed = dir.path().join("state/0.jnl");
        drop(open(dir.path()));
        let sealed_bytes = fs::read(&sealed).unwrap().len();
        let storage = open(dir.path());
        (1..=3).for_each(|group| write(&storage, group, "other", b"value"));
        drop(storage);
        let bytes = fs::read(&sealed).unwrap();
        fs::write(dir.path().join("state/1.jnl"), &bytes[sealed_bytes..]).unwrap();
        change(&sealed);
        assert_damaged(dir.path(), &[1, 2]);
    }
}
