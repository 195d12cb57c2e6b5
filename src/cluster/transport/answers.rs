//! The responses that an incoming connection owes its peer.
//!
//! The connection's own task awaits them. A task per call, or a channel from the reader to the
//! writer, would wake a second thread for each append and each ping.

use std::future::poll_fn;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use tokio::io::{AsyncWrite, AsyncWriteExt, BufWriter};
use tokio::sync::Notify;
use tokio::task::coop::unconstrained;

use crate::raft::rpc::{Request, Response};

use super::frame::{Framing, Inbound, UNANSWERED, frame};

/// Maximum concurrent calls per connection. Further calls wait in the socket.
const CALLS_MAX: usize = 256;
/// Further pings get no pong, because those that wait prove liveness as well.
const PONGS_MAX: usize = 1024;

#[derive(Default)]
pub(super) struct Answers {
    owed: Mutex<Owed>,
    has_room: Notify,
}

#[derive(Default)]
struct Owed {
    calls: Vec<Call>,
    pongs: usize,
}

struct Call {
    id: u64,
    response: BoxFuture<'static, Response>,
}

impl Answers {
    /// Runs `reader`, and writes the responses that it adds, until either fails.
    pub(crate) async fn serve(
        &self,
        reader: impl Future<Output = io::Result<()>>,
        write: impl AsyncWrite + Unpin,
        framing: Framing,
        sent_frames: &AtomicU64,
    ) -> io::Result<()> {
        // The writer is polled after each poll of the reader, so the reader need not wake it. A
        // reader that always has input uses up the task's budget, and pongs must not stop then.
        let ended = tokio::select! {
            biased;
            ended = reader => ended,
            ended = unconstrained(self.write(write, framing, sent_frames)) => ended,
        };
        // The end of a connection does not interrupt its calls.
        let calls = std::mem::take(&mut self.owed.lock().calls);
        tokio::spawn(join_all(calls.into_iter().map(|call| call.response)));
        ended
    }

    pub(crate) fn add_pong(&self) {
        let mut owed = self.owed.lock();
        owed.pongs = PONGS_MAX.min(owed.pongs + 1);
    }

    /// Starts a call, as soon as the connection has room for it.
    pub(crate) async fn add_call(
        &self,
        id: u64,
        request: Request,
        execute: impl FnOnce(Request) -> BoxFuture<'static, Response>,
    ) {
        while self.owed.lock().calls.len() >= CALLS_MAX {
            self.has_room.notified().await;
        }
        let request = match request {
            Request::CommitUpdate(append) => Request::Append(append),
            request => request,
        };
        let is_append = matches!(request, Request::Append(_));
        let mut response = execute(request);
        // The first poll queues the call in its group, which keeps pipelined appends in order.
        let response = match unconstrained(&mut response).now_or_never() {
            Some(response) => std::future::ready(response).boxed(),
            None if is_append => response,
            // Other calls can hold locks, so they must go on while the socket is not writable.
            None => tokio::spawn(response)
                .map(|joined| joined.unwrap_or_else(|error| Response::Refused(error.to_string())))
                .boxed(),
        };
        self.owed.lock().calls.push(Call { id, response });
    }

    async fn write(
        &self,
        write: impl AsyncWrite + Unpin,
        framing: Framing,
        sent_frames: &AtomicU64,
    ) -> io::Result<()> {
        let mut write = BufWriter::with_capacity(16 * 1024, write);
        let mut ready = Vec::new();
        loop {
            poll_fn(|context| self.poll_ready(context, &mut ready)).await;
            sent_frames.fetch_add(ready.len() as u64, Ordering::Relaxed);
            for answer in ready.drain(..) {
                framing.write(&mut write, &frame(&answer)?).await?;
            }
            write.flush().await?;
        }
    }

    /// Moves the finished responses to `ready`.
    fn poll_ready(&self, context: &mut Context<'_>, ready: &mut Vec<Inbound>) -> Poll<()> {
        let mut owed = self.owed.lock();
        ready.extend(std::iter::repeat_n(
            Inbound::Pong,
            std::mem::take(&mut owed.pongs),
        ));
        let was_full = owed.calls.len() >= CALLS_MAX;
        owed.calls.retain_mut(|call| {
            let Poll::Ready(response) = call.response.poll_unpin(context) else {
                return true;
            };
            if call.id != UNANSWERED {
                ready.push(Inbound::Answer {
                    id: call.id,
                    response,
                });
            }
            false
        });
        if was_full && owed.calls.len() < CALLS_MAX {
            self.has_room.notify_one();
        }
        if ready.is_empty() {
            Poll::Pending
        } else {
            Poll::Ready(())
        }
    }
}

#[cfg(test)]
#[path = "answers_test.rs"]
mod answers_test;
