//! Runs a client's state machine over its connection, in one task that the socket or its `Control`
//! wakes.

use std::cell::RefCell;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;

use super::control::Control;
use super::thread::Thread;
use crate::failure::Failure;
use crate::mqtt::codec::{self, Frame};
use crate::mqtt::packet::Connect;
use crate::mqtt::{Packet, ProtocolVersion};
use crate::net::connection::{Connection, OUT_BYTES};

/// Reading pauses while this many output bytes are waiting for the server.
const BLOCKED_BYTES_MAX: usize = 4 * OUT_BYTES;
const PINGRESP: u8 = 13;
const DISCONNECT: u8 = 14;
const PINGREQ: [u8; 2] = [0xC0, 0];

/// The state machine of a client under load.
pub(crate) trait Machine {
    /// Appends the packets that are due, until none is left or `out` reaches [`OUT_BYTES`].
    fn produce(&mut self, thread: &Thread, now_ns: u64, out: &mut Vec<u8>);

    /// Handles one packet; its bytes are valid for the call only.
    fn handle(
        &mut self,
        thread: &Thread,
        frame: Frame,
        packet: &[u8],
        now_ns: u64,
        out: &mut Vec<u8>,
    ) -> Result<(), Failure>;

    /// Called after all packets of one read have been handled.
    fn finish_read(&mut self, thread: &Thread, now_ns: u64);

    /// Adds the client's own settings to the CONNECT of each attempt.
    fn prepare_connect(&mut self, _connect: &mut Connect) {}

    /// Called before each connection runs, with the index of its server.
    fn connection_opened(&mut self, _server: usize, _now_ns: u64) {}

    /// Called when the connection has ended unexpectedly.
    fn connection_lost(&mut self, _failure: &Failure, _now_ns: u64) {}

    /// The time to wait before the next attempt to reconnect.
    fn reconnect_pause(&self) -> Duration {
        Duration::ZERO
    }

    /// Called after a reconnect.
    fn resume(&mut self, _session_present: bool, _receive_maximum: u16) {}
}

/// A client that only stays connected.
pub(crate) struct Idle;

impl Machine for Idle {
    fn produce(&mut self, _: &Thread, _: u64, _: &mut Vec<u8>) {}

    fn handle(
        &mut self,
        _: &Thread,
        _: Frame,
        _: &[u8],
        _: u64,
        _: &mut Vec<u8>,
    ) -> Result<(), Failure> {
        Ok(())
    }

    fn finish_read(&mut self, _: &Thread, _: u64) {}
}

/// Runs until the thread finishes, then returns the connection.
///
/// # Errors
/// The failure that ended the connection early.
pub(crate) async fn drive<M: Machine>(
    mut connection: Connection,
    machine: &RefCell<M>,
    control: &Arc<Control>,
    thread: &Thread,
) -> Result<Connection, Failure> {
    poll_fn(|cx| {
        poll_drive(
            &mut connection,
            &mut *machine.borrow_mut(),
            control,
            thread,
            cx,
        )
    })
    .await?;
    Ok(connection)
}

fn poll_drive<M: Machine>(
    connection: &mut Connection,
    machine: &mut M,
    control: &Control,
    thread: &Thread,
    cx: &mut Context<'_>,
) -> Poll<Result<(), Failure>> {
    control.register(cx.waker());
    if control.is_dead() {
        return Poll::Ready(Err(Failure::Timeout {
            what: "PINGRESP",
            ms: u128::from(thread.keep_alive_s) * 500,
        }));
    }
    if control.take_ping() {
        connection.out.extend_from_slice(&PINGREQ);
    }
    let version = connection.version();
    loop {
        // Write until there is no more output or the socket is full.
        let is_blocked = loop {
            if connection.out.len() < OUT_BYTES {
                machine.produce(thread, thread.clock.now_ns(), &mut connection.out);
            }
            let had = connection.out.len();
            match connection.poll_flush(cx) {
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                Poll::Ready(Ok(())) if had > 0 => control.note_written(),
                Poll::Ready(Ok(())) => break false,
                Poll::Pending => break true,
            }
            if had < OUT_BYTES {
                break false;
            }
        };
        if thread.is_finishing() && !is_blocked {
            return Poll::Ready(Ok(()));
        }
        if is_blocked && connection.out.len() >= BLOCKED_BYTES_MAX {
            // Stop reading, since each message would add another acknowledgement.
            return Poll::Pending;
        }
        let mut scratch = thread.scratch.borrow_mut();
        let filled = match connection.poll_fill(cx, &mut scratch) {
            Poll::Ready(Ok(filled)) => filled,
            Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
            Poll::Pending => return Poll::Pending,
        };
        let now_ns = thread.clock.now_ns();
        control.note_read();
        let filled = scratch.get(..filled).unwrap_or_default();
        let taken =
            connection.take_packets(filled, thread.packet_bytes_max, |frame, packet, out| {
                match frame.first_byte >> 4 {
                    PINGRESP => Ok(()),
                    DISCONNECT => Err(Failure::Closed(Some(disconnect_reason(
                        frame, packet, version,
                    )))),
                    _ => machine.handle(thread, frame, packet, now_ns, out),
                }
            });
        machine.finish_read(thread, now_ns);
        if let Err(error) = taken {
            return Poll::Ready(Err(error));
        }
    }
}

/// The name of the reason code in a server's DISCONNECT.
fn disconnect_reason(frame: Frame, packet: &[u8], version: ProtocolVersion) -> String {
    match codec::decode(frame, Bytes::copy_from_slice(packet), Some(version)) {
        Ok(Packet::Disconnect(disconnect)) => disconnect.reason_code.name().to_owned(),
        _ => "DISCONNECT".to_owned(),
    }
}
