//! Names the reason why a connection's input waits.

use crate::actor::client::Client;

use super::TURN_PACKETS_MAX;

/// A way to take input. Whatever blocks one of these also blocks those after it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::actor::client) enum Input {
    /// Handling a packet that has been read.
    Packet,
    /// A read that looks for a PINGREQ or DISCONNECT of a client that is otherwise not read.
    Probe,
    /// A further read in the same turn.
    NextRead,
    /// The first read of a turn.
    FirstRead,
}

/// Why input waits. A blocked socket is not polled, so each reason says what wakes the task
/// instead.
///
/// A new reason that can last must not count against Keep Alive (`on_timer`). Nor may it hide a
/// DISCONNECT from a takeover (`drive_new_requests`), a drain (`leave`) or a failed write
/// (`end_after_failed_write`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadBlock {
    /// Reads are paused until `ClientItem::Read` arrives.
    Paused,
    /// Node-wide backpressure applies. The turn pauses reads.
    Overload,
    /// The client has no credits left, or is ahead of its rate limits. The turn pauses reads.
    Rate,
    /// The bytes were read without a serving lease. The turn pauses reads.
    Lease,
    /// The connection is draining or closing, or its peer is gone. This is final.
    Ending,
    /// The turn has handled its share of packets. Another turn follows at once.
    TurnLimit,
    /// A DISCONNECT waits until the `ClosePacer` wakes the task.
    MassDisconnect,
    /// A resumed session gets its first window first, unless it is being taken over. The queue
    /// actor or a timer wakes the task.
    FirstWindow,
    /// The next packet needs the result of a pending request.
    Requests,
    /// A message waits for the Will of an earlier connection or for a claim. Each of these is a
    /// pending request.
    Order,
    /// Too many bytes of the client or of the node wait to be stored. The client has a pending
    /// request. A connection that is about to end still handles what it has read.
    Storing,
    /// Too many messages are held, until a receiver has room or a request completes. A connection
    /// that is about to end still handles what it has read.
    Held,
    /// Packets wait for the authorization service, and the node has no memory for more. The answer
    /// wakes the task.
    Authorization,
    /// The client does not read its responses. The socket wakes the task when it takes more bytes.
    Unwritable,
}

impl Client {
    /// The first reason that blocks `input`. The reasons for a pause come first, so that no other
    /// hides them.
    #[inline]
    pub(super) fn read_block(&self, input: Input) -> Option<ReadBlock> {
        let block = if input == Input::FirstRead && self.reader.paused_since_ms.is_some() {
            ReadBlock::Paused
        } else if input == Input::FirstRead && self.is_node_paused() {
            ReadBlock::Overload
        } else if self.is_spent() {
            ReadBlock::Rate
        } else if self.awaits_lease() {
            ReadBlock::Lease
        } else if !self.lifecycle.is_open()
            || (input >= Input::Probe && self.lifecycle.is_peer_gone())
        {
            ReadBlock::Ending
        } else if self.reader.turn_packets >= TURN_PACKETS_MAX {
            ReadBlock::TurnLimit
        } else if self.reader.defers_disconnect {
            ReadBlock::MassDisconnect
        } else if self.reader.awaits_first_window && !self.has_takeover_flush() {
            ReadBlock::FirstWindow
        } else if !self.wants_input() {
            ReadBlock::Requests
        } else if self.waits_for_order() {
            ReadBlock::Order
        } else if self.stores_too_much() && (input >= Input::Probe || !self.is_about_to_end()) {
            ReadBlock::Storing
        } else if self.holds_too_much() && (input >= Input::Probe || !self.is_about_to_end()) {
            ReadBlock::Held
        } else if input >= Input::Probe && self.has_too_much_unanswered() {
            ReadBlock::Authorization
        } else if input >= Input::NextRead && !self.takes_responses() {
            ReadBlock::Unwritable
        } else {
            return None;
        };
        Some(block)
    }

    #[inline]
    pub(in crate::actor::client) fn may_take(&self, input: Input) -> bool {
        self.read_block(input).is_none()
    }

    pub(super) fn is_about_to_end(&self) -> bool {
        self.has_takeover_flush() || self.writer.has_failed() || self.lifecycle.is_peer_gone()
    }

    /// Whether buffered packets wait for the node to catch up. A CONNECT does not, so that it can
    /// be refused.
    pub(super) fn awaits_lease(&self) -> bool {
        self.reader.awaits_lease && self.acceptance.is_accepted()
    }

    /// Whether node-wide backpressure pauses reads from this client.
    pub(super) fn is_node_paused(&self) -> bool {
        let node = self.local.node();
        if self.acceptance.is_accepted() {
            node.pauses_clients()
        } else {
            node.pauses_new_connections()
        }
    }

    /// Whether the client has no credits left in this tick, or is ahead of its rate limits.
    pub(super) fn is_spent(&self) -> bool {
        let credits = &self.local.node().load.credits;
        (credits.is_limited()
            && self
                .extras
                .get()
                .is_some_and(|extras| credits.are_spent(extras.read.spent, self.now.mono_ms)))
            || self.is_over_rate()
    }
}
