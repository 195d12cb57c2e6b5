//! Reads all data of a stopped node and reports damage, without modifying the data.

use std::fs::{self, File};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::directory::Directory;
use crate::directory::identity::{Identity, IdentityFile, Stored};
use crate::engine::{bit_flips, files, journal_check};
use crate::file_log::{self, FileLogs, Opening};
use crate::file_state::FileStates;
use crate::interface::error::{DAMAGE_ADVICE, StorageError, is_damage};
use crate::interface::repair::{PurgeMarkOf, Scanned};
use crate::migrate::engine_log::EngineLog;
use crate::store::scratch::ScratchCopy;
use crate::store::{log_repair, read_mark};
use crate::wal::Wal;

/// Findings listed per log or state, other than damaged messages. Further ones are only counted.
const FINDINGS_MAX: usize = 1000;

/// The result of a check.
#[derive(Debug, Clone, Default)]
pub struct Report {
    /// The directory's identity, if it is readable.
    pub identity: Option<Identity>,
    /// The names of the other members, if the node stored them.
    pub others: Option<Vec<String>>,
    /// Whether the directory was closed cleanly. If not, the end of the log is checked against the
    /// file `flushed`.
    pub closed: bool,
    /// By group: `meta`, then the shards.
    pub groups: Vec<GroupReport>,
    /// One message per finding, starting with the file and position.
    pub damage: Vec<String>,
}

/// The contents of one group.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct GroupReport {
    /// Readable entries of its log.
    pub entries: u64,
    /// Readable records of its state.
    pub records: u64,
}

/// What a check has read, other than the damage in its report. `place` names a file and a position.
#[derive(Debug)]
pub enum Seen<'a> {
    /// Damage in a log that a start can rebuild.
    DamagedLog { place: String },
    /// Damage in the file `identity` or its copy, which a start replaces with the other one.
    DamagedIdentity { place: String },
    /// A damaged message, which a running node repairs.
    DamagedMessage {
        group: u16,
        key: &'a [u8],
        place: String,
    },
    /// Data that damage keeps the check from reading.
    Unchecked { what: &'a str },
    Intact {
        group: u16,
        key: &'a [u8],
        value: &'a [u8],
    },
}

const WITHOUT_IDENTITY: Seen<'static> = Seen::Unchecked {
    what: "the log and the state, which cannot be opened without the file `identity`",
};

/// Checks the directory. Damage goes into the report, and an error means that the check could not
/// run. The scratch copy is made in the first directory of `scratch` that has space for it.
#[cfg(test)]
pub(crate) fn run(path: &Path, scratch: &[PathBuf]) -> Result<Report, StorageError> {
    let mut first = Vec::new();
    let mut more = 0_u64;
    let mut keep = |seen: Seen<'_>| {
        let Seen::DamagedMessage { place, .. } = seen else {
            return;
        };
        if first.len() < FINDINGS_MAX {
            first.push(place)
        } else {
            more += 1
        }
    };
    let mut report = run_with(path, scratch, None, &mut keep)?;
    report.damage.extend(
        first
            .into_iter()
            .chain((more > 0).then(|| format!("{more} more messages are damaged"))),
    );
    Ok(report)
}

/// Like `run`, but damaged messages, which a running node repairs, go to `visit` and not into the
/// report. With `purge_mark_of`, so does damage that a start repairs without a peer.
pub fn run_with(
    path: &Path,
    scratch: &[PathBuf],
    purge_mark_of: Option<PurgeMarkOf>,
    visit: &mut dyn FnMut(Seen<'_>),
) -> Result<Report, StorageError> {
    run_prepared(path, scratch, purge_mark_of, &mut |_, _| Ok(true), visit)
}

/// Changes the scratch copy at a path, and the identity. Returns whether the check should go on.
type Prepare<'a> = dyn FnMut(&Path, &mut Stored) -> Result<bool, StorageError> + 'a;

/// Like `run_with`, for the data as `prepare` leaves it.
pub(super) fn run_prepared(
    path: &Path,
    scratch: &[PathBuf],
    purge_mark_of: Option<PurgeMarkOf>,
    prepare: &mut Prepare<'_>,
    visit: &mut dyn FnMut(Seen<'_>),
) -> Result<Report, StorageError> {
    let _directory = Directory::inspect_node(path)?;
    let mut report = Report::default();
    let file = IdentityFile::in_directory(path);
    let (read, damage) = match purge_mark_of.and_then(|_| file.replacement()) {
        Some((stored, damage)) => (Ok(stored), Some(damage)),
        // An older release's directory has no copy.
        None => (
            file.read_existing(),
            file.copy().read().err().filter(StorageError::is_damage),
        ),
    };
    if let Some(damage) = damage {
        visit(Seen::DamagedIdentity {
            place: damage.finding(),
        });
    }
    let mut stored = match read {
        Ok(stored) => stored,
        Err(error @ StorageError::Damaged { .. }) => {
            report.damage.push(error.finding());
            visit(WITHOUT_IDENTITY);
            return Ok(report);
        }
        Err(error) => return Err(error),
    };
    report.identity = Some(stored.identity.clone());
    report.others.clone_from(&stored.others);
    report.closed = stored.closed_at.is_some();
    if !stored.initialised {
        // Nothing was ever written.
        return Ok(report);
    }
    for folder in [file_log::DIRECTORY, crate::wal::DIRECTORY, "state"] {
        check_access(&path.join(folder))?;
    }
    let name = format!(".troupemq-check-{}", std::process::id());
    let copy = ScratchCopy::make(path, scratch, &name)?;
    // This comes first, because the engine may replace files of the copy.
    let damaged_files = damaged_files(&copy);
    if !prepare(&copy.path, &mut stored)? {
        return Ok(report);
    }
    let groups = stored.identity.shards + 1;
    report.groups = vec![GroupReport::default(); usize::from(groups)];
    let mut found = Findings {
        report: &mut report,
        copy: &copy,
        original: path,
        failure: None,
    };
    let marked = match stored.marked.then(|| read_mark(path)).transpose() {
        Ok(marked) => marked.flatten(),
        Err(error) => {
            found.add(&error);
            None
        }
    };
    for error in bit_flips::list_and_correct_journals(&copy.path.join("state")) {
        found.add(&error);
    }
    let state_closed_at = stored.closed_at.map(|at| at.state);
    let opening = Opening {
        groups,
        closed_at: stored.closed_at.map(|at| at.log),
        marked,
    };
    let wal = check_logs(opening, state_closed_at, purge_mark_of, &mut found, visit)
        .unwrap_or_else(|error| {
            found.add(&error);
            visit(Seen::Unchecked {
                what: "the entries of the Raft log, which cannot be opened",
            });
            Arc::new(Wal::all_retired(&copy.path, groups))
        });
    check_states(groups, state_closed_at, wal, &mut found, visit);
    for error in &damaged_files {
        found.add_unless_file_is_listed(error);
    }
    match found.failure {
        Some(text) => Err(StorageError::Engine(text)),
        None => Ok(report),
    }
}

/// Fails with the first path in a tree that this user may not read.
fn check_access(path: &Path) -> Result<(), StorageError> {
    if let Err(error) = File::open(path)
        && !is_damage(&error)
    {
        return Err(StorageError::io(path, error));
    }
    let mut entries = fs::read_dir(path).into_iter().flatten().flatten();
    entries.try_for_each(|entry| check_access(&entry.path()))
}

/// The damage in the engine's files, including the parts that no read of a record needs.
fn damaged_files(copy: &ScratchCopy) -> Vec<StorageError> {
    let sectors = copy.unreadable.iter().map(|(file, at)| {
        StorageError::damaged(file, format!("byte {at}"), "a sector cannot be read")
    });
    sectors
        .chain(files::verify_all(&copy.path.join(file_log::DIRECTORY)))
        .chain(files::verify_all(&copy.path.join("state")))
        .collect()
}

fn check_states(
    groups: u16,
    closed_at: Option<u64>,
    wal: Arc<Wal>,
    found: &mut Findings<'_>,
    visit: &mut dyn FnMut(Seen<'_>),
) {
    let copy = found.copy;
    let dir = copy.path.join("state");
    let open = |closed_at, wal| {
        FileStates::open(dir.clone(), groups, true, closed_at, Arc::default(), wal)
    };
    // Only in the journals as they are, because skipping a damaged batch leaves a gap too.
    let states = open(closed_at, wal).inspect(|states| {
        (0..groups)
            .filter_map(|group| states.check_writes(group).err())
            .for_each(|error| found.add(&error));
    });
    let states = states.or_else(|error| {
        found.add(&error);
        skip_damaged_batches(&dir, closed_at.is_some(), &error, found, visit);
        open(None, Arc::new(Wal::all_retired(&copy.path, groups)))
    });
    let mut is_complete = states.is_ok();
    match states {
        Ok(states) => {
            for group in 0..groups {
                is_complete &= check_state(&states, group, found, visit);
            }
        }
        Err(error) => {
            if !found.report.damage.contains(&found.text(&error)) {
                found.add(&error);
            }
            visit(Seen::Unchecked {
                what: "the records and messages of the state, which cannot be opened",
            });
        }
    }
    if !is_complete {
        let mut faults = Faults::default();
        // The engine may have replaced files of the copy.
        bit_flips::list_damaged_blocks(&found.original.join("state"), &mut |error| {
            faults.add(error)
        });
        found.add_all("tables of the state", faults);
    }
}

/// Removes the damaged batches from the copy's journals, and lists those other than `known`.
fn skip_damaged_batches(
    dir: &Path,
    closed: bool,
    known: &StorageError,
    found: &mut Findings<'_>,
    visit: &mut dyn FnMut(Seen<'_>),
) {
    let place = |error: &StorageError| {
        let StorageError::Damaged { file, offset, .. } = error else {
            return None;
        };
        Some((file.clone(), offset.clone()))
    };
    let mut faults = Faults::default();
    let mut has_skipped = false;
    let removed = journal_check::remove_unreadable(dir, closed, &mut |error| {
        has_skipped = true;
        if place(&error) != place(known) {
            faults.add(error);
        }
    });
    if let Err(error) = removed {
        faults.add(StorageError::io(dir, error));
    }
    found.add_all("journals of the state", faults);
    if has_skipped {
        visit(Seen::Unchecked {
            what: "the changes in the unreadable batches of the journal; a message that they deleted may be listed as damaged",
        });
    }
}

/// Fails if the logs cannot be opened. Returns the write-ahead log that the states refer to.
fn check_logs(
    opening: Opening,
    state_closed_at: Option<u64>,
    purge_mark_of: Option<PurgeMarkOf>,
    found: &mut Findings<'_>,
    visit: &mut dyn FnMut(Seen<'_>),
) -> Result<Arc<Wal>, StorageError> {
    let data = &found.copy.path;
    let mut wal = Arc::new(Wal::new(data, opening.groups));
    if let Some(old) = EngineLog::find(data, opening)? {
        old.check_end(opening)?;
        for group in 0..opening.groups {
            let entries = old.group(group, None)?.entries;
            check_entries(group, entries, |index| old.entry(group, index), found);
        }
        return Ok(wal);
    }
    wal.drop_cached_pages();
    let open = |wal: &Arc<Wal>| FileLogs::open(data, Arc::clone(wal), opening, Arc::default(), Err);
    let mut logs = open(&wal);
    if let (Err(error), Some(purge_mark_of)) = (&logs, purge_mark_of)
        && log_repair::rebuild(data, error, opening, state_closed_at, purge_mark_of)
    {
        visit(Seen::DamagedLog {
            place: found.text(error),
        });
        wal = Arc::new(Wal::new(data, opening.groups));
        logs = open(&wal);
    }
    let logs = logs?;
    for group in 0..opening.groups {
        if let Some((log, (first, last))) = logs.group(group).zip(logs.bounds(group)) {
            check_entries(
                group,
                first..last + 1,
                |index| log.read(index..=index),
                found,
            );
        }
    }
    Ok(wal)
}

fn check_entries<T>(
    group: u16,
    indexes: Range<u64>,
    read: impl Fn(u64) -> Result<T, StorageError>,
    found: &mut Findings<'_>,
) {
    let mut faults = Faults::default();
    for index in indexes {
        match read(index) {
            Ok(_) => found.report.groups[usize::from(group)].entries += 1,
            Err(error) => faults.add(error),
        }
    }
    found.add_all(&format!("log of {}", group_name(group)), faults);
}

/// Returns whether it reached the last record.
fn check_state(
    states: &FileStates,
    group: u16,
    found: &mut Findings<'_>,
    visit: &mut dyn FnMut(Seen<'_>),
) -> bool {
    let mut faults = Faults::default();
    let mut records = 0;
    let mut on_record = |key: &[u8], scanned: Scanned<'_>| match scanned {
        Scanned::Intact(value) => {
            records += 1;
            visit(Seen::Intact { group, key, value });
        }
        Scanned::Damaged(_, error) => visit(Seen::DamagedMessage {
            group,
            key,
            place: found.text(&error),
        }),
    };
    let scanned = states.check(group, &mut on_record, &mut |error| faults.add(error));
    found.add_all(&format!("state of {}", group_name(group)), faults);
    found.report.groups[usize::from(group)].records = records;
    if let Err(error) = &scanned {
        found.add(error);
        let what = format!(
            "the records and messages of {} after its first damaged block",
            group_name(group)
        );
        visit(Seen::Unchecked { what: &what });
    }
    scanned.is_ok()
}

/// The group's name as the rest of the report prints it.
fn group_name(group: u16) -> String {
    group
        .checked_sub(1)
        .map_or_else(|| "meta".to_owned(), |shard| format!("shard {shard}"))
}

#[derive(Default)]
struct Faults {
    first: Vec<StorageError>,
    more: u64,
}

impl Faults {
    fn add(&mut self, error: StorageError) {
        if self.first.len() < FINDINGS_MAX {
            self.first.push(error)
        } else {
            self.more += 1
        }
    }
}

struct Findings<'a> {
    report: &'a mut Report,
    copy: &'a ScratchCopy,
    original: &'a Path,
    /// The first error that concerns permissions or resources, and so says nothing about the data.
    failure: Option<String>,
}

impl Findings<'_> {
    fn text(&self, error: &StorageError) -> String {
        let text = error.to_string().replace(
            &*self.copy.path.to_string_lossy(),
            &self.original.to_string_lossy(),
        );
        text.replace(DAMAGE_ADVICE, "")
    }

    fn add(&mut self, error: &StorageError) {
        let text = self.text(error);
        if matches!(error, StorageError::Io { source, .. } if !is_damage(source)) {
            self.failure.get_or_insert(text);
        } else {
            self.report.damage.push(text);
        }
    }

    fn add_unless_file_is_listed(&mut self, error: &StorageError) {
        let text = self.text(error);
        let start = text
            .split_inclusive(" is damaged at ")
            .next()
            .unwrap_or(&text);
        if !self.report.damage.iter().any(|it| it.starts_with(start)) {
            self.add(error);
        }
    }

    fn add_all(&mut self, what: &str, faults: Faults) {
        faults.first.iter().for_each(|error| self.add(error));
        if faults.more > 0 {
            self.report
                .damage
                .push(format!("{what}: {} more errors", faults.more));
        }
    }
}

#[cfg(test)]
#[path = "check_test.rs"]
mod tests;
