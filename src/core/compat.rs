//! Aliases and methods that keep released names compiling. New code must not use them.

use std::sync::Arc;

use bytestring::ByteString;

use crate::mqtt::GroupId;
use crate::queue::{Dispatcher, PrefetchWindow, ReserveRequest, SharedQueueView};
use crate::replica::access::AccessCommand;
use crate::replica::backup::Restore;
use crate::replica::channel::{ChannelCommand, ChannelKey, DurableCommand, MessageRead};
use crate::replica::command::{ConnectCommand, TakeOver};
use crate::replica::consumer::{Checkpoint, ConsumerCommand};
use crate::replica::retained_cursor::RetainedPage;
use crate::replica::{Command, ConnectionRef, QueueRead, ShardId, State, StoredRecords, since};

pub use crate::signal::namespace::is_in_namespace as is_told_already;

pub mod plant {
    #[cfg(feature = "sim")]
    pub use crate::fault_injection::inject as plant;
    pub use crate::fault_injection::{InjectedFault as Plant, is_injected as is_planted};
}

pub mod lending {
    pub use crate::queue::prefetch::{
        PREFETCH_MAX as LENT_AHEAD_MAX, PrefetchWindow as Lending, ReserveRequest as Ask,
        SharedQueueView as Lender,
    };
}

pub mod body {
    pub use crate::replica::large_payload::{
        Cut, INLINE_BYTES_MAX, PART_BYTES, PAYLOAD_BYTES_MAX as BODY_BYTES_MAX, cut, with_payload,
    };
}

pub mod cold {
    pub use crate::replica::on_disk::{READ_ENTRIES_MAX, ReadError, StoredRecords};
}

pub mod look {
    pub use crate::replica::queue_read::{Fetch, Found, QueueRead as Look};
}

impl Dispatcher {
    #[doc(hidden)]
    #[inline]
    pub fn room(&self) -> usize {
        self.free_capacity()
    }
}

impl PrefetchWindow {
    #[doc(hidden)]
    #[inline]
    pub fn look(&mut self, view: SharedQueueView) {
        self.observe(view);
    }

    #[doc(hidden)]
    #[inline]
    pub fn is_idle_loan(&self, view: SharedQueueView, dispatcher: &Dispatcher) -> bool {
        self.has_unused_reservation(view, dispatcher)
    }

    #[doc(hidden)]
    #[inline]
    pub fn ask(&self, view: SharedQueueView, dispatcher: &Dispatcher) -> Option<ReserveRequest> {
        self.next_request(view, dispatcher)
    }

    #[doc(hidden)]
    #[inline]
    pub fn asked(&mut self, request: ReserveRequest) {
        self.request_sent(request);
    }

    #[doc(hidden)]
    #[inline]
    pub fn answered(&mut self, view: Option<SharedQueueView>) -> Option<u64> {
        self.request_finished(view)
    }
}

impl Command {
    #[doc(hidden)]
    pub const LEND_SHARED_SINCE: u16 = since::SHARED_PREFETCH;
    #[doc(hidden)]
    pub const UNHEARD_SINCE: u16 = since::OUTBOX_BYPASS;
    #[doc(hidden)]
    pub const CLOCK_SKEW_SINCE: u16 = since::CLOCK_SKEW;
    #[doc(hidden)]
    pub const BYTE_LIMITS_SINCE: u16 = since::BYTE_LIMITS;
    #[doc(hidden)]
    pub const DISCARD_SINCE: u16 = since::DISCARD;

    /// Builds the connect command for a client with send window `window`, at cluster version
    /// `level`.
    ///
    /// A window that this version cannot store is taken to be `IN_FLIGHT_MAX`. Before version 3, a
    /// lost connection is reported as taken over.
    pub fn connect(connect: impl Into<Arc<ConnectCommand>>, window: usize, level: u16) -> Self {
        let mut connect = connect.into();
        if let TakeOver::Lost(connection) = connect.take_over
            && level < since::LOST_CONNECTIONS
        {
            Arc::make_mut(&mut connect).take_over = TakeOver::Settled(Some(connection));
        }
        if u16::try_from(window).is_ok_and(|window| level >= Self::window_since(window)) {
            Self::connect_within(connect, window)
        } else {
            Self::Connect(connect)
        }
    }

    /// Makes the command's lifecycle events bypass the outbox, if cluster version `level` supports
    /// that. Use it only when they have no subscribers.
    #[must_use]
    pub fn bypassing_outbox(self, level: u16) -> Self {
        if level >= since::OUTBOX_BYPASS {
            Self::Unheard(Box::new(self))
        } else {
            self
        }
    }

    #[doc(hidden)]
    #[inline]
    #[must_use]
    pub fn unheard(self, version: u16) -> Self {
        self.bypassing_outbox(version)
    }

    #[doc(hidden)]
    #[inline]
    pub fn is_unheard(&self) -> bool {
        self.bypasses_outbox()
    }
}

impl State {
    #[doc(hidden)]
    pub const INLINE_SESSIONS_SINCE: u16 = since::INLINE_SESSIONS;

    #[doc(hidden)]
    #[inline]
    pub fn over(
        shard: ShardId,
        records: Arc<dyn StoredRecords>,
        resident_bytes_max: usize,
    ) -> Self {
        Self::with_disk(shard, records, resident_bytes_max)
    }

    #[doc(hidden)]
    #[inline]
    pub fn look(&self, client: &str, after: u64, max: usize) -> QueueRead {
        self.read_queue(client, after, max)
    }

    #[doc(hidden)]
    #[inline]
    pub fn look_at_group(&self, group: &GroupId, after: u64, max: usize) -> QueueRead {
        self.read_group_queue(group, after, max)
    }

    #[doc(hidden)]
    #[inline]
    pub fn lent_expiring(&self, group: &GroupId, max: usize) -> Vec<(u64, u64)> {
        self.reserved_expiring(group, max)
    }

    #[doc(hidden)]
    #[inline]
    pub fn room(&self, client: &str) -> Option<usize> {
        self.free_capacity(client)
    }

    #[doc(hidden)]
    #[inline]
    pub fn group_room(&self, group: &GroupId) -> Option<usize> {
        self.group_free_capacity(group)
    }

    #[doc(hidden)]
    #[inline]
    pub fn due_in_one_go(&self, now_ms: u64, limit: u32, entries_max: usize) -> u32 {
        self.expire_batch_len(now_ms, limit, entries_max)
    }

    #[doc(hidden)]
    #[inline]
    pub fn take_filling(&mut self) -> Option<ByteString> {
        self.take_nearly_full()
    }

    /// The waiting message of a queue that has this sequence.
    pub fn read_waiting(&self, key: &ChannelKey, sequence: u64) -> Option<MessageRead> {
        let (id, channel) = self.channels.find(key)?;
        Some(self.read_entries(id, [channel.queue.waiting.get(&sequence)?]))
    }
}

impl AccessCommand {
    #[doc(hidden)]
    pub const SINCE: u16 = since::ACCESS_TABLE;
}

impl ChannelCommand {
    #[doc(hidden)]
    pub const SINCE: u16 = since::CHANNELS;
}

impl DurableCommand {
    #[doc(hidden)]
    pub const SINCE: u16 = since::CHANNEL_POSITIONS;
}

impl Restore {
    #[doc(hidden)]
    pub const SINCE: u16 = since::RESTORE;
    #[doc(hidden)]
    pub const WAITING_SINCE: u16 = since::RESTORED_GROUP_WAIT;
}

impl ConnectionRef {
    #[doc(hidden)]
    pub const OPERATOR_SINCE: u16 = since::OPERATOR_SUBSCRIPTIONS;
}

impl RetainedPage {
    #[doc(hidden)]
    pub const SINCE: u16 = since::RETAINED_CURSORS;
}

impl Checkpoint {
    #[doc(hidden)]
    pub const SINCE: u16 = since::CHECKPOINTS;
}

impl ConsumerCommand {
    #[doc(hidden)]
    pub const SINCE: u16 = since::CONSUMERS;
    #[doc(hidden)]
    pub const DROP_DETAIL_SINCE: u16 = since::DROP_DETAILS;
}
