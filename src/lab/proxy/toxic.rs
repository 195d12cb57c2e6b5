//! A toxic is one fault with its conditions: `[DIRECTION:]ACTION[=VALUE][,OPTION=VALUE]...`.

use std::str::FromStr;

use crate::clock::parse as parse_time;
use crate::event::{Direction, Micros};
use crate::wire::PacketType;

const ACTIONS: &str =
    "drop_pingreq, drop_pingresp, drop_<type>, drop, delay=TIME, bandwidth=BYTES, blackhole, reset, duplicate, disconnect[=CODE]";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    Drop,
    Delay(Micros),
    /// Bytes per second.
    Bandwidth(u32),
    /// Drops everything, and hides a close.
    Blackhole,
    Reset,
    Duplicate,
    Disconnect(u8),
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Toxic {
    pub(crate) text: String,
    pub(super) action: Action,
    direction: Option<Direction>,
    pub(super) types: Vec<PacketType>,
    client: Option<String>,
    pub(super) jitter_us: Micros,
    pub(super) probability: f64,
    pub(super) count: u64,
    after_us: Micros,
    for_us: Option<Micros>,
    every_us: Option<Micros>,
}

impl Toxic {
    pub(super) fn selects(&self, direction: Direction, client_id: Option<&str>) -> bool {
        self.direction.is_none_or(|own| own == direction)
            && self.client.as_deref().is_none_or(|pattern| client_id.is_some_and(|id| matches_glob(pattern, id)))
    }

    /// Whether the toxic fires by its schedule alone, without a packet.
    pub(super) fn is_timed(&self) -> bool {
        self.types.is_empty() && matches!(self.action, Action::Reset | Action::Disconnect(_))
    }

    /// Whether the schedule is on after `elapsed_us`, and when that next changes.
    pub(super) fn schedule(&self, elapsed_us: Micros) -> (bool, Option<Micros>) {
        if elapsed_us < self.after_us {
            return (false, Some(self.after_us));
        }
        let Some(for_us) = self.for_us else { return (true, None) };
        let period_start = self.every_us.map_or(self.after_us, |every| elapsed_us - (elapsed_us - self.after_us) % every);
        if elapsed_us < period_start + for_us {
            (true, Some(period_start + for_us))
        } else {
            (false, self.every_us.map(|every| period_start + every))
        }
    }

    fn set(&mut self, option: &str) -> Result<(), String> {
        match option.trim().split_once('=').unwrap_or((option, "")) {
            ("type", _) if !self.types.is_empty() => {
                return Err("the packet type is given twice; use drop,type=A+B for several".to_owned());
            }
            ("type", names) => self.types = packet_types(names)?,
            ("client" | "client_id", pattern) => self.client = Some(pattern.to_owned()),
            ("jitter", time) if matches!(self.action, Action::Delay(_)) => self.jitter_us = parse_time(time)?,
            ("probability", text) => {
                let value = text
                    .strip_suffix('%')
                    .map_or_else(|| text.parse(), |percent| percent.parse().map(|percent: f64| percent / 100.0));
                self.probability =
                    value.ok().filter(|value| (0.0..=1.0).contains(value)).ok_or("probability must be 0 to 1, or 0% to 100%")?;
            }
            ("count", text) => self.count = text.parse().map_err(|_| "count must be a whole number")?,
            ("after", time) => self.after_us = parse_time(time)?,
            ("for", time) => self.for_us = Some(parse_time(time)?),
            ("every", time) => self.every_us = Some(parse_time(time)?),
            (name, _) => {
                return Err(format!(
                    "unknown option {name:?}; use type, client, probability, count, after, for, every, or jitter with delay"
                ));
            }
        }
        Ok(())
    }
}

impl FromStr for Toxic {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut parts = text.split(',');
        let head = parts.next().unwrap_or_default().trim().to_ascii_lowercase();
        let (direction, head) = head.split_once(':').unwrap_or(("", &head));
        let (name, value) = head.split_once('=').map_or((head, None), |(name, value)| (name, Some(value)));
        let direction = match direction {
            "up" => Some(Direction::Up),
            "down" => Some(Direction::Down),
            "" if name == "disconnect" => Some(Direction::Down),
            "" | "both" => None,
            other => return Err(format!("unknown direction {other:?}; use up, down or both")),
        };
        let dropped = name.strip_prefix("drop_").map(packet_types).transpose()?;
        let action = match (name, value) {
            (_, None) if dropped.is_some() || name == "drop" => Action::Drop,
            ("delay", Some(time)) => Action::Delay(parse_time(time)?),
            ("bandwidth", Some(rate)) => {
                Action::Bandwidth(bytes_per_second(rate).ok_or("bandwidth must be bytes per second, such as 500, 10k or 2m")?)
            }
            ("blackhole" | "black_hole", None) => Action::Blackhole,
            ("reset", None) => Action::Reset,
            ("duplicate", None) => Action::Duplicate,
            ("disconnect", None) => Action::Disconnect(0x80),
            ("disconnect", Some(code)) => {
                let code = code.strip_prefix("0x").map_or_else(|| code.parse(), |hex| u8::from_str_radix(hex, 16));
                Action::Disconnect(code.map_err(|_| "the Reason Code must be one byte, such as 0x8B")?)
            }
            _ => return Err(format!("unknown action {head:?}; use {ACTIONS}")),
        };
        let mut toxic = Self {
            text: text.to_owned(),
            action,
            direction,
            types: dropped.unwrap_or_default(),
            client: None,
            jitter_us: 0,
            probability: 1.0,
            count: u64::MAX,
            after_us: 0,
            for_us: None,
            every_us: None,
        };
        parts.try_for_each(|option| toxic.set(option))?;
        if toxic.every_us.is_some_and(|every| toxic.for_us.is_none_or(|on| on >= every)) {
            return Err("every=TIME needs a shorter for=TIME".to_owned());
        }
        match direction.and_then(|own| Some((own, toxic.types.iter().find(|kind| kind.direction() == Some(own.reverse()))?))) {
            Some((own, kind)) => Err(format!("the {} never sends {}; use the other direction", own.sender(), kind.name())),
            None => Ok(toxic),
        }
    }
}

fn packet_types(names: &str) -> Result<Vec<PacketType>, String> {
    names.split('+').map(|name| PacketType::named(name).ok_or_else(|| format!("{name:?} is not an MQTT packet type"))).collect()
}

fn bytes_per_second(text: &str) -> Option<u32> {
    let (digits, factor) = [("k", 1000), ("m", 1_000_000), ("", 1)]
        .into_iter()
        .find_map(|(unit, factor)| Some((text.strip_suffix(unit)?, factor)))?;
    digits.parse::<u32>().ok()?.checked_mul(factor).filter(|rate| *rate > 0)
}

/// `*` matches any text.
fn matches_glob(pattern: &str, text: &str) -> bool {
    let Some((head, tail)) = pattern.rsplit_once('*') else { return pattern == text };
    let mut parts = head.split('*');
    let middle = text.strip_suffix(tail).and_then(|text| text.strip_prefix(parts.next()?));
    middle.and_then(|text| parts.try_fold(text, |text, part| Some(text.split_once(part)?.1))).is_some()
}
