//! The lifecycle and status flags of a client actor.
//!
//! `Lifecycle` and `Admission` only move forward, and they do so independently: a connection can
//! drain or close before or after its CONNECT is accepted.

/// How far the connection has moved towards its close.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lifecycle {
    /// Packets are read and handled.
    Open,
    /// No more packets are handled. The client is disconnected once its requests are answered.
    Draining,
    /// The socket is closed once the write buffer is empty.
    Closing,
}

impl Lifecycle {
    /// Starts to drain, unless the connection is already closing.
    pub(super) fn drain(&mut self) {
        if *self == Self::Open {
            *self = Self::Draining;
        }
    }

    pub(super) fn is_closing(self) -> bool {
        self == Self::Closing
    }
}

/// Whether the connection counts in the metrics and in `event.log`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Admission {
    /// No CONNECT has been accepted.
    Pending,
    /// The CONNECT was accepted.
    Accepted,
    /// The CONNECT was accepted, and the end of the connection has been logged.
    Ended,
}

impl Admission {
    pub(super) fn accept(&mut self) {
        if *self == Self::Pending {
            *self = Self::Accepted;
        }
    }

    /// Whether the CONNECT was accepted. This stays true after the connection ends.
    pub(super) fn is_accepted(self) -> bool {
        self != Self::Pending
    }

    /// Marks an accepted connection as ended. Returns true if the caller must log that.
    pub(super) fn end(&mut self) -> bool {
        let first = *self == Self::Accepted;
        if first {
            *self = Self::Ended;
        }
        first
    }
}

/// Conditions that are independent of the lifecycle.
#[derive(Debug, Default)]
pub(super) struct Flags {
    /// The write buffer is within its water marks.
    pub(super) writable: bool,
    /// A write to the socket failed.
    pub(super) write_failed: bool,
    /// The peer closed the connection, or the socket failed.
    pub(super) peer_gone: bool,
    /// One small read is allowed although reads are paused.
    pub(super) limited_read: bool,
    /// The reactor has polled the socket since the first pending takeover flush arrived.
    pub(super) flush_due: bool,
    /// The node is stopping or draining, so the disconnect is reported as UNSPECIFIED.
    pub(super) node_stopping: bool,
    /// The client's messages wait for the Will of an earlier connection, and no packets are taken.
    pub(super) awaits_will: bool,
    /// The buffered bytes were read without a serving lease, and wait until the node has caught up.
    pub(super) awaits_lease: bool,
    /// During one read of a mass disconnect: a DISCONNECT may stay buffered for a later pass, and one does.
    pub(super) may_defer_disconnect: bool,
    pub(super) defers_disconnect: bool,
    /// The client has lost the permission to publish its Will.
    pub(super) will_revoked: bool,
    /// The actor stopped normally, so `Drop` has nothing to clean up.
    pub(super) stopped: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drain_does_not_undo_a_close() {
        let drained = [Lifecycle::Open, Lifecycle::Draining, Lifecycle::Closing].map(|mut lifecycle| {
            lifecycle.drain();
            lifecycle
        });
        assert_eq!(drained, [Lifecycle::Draining, Lifecycle::Draining, Lifecycle::Closing]);
    }

    #[test]
    fn the_end_is_logged_once_and_only_for_an_accepted_connection() {
        let mut admission = Admission::Pending;
        assert!(!admission.end() && !admission.is_accepted());
        admission.accept();
        assert!(admission.end());
        admission.accept();
        assert!(!admission.end() && admission.is_accepted());
    }
}
