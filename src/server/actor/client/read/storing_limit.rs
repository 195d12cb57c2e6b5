//! Keeps reads within the node's budget for messages that are not stored yet.
//!
//! Reads shrink as the budget fills, so that the bytes which must wait stay in the socket, where TCP
//! slows the client. Above the budget, `ReadBlock::Storing` leaves a client one waiting message, and
//! a large one first waits for its turn.

use std::fmt;
use std::pin::Pin;
use std::task::{Context as TaskContext, Poll, ready};

use actix::Context;
use tokio::sync::OwnedSemaphorePermit;

use crate::actor::client::Client;
use crate::actor::memory::buffers::scale::SOCKET_BYTES_MIN;
use crate::mqtt::codec;

use super::{Input, PROBE_BYTES};

/// The packet type, in the high bits of the first byte.
const PUBLISH: u8 = 3;
/// A read takes at most this part of the free budget, because a small message counts many times
/// its size.
const READ_PARTS: usize = 16;

/// A position in the queue of `StoringBudget::turn`.
pub(super) struct Turn(Pin<Box<dyn Future<Output = Option<OwnedSemaphorePermit>>>>);

impl fmt::Debug for Turn {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Turn")
    }
}

impl Client {
    /// The most bytes for the next read. If it must wait, the task will be woken.
    pub(super) fn poll_read_limit(&mut self, cx: &mut TaskContext<'_>) -> Poll<usize> {
        let missing = self.missing_bytes();
        if missing == Some(0) && !self.is_about_to_end() {
            // The budget has room again since that packet was kept. It must precede the end of the
            // stream, and `drive_read` asks for another turn.
            self.leave_read_queue();
            return Poll::Pending;
        }
        if missing.is_some_and(|missing| self.needs_turn(missing)) {
            let budget = &self.local.node().memory().storing;
            let turn = &mut self.extras.get_mut().read.turn;
            let Turn(turn) = turn.get_or_insert_with(|| Turn(Box::pin(budget.turn())));
            drop(ready!(turn.as_mut().poll(cx)));
        }
        self.leave_read_queue();
        let memory = self.local.node().memory();
        let free = memory.storing.max().saturating_sub(memory.storing.used());
        // Bytes that cannot be handled at once stay in the connection's own buffer.
        let ahead = (free / READ_PARTS).min(memory.buffers.receiving.allowance());
        Poll::Ready(ahead.max(PROBE_BYTES).max(missing.unwrap_or(0)))
    }

    /// The unread bytes of the first buffered packet, if its header is there.
    fn missing_bytes(&self) -> Option<usize> {
        let kept = self.reader.partial.bytes();
        let frame = codec::frame_of_any_version(kept, codec::MAX_PACKET_SIZE).ok()??;
        Some(frame.total_len().saturating_sub(kept.len()))
    }

    /// Whether the budget is exceeded, and only the beginning of a large PUBLISH has been read.
    fn needs_turn(&self, missing: usize) -> bool {
        let kept = self.reader.partial.bytes();
        kept.first().is_some_and(|byte| byte >> 4 == PUBLISH)
            && (kept.len()..kept.len() + missing).contains(&SOCKET_BYTES_MIN)
            && self.local.node().memory().storing.is_exceeded()
            && !self.is_about_to_end()
    }

    pub(in crate::actor::client) fn is_in_read_queue(&self) -> bool {
        self.extras.get().is_some_and(|it| it.read.turn.is_some())
    }

    fn leave_read_queue(&mut self) {
        if let Some(extras) = self.extras.existing() {
            extras.read.turn = None;
        }
    }

    /// A client that is not read would keep its turn from the others.
    pub(in crate::actor::client) fn leave_read_queue_if_blocked(&mut self) {
        if self.is_in_read_queue() && !self.may_take(Input::FirstRead) {
            self.leave_read_queue();
        }
    }

    /// The bytes in the socket that are no backlog, because they complete the client's next packet.
    /// It reads that packet's header if necessary.
    pub(in crate::actor::client) fn next_packet_bytes(&mut self, ctx: &mut Context<Self>) -> u64 {
        if self.missing_bytes().is_none()
            && self.acceptance.is_accepted()
            && self.may_take(Input::Probe)
            && !self.local.node().is_stale()
            && let Some(waker) = self.waker.clone()
            && self.probe(PROBE_BYTES, ctx, &mut TaskContext::from_waker(&waker)) == 0
        {
            // Any bytes have arrived since the reactor last polled the socket.
            return u64::MAX;
        }
        self.missing_bytes().unwrap_or(0) as u64
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;
    use crate::actor::client::fixture::connected;

    const LARGE_PUBLISH: &[u8] = &[0x30, 0x80, 0x80, 0x01];
    const LARGE_BYTES: usize = 16_384;

    /// The limit of the next read after these bytes, or `None` if the read waits for a long time.
    async fn read_limit(client: &mut Client, kept: &[u8]) -> Option<usize> {
        client.reader.discard();
        assert!(client.reader.partial.append(kept, codec::MAX_PACKET_SIZE));
        let limit = poll_fn(|cx| client.poll_read_limit(cx));
        timeout(Duration::from_secs(1), limit).await.ok()
    }

    #[actix_rt::test]
    async fn above_the_budget_a_read_ends_near_the_end_of_its_packet() {
        let mut client = connected();
        tokio::time::pause();
        assert!(read_limit(&mut client, &[]).await > Some(LARGE_BYTES));
        let _charge = client.local.node().memory().storing.exceed(1);
        assert_eq!(read_limit(&mut client, &[]).await, Some(PROBE_BYTES));
        let limit = read_limit(&mut client, LARGE_PUBLISH).await;
        assert_eq!(limit, Some(LARGE_BYTES));
        assert!(!client.is_in_read_queue());
    }

    #[actix_rt::test]
    async fn far_above_the_budget_only_a_large_publish_waits() {
        let mut client = connected();
        tokio::time::pause();
        let _charge = client.local.node().memory().storing.exceed(2);
        let small_publish = read_limit(&mut client, &[0x30, 0x80, 0x08]).await;
        let large_subscribe = read_limit(&mut client, &[0x82, 0x80, 0x80, 0x01]).await;
        assert_eq!(small_publish, Some(1024));
        assert_eq!(large_subscribe, Some(LARGE_BYTES));
        assert_eq!(read_limit(&mut client, LARGE_PUBLISH).await, None);
        client.leave_read_queue_if_blocked();
        assert!(client.is_store_backlogged(), "Keep Alive does not run");
        client.pause_reads();
        client.leave_read_queue_if_blocked();
        assert!(!client.is_in_read_queue());
    }
}
