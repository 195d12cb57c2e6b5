//! Stores a batch of messages in their collections. A document that is refused at its last attempt
//! becomes a dead letter.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

use mongodb::bson::raw::cstr;
use mongodb::bson::{RawArrayBuf, RawBson, RawBsonRef, RawDocument, RawDocumentBuf};
use troupemq_core::signal::DropReason;
use troupemq_mqtt::topic_filter;
use troupemq_server::consumer::{self, LeftOut, Reporter};

use super::database::{DOCUMENT_BYTES_MAX, Server, Verdict, Write, WriteError, replacement};
use super::dead_letter::{self, Filed, RefusedDocument};
use super::document::Reception;
use super::id_field;
use super::metrics::Counters;
use super::settings::{MongoSettings, Target};
use super::waiting::{Document, Waiting};

/// What all instances of the sink on one node share.
pub(super) struct Store {
    pub settings: MongoSettings,
    pub counters: Counters,
    /// Set as soon as the consumer exists.
    pub reporter: OnceLock<Reporter>,
}

/// The result of a batch.
pub(super) struct Stored {
    pub verdicts: Vec<consumer::Verdict>,
    /// Why messages stay queued without a limit on their retries.
    pub kept_because: Option<String>,
    /// The indexes of the messages with a document that was reported as left out.
    pub left_out: BTreeSet<usize>,
}

/// One document.
struct Record<'a> {
    /// The index of its message in the batch.
    source: usize,
    payload_id: Option<&'a RawBson>,
    statement: RawDocumentBuf,
}

/// The documents that an attempt did not store, with the reasons.
#[derive(Default)]
struct NotStored<'a> {
    refused: Vec<(Record<'a>, String)>,
    /// With the index of the message. These never become dead letters.
    failed: Vec<(usize, String)>,
}

/// What the targets have done with a batch so far.
struct Progress {
    stored: Stored,
    /// For each message, whether it matches the filters of a target.
    has_target: Vec<bool>,
    /// The documents to write again, with the indexes of their messages.
    unfinished: Vec<(usize, Document)>,
}

impl Store {
    /// `only` is the index of the one target to write to. After an error, the whole batch must be
    /// stored again.
    pub(super) async fn store(
        &self,
        server: &Server,
        batch: &[Reception<'_>],
        only: Option<usize>,
        waiting: &mut Waiting,
    ) -> Result<Stored, WriteError> {
        let payload_id = |reception: &Reception<'_>| {
            let field = self.settings.id_field.as_deref()?;
            id_field::read(str::from_utf8(&reception.message.payload).ok()?, field)
        };
        let payload_ids: Vec<Option<RawBson>> = batch.iter().map(payload_id).collect();
        let mut progress = Progress {
            stored: Stored {
                verdicts: vec![consumer::Verdict::Done; batch.len()],
                kept_because: None,
                left_out: BTreeSet::new(),
            },
            has_target: vec![false; batch.len()],
            unfinished: Vec::new(),
        };
        for index in 0..self.settings.targets.len() {
            if only.is_none_or(|only| only == index) {
                self.store_in_target(server, index, batch, &payload_ids, waiting, &mut progress)
                    .await?;
            }
        }
        let Progress {
            mut stored,
            mut has_target,
            mut unfinished,
        } = progress;
        for (source, reception) in batch
            .iter()
            .enumerate()
            .filter(|(_, reception)| reception.lacks_entry)
        {
            // A message that exceeds MongoDB's size limit fits into no collection.
            if stored.verdicts[source] != consumer::Verdict::Done {
                continue;
            }
            has_target[source] = true;
            // No target has this index, so a retry repeats none of the stored documents.
            unfinished.push((
                source,
                Document::new(self.settings.targets.len(), None, None),
            ));
            stored.kept_because.get_or_insert_with(|| {
                format!(
                    "this node lacks another node's <mongo-sink> for the topic {:?}, so the message stays queued; restart this \
                     node with the same configuration",
                    reception.message.topic
                )
            });
        }
        unfinished
            .iter()
            .for_each(|(source, _)| stored.verdicts[*source] = consumer::Verdict::Retry);
        waiting.update(batch, unfinished);
        for ((verdict, has_target), payload_id) in
            stored.verdicts.iter_mut().zip(has_target).zip(&payload_ids)
        {
            if !has_target {
                let detail =
                    "the message was queued for a <mongo-sink> that is no longer configured"
                        .to_owned();
                *verdict = consumer::Verdict::Rejected {
                    reason: DropReason::InternalError,
                    detail,
                };
            } else if *verdict == consumer::Verdict::Done
                && self.settings.id_field.is_some()
                && payload_id.is_none()
            {
                self.counters.id_fallbacks.inc();
            }
        }
        Ok(stored)
    }

    /// Writes the messages that match the target at `index`, and files its dead letters.
    async fn store_in_target(
        &self,
        server: &Server,
        index: usize,
        batch: &[Reception<'_>],
        payload_ids: &[Option<RawBson>],
        waiting: &mut Waiting,
        progress: &mut Progress,
    ) -> Result<(), WriteError> {
        let target = &self.settings.targets[index];
        let stored = &mut progress.stored;
        let mut records = Vec::new();
        let mut given_up = Vec::new();
        for (source, (reception, payload_id)) in batch.iter().zip(payload_ids).enumerate() {
            if target
                .filters
                .iter()
                .any(|filter| topic_filter::matches(filter, &reception.message.topic))
            {
                progress.has_target[source] = true;
                if waiting.is_finished(reception, index) {
                    continue;
                }
                let record = Record::new(source, reception, payload_id.as_ref(), target);
                match waiting.superseded(reception, index) {
                    Some(reason) => given_up.push((record, reason)),
                    None => records.push(record),
                }
            }
        }
        let sources: Vec<usize> = records.iter().map(|record| record.source).collect();
        let mut kept = BTreeMap::new();
        match self
            .write(server, target, records, batch, &mut stored.left_out)
            .await
        {
            Ok(NotStored { refused, failed }) => {
                for (source, reason) in failed {
                    kept.insert(source, None);
                    stored.kept_because.get_or_insert_with(|| {
                        format!(
                            "MongoDB did not store a document in {}.{}: {reason}",
                            target.database, target.collection
                        )
                    });
                }
                for (record, reason) in refused {
                    let has_retries = waiting
                        .attempts(&batch[record.source])
                        .is_some_and(|made| made < self.settings.drain.max_retries);
                    if has_retries && record.statement.as_bytes().len() <= DOCUMENT_BYTES_MAX {
                        kept.insert(record.source, Some(reason));
                    } else {
                        given_up.push((record, reason));
                    }
                }
            }
            // The other collections continue.
            Err(error)
                if error.is_refusal()
                    && self.settings.targets.len() > 1
                    && batch.iter().all(|reception| reception.position.is_some()) =>
            {
                kept.extend(sources.iter().map(|source| (*source, None)));
                stored.kept_because = Some(format!(
                    "{}.{}: {error}",
                    target.database, target.collection
                ));
            }
            Err(error) => return Err(error),
        }
        let refused: BTreeSet<usize> = given_up.iter().map(|(record, _)| record.source).collect();
        kept.extend(
            self.file_dead_letters(server, target, &given_up, batch, stored)
                .await,
        );
        let id = |source: usize| payload_ids[source].as_ref();
        kept.keys()
            .for_each(|source| waiting.watch(index, id(*source)));
        for source in sources
            .into_iter()
            .filter(|source| !kept.contains_key(source) && !refused.contains(source))
        {
            waiting.stored(&batch[source], index, id(source));
        }
        progress.unfinished.extend(
            kept.into_iter()
                .map(|(source, reason)| (source, Document::new(index, id(source), reason))),
        );
        Ok(())
    }

    pub(super) fn left_out(&self, reason: LeftOut, detail: &str, reception: &Reception<'_>) {
        if let Some(reporter) = self.reporter.get() {
            reporter.left_out(
                reason,
                1,
                format_args!("{detail} (topic {:?})", reception.message.topic),
            );
        }
    }

    /// Makes one attempt.
    async fn write<'a>(
        &self,
        server: &Server,
        target: &Target,
        records: Vec<Record<'a>>,
        batch: &[Reception<'_>],
        left_out: &mut BTreeSet<usize>,
    ) -> Result<NotStored<'a>, WriteError> {
        let (upserts, inserts): (Vec<_>, Vec<_>) = records
            .into_iter()
            .partition(|record| record.payload_id.is_some());
        let mut not_stored = NotStored::default();
        for (kind, records) in [(Write::Upsert, upserts), (Write::Insert, inserts)] {
            let statements: Vec<&RawDocument> =
                records.iter().map(|record| &*record.statement).collect();
            let verdicts = server
                .write((&target.database, &target.collection), kind, &statements)
                .await?;
            for (record, verdict) in records.into_iter().zip(verdicts) {
                match verdict {
                    Verdict::Stored => {}
                    Verdict::Duplicate(other_key) => {
                        self.counters.duplicates.inc();
                        if let Some(key) = other_key {
                            let detail = format!(
                                "{}.{} has another document with the same {key}",
                                target.database, target.collection
                            );
                            self.left_out(LeftOut::DuplicateKey, &detail, &batch[record.source]);
                            left_out.insert(record.source);
                        }
                    }
                    Verdict::Refused(reason) => not_stored.refused.push((record, reason)),
                    Verdict::Failed(reason) => not_stored.failed.push((record.source, reason)),
                }
            }
        }
        Ok(not_stored)
    }

    /// Returns the messages whose dead letters were refused too, with the first refusal.
    async fn file_dead_letters(
        &self,
        server: &Server,
        target: &Target,
        refused: &[(Record<'_>, String)],
        batch: &[Reception<'_>],
        stored: &mut Stored,
    ) -> Vec<(usize, Option<String>)> {
        let mut kept = Vec::new();
        let collection = self.settings.dead_letter_collection.as_str();
        let letters: Vec<RefusedDocument<'_>> = refused
            .iter()
            .map(|(record, reason)| RefusedDocument {
                reception: batch[record.source],
                payload_id: record.payload_id,
                reason,
            })
            .collect();
        let filed = match dead_letter::file(server, target, collection, &letters).await {
            Ok(filed) => filed,
            Err(error) => vec![Filed::Not(error.to_string()); letters.len()],
        };
        let Target {
            database,
            collection: meant_for,
            ..
        } = target;
        for ((record, reason), filed) in refused.iter().zip(filed) {
            let verdict = &mut stored.verdicts[record.source];
            let refusal =
                format!("MongoDB refused a document for {database}.{meant_for}: {reason}");
            match filed {
                Filed::Whole => {
                    self.counters.dead_letters.inc();
                    let detail =
                        format!("{refusal}; stored a dead letter in {database}.{collection}");
                    self.left_out(LeftOut::DeadLetter, &detail, &batch[record.source]);
                    stored.left_out.insert(record.source);
                }
                Filed::Outline => {
                    self.counters.dead_letters.inc();
                    if *verdict == consumer::Verdict::Done {
                        let detail = format!(
                            "{refusal}; its dead letter in {database}.{collection} has no payload"
                        );
                        *verdict = consumer::Verdict::Rejected {
                            reason: DropReason::MaximumPacketSizeExceeded,
                            detail,
                        };
                    }
                }
                Filed::Not(why) => {
                    kept.push((record.source, Some(reason.clone())));
                    stored.kept_because.get_or_insert_with(|| {
                        format!(
                            "{refusal}; the message stays queued, because {database}.{collection} did not take its dead letter: {why}"
                        )
                    });
                }
            }
        }
        kept
    }
}

impl<'a> Record<'a> {
    fn new(
        source: usize,
        reception: &Reception<'_>,
        payload_id: Option<&'a RawBson>,
        target: &Target,
    ) -> Self {
        let statement = match payload_id.map(RawBson::as_raw_bson_ref) {
            Some(id) => {
                // Beside a newer document, the statement matches none, and its insert fails as a
                // duplicate.
                let newer = reception.newer_documents().map(|filter| {
                    let mut filters = RawArrayBuf::new();
                    filters.push(filter);
                    filters
                });
                let condition = newer
                    .as_ref()
                    .map(|filters| (cstr!("$nor"), RawBsonRef::Array(filters)));
                replacement(id, condition, &reception.document(id))
            }
            None => reception.document(RawBsonRef::ObjectId(reception.auto_id(target))),
        };
        Self {
            source,
            payload_id,
            statement,
        }
    }
}
