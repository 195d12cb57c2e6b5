//! Moves dead letters into the collections that they were meant for.
//!
//! A dead letter is deleted only after its document is durable, so a replay can be interrupted and
//! repeated. It never replaces a document.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::BoxFuture;
use mongodb::bson::raw::cstr;
use mongodb::bson::{RawBsonRef, RawDocument, RawDocumentBuf, doc};
use troupemq_server::consumer::{DeadLetters, Failure, Replayed};

use super::database::{DOCUMENT_BYTES_MAX, Server, Verdict, Write, WriteError};
use super::dead_letter::{FIELD, OMITTED_BYTES, ORIGINAL_ID};
use super::settings::MongoSettings;

const BATCH_MAX: usize = 500;

/// Why a replay has stopped. Repeating it is safe.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Unavailable(pub String);

impl From<WriteError> for Unavailable {
    fn from(error: WriteError) -> Self {
        Self(error.to_string())
    }
}

impl From<mongodb::error::Error> for Unavailable {
    fn from(error: mongodb::error::Error) -> Self {
        WriteError::from(error).into()
    }
}

/// Which dead letters to replay.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Selection {
    /// `None` is the database of every `<mongo-sink>`.
    pub database: Option<String>,
    /// Only dead letters that were meant for this collection.
    pub collection: Option<String>,
    /// Counts, and changes nothing.
    pub dry_run: bool,
}

/// What a replay did.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    /// In a dry run, those that would be tried.
    pub replayed: u64,
    /// The collection already had a document with that key.
    pub already_stored: u64,
    /// The dead letters that remain, counted by reason.
    pub remaining: BTreeMap<String, u64>,
}

/// Replays the selected dead letters. After an error, `report` has what was done before it.
pub async fn run(
    settings: &MongoSettings,
    selection: &Selection,
    report: &mut Report,
) -> Result<(), Unavailable> {
    let server = Box::pin(Server::connect(&settings.uri)).await?;
    let configured = || {
        settings
            .targets
            .iter()
            .map(|target| target.database.as_str())
            .collect()
    };
    let databases: BTreeSet<&str> = selection
        .database
        .as_deref()
        .map_or_else(configured, |database| [database].into());
    for database in databases {
        let replay = Replay {
            server: &server,
            letters: (database, &settings.dead_letter_collection),
            dry_run: selection.dry_run,
        };
        let filter = selection.collection.as_ref().map_or_else(
            || doc! {},
            |collection| doc! { "_deadLetter.collection": collection },
        );
        let letters = server
            .client
            .database(database)
            .collection::<RawDocumentBuf>(&settings.dead_letter_collection);
        let mut cursor = letters.find(filter).sort(doc! { "_id": 1 }).await?;
        let mut batch = Vec::new();
        let mut bytes = 0;
        while cursor.advance().await? {
            let letter = cursor.current().to_owned();
            bytes += letter.as_bytes().len();
            batch.push(letter);
            if batch.len() == BATCH_MAX || bytes >= DOCUMENT_BYTES_MAX / 2 {
                replay.batch(&std::mem::take(&mut batch), report).await?;
                bytes = 0;
            }
        }
        replay.batch(&batch, report).await?;
    }
    Ok(())
}

/// Replays all dead letters in one call.
pub(super) struct AllDeadLetters(pub MongoSettings);

impl DeadLetters for AllDeadLetters {
    fn replay(&self, _: Option<u64>) -> BoxFuture<'_, Result<Replayed, Failure>> {
        Box::pin(async {
            let mut report = Report::default();
            Box::pin(run(&self.0, &Selection::default(), &mut report))
                .await
                .map_err(|Unavailable(text)| Failure::new(text))?;
            let mut replayed = Replayed::default();
            replayed.stored = report.replayed + report.already_stored;
            replayed.refused = report.remaining.values().sum();
            replayed.last_error = report.remaining.into_keys().next();
            Ok(replayed)
        })
    }
}

struct Replay<'a> {
    server: &'a Server,
    /// The database and its dead-letter collection.
    letters: (&'a str, &'a str),
    dry_run: bool,
}

/// A dead letter taken apart.
struct Letter<'a> {
    collection: &'a str,
    document: RawDocumentBuf,
    /// Matches the dead letter, but not a newer one that has replaced it.
    filter: RawDocumentBuf,
}

impl Replay<'_> {
    async fn batch(
        &self,
        batch: &[RawDocumentBuf],
        report: &mut Report,
    ) -> Result<(), Unavailable> {
        let database = self.letters.0;
        let mut by_collection: BTreeMap<&str, Vec<Letter<'_>>> = BTreeMap::new();
        for letter in batch {
            match open(letter).and_then(|letter| {
                if letter.collection == self.letters.1 {
                    Err(NO_COLLECTION)
                } else {
                    Ok(letter)
                }
            }) {
                Ok(letter) => by_collection
                    .entry(letter.collection)
                    .or_default()
                    .push(letter),
                Err(reason) => {
                    *report
                        .remaining
                        .entry(format!("{database}.{}: {reason}", self.letters.1))
                        .or_default() += 1
                }
            }
        }
        for (collection, letters) in by_collection {
            if self.dry_run {
                report.replayed += letters.len() as u64;
                continue;
            }
            let documents: Vec<&RawDocument> =
                letters.iter().map(|letter| &*letter.document).collect();
            let verdicts = self
                .server
                .write((database, collection), Write::Insert, &documents)
                .await?;
            let mut done = Vec::new();
            for (letter, verdict) in letters.into_iter().zip(verdicts) {
                match verdict {
                    Verdict::Stored => report.replayed += 1,
                    Verdict::Duplicate(_) => report.already_stored += 1,
                    Verdict::Refused(reason) | Verdict::Failed(reason) => {
                        *report
                            .remaining
                            .entry(format!("{database}.{collection}: {reason}"))
                            .or_default() += 1;
                        continue;
                    }
                }
                done.push(letter.filter);
            }
            if !done.is_empty() {
                self.server.delete(self.letters, done).await?;
            }
        }
        Ok(())
    }
}

const NO_COLLECTION: &str = "_deadLetter.collection does not name a collection to store it in";
const MALFORMED: &str = "it is not valid BSON";

/// The error says why the dead letter cannot be replayed.
fn open(letter: &RawDocument) -> Result<Letter<'_>, &'static str> {
    let note = letter.get_document(FIELD).map_err(|_| NO_COLLECTION)?;
    let collection = note
        .get_str("collection")
        .ok()
        .filter(|name| !name.is_empty())
        .ok_or(NO_COLLECTION)?;
    let own_id = field(letter, "_id").ok_or(MALFORMED)?;
    if field(note, OMITTED_BYTES).is_some() && field(letter, "payload").is_none() {
        return Err("its payload was too large to store");
    }
    let mut document = RawDocumentBuf::new();
    document.append(cstr!("_id"), field(note, ORIGINAL_ID).unwrap_or(own_id));
    for element in letter {
        let (key, value) = element.map_err(|_| MALFORMED)?;
        if !["_id", FIELD].contains(&key.as_str()) {
            document.append(key, value);
        }
    }
    let mut filter = RawDocumentBuf::new();
    filter.append(
        cstr!("_id"),
        RawDocumentBuf::from_iter([(cstr!("$eq"), own_id)]),
    );
    if let Some(at) = field(note, "at") {
        filter.append(
            cstr!("_deadLetter.at"),
            RawDocumentBuf::from_iter([(cstr!("$eq"), at)]),
        );
    }
    Ok(Letter {
        collection,
        document,
        filter,
    })
}

fn field<'a>(document: &'a RawDocument, key: &str) -> Option<RawBsonRef<'a>> {
    document.get(key).ok().flatten()
}
