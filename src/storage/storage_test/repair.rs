//! Tests of damaged messages in retired segments: they cost only their records, and a copy repairs
//! them.

use super::references::{key, message, retire, store};
use super::*;

const LEN: usize = 20_000;
const MESSAGES: u64 = 10;

fn value(number: u64) -> Vec<u8> {
    [b"head", &message(number, LEN)[..]].concat()
}

/// Stores the messages in one retired segment, and returns its file.
fn fill(dir: &Path) -> PathBuf {
    let storage = open(dir);
    store(
        &storage,
        0,
        &(0..MESSAGES)
            .map(|number| (key(0, number), message(number, LEN)))
            .collect::<Vec<_>>(),
    );
    retire(&storage, 0);
    files(&dir.join("wal")).remove(0)
}

fn flip(path: &Path) {
    let mut bytes = fs::read(path).unwrap();
    bytes[110_000] ^= 1;
    fs::write(path, bytes).unwrap();
}

/// Runs the background check to its end, in small steps.
fn check_all(state: &Arc<dyn StateStore>) -> Vec<Vec<u8>> {
    let mut next = Some(Vec::new());
    while let Some(from) = next {
        next = state.check(&from, 1).unwrap().next;
    }
    state.damaged_keys().unwrap()
}

#[test]
fn a_flipped_truncated_or_missing_segment_costs_only_its_messages_until_copies_repair_them() {
    let damages: [(&str, std::ops::Range<u64>, fn(&Path)); 3] = [
        ("the checksum does not match", 5..6, flip),
        ("the file ends early", 5..MESSAGES, |path| {
            fs::File::options()
                .write(true)
                .open(path)
                .unwrap()
                .set_len(110_000)
                .unwrap()
        }),
        ("it is missing", 0..MESSAGES, |path| {
            fs::remove_file(path).unwrap()
        }),
    ];
    for (expected, hit, damage) in damages {
        let dir = tempfile::tempdir().unwrap();
        let segment = fill(dir.path());
        damage(&segment);
        let names_it =
            |text: &&String| text.contains(expected) && text.contains(&*segment.to_string_lossy());
        let report = check::run(dir.path(), &[std::env::temp_dir()]).unwrap();
        assert_eq!(
            report.damage.iter().filter(names_it).count(),
            hit.clone().count(),
            "{report:?}"
        );

        let storage = open(dir.path());
        let state = storage.state(1).unwrap();
        assert_eq!(
            check_all(&state),
            hit.clone().map(|number| key(0, number)).collect::<Vec<_>>(),
            "{expected}"
        );
        for number in 0..MESSAGES {
            match state.get(&key(0, number)) {
                Ok(found) => assert!(
                    !hit.contains(&number) && found == Some(value(number)),
                    "{expected}: {number}"
                ),
                Err(error) => assert!(hit.contains(&number) && error.is_repairable(), "{error}"),
            }
        }
        assert!(
            state.load(&mut |_, _| Ok(())).unwrap_err().is_repairable()
                && !storage.stats().poisoned
        );

        let wrong: Vec<_> = hit
            .clone()
            .map(|number| (key(0, number), value(number + 1)))
            .collect();
        assert!(
            state.repair(&wrong).unwrap().iter().all(|matched| !matched),
            "{expected}"
        );
        let right: Vec<_> = hit.map(|number| (key(0, number), value(number))).collect();
        assert!(
            state.repair(&right).unwrap().iter().all(|matched| *matched),
            "{expected}"
        );
        assert_eq!(
            (state.damaged_keys().unwrap().len(), state.damaged_count()),
            (0, 0)
        );
        drop((state, storage));

        assert_eq!(
            check::run(dir.path(), &[std::env::temp_dir()])
                .unwrap()
                .damage,
            Vec::<String>::new()
        );
        assert!(
            records(&open(dir.path()).state(1).unwrap())
                .into_iter()
                .eq((0..MESSAGES).map(|n| (key(0, n), value(n))))
        );
    }
}

#[test]
fn a_segment_that_is_deleted_while_it_is_open_is_found_repaired_and_freed_with_its_messages() {
    let dir = tempfile::tempdir().unwrap();
    let segment = fill(dir.path());
    let storage = open(dir.path());
    let state = storage.state(1).unwrap();
    assert_eq!(records(&state).len() as u64, MESSAGES);
    fs::remove_file(&segment).unwrap();
    assert_eq!(check_all(&state).len() as u64, MESSAGES);
    state
        .repair(
            &(0..MESSAGES)
                .map(|number| (key(0, number), value(number)))
                .collect::<Vec<_>>(),
        )
        .unwrap();
    assert!(check_all(&state).is_empty() && segment.exists());
    state
        .write(
            (0..MESSAGES).map(|number| (key(0, number), None)).collect(),
            Vec::new(),
        )
        .unwrap();
    storage.compact_logs().unwrap();
    assert!(!segment.exists());
}

#[test]
fn emptying_a_segment_leaves_a_damaged_message_in_it() {
    let dir = tempfile::tempdir().unwrap();
    let segment = fill(dir.path());
    flip(&segment);
    let storage = open(dir.path());
    let state = storage.state(1).unwrap();
    storage.file_states().move_all_messages();
    storage.compact_logs().unwrap();
    assert!(!storage.stats().poisoned && segment.exists());
    assert_eq!(state.damaged_keys().unwrap(), [key(0, 5)]);
    assert_eq!(state.repair(&[(key(0, 5), value(5))]).unwrap(), [true]);
    assert!(
        records(&state)
            .into_iter()
            .eq((0..MESSAGES).map(|number| (key(0, number), value(number))))
    );
}

#[test]
fn only_a_damaged_record_is_replaced_by_what_its_summary_gives() {
    let dir = tempfile::tempdir().unwrap();
    flip(&fill(dir.path()));
    let storage = open(dir.path());
    let state = storage.state(1).unwrap();
    let replaced = [4, 5, 5].map(|number| {
        state
            .replace_damaged(&key(0, number), |summary| Some([summary, b"!"].concat()))
            .unwrap()
    });
    assert_eq!(replaced, [false, true, false]);
    let expected = (0..MESSAGES).map(|number| {
        (
            key(0, number),
            if number == 5 {
                b"s!".to_vec()
            } else {
                value(number)
            },
        )
    });
    assert!(records(&state).into_iter().eq(expected));
}

#[test]
fn damage_to_a_message_that_was_moved_out_of_a_segment_costs_only_that_message() {
    let dir = tempfile::tempdir().unwrap();
    let first = fill(dir.path());
    let storage = open(dir.path());
    storage.file_states().move_all_messages();
    storage.compact_logs().unwrap();
    drop(storage);
    assert!(!first.exists());

    flip(&files(&dir.path().join("wal"))[0]);
    let storage = open(dir.path());
    assert_eq!(check_all(&storage.state(1).unwrap()), [key(0, 5)]);
    assert!(!storage.stats().poisoned);
}
