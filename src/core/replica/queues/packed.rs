//! The in-memory encoding of entries whose messages are on disk. It is never stored.
//!
//! An entry is one byte with its flags, and a varint for each field that differs from the previous
//! entry. So messages of one size without gaps take one byte each.

use super::cursor::{DeliveryOptions, Link};
use crate::replica::payloads::StoredAs;

/// All that a queue keeps of an entry whose message is not in memory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Stub {
    pub seq: u64,
    /// The QoS and two flags, in `FACTS`.
    pub facts: u8,
    pub bytes: u32,
    pub expires_at_ms: Option<u64>,
    pub stored_as: StoredAs,
    pub tenant: u32,
    pub link: Option<Link>,
}

const FACTS: u8 = 0x0F;
const HAS_GAP: u8 = 0x10;
const OTHER_SIZE: u8 = 0x20;
const EXPIRES: u8 = 0x40;
/// A second byte follows, with the flags below.
const HAS_MORE: u8 = 0x80;
const OTHER_STORED_AS: u8 = 0x01;
const OTHER_TENANT: u8 = 0x02;
const IS_LINKED: u8 = 0x04;
const OTHER_CURSOR: u8 = 0x08;

impl Stub {
    fn encode(&self, previous: &Self, out: &mut Vec<u8>) {
        let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
        let [link, former] = [self.link, previous.link].map(Option::unwrap_or_default);
        let is_other = (link.backlog, link.options) != (former.backlog, former.options);
        let more = flag(self.link.is_some(), IS_LINKED)
            | flag(self.link.is_some() && is_other, OTHER_CURSOR)
            | flag(self.stored_as != previous.stored_as, OTHER_STORED_AS)
            | flag(self.tenant != previous.tenant, OTHER_TENANT);
        let flags = self.facts
            | flag(self.seq != previous.seq + 1, HAS_GAP)
            | flag(self.bytes != previous.bytes, OTHER_SIZE)
            | flag(self.expires_at_ms.is_some(), EXPIRES)
            | flag(more != 0, HAS_MORE);
        out.push(flags);
        if more != 0 {
            out.push(more);
        }
        let mut put = |is_present: u8, value: u64, base: u64| {
            if is_present != 0 {
                put_difference(out, value, base);
            }
        };
        put(flags & HAS_GAP, self.seq, previous.seq);
        put(flags & OTHER_SIZE, self.bytes.into(), previous.bytes.into());
        let expiry = |stub: &Self| stub.expires_at_ms.unwrap_or(0);
        put(flags & EXPIRES, expiry(self), expiry(previous));
        let stored_as = |stub: &Self| u64::from(stub.stored_as.0);
        put(more & OTHER_STORED_AS, stored_as(self), stored_as(previous));
        let tenant = |stub: &Self| u64::from(stub.tenant);
        put(more & OTHER_TENANT, tenant(self), tenant(previous));
        put(more & IS_LINKED, link.position, former.position);
        put(more & OTHER_CURSOR, link.backlog, former.backlog);
        put(more & OTHER_CURSOR, link.options.0, former.options.0);
    }

    /// Turns the previous entry into the next one.
    #[inline]
    fn decode_next(&mut self, rest: &mut &[u8]) -> Option<()> {
        let flags = *rest.split_off_first()?;
        let more = if flags & HAS_MORE == 0 {
            0
        } else {
            *rest.split_off_first()?
        };
        self.facts = flags & FACTS;
        self.seq = if flags & HAS_GAP == 0 {
            self.seq + 1
        } else {
            take_difference(rest, self.seq)?
        };
        if flags & OTHER_SIZE != 0 {
            self.bytes = take_small_difference(rest, self.bytes)?;
        }
        self.expires_at_ms = if flags & EXPIRES == 0 {
            None
        } else {
            Some(take_difference(rest, self.expires_at_ms.unwrap_or(0))?)
        };
        if more & OTHER_STORED_AS != 0 {
            self.stored_as = StoredAs(take_small_difference(rest, self.stored_as.0)?);
        }
        if more & OTHER_TENANT != 0 {
            self.tenant = take_small_difference(rest, self.tenant)?;
        }
        if more & IS_LINKED == 0 {
            self.link = None;
            return Some(());
        }
        let link = self.link.get_or_insert_default();
        link.position = take_difference(rest, link.position)?;
        if more & OTHER_CURSOR != 0 {
            link.backlog = take_difference(rest, link.backlog)?;
            link.options = DeliveryOptions(take_difference(rest, link.options.0)?);
        }
        Some(())
    }
}

/// Zigzag and LEB128.
fn put_difference(out: &mut Vec<u8>, value: u64, base: u64) {
    let difference = value.wrapping_sub(base).cast_signed();
    let mut number = ((difference << 1) ^ (difference >> 63)).cast_unsigned();
    while number >= 0x80 {
        out.push(number.to_le_bytes()[0] | 0x80);
        number >>= 7;
    }
    out.push(number.to_le_bytes()[0]);
}

#[inline]
fn take_difference(rest: &mut &[u8], base: u64) -> Option<u64> {
    let mut number = 0;
    let mut shift = 0;
    loop {
        let byte = *rest.split_off_first()?;
        number |= u64::from(byte & 0x7F) << shift;
        if byte < 0x80 {
            return Some(base.wrapping_add((number >> 1) ^ (number & 1).wrapping_neg()));
        }
        shift += 7;
    }
}

fn take_small_difference(rest: &mut &[u8], base: u32) -> Option<u32> {
    u32::try_from(take_difference(rest, base.into())?).ok()
}

/// Up to 255 entries in `seq` order, after one byte with their number.
#[derive(Debug, Clone, Default)]
pub(super) struct Packed(Box<[u8]>);

impl Packed {
    pub(super) fn len(&self) -> usize {
        self.0.first().copied().map_or(0, usize::from)
    }

    pub(super) fn iter(&self) -> Stubs<'_> {
        Stubs {
            rest: self.0.get(1..).unwrap_or_default(),
            previous: Stub::default(),
            left: self.len(),
        }
    }

    pub(super) fn extend(&mut self, stubs: impl Iterator<Item = Stub>) {
        let mut previous = self.iter().next_back().unwrap_or_default();
        let mut len = self.0.first().copied().unwrap_or(0);
        let mut added = Vec::with_capacity(2 * stubs.size_hint().0 + 16);
        for stub in stubs {
            stub.encode(&previous, &mut added);
            previous = stub;
            len += 1;
        }
        *self = Self::of(len, &[self.iter().rest, &added]);
    }

    /// Replaces or removes the entry with this `seq`, and returns it. Only its successor is encoded
    /// again.
    pub(super) fn replace(&mut self, seq: u64, new: Option<Stub>) -> Option<Stub> {
        let mut stubs = self.iter();
        let all = stubs.rest;
        let (mut previous, before, found) = loop {
            let (previous, at) = (stubs.previous, all.len() - stubs.rest.len());
            let stub = stubs.next().filter(|stub| stub.seq <= seq)?;
            if stub.seq == seq {
                break (previous, all.get(..at)?, stub);
            }
        };
        let mut changed = Vec::with_capacity(32);
        for stub in new.into_iter().chain(stubs.next()) {
            stub.encode(&previous, &mut changed);
            previous = stub;
        }
        let len = self.0.first()? - u8::from(new.is_none());
        *self = Self::of(len, &[before, &changed, stubs.rest]);
        Some(found)
    }

    fn of(len: u8, parts: &[&[u8]]) -> Self {
        if len == 0 {
            return Self::default();
        }
        let mut bytes = Vec::with_capacity(1 + parts.iter().map(|it| it.len()).sum::<usize>());
        bytes.push(len);
        parts.iter().for_each(|part| bytes.extend_from_slice(part));
        Self(bytes.into())
    }
}

/// Decodes entries. Each step from the back decodes all entries before it.
#[derive(Debug, Clone)]
pub(super) struct Stubs<'a> {
    rest: &'a [u8],
    previous: Stub,
    left: usize,
}

impl Stubs<'_> {
    /// Skips the entries before `seq`.
    pub(super) fn starting_at(mut self, seq: u64) -> Self {
        let mut ahead = self.clone();
        while ahead.next().is_some_and(|stub| stub.seq < seq) {
            self = ahead.clone();
        }
        self
    }
}

impl Iterator for Stubs<'_> {
    type Item = Stub;

    #[inline]
    fn next(&mut self) -> Option<Stub> {
        self.left = self.left.checked_sub(1)?;
        self.previous.decode_next(&mut self.rest)?;
        Some(self.previous)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl DoubleEndedIterator for Stubs<'_> {
    fn next_back(&mut self) -> Option<Stub> {
        // A block can be decoded only from its start.
        let last = self.clone().reduce(|_, next| next)?;
        self.left -= 1;
        Some(last)
    }
}
