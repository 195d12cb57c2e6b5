//! Trace recordings. The definition is a record that all nodes hold. Each node writes the packets
//! of its own connections to its own file, and a download zips those files.

mod line;
mod recorder;

use std::collections::HashSet;
use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::files::{self, AdminFile, Zip, file_name};
use super::peers::Request;
use super::records::Record;
use super::{Admin, TICK, blocking};
use crate::rest::ApiError;
use crate::rest::model::{
    NewTrace, Page, Timestamp, TraceFilter, TraceLine, TraceRecording, TraceState,
};
use recorder::{Recorder, Recorders, compile};

const PREFIX: &str = "trace/";
/// The most recordings, including finished ones, because their files take space until they are
/// deleted.
const RECORDINGS_MAX: usize = 20;
const FILTERS_MAX: usize = 16;
const REGEX_CHARS_MAX: usize = 1024;
/// The API returns lines from this many bytes at the end of each node's file.
const TAIL_BYTES_MAX: u64 = 256 * 1024;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TraceRecord {
    /// Its state is `Scheduled` unless it was stopped or aborted. The times decide the rest.
    definition: TraceRecording,
    /// Names the files. A recording that reuses a name has another id.
    id: String,
    bytes_max: u64,
}

impl TraceRecord {
    fn state(&self, now: Timestamp) -> TraceState {
        match self.definition.state {
            TraceState::Scheduled if now >= self.definition.end_at => TraceState::Stopped,
            TraceState::Scheduled if now >= self.definition.start_at => TraceState::InProgress,
            state => state,
        }
    }

    fn view(&self) -> TraceRecording {
        TraceRecording {
            state: self.state(Timestamp::now()),
            ..self.definition.clone()
        }
    }

    /// Whether it runs, or starts so soon that the next tick could be too late.
    fn is_due(&self, now: Timestamp) -> bool {
        let soon = now.0 + u64::try_from(TICK.as_millis() * 4).unwrap_or(0);
        self.definition.state == TraceState::Scheduled
            && self.definition.start_at.0 <= soon
            && now < self.definition.end_at
    }
}

/// This node's part of the recordings.
#[derive(Default)]
pub(super) struct Recordings {
    running: Mutex<Vec<Arc<Recorder>>>,
    /// Recorders that have ended, and may have unwritten lines.
    ended: Mutex<Vec<Arc<Recorder>>>,
    /// The ids of all recordings. `None` before the records are first applied.
    ids: Mutex<Option<HashSet<String>>>,
    /// Files of deleted recordings may exist.
    has_orphans: AtomicBool,
    /// Orders the writes to the files.
    writing: tokio::sync::Mutex<()>,
}

impl Admin {
    fn trace_records(&self) -> Vec<TraceRecord> {
        self.records.list(PREFIX, |_, record| {
            if let Record::Trace(trace) = record {
                Some(trace.clone())
            } else {
                None
            }
        })
    }

    fn trace_record(&self, name: &str) -> Result<TraceRecord, ApiError> {
        match self.records.get(&format!("{PREFIX}{name}")) {
            Some(Record::Trace(trace)) => Ok(trace),
            _ => Err(ApiError::not_found(name)),
        }
    }

    fn store_trace(&self, trace: TraceRecord) -> TraceRecording {
        let view = trace.view();
        self.records.set(
            format!("{PREFIX}{}", view.name),
            Record::Trace(trace),
            u64::MAX,
        );
        view
    }

    pub(crate) fn traces(&self) -> Vec<TraceRecording> {
        self.trace_records().iter().map(TraceRecord::view).collect()
    }

    pub(crate) fn trace(&self, name: &str) -> Result<TraceRecording, ApiError> {
        self.trace_record(name).map(|trace| trace.view())
    }

    /// When it returns, all reachable nodes know the recording.
    pub(crate) async fn create_trace(&self, new: NewTrace) -> Result<TraceRecording, ApiError> {
        let definition = validate(new)?;
        if self.trace_record(&definition.name).is_ok() {
            return Err(ApiError::invalid(format_args!(
                "A trace recording with the name '{}' already exists",
                definition.name
            )));
        }
        if self.trace_records().len() >= RECORDINGS_MAX {
            return Err(ApiError::invalid(format_args!(
                "There are already {RECORDINGS_MAX} trace recordings; delete one first"
            )));
        }
        let id = format!("{}-{:016x}", definition.name, rand::random::<u64>());
        let view = self.store_trace(TraceRecord {
            definition,
            id,
            bytes_max: self.settings.trace_bytes_max,
        });
        self.commit_records().await.map(|()| view)
    }

    /// Stopping a recording that has ended changes nothing.
    pub(crate) async fn stop_trace(&self, name: &str) -> Result<TraceRecording, ApiError> {
        let view = self.end_trace(self.trace_record(name)?, TraceState::Stopped);
        self.commit_records().await.map(|()| view)
    }

    fn end_trace(&self, mut trace: TraceRecord, state: TraceState) -> TraceRecording {
        if trace.definition.state != TraceState::Scheduled {
            return trace.view();
        }
        let definition = &mut trace.definition;
        definition.state = state;
        definition.end_at = definition.end_at.min(Timestamp::now());
        definition.start_at = definition.start_at.min(definition.end_at);
        self.store_trace(trace)
    }

    pub(crate) async fn delete_trace(&self, name: &str) -> Result<(), ApiError> {
        if !self.records.remove(&format!("{PREFIX}{name}")) {
            return Err(ApiError::not_found(name));
        }
        self.commit_records().await
    }

    /// A zip file with one text file for each node, holding what has been recorded so far.
    pub(crate) async fn trace_file(&self, name: &str) -> Result<Vec<u8>, ApiError> {
        let file = AdminFile::Trace(self.trace_record(name)?.id);
        let _alone = self.zipping.lock().await;
        let mut zip = Zip::new();
        let mut members = self.cluster.members();
        members.sort_by(|one, other| one.name.cmp(&other.name));
        for member in members {
            zip.start_file(&format!("{name}-{}.log", file_name(&member.name)))?;
            let mut offset = 0;
            loop {
                let part = match self.read_file(member.id, &file, offset).await {
                    Ok(part) if part.is_empty() => break,
                    Ok(part) => part,
                    Err(error) => {
                        zip = zip
                            .write(format!("\n# This file is incomplete. {error}\n").into_bytes())
                            .await?;
                        break;
                    }
                };
                offset += part.len() as u64;
                zip = zip.write(part).await?;
            }
        }
        zip.finish()
    }

    /// The latest lines of all nodes, oldest first.
    pub(crate) async fn trace_lines(
        &self,
        name: &str,
        limit: usize,
    ) -> Result<Page<TraceLine>, ApiError> {
        let request = Request::TraceLines {
            id: self.trace_record(name)?.id,
            limit,
        };
        let mut page = self
            .ask_all::<Vec<TraceLine>>(&request)
            .await
            .into_page(|lines| lines);
        page.items.sort_by_key(|line| line.time);
        page.items.drain(..page.items.len().saturating_sub(limit));
        Ok(page)
    }

    pub(super) async fn local_trace_lines(
        &self,
        id: String,
        limit: usize,
    ) -> Result<Vec<TraceLine>, ApiError> {
        self.flush_traces().await;
        let path = self.path_of(&AdminFile::Trace(id));
        let text = blocking(move || files::tail(&path, TAIL_BYTES_MAX))
            .await?
            .map_err(files::file_error)?;
        let parse = |line: &str| {
            let (time, text) = line.split_once(' ')?;
            Some(TraceLine {
                time: serde_json::from_value(time.into()).ok()?,
                node: self.name.clone(),
                text: text.to_owned(),
            })
        };
        let mut lines: Vec<TraceLine> = text.lines().rev().filter_map(parse).take(limit).collect();
        lines.reverse();
        Ok(lines)
    }

    /// Starts and ends this node's recorders according to the records and the time.
    pub(super) fn apply_traces(&self) {
        let traces = self.trace_records();
        let now = Timestamp::now();
        let ids = Some(traces.iter().map(|trace| trace.id.clone()).collect());
        if std::mem::replace(&mut *self.recordings.ids.lock(), ids.clone()) != ids {
            self.recordings.has_orphans.store(true, Ordering::Relaxed);
        }
        let due: Vec<&TraceRecord> = traces.iter().filter(|trace| trace.is_due(now)).collect();
        let mut running = self.recordings.running.lock();
        if running
            .iter()
            .map(|recorder| recorder.id())
            .eq(due.iter().map(|trace| trace.id.as_str()))
        {
            return;
        }
        let mut previous = std::mem::take(&mut *running);
        for trace in due {
            running.push(
                match previous
                    .iter()
                    .position(|recorder| recorder.id() == trace.id)
                {
                    Some(index) => previous.swap_remove(index),
                    None => Arc::new(Recorder::new(
                        trace,
                        self.path_of(&AdminFile::Trace(trace.id.clone())),
                    )),
                },
            );
        }
        self.recordings.ended.lock().extend(previous);
        let hides_user_names = self
            .node
            .auth_service()
            .is_some_and(|service| !service.may_log_user_name(""));
        self.node.tap.set(
            (!running.is_empty())
                .then(|| Arc::new(Recorders::new(running.clone(), hides_user_names)) as _),
        );
    }

    pub(super) async fn tick_traces(&self) {
        {
            let _ordered = self.applying.lock();
            self.apply_traces();
        }
        self.flush_traces().await;
        if self.recordings.has_orphans.swap(false, Ordering::Relaxed) {
            let _ordered = self.recordings.writing.lock().await;
            let folder = self.trace_folder();
            let ids = self.recordings.ids.lock().clone().unwrap_or_default();
            let is_orphan = move |path: &std::path::Path| {
                path.file_stem()
                    .and_then(|id| id.to_str())
                    .is_some_and(|id| !ids.contains(id))
            };
            let remove = move || {
                let paths = fs::read_dir(folder)
                    .into_iter()
                    .flatten()
                    .flatten()
                    .map(|entry| entry.path());
                paths
                    .filter(|path| is_orphan(path))
                    .try_for_each(fs::remove_file)
            };
            if let Ok(Err(error)) = blocking(remove).await {
                tracing::warn!(%error, "cannot remove the file of a deleted trace recording");
            }
        }
    }

    /// Writes the buffered lines, and aborts the recordings that cannot continue.
    pub(super) async fn flush_traces(&self) {
        let _ordered = self.recordings.writing.lock().await;
        let mut recorders = self.recordings.running.lock().clone();
        recorders.append(&mut self.recordings.ended.lock());
        for recorder in recorders {
            let writing = Arc::clone(&recorder);
            let node = Arc::clone(&self.node);
            let Ok(Err(why)) = blocking(move || writing.flush(&node)).await else {
                continue;
            };
            if let Some(trace) = self
                .trace_records()
                .into_iter()
                .find(|trace| trace.id == recorder.id())
            {
                tracing::warn!(
                    name = trace.definition.name,
                    "aborting a trace recording: {why}"
                );
                self.end_trace(trace, TraceState::Aborted);
                self.apply_records();
            }
        }
    }
}

fn validate(new: NewTrace) -> Result<TraceRecording, ApiError> {
    let events = new.events.filter(|events| !events.is_empty());
    let (Some(name), Some(given), Some(start_at), Some(end_at)) =
        (new.name, events, new.start_at, new.end_at)
    else {
        return Err(ApiError::invalid(
            "The fields {name, events, startAt, endAt} must be specified at creation",
        ));
    };
    if !(3..=100).contains(&name.len()) || file_name(&name) != name {
        return Err(ApiError::invalid(
            "The field 'name' must have 3 to 100 characters, and only letters, digits, '-' and '_'",
        ));
    }
    if end_at <= start_at {
        return Err(ApiError::invalid(
            "The field 'endAt' must be later than 'startAt'",
        ));
    }
    let mut events = Vec::new();
    for event in given {
        if !events.contains(&event) {
            events.push(event);
        }
    }
    Ok(TraceRecording {
        name,
        start_at,
        end_at,
        client_id_filters: validate_filters(
            "clientIdFilters",
            new.client_id_filters.unwrap_or_default(),
        )?,
        topic_filters: validate_filters("topicFilters", new.topic_filters.unwrap_or_default())?,
        events,
        state: TraceState::Scheduled,
    })
}

fn validate_filters(field: &str, filters: Vec<TraceFilter>) -> Result<Vec<TraceFilter>, ApiError> {
    if filters.len() > FILTERS_MAX
        || filters
            .iter()
            .any(|filter| filter.regex.chars().count() > REGEX_CHARS_MAX)
    {
        let limits = format!("at most {FILTERS_MAX} filters of up to {REGEX_CHARS_MAX} characters");
        return Err(ApiError::invalid(format_args!(
            "The field '{field}' may have {limits}"
        )));
    }
    match filters
        .iter()
        .find_map(|filter| compile(&filter.regex).err())
    {
        Some(error) => Err(ApiError::invalid(format_args!(
            "The field '{field}' has an invalid regex: {error}"
        ))),
        None => Ok(filters),
    }
}
