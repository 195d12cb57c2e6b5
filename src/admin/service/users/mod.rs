//! Manages the built-in users, roles and revoked certificates, which are records of the access
//! table.

mod certificates;
pub(super) mod import;
mod offline;
mod roles;
mod user;

use std::sync::Arc;

use bytestring::ByteString;
use troupemq_core::replica::access::{AccessCommand, AccessTable, SHARD};
use troupemq_core::replica::{Outcome, State};
use troupemq_server::actor::memory::state::Need;
use troupemq_session::auth::built_in::{BuiltInUsers, ROLE, USER, UserRecord};

pub(crate) use import::{FILE_BYTES_MAX, ImportOptions};
pub(super) use offline::Passes;
pub(super) use roles::permission_view;

use super::scan::{CHUNK_MAX, Chunk, Scan};
use super::{Admin, Cursor, Listing, typed_text};
use crate::rest::ApiError;
use crate::rest::model::Precondition;

const NAME_BYTES_MAX: usize = 1024;
/// How often a change is tried while others change the same record.
const ATTEMPTS_MAX: usize = 16;

/// Why a text cannot be the name of a user or a role.
fn check_name(name: &str) -> Result<(), &'static str> {
    match name {
        "" => Err("is empty"),
        _ if name.len() > NAME_BYTES_MAX => Err("is longer than 1024 bytes"),
        _ if name.contains(char::is_control) => {
            Err("contains a line break or another control character")
        }
        _ => Ok(()),
    }
}

/// Names a record at the start of a sentence.
fn subject(kind: &str, name: &str) -> String {
    format!("The {} '{name}'", kind.trim_end_matches('/'))
}

/// The memory that a record's new text must be admitted with. Bans, revocations, new passwords and
/// disabling a user need none, because a full cluster must still be able to lock a client out.
fn growth(kind: &str, name: &str, present: Option<&str>, text: &str) -> Option<(Need, usize)> {
    let size: fn(&str) -> usize = match kind {
        USER => |text| {
            let mut record = UserRecord::decode(text);
            record.hashes = "";
            record.is_enabled = true;
            record.encode().len()
        },
        ROLE => str::len,
        _ => return None,
    };
    let Some(present) = present else {
        return Some((
            Need::New,
            AccessTable::bytes_of_record(name.len() + text.len()),
        ));
    };
    let added = size(text).saturating_sub(size(present));
    (added > 0).then_some((Need::Growth, added))
}

impl Admin {
    fn built_in(&self) -> Result<&Arc<BuiltInUsers>, ApiError> {
        self.node
            .auth_service()
            .and_then(|service| service.built_in())
            .ok_or_else(|| {
                ApiError::conflict(
                    "Built-in users are off; add <built-in/> to <security><authentication> in config.xml, and restart the nodes. \
                     With the container image's file, start them without HIVEMQ_ALLOW_ALL_CLIENTS",
                )
            })
    }

    /// Waits until the local replica of the access table is current.
    async fn catch_up_access(&self) -> Result<&Arc<BuiltInUsers>, ApiError> {
        let users = self.built_in()?;
        self.catch_up([SHARD]).await?;
        Ok(users)
    }

    pub(super) fn access_record(
        &self,
        kind: &str,
        name: &str,
    ) -> Result<Option<Arc<str>>, ApiError> {
        self.read(SHARD, |state| {
            state.access().get(&[kind, name].concat()).cloned()
        })
    }

    async fn find_access_record(&self, kind: &str, name: &str) -> Result<Arc<str>, ApiError> {
        self.catch_up_access().await?;
        self.access_record(kind, name)?
            .ok_or_else(|| ApiError::not_found(name))
    }

    /// A page of the records of one kind whose names contain `search`. `view` gets a name and a
    /// text.
    async fn access_records<T>(
        &self,
        (kind, search): (&str, &str),
        cursor: Option<&Cursor>,
        limit: usize,
        view: impl Fn(&str, &str) -> T,
    ) -> Result<Listing<T>, ApiError> {
        self.catch_up_access().await?;
        let read = |state: &State, after: Option<&str>| {
            let all = state
                .access()
                .after(after.unwrap_or(kind))
                .map_while(|(key, text)| Some((key, key.strip_prefix(kind)?, text)));
            let chunk: Vec<_> = all.take(CHUNK_MAX).collect();
            let wanted = chunk
                .iter()
                .filter(|(_, name, _)| typed_text::contains(name, search));
            Chunk {
                found: wanted
                    .map(|&(key, name, text)| {
                        (
                            ByteString::from(&**key),
                            (name.to_owned(), Arc::clone(text)),
                        )
                    })
                    .collect(),
                through: chunk
                    .get(CHUNK_MAX - 1)
                    .map(|&(key, ..)| ByteString::from(&**key)),
            }
        };
        let after = cursor
            .map(|cursor| cursor.key(|_| Vec::new()))
            .transpose()?;
        let sized =
            |(name, text): (String, Arc<str>)| (view(&name, &text), name.len() + text.len());
        Scan::new(self, str::cmp, after, read)
            .page(limit, sized)
            .await
    }

    /// Replaces a record with what `change` makes of it, and returns the new text. It resolves when
    /// all serving nodes have applied that. `None` stands for no record.
    ///
    /// The shard applies the change only to the text that `change` has seen, so a condition that
    /// `change` checks is decided atomically.
    pub(super) async fn change_access_record(
        &self,
        kind: &str,
        name: &str,
        change: impl Fn(Option<&str>) -> Result<Option<String>, ApiError>,
    ) -> Result<Option<String>, ApiError> {
        for _ in 0..ATTEMPTS_MAX {
            let present = self.access_record(kind, name)?;
            let text = change(present.as_deref())?;
            let _charge = match text
                .as_deref()
                .and_then(|text| growth(kind, name, present.as_deref(), text))
            {
                Some((need, bytes)) => Some(self.charge(need, bytes as u64).await?),
                None => None,
            };
            let expected = present.as_deref().map(ByteString::from);
            let key = [kind, name].concat().into();
            let command = AccessCommand::Replace {
                key,
                expected,
                text: text.as_deref().map(ByteString::from),
            };
            if self
                .cluster
                .submit_everywhere(SHARD, command.into())
                .await?
                == Outcome::Done
            {
                return Ok(text);
            }
        }
        Err(ApiError::conflict(format_args!(
            "Other requests keep changing '{name}'; try again"
        )))
    }

    async fn remove_access_record(
        &self,
        kind: &str,
        name: &str,
        condition: &Precondition,
    ) -> Result<(), ApiError> {
        self.catch_up_access().await?;
        let remove = |present: Option<&str>| {
            present.ok_or_else(|| ApiError::not_found(name))?;
            condition
                .check(&subject(kind, name), present)
                .map(|()| None)
        };
        self.change_access_record(kind, name, remove)
            .await
            .map(drop)
    }
}
