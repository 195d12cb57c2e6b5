//! The subscriber's state machine. It verifies and acknowledges messages and records their latency.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use crate::failure::Failure;
use crate::measure::counters::add;
use crate::measure::service_gap::ServiceGap;
use crate::measure::stamp::{self, Stamp};
use crate::measure::verifier::{OrderedVerifier, UnorderedVerifier};
use crate::mqtt::codec::{self, Frame};
use crate::mqtt::{Packet, ProtocolVersion};
use crate::worker::control::Control;
use crate::worker::drive::Machine;
use crate::worker::thread::Thread;

const PUBLISH: u8 = 3;
const PUBREL: u8 = 6;
const SUBACK: u8 = 9;
const QOS_2: u8 = 0b0100;
const PUBACK_HEADER: [u8; 2] = [0x40, 2];
const PUBREC_HEADER: [u8; 2] = [0x50, 2];
const PUBCOMP_HEADER: [u8; 2] = [0x70, 2];

/// The verification state of a subscriber's streams, which are numbered from `first`.
pub(crate) enum Verifier {
    /// Each stream must arrive in order.
    Ordered {
        first: u32,
        verifiers: Vec<OrderedVerifier>,
    },
    /// Any order is allowed. Members of a shared subscription on one thread share the state.
    Any {
        first: u32,
        arrivals: Rc<RefCell<Vec<UnorderedVerifier>>>,
    },
}

pub(crate) struct Subscriber {
    pub(crate) verification: Verifier,
    pub(crate) service_gap: ServiceGap,
    /// Messages that do not belong to this run.
    pub(crate) foreign: u64,
    pub(crate) sessions_lost: u64,
    /// When it last came back, or 0 if it has kept its first connection. `None` while it is away.
    pub(crate) back_ns: Option<u64>,
    /// The first stream number, and the controls of the publishers that wait for receipts.
    pub(crate) waiting: Option<(u32, Arc<[Arc<Control>]>)>,
    payload_bytes: usize,
    version: ProtocolVersion,
    /// Bitmap of QoS 2 packet identifiers that await a PUBREL.
    known: Vec<u64>,
    received: u64,
    woken: Vec<u32>,
}

impl Subscriber {
    pub(crate) fn new(
        verification: Verifier,
        payload_bytes: usize,
        version: ProtocolVersion,
    ) -> Self {
        Self {
            verification,
            service_gap: ServiceGap::default(),
            foreign: 0,
            sessions_lost: 0,
            back_ns: Some(0),
            waiting: None,
            payload_bytes,
            version,
            known: Vec::new(),
            received: 0,
            woken: Vec::new(),
        }
    }

    fn take(&mut self, thread: &Thread, stamp: Option<Stamp>, now_ns: u64) {
        let Some(stamp) = stamp.filter(|stamp| stamp.run == thread.run) else {
            self.foreign += 1;
            return;
        };
        let is_new = match &mut self.verification {
            Verifier::Ordered { first, verifiers } => {
                let verifier = stamp
                    .stream
                    .checked_sub(*first)
                    .and_then(|at| verifiers.get_mut(at as usize));
                verifier.map(|verifier| verifier.take(stamp.sequence))
            }
            Verifier::Any { first, arrivals } => {
                let mut arrivals = arrivals.borrow_mut();
                let of = stamp
                    .stream
                    .checked_sub(*first)
                    .and_then(|at| arrivals.get_mut(at as usize));
                of.map(|of| of.take(stamp.sequence))
            }
        };
        match is_new {
            None => self.foreign += 1,
            Some(false) => {}
            Some(true) => {
                self.received += 1;
                if thread.clock.counts(stamp.at_ns) {
                    thread
                        .latencies
                        .borrow_mut()
                        .push(now_ns.saturating_sub(stamp.at_ns));
                }
                if let Some((first, controls)) = &self.waiting
                    && let Some(control) = stamp
                        .stream
                        .checked_sub(*first)
                        .and_then(|at| controls.get(at as usize))
                {
                    control.add_received();
                    if self.woken.last() != Some(&stamp.stream) {
                        self.woken.push(stamp.stream);
                    }
                }
            }
        }
    }

    /// Records a QoS 2 packet identifier and returns whether it was already recorded.
    fn is_known(&mut self, id: [u8; 2]) -> bool {
        let (word, bit) = place(id);
        if self.known.is_empty() {
            self.known = vec![0; 1024];
        }
        let Some(word) = self.known.get_mut(word) else {
            return false;
        };
        let was = *word & bit != 0;
        *word |= bit;
        was
    }

    fn forget(&mut self, id: [u8; 2]) {
        let (word, bit) = place(id);
        if let Some(word) = self.known.get_mut(word) {
            *word &= !bit;
        }
    }
}

fn place(id: [u8; 2]) -> (usize, u64) {
    let id = u16::from_be_bytes(id);
    (usize::from(id / 64), 1 << (id % 64))
}

impl Machine for Subscriber {
    fn produce(&mut self, _: &Thread, _: u64, _: &mut Vec<u8>) {}

    fn handle(
        &mut self,
        thread: &Thread,
        frame: Frame,
        packet: &[u8],
        now_ns: u64,
        out: &mut Vec<u8>,
    ) -> Result<(), Failure> {
        match frame.first_byte >> 4 {
            PUBLISH => {
                let (id, stamp) = stamp::read(frame, packet, self.payload_bytes)?;
                let is_qos_2 = frame.first_byte & QOS_2 != 0;
                if let Some(id) = id {
                    out.extend_from_slice(if is_qos_2 {
                        &PUBREC_HEADER
                    } else {
                        &PUBACK_HEADER
                    });
                    out.extend_from_slice(&id);
                    // [MQTT-4.3.3-10]
                    if is_qos_2 && self.is_known(id) {
                        return Ok(());
                    }
                }
                self.take(thread, stamp, now_ns);
                Ok(())
            }
            PUBREL => {
                let (id, _) = stamp::read_acknowledgement(frame, packet)?;
                let id = id.to_be_bytes();
                self.forget(id);
                out.extend_from_slice(&PUBCOMP_HEADER);
                out.extend_from_slice(&id);
                Ok(())
            }
            SUBACK => {
                match codec::decode(frame, Bytes::copy_from_slice(packet), Some(self.version))? {
                    Packet::Suback(suback) => match suback
                        .reason_codes
                        .iter()
                        .find(|code| (**code as u8) >= 0x80)
                    {
                        None => Ok(()),
                        Some(code) => Err(Failure::Protocol(format!(
                            "the subscription was refused: {}",
                            code.name()
                        ))),
                    },
                    _ => Ok(()),
                }
            }
            other => Err(Failure::Protocol(format!(
                "unexpected packet of type {other} for a subscriber"
            ))),
        }
    }

    fn finish_read(&mut self, thread: &Thread, now_ns: u64) {
        let received = std::mem::take(&mut self.received);
        if received > 0 {
            add(&thread.counters.received, received);
            thread
                .counters
                .last_received_ns
                .fetch_max(now_ns, Ordering::Relaxed);
            self.service_gap.progress(&thread.clock, now_ns);
        }
        let mut latencies = thread.latencies.borrow_mut();
        if !latencies.is_empty() {
            let mut times = thread.counters.times.lock();
            latencies.drain(..).for_each(|ns| times.latency.record(ns));
        }
        if let Some((first, controls)) = &self.waiting {
            let controls = self
                .woken
                .drain(..)
                .filter_map(|stream| controls.get(stream.checked_sub(*first)? as usize));
            controls.for_each(|control| control.wake());
        }
    }

    fn connection_opened(&mut self, _: usize, now_ns: u64) {
        self.back_ns.get_or_insert(now_ns);
    }

    fn connection_lost(&mut self, _: &Failure, _: u64) {
        self.back_ns = None;
    }

    fn resume(&mut self, session_present: bool, _: u16) {
        if !session_present {
            self.sessions_lost += 1;
            self.known.clear();
        }
    }
}

#[cfg(test)]
#[path = "subscriber_test.rs"]
mod tests;
