//! Applies `<client-rate-limits>` to a connection.

use crate::mqtt::Packet;

use super::Client;

/// The size of a read under rate limits. Packets that were read but must wait stay in the node's
/// memory, so the rest is better left in the socket.
const READ_BYTES: usize = 4096;

impl Client {
    /// Whether the client must not be read, because it is ahead of its rates.
    pub(super) fn is_over_rate(&self) -> bool {
        let Some((limits, extras)) = self.local.node().rate_limits.get().zip(self.extras.get()) else { return false };
        // A connection that is about to end is read at once, or its last messages would be lost.
        limits.is_exceeded(extras.rate, self.now.mono_ms) && !self.flags.write_failed && extras.takeover_flushes.is_empty()
    }

    pub(super) fn charge_rate(&mut self, packet: &Packet, size_bytes: usize) {
        if let Some(limits) = self.local.node().rate_limits.get()
            && matches!(packet, Packet::Publish(_))
            && !limits.exempts(self.principal.user_name().map(|name| &**name), &self.accepted.listener.name)
        {
            limits.charge(&mut self.extras.get_mut().rate, size_bytes, self.now.mono_ms);
        }
    }

    /// Whether a connection whose write failed must be read again before it ends. Under rate limits,
    /// its socket may hold many messages. `has_read` says whether the last attempt got bytes.
    pub(super) fn has_rate_backlog(&self, has_read: bool) -> bool {
        self.local.node().rate_limits.get().is_some()
            && self.admission.is_accepted()
            && !self.flags.peer_gone
            && !self.has_ended()
            && (has_read || !self.wants_input())
    }

    /// Lowers the size of a read for a client that has rate limits.
    pub(super) fn rate_read_bytes(&self, max: usize) -> usize {
        let Some(limits) = self.local.node().rate_limits.get() else { return max };
        if self.flags.write_failed || limits.exempts(self.principal.user_name().map(|name| &**name), &self.accepted.listener.name)
        {
            return max;
        }
        let missing = if self.partial.is_empty() { 0 } else { self.partial.missing(self.machine.max_packet_size_bytes()) };
        missing.max(READ_BYTES).min(max)
    }
}
