//! Stores refused documents in the dead-letter collection of their database.

use mongodb::bson::raw::cstr;
use mongodb::bson::{RawBson, RawBsonRef, RawDocument, RawDocumentBuf};
use troupemq_cluster::clock::wall_ms;

use super::database::{DOCUMENT_BYTES_MAX, Server, Verdict, Write, WriteError, replacement};
use super::document::{Reception, date};
use super::settings::Target;

/// The sub-document that a dead letter has in addition.
pub(super) const FIELD: &str = "_deadLetter";
/// The original `_id`, if the dead letter could not have it.
pub(super) const ORIGINAL_ID: &str = "id";
/// The size of a payload that did not fit into the dead letter.
pub(super) const OMITTED_BYTES: &str = "omittedPayloadBytes";

/// A document that MongoDB refused.
pub(super) struct RefusedDocument<'a> {
    pub reception: Reception<'a>,
    /// The `_id` from the payload.
    pub payload_id: Option<&'a RawBson>,
    pub reason: &'a str,
}

/// What became of a refused document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Filed {
    Whole,
    /// It exceeds MongoDB's size limit, so the dead letter has no payload.
    Outline,
    /// The dead letter was refused too, for this reason.
    Not(String),
}

/// Writes the dead letters, and returns a result for each.
pub(super) async fn file(
    server: &Server,
    target: &Target,
    collection: &str,
    refused: &[RefusedDocument<'_>],
) -> Result<Vec<Filed>, WriteError> {
    let namespace = (target.database.as_str(), collection);
    let mut filed: Vec<Option<Filed>> = vec![None; refused.len()];

    // A payload's id may be invalid as `_id`, or be taken by the dead letter of another collection.
    let under_own_id = |(index, refused): (usize, &RefusedDocument<'_>)| {
        let id = refused.payload_id?.as_raw_bson_ref();
        let letter = with_note(refused.reception.document(id), &note(target, refused));
        Some((
            index,
            replacement(
                id,
                Some((
                    cstr!("_deadLetter.collection"),
                    RawBsonRef::String(&target.collection),
                )),
                &letter,
            ),
        ))
    };
    let upserts: Vec<(usize, RawDocumentBuf)> = refused
        .iter()
        .enumerate()
        .filter_map(under_own_id)
        .collect();
    let statements: Vec<&RawDocument> = upserts.iter().map(|(_, statement)| &**statement).collect();
    for ((index, _), verdict) in upserts
        .iter()
        .zip(server.write(namespace, Write::Upsert, &statements).await?)
    {
        filed[*index] = (verdict == Verdict::Stored).then_some(Filed::Whole);
    }

    let rest = refused
        .iter()
        .enumerate()
        .filter(|(index, _)| filed[*index].is_none());
    let inserts: Vec<_> = rest
        .map(|(index, refused)| (index, under_auto_id(target, refused)))
        .collect();
    let statements: Vec<&RawDocument> = inserts.iter().map(|(_, (letter, _))| &**letter).collect();
    let verdicts = server.write(namespace, Write::Insert, &statements).await?;
    for ((index, (_, if_stored)), verdict) in inserts.into_iter().zip(verdicts) {
        filed[index] = Some(
            if let Verdict::Refused(reason) | Verdict::Failed(reason) = verdict {
                Filed::Not(reason)
            } else {
                if_stored
            },
        );
    }
    Ok(filed.into_iter().flatten().collect())
}

fn under_auto_id(target: &Target, refused: &RefusedDocument<'_>) -> (RawDocumentBuf, Filed) {
    let id = RawBsonRef::ObjectId(refused.reception.auto_id(target));
    let mut whole_note = note(target, refused);
    if let Some(payload_id) = refused.payload_id {
        whole_note.append(cstr!("id"), payload_id);
    }
    let whole = with_note(refused.reception.document(id), &whole_note);
    if whole.as_bytes().len() <= DOCUMENT_BYTES_MAX {
        return (whole, Filed::Whole);
    }
    let mut note = note(target, refused);
    note.append(
        cstr!("omittedPayloadBytes"),
        i64::try_from(refused.reception.message.payload.len()).unwrap_or(i64::MAX),
    );
    (
        with_note(refused.reception.outline(id), &note),
        Filed::Outline,
    )
}

fn note(target: &Target, refused: &RefusedDocument<'_>) -> RawDocumentBuf {
    let mut note = RawDocumentBuf::new();
    note.append(cstr!("collection"), target.collection.as_str());
    note.append(cstr!("reason"), refused.reason);
    note.append(cstr!("at"), date(wall_ms()));
    note
}

fn with_note(mut document: RawDocumentBuf, note: &RawDocument) -> RawDocumentBuf {
    document.append(cstr!("_deadLetter"), note);
    document
}
