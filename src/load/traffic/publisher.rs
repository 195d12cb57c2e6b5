//! The publisher's state machine. It sends as its window allows (closed loop) or on a schedule
//! (open loop), and handles acknowledgements.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::numbering::Numbering;
use super::window::{Stage, Window};
use crate::failure::Failure;
use crate::measure::counters::add;
use crate::measure::reasons::FailureKind;
use crate::measure::service_gap::ServiceGap;
use crate::measure::stamp::{Message, Template, read_acknowledgement};
use crate::measure::verifier::Sent;
use crate::mqtt::codec::Frame;
use crate::mqtt::{QoS, ReasonCode};
use crate::net::connection::OUT_BYTES;
use crate::worker::control::Control;
use crate::worker::drive::Machine;
use crate::worker::pace::Schedule;
use crate::worker::thread::Thread;

const PUBACK: u8 = 4;
const PUBREC: u8 = 5;
const PUBCOMP: u8 = 7;
const PUBREL_HEADER: [u8; 2] = [0x62, 2];
/// Maximum refused messages to remember. Further ones count as lost.
const REFUSED_MAX: usize = 1_000_000;

pub(crate) struct Publisher {
    pub(crate) qos: QoS,
    pub(crate) numbering: Numbering,
    pub(crate) control: Arc<Control>,
    /// The schedule of an open loop.
    pub(crate) schedule: Option<Schedule>,
    /// Maximum number of messages to publish.
    pub(crate) limit: u64,
    /// How many subscribers get each message.
    pub(crate) copies: u64,
    /// In a closed loop, a message stays in flight until all its subscribers have received it.
    pub(crate) until_received: bool,
    pub(crate) service_gap: ServiceGap,
    /// Reconnects at which the server had lost the session.
    pub(crate) sessions_lost: u64,
    template: Template,
    window: Window,
    /// With `until_received`, the maximum number of messages not yet received.
    window_max: u64,
    written_off: u64,
    /// The number of the next message.
    next: u64,
    /// Packet identifiers to resend after a reconnect.
    again: VecDeque<u16>,
    refused: Vec<u64>,
    counted: Counted,
}

/// Counts since the last `finish_read`.
#[derive(Default)]
struct Counted {
    acked: u64,
    /// By Reason Code.
    refused: BTreeMap<u8, u64>,
}

impl Publisher {
    pub(crate) fn new(
        qos: QoS,
        numbering: Numbering,
        template: Template,
        window: u16,
        control: Arc<Control>,
    ) -> Self {
        Self {
            qos,
            numbering,
            control,
            schedule: None,
            limit: u64::MAX,
            copies: 1,
            until_received: qos == QoS::AtMostOnce,
            service_gap: ServiceGap::default(),
            sessions_lost: 0,
            template,
            window: Window::new(window),
            window_max: u64::from(window),
            written_off: 0,
            next: 0,
            again: VecDeque::new(),
            refused: Vec::new(),
            counted: Counted::default(),
        }
    }

    /// Limits the window to the server's Receive Maximum.
    pub(crate) fn narrow(&mut self, receive_maximum: u16) {
        self.window.narrow(receive_maximum);
    }

    /// Ends the schedule `length_ns` after its start, and returns the number of all its messages.
    /// Those that are overdue are still sent.
    pub(crate) fn end_schedule(&mut self, length_ns: u64) -> u64 {
        let due = self.schedule.map_or(0, |schedule| {
            schedule.due_count(schedule.start_ns + length_ns)
        });
        self.limit = due.max(self.next);
        self.limit
    }

    /// When the oldest message without an acknowledgement was due, or when the next one is.
    pub(crate) fn oldest_due_ns(&self) -> Option<u64> {
        let oldest = self
            .window
            .outstanding()
            .first()
            .and_then(|id| self.window.slot(*id));
        let next = self.schedule.filter(|_| self.next < self.limit);
        oldest
            .map(|slot| slot.at_ns)
            .or_else(|| Some(next?.due_ns(self.next)))
    }

    /// Adds this publisher's sent and unacknowledged messages to `streams`.
    pub(crate) fn report(&self, streams: &mut HashMap<u32, Sent>) {
        match self.numbering {
            Numbering::One { stream, .. } | Numbering::Topics { stream, .. } => {
                streams.entry(stream).or_default().count += self.next
            }
            Numbering::RoundRobin { .. } => {
                for number in self.next.saturating_sub(u64::from(u32::MAX))..self.next {
                    let place = self.numbering.place(number);
                    let sent = streams.entry(place.stream).or_default();
                    sent.count = sent.count.max(place.sequence + 1);
                }
            }
        }
        let published = |id: &u16| {
            self.window
                .slot(*id)
                .is_some_and(|slot| slot.stage == Stage::Published)
        };
        let outstanding = self
            .window
            .outstanding()
            .into_iter()
            .filter(published)
            .filter_map(|id| self.window.slot(id));
        for number in outstanding
            .map(|slot| slot.number)
            .chain(self.refused.iter().copied())
        {
            let place = self.numbering.place(number);
            streams
                .entry(place.stream)
                .or_default()
                .uncertain
                .insert(place.sequence);
        }
    }

    /// The number of messages that may be sent now.
    fn allowed(&mut self, now_ns: u64) -> u64 {
        let left = self.limit.saturating_sub(self.next);
        match &self.schedule {
            Some(schedule) => left.min(schedule.due_count(now_ns).saturating_sub(self.next)),
            None if self.until_received => {
                let outstanding = (self.next * self.copies)
                    .saturating_sub(self.control.received() + self.written_off);
                if self.control.take_write_off() && outstanding > 0 {
                    self.written_off += outstanding;
                    return left.min(self.window_max);
                }
                left.min(
                    (self.window_max * self.copies).saturating_sub(outstanding)
                        / self.copies.max(1),
                )
            }
            None => left,
        }
    }

    fn append(&mut self, id: u16, number: u64, dup: bool, at_ns: u64, out: &mut Vec<u8>) {
        let place = self.numbering.place(number);
        let message = Message {
            packet_id: id,
            dup,
            topic: place.topic,
            stream: place.stream,
            sequence: place.sequence,
            at_ns,
        };
        self.template.append(&message, out);
    }

    fn send_again(&mut self, out: &mut Vec<u8>) {
        while out.len() < OUT_BYTES
            && let Some(id) = self.again.pop_front()
        {
            match self.window.slot(id) {
                Some(slot) if slot.stage == Stage::Published => {
                    self.append(id, slot.number, true, slot.at_ns, out)
                }
                Some(_) => release(id, out),
                None => {}
            }
        }
    }

    fn end(&mut self, thread: &Thread, id: u16, code: u8, now_ns: u64) -> Result<(), Failure> {
        let Some(slot) = self.window.end(id) else {
            return Err(Failure::Protocol(format!(
                "unexpected acknowledgement: packet identifier {id} is not in flight"
            )));
        };
        if code >= 0x80 && slot.stage == Stage::Published {
            *self.counted.refused.entry(code).or_default() += 1;
            if self.refused.len() < REFUSED_MAX {
                self.refused.push(slot.number);
            }
            return Ok(());
        }
        self.counted.acked += 1;
        if thread.clock.counts(slot.at_ns) {
            thread
                .latencies
                .borrow_mut()
                .push(now_ns.saturating_sub(slot.at_ns));
        }
        Ok(())
    }
}

fn release(id: u16, out: &mut Vec<u8>) {
    out.extend_from_slice(&PUBREL_HEADER);
    out.extend_from_slice(&id.to_be_bytes());
}

impl Machine for Publisher {
    fn produce(&mut self, thread: &Thread, now_ns: u64, out: &mut Vec<u8>) {
        self.send_again(out);
        if !thread.is_publishing() || !self.again.is_empty() {
            return;
        }
        let mut allowed = self.allowed(now_ns);
        let before = self.next;
        while allowed > 0 && out.len() < OUT_BYTES {
            let at_ns = self
                .schedule
                .map_or(now_ns, |schedule| schedule.due_ns(self.next));
            let id = match self.qos {
                QoS::AtMostOnce => 0,
                QoS::AtLeastOnce | QoS::ExactlyOnce => match self.window.take(self.next, at_ns) {
                    Some(id) => id,
                    None => break,
                },
            };
            self.append(id, self.next, false, at_ns, out);
            self.next += 1;
            allowed -= 1;
        }
        let sent = self.next - before;
        add(&thread.counters.sent, sent);
        if self.qos == QoS::AtMostOnce && sent > 0 {
            add(&thread.counters.acked, sent);
            thread
                .counters
                .last_acked_ns
                .fetch_max(now_ns, Ordering::Relaxed);
        }
    }

    fn handle(
        &mut self,
        thread: &Thread,
        frame: Frame,
        packet: &[u8],
        now_ns: u64,
        out: &mut Vec<u8>,
    ) -> Result<(), Failure> {
        let (id, code) = match frame.first_byte >> 4 {
            PUBACK | PUBREC | PUBCOMP => read_acknowledgement(frame, packet)?,
            other => {
                return Err(Failure::Protocol(format!(
                    "unexpected packet of type {other} for a publisher with QoS {:?}",
                    self.qos
                )));
            }
        };
        match (frame.first_byte >> 4, self.qos) {
            (PUBACK, QoS::AtLeastOnce) | (PUBCOMP, QoS::ExactlyOnce) => {
                self.end(thread, id, code, now_ns)
            }
            (PUBREC, QoS::ExactlyOnce) if code >= 0x80 => self.end(thread, id, code, now_ns),
            (PUBREC, QoS::ExactlyOnce) => {
                if !self.window.release(id) {
                    return Err(Failure::Protocol(format!(
                        "unexpected PUBREC: packet identifier {id} is not in flight"
                    )));
                }
                release(id, out);
                Ok(())
            }
            (other, qos) => Err(Failure::Protocol(format!(
                "unexpected acknowledgement of type {other} for a publisher with QoS {qos:?}"
            ))),
        }
    }

    fn finish_read(&mut self, thread: &Thread, now_ns: u64) {
        let Counted { acked, refused } = std::mem::take(&mut self.counted);
        for (code, count) in refused {
            add(&thread.counters.refused, count);
            let name = ReasonCode::from_byte(code).map_or("unknown Reason Code", ReasonCode::name);
            thread.counters.reasons.lock().add(
                FailureKind::RefusedMessage,
                &format!("{name} (0x{code:02X})"),
                count,
            );
        }
        if acked > 0 {
            add(&thread.counters.acked, acked);
            thread
                .counters
                .last_acked_ns
                .fetch_max(now_ns, Ordering::Relaxed);
            self.service_gap.progress(&thread.clock, now_ns);
        }
        let mut latencies = thread.latencies.borrow_mut();
        if !latencies.is_empty() {
            let mut times = thread.counters.times.lock();
            latencies
                .drain(..)
                .for_each(|ns| times.acknowledged.record(ns));
        }
    }

    fn resume(&mut self, session_present: bool, receive_maximum: u16) {
        self.sessions_lost += u64::from(!session_present);
        self.window.narrow(receive_maximum);
        self.again = self.window.outstanding().into();
    }
}

#[cfg(test)]
#[path = "publisher_test.rs"]
mod tests;
