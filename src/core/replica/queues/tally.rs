//! The number and size of some queued messages.

use std::ops::{AddAssign, SubAssign};

use super::slot::Slot;
use crate::mqtt::QoS;

/// It leaves out the entries that have had their PUBREC.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    by_qos: [u32; 3],
    /// Entries of retained origin have their own limit, and count with no bytes.
    pub retained: u32,
    pub bytes: u64,
}

impl Tally {
    #[inline]
    pub(crate) fn of(slot: &Slot) -> Self {
        let mut tally = Self::default();
        tally.by_qos[slot.qos() as usize] = slot.has_message().into();
        if slot.is_retained_origin() {
            tally.retained = slot.has_message().into();
        } else {
            tally.bytes = slot.bytes();
        }
        tally
    }

    /// The same messages, sent with at most this QoS.
    #[inline]
    pub(crate) fn with_qos_max(mut self, qos_max: QoS) -> Self {
        for higher in qos_max as usize + 1..self.by_qos.len() {
            self.by_qos[qos_max as usize] += std::mem::take(&mut self.by_qos[higher]);
        }
        self
    }

    pub(crate) fn messages(&self) -> usize {
        self.by_qos.iter().map(|count| *count as usize).sum()
    }

    pub(crate) fn highest_qos(&self) -> QoS {
        match self.by_qos {
            [_, 0, 0] => QoS::AtMostOnce,
            [_, _, 0] => QoS::AtLeastOnce,
            _ => QoS::ExactlyOnce,
        }
    }
}

impl AddAssign for Tally {
    #[inline]
    fn add_assign(&mut self, other: Self) {
        self.by_qos = std::array::from_fn(|qos| self.by_qos[qos] + other.by_qos[qos]);
        self.retained += other.retained;
        self.bytes += other.bytes;
    }
}

impl SubAssign for Tally {
    #[inline]
    fn sub_assign(&mut self, other: Self) {
        self.by_qos = std::array::from_fn(|qos| self.by_qos[qos] - other.by_qos[qos]);
        self.retained -= other.retained;
        self.bytes -= other.bytes;
    }
}

impl<'a> FromIterator<&'a Slot> for Tally {
    fn from_iter<I: IntoIterator<Item = &'a Slot>>(slots: I) -> Self {
        let mut tally = Self::default();
        slots.into_iter().for_each(|slot| tally += Self::of(slot));
        tally
    }
}
