//! Decides who ended a connection, and why.

use std::ops::RangeInclusive;

use serde::Serialize;

use super::ClosedBy;
use super::facts::{Close, Facts, Mark, Signal};
use crate::event::{Direction, Micros, SECOND, Transport};
use crate::wire::PacketType;

pub(super) const KEEP_ALIVE_TIMEOUT: u8 = 0x8D;
/// A PINGREQ that is younger than this at the close may still have been in flight.
const RESPONSE_WAIT_MIN: Micros = 400_000;
/// Unreadable bytes this shortly before the peer's close may have been a DISCONNECT.
const REACTION_TIME: Micros = SECOND;

const UP: usize = Direction::Up as usize;
const DOWN: usize = Direction::Down as usize;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    BrokerKeepAliveTimeout,
    ClientPingrespTimeout,
    ClientDisconnect,
    ClientClosed,
    BrokerDisconnect,
    BrokerClosed,
    ConnectRefused,
    ClosedByProxy,
    StillOpen,
    Unknown,
}

impl Verdict {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::BrokerKeepAliveTimeout => "broker_keep_alive_timeout",
            Self::ClientPingrespTimeout => "client_pingresp_timeout",
            Self::ClientDisconnect => "client_disconnect",
            Self::ClientClosed => "client_closed",
            Self::BrokerDisconnect => "broker_disconnect",
            Self::BrokerClosed => "broker_closed",
            Self::ConnectRefused => "connect_refused",
            Self::ClosedByProxy => "closed_by_proxy",
            Self::StillOpen => "still_open",
            Self::Unknown => "unknown",
        }
    }
}

impl Serialize for Verdict {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

#[derive(Debug)]
pub(super) struct Finding {
    pub(super) verdict: Verdict,
    pub(super) closed_by: ClosedBy,
    /// The code in the closing side's own DISCONNECT.
    pub(super) reason_code: Option<u8>,
    /// The first close, or the end of the observation.
    pub(super) end_us: Micros,
    /// The last client packet that reached the broker.
    pub(super) last_accepted: Option<Mark>,
    /// How long the client had been waiting for a PINGRESP.
    pub(super) ping_wait_us: Option<Micros>,
}

/// The idle times at which a broker's Keep Alive timer can close a connection.
///
/// The nominal time is 1.5 times the Keep Alive. Mosquitto rounds it and its clock down to whole
/// seconds, and before version 2.1 checks only every five seconds. EMQX checks every half Keep Alive.
pub(crate) fn timeout_window(keep_alive: u16) -> RangeInclusive<Micros> {
    let seconds = Micros::from(keep_alive);
    let earliest = (seconds * 3 / 2 - 1).max(seconds) * SECOND;
    earliest..=seconds * SECOND * 3 / 2 + (seconds * SECOND / 2 + 2 * SECOND).max(7 * SECOND)
}

pub(super) fn decide(facts: &Facts, observed_until_us: Micros) -> Finding {
    let end_us = facts.close.as_ref().map_or(observed_until_us, |close| close.time_us);
    let mut finding = Finding {
        verdict: Verdict::Unknown,
        closed_by: ClosedBy::Unknown,
        reason_code: None,
        end_us,
        last_accepted: facts.last[UP].filter(|_| facts.unreadable_us[UP].is_none()),
        ping_wait_us: ping_wait(facts, end_us),
    };
    finding.verdict = match &facts.close {
        None if facts.transport == Transport::Tls => Verdict::Unknown,
        None => Verdict::StillOpen,
        Some(Close { direction: None, .. }) => Verdict::ClosedByProxy,
        Some(close @ Close { direction: Some(direction), .. }) => closed(facts, close, *direction, &mut finding),
    };
    finding
}

fn closed(facts: &Facts, close: &Close, direction: Direction, finding: &mut Finding) -> Verdict {
    let may_hide_disconnect =
        |side: Direction| facts.unreadable_us[side.index()].is_some_and(|time_us| close.time_us - time_us < REACTION_TIME);
    let disconnect = facts.disconnect[direction.index()].as_ref();
    finding.reason_code = disconnect.and_then(|packet| packet.reason_code);
    if facts.roles_in_doubt || disconnect.is_none() && (may_hide_disconnect(direction.reverse()) || facts.lacks_broker_side()) {
        return Verdict::Unknown;
    }
    finding.closed_by = if direction == Direction::Up { ClosedBy::Client } else { ClosedBy::Broker };
    if let Signal::Refusal(_) = close.signal {
        return Verdict::ConnectRefused;
    }
    if facts.transport == Transport::Tls || disconnect.is_none() && may_hide_disconnect(direction) {
        return Verdict::Unknown;
    }
    match direction {
        Direction::Up => client_closed(facts, disconnect.is_some(), finding),
        Direction::Down => broker_closed(facts, disconnect.is_some(), finding),
    }
}

fn client_closed(facts: &Facts, sent_disconnect: bool, finding: &Finding) -> Verdict {
    // Some clients send DISCONNECT when they give up, so a whole Keep Alive of waiting outweighs it.
    let waited_keep_alive =
        |wait| facts.keep_alive().is_some_and(|seconds| seconds > 0 && wait >= Micros::from(seconds) * 900_000);
    match finding.ping_wait_us {
        Some(wait) if !sent_disconnect || waited_keep_alive(wait) || finding.reason_code == Some(KEEP_ALIVE_TIMEOUT) => {
            Verdict::ClientPingrespTimeout
        }
        _ if sent_disconnect => Verdict::ClientDisconnect,
        _ => Verdict::ClientClosed,
    }
}

fn broker_closed(facts: &Facts, sent_disconnect: bool, finding: &mut Finding) -> Verdict {
    let stated = finding.reason_code == Some(KEEP_ALIVE_TIMEOUT);
    if sent_disconnect && !stated {
        return Verdict::BrokerDisconnect;
    }
    let window = facts.keep_alive().filter(|seconds| *seconds > 0).map(timeout_window);
    let end_us = finding.end_us;
    let idle = |mark: &Mark| end_us - mark.time_us;
    if finding.last_accepted.zip(window.as_ref()).is_some_and(|(last, window)| idle(&last) >= *window.start()) {
        return Verdict::BrokerKeepAliveTimeout;
    }
    // A capture near the client also shows packets that never arrived. The broker's timer did not
    // start at a PINGREQ that it left unanswered, or at bytes that its TCP did not acknowledge.
    if !facts.proxied && finding.last_accepted.is_some() {
        let fits = |mark: &Mark| {
            window.as_ref().map_or(stated, |window| window.contains(&idle(mark)) || stated && idle(mark) > *window.end())
        };
        let earlier = [facts.last_answered, facts.last_acknowledged[UP]].into_iter().flatten();
        if let Some(mark) = earlier.filter(|mark| Some(*mark) != facts.last[UP]).find(fits) {
            finding.last_accepted = Some(mark);
            return Verdict::BrokerKeepAliveTimeout;
        }
    }
    if stated { Verdict::BrokerKeepAliveTimeout } else { Verdict::BrokerClosed }
}

fn ping_wait(facts: &Facts, end_us: Micros) -> Option<Micros> {
    // A capture near the broker shows the PINGRESP, but TCP keeps retransmitting it.
    let undelivered = facts.last[DOWN]
        .filter(|last| last.kind == PacketType::Pingresp && facts.unacknowledged_retransmissions[DOWN] > 0)
        .and(facts.pings.last_us);
    let since_us = facts.pings.unanswered_since_us.or(undelivered)?;
    let may_be_hidden = facts.unreadable_us[DOWN].is_some_and(|time_us| time_us >= since_us);
    Some(end_us - since_us).filter(|wait| *wait >= RESPONSE_WAIT_MIN && !may_be_hidden)
}
