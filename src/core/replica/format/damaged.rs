//! A message that waits for a peer's copy is stored with a first user property that says so.

use std::sync::Arc;

use bytestring::ByteString;

use crate::mqtt::Message;

/// No client can send U+0000. It is stored from cluster version 8.
const AWAITED: &str = "\0damaged";

/// Marks what is readable of a damaged message. An outbox event with it is incomplete until a
/// peer's copy replaces it.
pub(in crate::replica) fn awaited(mut readable: Arc<Message>) -> Arc<Message> {
    Arc::make_mut(&mut readable)
        .user_properties
        .insert(0, (ByteString::from_static(AWAITED), ByteString::new()));
    readable
}

pub(in crate::replica) fn is_awaited(message: &Message) -> bool {
    message
        .user_properties
        .first()
        .is_some_and(|(name, _)| name == AWAITED)
}

/// Undoes `awaited`.
pub(in crate::replica) fn remove_awaited_mark(message: &mut Arc<Message>) {
    Arc::make_mut(message)
        .user_properties
        .retain(|(name, _)| name != AWAITED);
}
