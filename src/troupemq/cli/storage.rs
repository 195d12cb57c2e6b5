//! `troupemq storage`: checks or recovers the data directory of a stopped node.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};

use crate::cluster::purge_mark_of;
use crate::replica::repair::{DamagedPayloads, describe};
use crate::storage::check::{self, Report, Seen};
use crate::storage::lost_tail::{self, LostTail};
use crate::storage::recover::{self, IdentityPolicy, Recovery};

use super::write_line;

/// Exit status if `check` finds damage, or if `recover` changes nothing.
const EXIT_DAMAGED: u8 = 1;
/// Exit status if the directory is missing, in use, not accessible or too new.
const EXIT_UNUSABLE: u8 = 2;

#[derive(Debug, Clone, PartialEq, Eq, Subcommand)]
pub enum StorageCommand {
    /// Check all data of a stopped node for damage
    ///
    /// Verifies the checksum of every journal, log entry and record, and that the log reaches the
    /// last flushed position. Changes nothing. Needs space for a copy of the journals, next to the
    /// data directory, in $TMPDIR or in /dev/shm, so it also works on a full volume.
    #[command(after_long_help = CHECK_EXAMPLES)]
    Check(DataArgs),
    /// Set a stopped node's data aside, so that its peers refill it
    ///
    /// Use this if a node stops or refuses to start because its data is damaged. The data is moved
    /// to a folder inside the data directory, and is kept unless you add --delete. The node keeps
    /// its identity. After its next start it copies all data from its peers, and cannot vote until
    /// that is done. Recover one node at a time: wait until `troupemq cluster status` shows it as a
    /// voter again.
    ///
    /// A single node has no peers. If only the end of its log is missing, the command keeps the other
    /// data and says what may be lost. Other damage requires --lose-all.
    #[command(after_long_help = RECOVER_EXAMPLES)]
    Recover(RecoverArgs),
}

#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub struct DataArgs {
    /// The node's data directory
    #[arg(long, value_name = "DIR", default_value = "./data")]
    pub data: PathBuf,
}

#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub struct RecoverArgs {
    #[command(flatten)]
    pub data: DataArgs,

    /// Make the changes; without this, only print what would be done
    #[arg(long)]
    pub yes: bool,

    /// Give up the node's identity as well as its data, so that it starts as a new, empty node
    ///
    /// Use this for a single node whose data cannot be kept, or if every node of a cluster lost its data. If the node
    /// has peers, it rejoins their cluster and is refilled.
    #[arg(long)]
    pub lose_all: bool,

    /// Delete the old data, and what earlier recoveries set aside, to make room for the new copy
    #[arg(long)]
    pub delete: bool,
}

const CHECK_EXAMPLES: &str = "\
Examples:
  troupemq storage check --data /var/lib/troupemq

Exit status: 0 no damage, 1 damage found, 2 the directory is missing, in use, not accessible, of a newer release or not a data directory.";

const RECOVER_EXAMPLES: &str = "\
Examples:
  troupemq storage recover --data /var/lib/troupemq
      Print what would be done
  troupemq storage recover --data /var/lib/troupemq --yes

Exit status: 0 success, 1 nothing was done (--yes is missing, or --lose-all is missing for a node without peers), 2 the directory is missing, in use, not accessible, of a newer release or not a data directory.";

/// Runs the command and returns the exit status.
pub(crate) fn run(command: &StorageCommand) -> ExitCode {
    crate::storage::access::restrict_new_files();
    let mut out = io::stdout();
    let mut err = io::stderr();
    ExitCode::from(match command {
        StorageCommand::Check(arguments) => check(&arguments.data, &mut out, &mut err),
        StorageCommand::Recover(arguments) => recover(arguments, &mut out, &mut err),
    })
}

/// The folders that may take a scratch copy of the data.
fn scratch_places(data: &Path) -> Vec<PathBuf> {
    let beside = data
        .canonicalize()
        .ok()
        .and_then(|data| Some(data.parent()?.to_owned()));
    beside
        .into_iter()
        .chain([std::env::temp_dir(), PathBuf::from("/dev/shm")])
        .collect()
}

fn check(data: &Path, out: &mut impl Write, err: &mut impl Write) -> u8 {
    let places = scratch_places(data);
    let mut messages = 0;
    let mut payloads: BTreeMap<u16, DamagedPayloads> = BTreeMap::new();
    // By place. All parts in a missing segment have the same one.
    let mut payload_parts: BTreeMap<String, u64> = BTreeMap::new();
    let mut unchecked = Vec::new();
    // A lost segment holds very many, so they are not collected.
    let mut print_message = |seen: Seen<'_>| match seen {
        Seen::DamagedLog { place } => {
            messages += 1;
            write_line(out, format_args!("damaged: the Raft log: {place}"));
        }
        Seen::DamagedIdentity { place } => {
            messages += 1;
            write_line(out, format_args!("damaged: {place}"));
        }
        Seen::DamagedMessage { group, key, place } => {
            messages += 1;
            if payloads.entry(group).or_default().add(key) {
                *payload_parts.entry(place).or_default() += 1;
            } else {
                write_line(out, format_args!("damaged: {}: {place}", describe(key)));
            }
        }
        Seen::Unchecked { what } => unchecked.push(what.to_owned()),
        Seen::Intact { group, key, value } => {
            if payloads
                .get(&group)
                .is_some_and(|payloads| payloads.are_needed_by(key, value))
            {
                write_line(out, format_args!("{} has a damaged payload", describe(key)));
            }
        }
    };
    match check::run_with(data, &places, Some(purge_mark_of), &mut print_message) {
        Ok(report) => {
            for (place, parts) in payload_parts {
                match parts {
                    1 => write_line(out, format_args!("damaged: a payload: {place}")),
                    _ => write_line(
                        out,
                        format_args!("damaged: {parts} parts of payloads: {place}"),
                    ),
                }
            }
            let lacks_only_tail = report.others.as_ref().is_some_and(Vec::is_empty)
                && !report.damage.is_empty()
                && lost_tail::find(data, &places, purge_mark_of).is_ok_and(|it| it.is_some());
            print_report(&report, messages, &unchecked, lacks_only_tail, out);
            if report.damage.len() + messages == 0 {
                0
            } else {
                EXIT_DAMAGED
            }
        }
        Err(error) => unusable(&error.to_string(), err),
    }
}

fn print_report(
    report: &Report,
    damaged_messages: usize,
    unchecked: &[String],
    lacks_only_tail: bool,
    out: &mut impl Write,
) {
    if let Some(identity) = &report.identity {
        let cluster = identity.cluster_id.as_deref().unwrap_or("no cluster yet");
        write_line(
            out,
            format_args!("node {}, cluster {cluster}", identity.node_name),
        );
        write_line(
            out,
            if report.closed {
                "closed cleanly"
            } else {
                "not closed cleanly"
            },
        );
    }
    for (group, found) in report.groups.iter().enumerate() {
        let name = group
            .checked_sub(1)
            .map_or_else(|| "meta".to_owned(), |shard| format!("shard {shard}"));
        write_line(
            out,
            format_args!(
                "{name}: {} log entries, {} records readable",
                found.entries, found.records
            ),
        );
    }
    for damage in &report.damage {
        write_line(out, format_args!("damaged: {damage}"));
    }
    for what in unchecked {
        write_line(out, format_args!("not checked: {what}"));
    }
    write_line(
        out,
        match report.damage.len() + damaged_messages {
            0 => "nothing is damaged".to_owned(),
            1 => "1 problem found".to_owned(),
            places => format!("{places} problems found"),
        },
    );
    if report.damage.is_empty() {
        if damaged_messages > 0 {
            write_line(
                out,
                "start the node: it repairs this damage, and gives up only the messages of which no node has a good copy",
            );
        }
        return;
    }
    match report.others.as_deref() {
        Some([]) if lacks_only_tail => write_line(
            out,
            "only the end of the log is missing; `troupemq storage recover` keeps the other data",
        ),
        Some([]) => {
            write_line(
                out,
                "start the node: it corrects single flipped bits in its records and the file state/version, and refuses to start with other damage",
            );
            write_line(
                out,
                "this is a single-node cluster, so no peer can refill it; if it does not start, empty it with \
                 `troupemq storage recover --lose-all`, start it and restore a backup",
            );
        }
        Some(others @ [_, _, ..]) => write_line(
            out,
            format_args!(
                "start the node, and its peers ({}) refill it; if it does not start, run `troupemq storage recover`",
                others.join(", ")
            ),
        ),
        Some(others) => write_line(
            out,
            format_args!(
                "run `troupemq storage recover` to refill this node from its peers ({})",
                others.join(", ")
            ),
        ),
        None => write_line(
            out,
            "if this node has peers, run `troupemq storage recover` to refill it from them; otherwise restore a backup",
        ),
    }
}

fn recover(arguments: &RecoverArgs, out: &mut impl Write, err: &mut impl Write) -> u8 {
    let RecoverArgs {
        data: DataArgs { data },
        yes,
        lose_all,
        delete,
    } = arguments;
    let policy = if *lose_all {
        IdentityPolicy::IsNew
    } else {
        IdentityPolicy::Stays
    };
    #[expect(
        clippy::disallowed_methods,
        reason = "an offline command has no node clock"
    )]
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let now_ms = now.map_or(0, |now| u64::try_from(now.as_millis()).unwrap_or(0));
    let planned = match recover::plan(data, policy, now_ms) {
        Ok(planned) if planned.is_alone() && !lose_all => {
            return recover_single_node(data, *yes, out, err);
        }
        Ok(planned) => planned,
        Err(error) => return unusable(&error.to_string(), err),
    };
    let missing_bytes = recover::missing_bytes(data, &planned);
    let recovery = match if *yes {
        recover::run(data, policy, now_ms)
    } else {
        Ok(planned)
    } {
        Ok(recovery) => recovery,
        Err(error) => return unusable(&error.to_string(), err),
    };
    print_recovery(&recovery, arguments, policy, out);
    match (delete, yes) {
        (false, _) if missing_bytes > 0 => {
            let remedy = if *yes {
                format!("delete {}", recovery.aside.display())
            } else {
                "add --delete".to_owned()
            };
            write_line(
                err,
                format_args!(
                    "troupemq: warning: the new copy will not fit beside the old one, because about {missing_bytes} bytes are \
                     missing; {remedy}, or enlarge the volume"
                ),
            );
        }
        (true, true) => match recover::delete_set_aside(data) {
            Ok(bytes) => write_line(out, format_args!("deleted {bytes} bytes of old data")),
            Err(error) => return unusable(&error.to_string(), err),
        },
        (false, _) | (true, false) => {}
    }
    if *yes { 0 } else { EXIT_DAMAGED }
}

const SINGLE_NODE: &str = "troupemq: nothing was done: this is a single-node cluster, so no peer can refill it. Its data \
    can be kept only if it starts, or lacks nothing but the end of its log. If it does not start, use --lose-all to set all data \
    aside. Then start the node, which is empty, and restore a backup.";

fn recover_single_node(data: &Path, yes: bool, out: &mut impl Write, err: &mut impl Write) -> u8 {
    let LostTail { batches, messages } =
        match lost_tail::find(data, &scratch_places(data), purge_mark_of) {
            Ok(Some(tail)) => tail,
            Ok(None) => {
                write_line(err, SINGLE_NODE);
                return EXIT_DAMAGED;
            }
            Err(error) => return unusable(&error.to_string(), err),
        };
    write_line(
        out,
        format_args!("only the end of the log is missing: at least {batches} of its last writes"),
    );
    write_line(
        out,
        "messages, subscriptions and other changes that the node acknowledged in them may be lost, and messages that were \
         consumed in them may be delivered again",
    );
    if messages > 0 {
        write_line(
            out,
            format_args!(
                "stored messages without content: {messages}; the node gives them up, and its log names their queues"
            ),
        );
    }
    if !yes {
        write_line(
            out,
            "nothing was done: to accept this loss and keep all other data, add --yes",
        );
        return EXIT_DAMAGED;
    }
    if let Err(error) = lost_tail::accept(data, purge_mark_of) {
        return unusable(&error.to_string(), err);
    }
    write_line(out, "kept all other data; start the node");
    0
}

fn print_recovery(
    recovery: &Recovery,
    arguments: &RecoverArgs,
    policy: IdentityPolicy,
    out: &mut impl Write,
) {
    let done = arguments.yes;
    let Recovery {
        aside,
        moved,
        identity,
        identity_fault,
        others,
    } = recovery;
    let (moves, stays) = if done {
        ("moved", "stays")
    } else {
        ("would move", "would stay")
    };
    match moved.as_slice() {
        [] => write_line(out, "there is no data to set aside"),
        _ if arguments.delete && done => {}
        moved if arguments.delete => {
            write_line(
                out,
                format_args!(
                    "would delete {}, and what earlier recoveries set aside",
                    moved.join(", ")
                ),
            );
        }
        moved => write_line(
            out,
            format_args!(
                "{moves} {} to {} (to undo, move the contents back before starting the node)",
                moved.join(", "),
                aside.display()
            ),
        ),
    }
    match identity {
        Some(_) if policy == IdentityPolicy::IsNew => write_line(
            out,
            "the node starts as a new, empty node with its configured name",
        ),
        Some(identity) => match &identity.cluster_id {
            Some(cluster) => {
                let fill = match others {
                    Some(others) => format!("its peers ({}) refill it", others.join(", ")),
                    // Older releases did not record the peers.
                    None => "its peers refill it (without peers, all data is lost)".to_owned(),
                };
                write_line(
                    out,
                    format_args!(
                        "the node {stays} {} of cluster {cluster}; after its next start {fill}, and it cannot vote until then",
                        identity.node_name
                    ),
                );
            }
            None => write_line(
                out,
                format_args!(
                    "the node {stays} {}, which belongs to no cluster yet",
                    identity.node_name
                ),
            ),
        },
        None => {
            let fault = identity_fault.as_deref().unwrap_or("unreadable");
            write_line(
                out,
                format_args!(
                    "cannot read the node's identity ({fault}); it starts as a new, empty node with its configured name"
                ),
            );
        }
    }
    match (done, policy) {
        (true, _) => {}
        (false, IdentityPolicy::Stays) => write_line(
            out,
            "nothing was done: make sure that other nodes hold the data, then add --yes",
        ),
        (false, IdentityPolicy::IsNew) => write_line(
            out,
            "nothing was done: to give up all data of this node, add --yes",
        ),
    }
}

fn unusable(message: &str, err: &mut impl Write) -> u8 {
    write_line(err, format_args!("troupemq: {message}"));
    EXIT_UNUSABLE
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::{Mode, Storage};

    fn arguments(data: &Path, yes: bool, lose_all: bool) -> RecoverArgs {
        RecoverArgs {
            data: DataArgs {
                data: data.to_owned(),
            },
            yes,
            lose_all,
            delete: false,
        }
    }

    #[test]
    fn recovering_a_node_without_peers_needs_lose_all() {
        for (others, alone) in [
            (vec![], true),
            (vec!["b".to_owned(), "c".to_owned()], false),
        ] {
            let dir = tempfile::tempdir().unwrap();
            {
                let storage = Storage::open(dir.path(), Mode::File, "a", 2, 1).unwrap();
                storage.set_cluster_id("c1", true).unwrap();
                storage.set_peer_names(others).unwrap();
            }
            let run_recover = |yes, lose_all| {
                let mut out = Vec::new();
                let mut err = Vec::new();
                let status = recover(&arguments(dir.path(), yes, lose_all), &mut out, &mut err);
                (status, String::from_utf8([out, err].concat()).unwrap())
            };
            let has_data = || dir.path().join("wal").exists();
            let (status, output) = run_recover(true, false);
            if alone {
                assert!(
                    status == EXIT_DAMAGED && output.contains("--lose-all") && has_data(),
                    "{status} {output}"
                );
                let (status, output) = run_recover(false, true);
                assert!(
                    status == EXIT_DAMAGED && output.contains("add --yes") && has_data(),
                    "{status} {output}"
                );
                let (status, output) = run_recover(true, true);
                assert!(
                    status == 0 && output.contains("as a new, empty node") && !has_data(),
                    "{status} {output}"
                );
                assert!(!dir.path().join("identity").exists());
            } else {
                assert!(
                    status == 0 && output.contains("(b, c) refill it") && !has_data(),
                    "{status} {output}"
                );
            }
        }
    }

    #[test]
    fn delete_removes_the_old_data_of_all_recoveries_but_only_with_yes() {
        let dir = tempfile::tempdir().unwrap();
        let folders = ["raft", "set-aside-1", "set-aside-notes"].map(|name| dir.path().join(name));
        folders
            .iter()
            .for_each(|folder| std::fs::create_dir(folder).unwrap());
        let run = |yes| {
            recover(
                &RecoverArgs {
                    delete: true,
                    ..arguments(dir.path(), yes, false)
                },
                &mut Vec::new(),
                &mut Vec::new(),
            )
        };
        assert!(run(false) == EXIT_DAMAGED && folders.iter().all(|folder| folder.exists()));
        assert_eq!(run(true), 0);
        let left = std::fs::read_dir(dir.path())
            .unwrap()
            .map(|entry| entry.unwrap().path())
            .filter(|path| path.is_dir());
        assert_eq!(left.collect::<Vec<_>>(), folders[2..]);
    }

    #[test]
    fn a_missing_directory_is_an_error_and_is_not_created() {
        let dir = tempfile::tempdir().unwrap();
        let nowhere = dir.path().join("nowhere");
        let mut out = Vec::new();
        let mut err = Vec::new();
        assert_eq!(check(&nowhere, &mut out, &mut err), EXIT_UNUSABLE);
        assert_eq!(
            recover(&arguments(&nowhere, true, false), &mut out, &mut err),
            EXIT_UNUSABLE
        );
        let err = String::from_utf8(err).unwrap();
        assert_eq!(err.matches("nowhere").count(), 2, "{err}");
        assert!(out.is_empty() && !nowhere.exists());
    }

    #[test]
    fn a_directory_without_node_data_is_refused_and_left_unchanged() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("hosts"), "x").unwrap();
        let mut out = Vec::new();
        let mut err = Vec::new();
        assert_eq!(check(dir.path(), &mut out, &mut err), EXIT_UNUSABLE);
        assert_eq!(
            recover(&arguments(dir.path(), false, false), &mut out, &mut err),
            EXIT_UNUSABLE
        );
        assert_eq!(
            recover(&arguments(dir.path(), true, true), &mut out, &mut err),
            EXIT_UNUSABLE
        );
        let err = String::from_utf8(err).unwrap();
        assert_eq!(
            err.matches("is not a node's data directory").count(),
            3,
            "{err}"
        );
        assert!(out.is_empty() && std::fs::read_dir(dir.path()).unwrap().count() == 1);
    }

    #[test]
    fn without_yes_nothing_is_done() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("raft")).unwrap();
        let run_recover = |yes| {
            let mut out = Vec::new();
            let status = recover(
                &arguments(dir.path(), yes, false),
                &mut out,
                &mut Vec::new(),
            );
            (status, String::from_utf8(out).unwrap())
        };
        let (status, out) = run_recover(false);
        assert!(
            status == EXIT_DAMAGED && out.contains("would move raft") && out.contains("--yes"),
            "{status} {out}"
        );
        assert!(dir.path().join("raft").is_dir());
        let (status, out) = run_recover(true);
        assert!(
            status == 0 && out.starts_with("moved raft to "),
            "{status} {out}"
        );
        assert!(!dir.path().join("raft").exists());
    }
}
