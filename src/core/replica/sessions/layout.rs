//! How a session is divided into records.
//!
//! In the *separate* format, which all releases read, the queue's head, the send window and each
//! subscription have their own record. In the *inline* format the session's record also holds the
//! window, the queue's limit, a few subscriptions and the stamp of its presence. The head gets its
//! record with the first message, and that record then overrides the limit.
//!
//! The layout is local to a replica, like the payload store. It changes only when records are
//! written or loaded, and `apply` uses it only to mark the records that exist on disk.

use bytestring::ByteString;
use serde::{Deserialize, Serialize};

use super::session::{StoredSession, SubscriptionRecord};
use crate::mqtt::SubscriptionFilter;
use crate::replica::presence::Stamp;
use crate::replica::queues::QueueHead;
use crate::replica::records::{
    DirtyRecords, RecordEncoder, RecordError, RecordKey, damaged, decode, decode_inline,
    decode_versioned,
};

/// The session's record is rewritten at each connect, so it holds the subscriptions only if they
/// are this few, and their filters and share names this short in total.
const INLINE_SUBSCRIPTIONS_MAX: usize = 4;
const INLINE_BYTES_MAX: usize = 512;
/// With a larger Will the subscriptions are separate, so that a SUBSCRIBE does not rewrite the
/// Will.
const INLINE_WILL_BYTES_MAX: usize = 1024;

/// The format of a session's own record.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum SessionFormat {
    #[default]
    Separate,
    Inline,
}

/// The records that a session has on disk. The default is a session that was never written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Layout {
    pub format: Option<SessionFormat>,
    pub has_head_record: bool,
    pub has_window_record: bool,
    /// Each subscription has a record. Otherwise none has.
    pub has_subscription_records: bool,
}

/// The value of a record in the inline format. The order of the fields is part of the data format.
#[derive(Serialize, Deserialize)]
struct Inline<S, R> {
    session: S,
    window: u16,
    queue_limit: u32,
    discard_oldest: bool,
    /// `None` if they have their own records.
    subscriptions: Option<Vec<R>>,
}

impl Layout {
    /// The layout in which a session is written.
    pub(crate) fn of(session: &StoredSession, format: SessionFormat) -> Self {
        let is_separate = format == SessionFormat::Separate;
        Self {
            format: Some(format),
            has_head_record: is_separate || needs_head_record(session),
            has_window_record: is_separate && session.window != 0,
            has_subscription_records: is_separate || !subscriptions_fit(session),
        }
    }

    /// Adds the head's record if the queue has had its first message.
    pub(crate) fn add_head_if_needed(&mut self, session: &StoredSession) {
        self.has_head_record |= needs_head_record(session);
    }

    /// Visits the keys of the records that only one of two layouts has, except the session's own.
    pub(crate) fn for_each_difference(
        self,
        other: Self,
        session: &StoredSession,
        mut visit: impl FnMut(RecordKey),
    ) {
        let client = &session.client;
        if self.has_head_record != other.has_head_record {
            visit(RecordKey::QueueHead(client.clone()));
        }
        if self.has_window_record != other.has_window_record {
            visit(RecordKey::Window(client.clone()));
        }
        if self.has_subscription_records != other.has_subscription_records {
            session
                .subscriptions
                .keys()
                .for_each(|filter| visit(RecordKey::Subscription(client.clone(), filter.clone())));
        }
    }

    /// Marks the record that holds a subscription. `mark` is called only for a record of its own.
    pub(super) fn mark_subscription(
        self,
        client: &ByteString,
        filter: &SubscriptionFilter,
        dirty: &mut DirtyRecords,
        mark: fn(&mut DirtyRecords, RecordKey),
    ) {
        if self.has_subscription_records {
            mark(
                dirty,
                RecordKey::Subscription(client.clone(), filter.clone()),
            );
        } else {
            dirty.session(client);
        }
    }

    /// The value of the session's own record; `None` if it has none.
    pub(crate) fn encode(
        self,
        encoder: RecordEncoder,
        session: &StoredSession,
        stamp: Stamp,
    ) -> Option<Vec<u8>> {
        Some(match self.format? {
            SessionFormat::Separate => encoder.encode(session),
            SessionFormat::Inline => encoder.encode_versioned(
                stamp,
                &Inline {
                    session,
                    window: session.window,
                    queue_limit: session.queue_head.limit,
                    discard_oldest: session.queue_head.discard_oldest,
                    subscriptions: (!self.has_subscription_records)
                        .then(|| session.subscriptions.values().collect::<Vec<_>>()),
                },
            ),
        })
    }
}

/// Decodes a session's own record in either format. The layout lacks the records of the head and
/// the window, which are loaded later.
pub(crate) fn decode_session(
    key: &[u8],
    value: &[u8],
) -> Result<(StoredSession, Layout, Stamp), RecordError> {
    let layout = |format, has_subscription_records| Layout {
        format: Some(format),
        has_subscription_records,
        ..Layout::default()
    };
    let inline =
        match decode_versioned::<Stamp, Inline<StoredSession, SubscriptionRecord>>(key, value)? {
            None => decode_inline(key, value)?.map(|inline| (Stamp::default(), inline)),
            versioned => versioned,
        };
    let Some((stamp, inline)) = inline else {
        return Ok((
            decode(key, value)?,
            layout(SessionFormat::Separate, true),
            Stamp::default(),
        ));
    };
    let Inline {
        session,
        window,
        queue_limit,
        discard_oldest,
        subscriptions,
    } = inline;
    let mut session = StoredSession {
        window,
        queue_head: QueueHead::new(queue_limit, discard_oldest),
        ..session
    };
    let layout = layout(SessionFormat::Inline, subscriptions.is_none());
    for subscription in subscriptions.into_iter().flatten() {
        if session.subscriptions.insert(subscription).is_some() {
            return Err(damaged(key, "it has a subscription twice"));
        }
    }
    Ok((session, layout, stamp))
}

fn needs_head_record(session: &StoredSession) -> bool {
    let head = &session.queue_head;
    *head != QueueHead::new(head.limit, head.discard_oldest)
}

fn subscriptions_fit(session: &StoredSession) -> bool {
    let bytes = |filter: &SubscriptionFilter| {
        filter.filter.len() + filter.share.as_ref().map_or(0, |share| share.len())
    };
    session.subscriptions.len() <= INLINE_SUBSCRIPTIONS_MAX
        && session.subscriptions.keys().map(bytes).sum::<usize>() <= INLINE_BYTES_MAX
        && session
            .will
            .as_ref()
            .is_none_or(|will| will.message.size_bytes() <= INLINE_WILL_BYTES_MAX)
}
