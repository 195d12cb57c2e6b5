//! `troupemq backup`.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use reqwest::Method;
use reqwest::blocking::Body;
use reqwest::header::CONTENT_TYPE;
use serde::Serialize;
use serde_json::{Value, json};
use troupemq_admin::backup::model::{Backup, BackupCounts, BackupState, LeftOut, RestoredUsers};

use super::Error;
use super::api::{Api, CommonArgs, LONG, parse, segment};
use super::download::{self, Download, progress_bar};
use super::output::{self, or_dash, table};
use crate::config::stdio;

const POLL: Duration = Duration::from_millis(200);

#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES)]
pub struct BackupArgs {
    #[command(flatten)]
    common: CommonArgs,

    #[command(subcommand)]
    command: BackupCommand,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// Take a backup and wait until it is complete
    Create {
        /// Also download it to this new file, or to standard output with -
        #[arg(short, long, value_name = "FILE")]
        output: Option<PathBuf>,
    },
    /// List the backups that the nodes hold
    List,
    /// Merge a backup into the running cluster and wait until that is complete
    ///
    /// A file is uploaded and checked first. A damaged one changes nothing. Items that are neither
    /// restored, nor present, nor expired are listed, and the exit status is then 1.
    Restore {
        /// A backup file on this machine, - for standard input, or the id of a backup that a node holds
        #[arg(value_name = "FILE_OR_ID")]
        backup: PathBuf,
        /// Bring back deleted users, roles, revoked certificates and bans, also if this cluster
        /// made the backup
        #[arg(long, conflicts_with = "without_access")]
        with_access: bool,
        /// Leave out users, roles, revoked certificates and bans, also if another cluster made the
        /// backup
        #[arg(long)]
        without_access: bool,
    },
    /// Download a backup that a node holds
    Download {
        /// The backup's id
        #[arg(value_name = "ID")]
        id: String,
        /// The new file, or - for standard output
        #[arg(short, long, value_name = "FILE")]
        output: PathBuf,
    },
    /// Delete a backup from its node
    Delete {
        /// The backup's id
        #[arg(value_name = "ID")]
        id: String,
    },
}

const EXAMPLES: &str = "\
Examples:
  troupemq backup create --output monday.backup
  troupemq backup restore monday.backup --url http://new-cluster:8888
  kubectl exec troupemq-0 -- troupemq backup create --output - >monday.backup

A terminal shows the progress. Interrupting the command does not stop the cluster's work; see `backup list`.

Exit status: 0 success; 1 failed, interrupted, items left out, refused or no response; 2 usage error.";

fn left_out_count(backup: &Backup) -> u64 {
    backup.left_out.iter().map(|group| group.count).sum()
}

fn describe_counts(counts: BackupCounts) -> String {
    let BackupCounts {
        sessions,
        queued_messages,
        retained_messages,
        channels,
        channel_messages,
        subscriptions,
        wills,
        access_items,
    } = counts;
    let access = access_items
        .map(|count| format!(", users, roles, revocations and bans {count}"))
        .unwrap_or_default();
    format!(
        "sessions {sessions}, queued {queued_messages}, retained {retained_messages}, channels {channels}, \
         channel messages {channel_messages}, subscriptions {subscriptions}, wills {wills}{access}"
    )
}

/// The JSON name of a variant as words: `IN_PROGRESS` becomes `in progress`.
fn words(variant: impl Serialize) -> String {
    let name = json!(variant);
    name.as_str()
        .unwrap_or_default()
        .to_lowercase()
        .replace('_', " ")
}

pub(super) fn run(arguments: &BackupArgs) -> Result<(), Error> {
    let (api, json) = arguments.common.connect()?;
    match &arguments.command {
        BackupCommand::Create { output } => create(&api, output.as_deref(), json),
        BackupCommand::List => list(&api, json),
        BackupCommand::Restore {
            backup,
            with_access,
            without_access,
        } => {
            let access = (*with_access || *without_access).then_some(*with_access);
            restore(&api, backup, access, json)
        }
        BackupCommand::Download { id, output } => {
            Download::prepare_backup(output)?.save(&api, &file_of(id)?, json)
        }
        BackupCommand::Delete { id } => {
            api.send(api.request(
                Method::DELETE,
                &format!("management/backups/{}", segment(id)?),
            ))?;
            output::print(json, &json!({ "id": id, "deleted": true }), || {
                Ok(format!("deleted backup {id}"))
            })
        }
    }
}

fn file_of(id: &str) -> Result<String, Error> {
    Ok(format!("management/files/backups/{}", segment(id)?))
}

fn create(api: &Api, path: Option<&Path>, json: bool) -> Result<(), Error> {
    // A mistake in the path is reported before the cluster does any work.
    let download = path.map(Download::prepare_backup).transpose()?;
    let (answer, backup) = finish(
        api,
        api.json(api.request(Method::POST, "management/backups"))?,
    )?;
    if backup.state == BackupState::Failed {
        return Err(Error::Failed(format!(
            "backup {} failed: {}",
            backup.id,
            or_dash(backup.fail_reason)
        )));
    }
    if let Some(download) = download {
        let kept = |error| {
            Error::Failed(format!(
                "{error}; backup {} is still on {}",
                backup.id, backup.node
            ))
        };
        download.run(api, &file_of(&backup.id)?).map_err(kept)?;
    }
    let size = or_dash(backup.bytes.map(output::bytes));
    let contents = or_dash(backup.contents.map(describe_counts));
    let saved = path
        .map(|path| format!("\n{}", download::saved(path)))
        .unwrap_or_default();
    let text = format!(
        "created backup {} on {} ({size}): {contents}{saved}",
        backup.id, backup.node
    );
    download::report(path, json, &answer, text)
}

fn list(api: &Api, json: bool) -> Result<(), Error> {
    let found = api.list("management/backups", &[], None)?;
    output::print(json, &found, || {
        let row = |it: Backup| {
            let left_out = Some(left_out_count(&it))
                .filter(|count| *count > 0)
                .map(|count| format!("; left out {count}"));
            let details = it.fail_reason.unwrap_or_else(|| {
                or_dash(it.contents.map(describe_counts)) + &left_out.unwrap_or_default()
            });
            [
                it.id,
                words(it.state),
                it.node,
                or_dash(it.bytes.map(output::bytes)),
                details,
            ]
        };
        Ok(table(
            ["BACKUP", "STATE", "NODE", ">SIZE", "CONTENTS"],
            parse::<Vec<_>>(&found["items"])?.into_iter().map(row),
            if found["missingNodes"].is_null() {
                "no backups"
            } else {
                "no backups on the nodes that answered"
            },
        ))
    })
}

fn restore(api: &Api, source: &Path, access: Option<bool>, json: bool) -> Result<(), Error> {
    let neither = || {
        Error::Failed(format!(
            "{} is neither a file nor a backup; see `troupemq backup list`",
            source.display()
        ))
    };
    let is_file = stdio::is_standard(source) || source.exists();
    let id = if is_file {
        upload(api, source)?
    } else {
        source.to_str().ok_or_else(neither)?.to_owned()
    };
    let path = format!("management/backups/{}", segment(&id)?);
    let query = [("access", access)];
    let started = api
        .json(api.request(Method::POST, &path).query(&query))
        .map_err(|error| match error {
            // A damaged backup is listed, and the refusal says what is wrong with it.
            Error::Refused {
                status: 400 | 404, ..
            } if !is_file && api.get(&path).is_err() => neither(),
            other => other,
        })?;
    let (answer, backup) = finish(api, started).map_err(|error| {
        Error::Failed(format!(
            "the restore of {id} may have been interrupted; see `troupemq backup list`: {error}"
        ))
    })?;
    let printed = if backup.restored.is_some() {
        output::print(json, &answer, || Ok(describe_restore(&backup)))
    } else {
        Ok(())
    };
    // A closed output counts as success, so it must not hide the result.
    match (backup.state, left_out_count(&backup)) {
        (BackupState::RestoreCompleted, 0) => printed,
        (BackupState::RestoreCompleted, count) => Err(Error::Failed(format!(
            "the restore of {id} left out {count} of its items, because the cluster has newer ones"
        ))),
        _ => {
            let reason = backup
                .fail_reason
                .as_deref()
                .unwrap_or("it was interrupted; restore again");
            Err(Error::Failed(format!(
                "the restore of {id} failed: {reason}"
            )))
        }
    }
}

fn describe_restore(backup: &Backup) -> String {
    let is_whole = backup.state == BackupState::RestoreCompleted && backup.left_out.is_empty();
    let what = if is_whole {
        "backup"
    } else {
        "a part of backup"
    };
    let mut lines = vec![format!(
        "restored {what} {}: {}",
        backup.id,
        or_dash(backup.restored.map(describe_counts))
    )];
    let skipped = backup
        .skipped
        .filter(|skipped| *skipped != BackupCounts::default())
        .map(describe_counts);
    lines.extend(skipped.map(|skipped| format!("already present or expired: {skipped}")));
    if backup.access_withheld {
        lines.push(
            "users, roles, revocations and bans stay as they are, because this cluster made the backup; \
             --with-access brings back those that were deleted"
                .to_owned(),
        );
    }
    if backup.built_in_users_off {
        lines.push("the added users cannot log in, because built-in users are off".to_owned());
    }
    if let Some(RestoredUsers { count, names }) = &backup.restored_users {
        lines.push(format!(
            "added users that the cluster did not have, or had deleted ({count}):"
        ));
        lines.extend(
            names
                .iter()
                .map(|name| format!("  {}", output::visible(name))),
        );
        lines.extend(
            (*count > names.len() as u64).then(|| {
                output::visible(&format!("  the log of {} names the others", backup.node))
            }),
        );
    }
    for LeftOut {
        kind,
        detail,
        count,
        names,
        ..
    } in &backup.left_out
    {
        let kind = words(kind);
        lines.push(output::visible(&format!(
            "left out: {kind} ({count}): {detail}"
        )));
        lines.extend(
            names
                .iter()
                .map(|name| format!("  {}", output::visible(name))),
        );
    }
    lines.join("\n")
}

/// Returns the id of the uploaded backup.
fn upload(api: &Api, path: &Path) -> Result<String, Error> {
    let unreadable =
        |error: io::Error| Error::Usage(format!("cannot read {}: {error}", path.display()));
    let file = stdio::open(path).map_err(unreadable)?;
    let metadata = file.metadata().map_err(unreadable)?;
    if metadata.is_dir() {
        return Err(unreadable(io::ErrorKind::IsADirectory.into()));
    }
    api.check_operator("a restore")?;
    let reader = progress_bar("uploading", metadata.len()).wrap_read(file);
    let body = if metadata.is_file() {
        Body::sized(reader, metadata.len())
    } else {
        Body::new(reader)
    };
    let request = api
        .request(Method::POST, "management/files/backups")
        .header(CONTENT_TYPE, "application/octet-stream");
    Ok(parse::<Backup>(&api.json(request.body(body).timeout(LONG))?["backup"])?.id)
}

/// Waits until a backup or restore has ended.
#[expect(clippy::disallowed_methods, reason = "the API can only be polled")]
fn finish(api: &Api, mut answer: Value) -> Result<(Value, Backup), Error> {
    let bar = progress_bar("starting", 100);
    loop {
        let backup: Backup = parse(&answer["backup"])?;
        if !backup.state.is_running() {
            return Ok((answer, backup));
        }
        if let Some(progress) = &backup.progress {
            bar.set_message(words(progress.phase));
            bar.set_position(progress.percent.into());
        }
        std::thread::sleep(POLL);
        answer = api.get(&format!("management/backups/{}", segment(&backup.id)?))?;
    }
}
