//! Stores a batch of messages in their collections. Refused documents are retried, and then become
//! dead letters.

use std::sync::OnceLock;
use std::time::Duration;

use mongodb::bson::{RawBson, RawBsonRef, RawDocument, RawDocumentBuf};
use troupemq_core::signal::DropReason;
use troupemq_mqtt::topic_filter;
use troupemq_server::consumer::{self, LeftOut, Reporter};

use super::database::{DOCUMENT_BYTES_MAX, Server, Unavailable, Verdict, Write, replacement};
use super::dead_letter::{self, Filed, Refused};
use super::document::Reception;
use super::id_field;
use super::metrics::Counters;
use super::settings::{MongoSettings, Target};

const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);

/// What all instances of the sink on one node share.
pub(super) struct Store {
    pub settings: MongoSettings,
    pub counters: Counters,
    /// Set as soon as the consumer exists.
    pub reporter: OnceLock<Reporter>,
}

/// A message to store.
pub(super) struct Pending<'a> {
    pub reception: Reception<'a>,
    /// False if an earlier batch has used up its retries.
    pub may_retry: bool,
}

/// The result of a batch.
pub(super) struct Stored {
    pub verdicts: Vec<consumer::Verdict>,
    /// Why the messages with the verdict `Retry` stay queued.
    pub kept_because: Option<String>,
}

/// One document.
struct Record<'a> {
    /// The index of its message in the batch.
    source: usize,
    payload_id: Option<&'a RawBson>,
    statement: RawDocumentBuf,
}

impl Store {
    /// After an error, the whole batch must be stored again.
    pub(super) async fn store(&self, server: &Server, batch: &[Pending<'_>]) -> Result<Stored, Unavailable> {
        let payload_id = |pending: &Pending<'_>| {
            let field = self.settings.id_field.as_deref()?;
            id_field::read(str::from_utf8(&pending.reception.message.payload).ok()?, field)
        };
        let payload_ids: Vec<Option<RawBson>> = batch.iter().map(payload_id).collect();
        let mut stored = Stored { verdicts: vec![consumer::Verdict::Done; batch.len()], kept_because: None };
        let mut has_target = vec![false; batch.len()];
        for target in &self.settings.targets {
            let mut records = Vec::new();
            for (source, (pending, payload_id)) in batch.iter().zip(&payload_ids).enumerate() {
                if target.filters.iter().any(|filter| topic_filter::matches(filter, &pending.reception.message.topic)) {
                    has_target[source] = true;
                    records.push(Record::new(source, &pending.reception, payload_id.as_ref(), target));
                }
            }
            let refused = self.write_with_retries(server, target, records, batch).await?;
            self.file_dead_letters(server, target, &refused, batch, &mut stored).await;
        }
        for ((verdict, has_target), payload_id) in stored.verdicts.iter_mut().zip(has_target).zip(&payload_ids) {
            if !has_target {
                let detail = "the message was queued for a <mongo-sink> that is no longer configured".to_owned();
                *verdict = consumer::Verdict::Rejected { reason: DropReason::InternalError, detail };
            } else if *verdict == consumer::Verdict::Done && self.settings.id_field.is_some() && payload_id.is_none() {
                self.counters.id_fallbacks.inc();
            }
        }
        Ok(stored)
    }

    pub(super) fn left_out(&self, reason: LeftOut, detail: &str, pending: &Pending<'_>) {
        if let Some(reporter) = self.reporter.get() {
            reporter.left_out(reason, 1, format_args!("{detail} (topic {:?})", pending.reception.message.topic));
        }
    }

    /// Returns the documents that MongoDB has refused at every attempt, with its reasons.
    async fn write_with_retries<'a>(
        &self,
        server: &Server,
        target: &Target,
        mut records: Vec<Record<'a>>,
        batch: &[Pending<'_>],
    ) -> Result<Vec<(Record<'a>, String)>, Unavailable> {
        let drain = self.settings.drain;
        let (mut given_up, mut delay) = (Vec::new(), drain.retry_delay);
        for retries_left in (0..=drain.max_retries).rev() {
            for (record, reason) in self.write(server, target, std::mem::take(&mut records), batch).await? {
                if retries_left > 0 && batch[record.source].may_retry && record.statement.as_bytes().len() <= DOCUMENT_BYTES_MAX {
                    records.push(record);
                } else {
                    given_up.push((record, reason));
                }
            }
            if records.is_empty() {
                break;
            }
            tokio::time::sleep(delay).await;
            delay = (delay * 2).min(RETRY_DELAY_MAX.max(drain.retry_delay));
        }
        Ok(given_up)
    }

    /// Makes one attempt, and returns the refused documents.
    async fn write<'a>(
        &self,
        server: &Server,
        target: &Target,
        records: Vec<Record<'a>>,
        batch: &[Pending<'_>],
    ) -> Result<Vec<(Record<'a>, String)>, Unavailable> {
        let (upserts, inserts): (Vec<_>, Vec<_>) = records.into_iter().partition(|record| record.payload_id.is_some());
        let mut refused = Vec::new();
        for (kind, records) in [(Write::Upsert, upserts), (Write::Insert, inserts)] {
            let statements: Vec<&RawDocument> = records.iter().map(|record| &*record.statement).collect();
            let verdicts = server.write((&target.database, &target.collection), kind, &statements).await?;
            for (record, verdict) in records.into_iter().zip(verdicts) {
                match verdict {
                    Verdict::Stored => {}
                    Verdict::Duplicate(other_key) => {
                        self.counters.duplicates.inc();
                        if let Some(key) = other_key {
                            let detail =
                                format!("{}.{} has another document with the same {key}", target.database, target.collection);
                            self.left_out(LeftOut::DuplicateKey, &detail, &batch[record.source]);
                        }
                    }
                    Verdict::Refused(reason) => refused.push((record, reason)),
                }
            }
        }
        Ok(refused)
    }

    async fn file_dead_letters(
        &self,
        server: &Server,
        target: &Target,
        refused: &[(Record<'_>, String)],
        batch: &[Pending<'_>],
        stored: &mut Stored,
    ) {
        let collection = self.settings.dead_letter_collection.as_str();
        let letters: Vec<Refused<'_>> = refused
            .iter()
            .map(|(record, reason)| Refused { reception: batch[record.source].reception, payload_id: record.payload_id, reason })
            .collect();
        let filed = match dead_letter::file(server, target, collection, &letters).await {
            Ok(filed) => filed,
            Err(Unavailable(reason)) => vec![Filed::Not(reason); letters.len()],
        };
        let Target { database, collection: meant_for, .. } = target;
        for ((record, reason), filed) in refused.iter().zip(filed) {
            let verdict = &mut stored.verdicts[record.source];
            let refusal = format!("MongoDB refused a document for {database}.{meant_for}: {reason}");
            match filed {
                Filed::Whole => {
                    self.counters.dead_letters.inc();
                    let detail = format!("{refusal}; stored a dead letter in {database}.{collection}");
                    self.left_out(LeftOut::DeadLetter, &detail, &batch[record.source]);
                }
                Filed::Outline => {
                    self.counters.dead_letters.inc();
                    if *verdict == consumer::Verdict::Done {
                        let detail = format!("{refusal}; its dead letter in {database}.{collection} has no payload");
                        *verdict = consumer::Verdict::Rejected { reason: DropReason::MaximumPacketSizeExceeded, detail };
                    }
                }
                Filed::Not(why) => {
                    *verdict = consumer::Verdict::Retry;
                    stored.kept_because.get_or_insert_with(|| {
                        format!("{refusal}; the message stays queued, because {database}.{collection} did not take its dead letter: {why}")
                    });
                }
            }
        }
    }
}

impl<'a> Record<'a> {
    fn new(source: usize, reception: &Reception<'_>, payload_id: Option<&'a RawBson>, target: &Target) -> Self {
        let statement = match payload_id.map(RawBson::as_raw_bson_ref) {
            Some(id) => replacement(id, None, &reception.document(id)),
            None => reception.document(RawBsonRef::ObjectId(reception.auto_id(target))),
        };
        Self { source, payload_id, statement }
    }
}
