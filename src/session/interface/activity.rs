//! What a connection has done, and what it was denied, for the diagnosis of a client.

use std::collections::VecDeque;
use std::sync::Arc;

use bytestring::ByteString;

use crate::mqtt::{Message, PublishRefusal, QoS, ReasonCode};
use crate::signal::refused_delivery::DeliveryRefusal;

/// The most denials that wait for the caller.
const DENIALS_MAX: usize = 64;
/// The most refusals that wait for the caller. It exceeds the packets of a full backlog.
const REFUSALS_MAX: usize = 4096;

/// The counters of a connection. Times are in monotonic ms, to a tenth of a second.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Activity {
    /// PUBLISH packets from the client.
    pub received: u64,
    /// PUBLISH packets to the client.
    pub sent: u64,
    /// Sent messages that the client has not acknowledged.
    pub in_flight: usize,
    /// The limit of those.
    pub window: usize,
    pub last_packet_ms: u64,
    pub last_acknowledgement_ms: Option<u64>,
}

/// An operation that no permission allows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Denial {
    pub is_publish: bool,
    /// The topic, or the filter as the client wrote it.
    pub topic: ByteString,
    pub qos: QoS,
    /// The authorization service decided, not the client's own permissions.
    pub by_service: bool,
}

/// A delivery that the client has refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RefusedDelivery {
    pub refusal: DeliveryRefusal,
    pub qos: QoS,
    /// See `Machine::keep_last_sent`.
    pub message: Option<Arc<Message>>,
}

/// What the machine has refused since the caller last asked.
#[derive(Debug, Default)]
pub struct Reports {
    pub denials: VecDeque<Denial>,
    /// The operations that were refused because the authorization service was unavailable.
    pub unanswered: VecDeque<Denial>,
    /// The refusals before the one that `Machine::take_refusal` returns.
    pub refusals: Vec<PublishRefusal>,
    pub fault: Option<Fault>,
    /// The details of the last `Effect::Acknowledge` for a failing PUBACK or PUBREC.
    pub refused_delivery: Option<RefusedDelivery>,
}

impl Reports {
    pub(crate) fn add_denial(&mut self, denial: Denial) {
        self.denials.push_back(denial);
        self.denials.truncate(DENIALS_MAX);
    }

    pub(crate) fn add_unanswered(&mut self, operation: Denial) {
        self.unanswered.push_back(operation);
        self.unanswered.truncate(DENIALS_MAX);
    }

    pub(crate) fn add_refusal(&mut self, refusal: PublishRefusal) {
        self.refusals.push(refusal);
        self.refusals.truncate(REFUSALS_MAX);
    }
}

/// Why the machine ended a connection. The caller already knows a decode error, and its own
/// reasons.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    pub kind: FaultKind,
    /// The broken rule, after the type of the packet if one caused it.
    pub text: String,
    /// The Reason Code for MQTT 5, whatever the client's version.
    pub code: ReasonCode,
}

/// It is exhaustive, so that a new kind cannot be left without a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultKind {
    KeepAlive,
    /// A packet broke a rule of MQTT.
    Protocol,
    /// A packet exceeded a limit, or used a feature that is turned off.
    Limit,
    Login,
    Permission,
    /// The broker could not serve the client.
    Unavailable,
}

/// The part of [`Activity`] that a connection stores. Times are in tenths of a second, to keep it
/// small.
#[derive(Debug)]
pub(crate) struct Counters {
    pub(crate) received: u64,
    pub(crate) sent: u64,
    last_packet: u32,
    /// `NEVER` before the first.
    last_acknowledgement: u32,
}

const NEVER: u32 = u32::MAX;
const TICK_MS: u64 = 100;

fn ticks(mono_ms: u64) -> u32 {
    u32::try_from(mono_ms / TICK_MS).unwrap_or(NEVER)
}

impl Counters {
    pub(crate) fn new(mono_ms: u64) -> Self {
        Self {
            received: 0,
            sent: 0,
            last_packet: ticks(mono_ms),
            last_acknowledgement: NEVER,
        }
    }

    pub(crate) fn packet(&mut self, is_acknowledgement: bool, mono_ms: u64) {
        self.last_packet = ticks(mono_ms);
        if is_acknowledgement {
            self.last_acknowledgement = self.last_packet;
        }
    }

    pub(crate) fn activity(&self, window: usize, send_quota: usize) -> Activity {
        Activity {
            received: self.received,
            sent: self.sent,
            in_flight: window.saturating_sub(send_quota),
            window,
            last_packet_ms: u64::from(self.last_packet) * TICK_MS,
            last_acknowledgement_ms: (self.last_acknowledgement != NEVER)
                .then(|| u64::from(self.last_acknowledgement) * TICK_MS),
        }
    }
}
