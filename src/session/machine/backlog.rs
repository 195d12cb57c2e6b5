//! The inputs that cannot be processed yet, in order.

use std::collections::VecDeque;

use crate::lazy_box::LazyBox;
use crate::mqtt::codec::{DecodeError, encoded_len};
use crate::mqtt::{Packet, ProtocolVersion};

/// The memory of a decoded packet beside its content.
const PACKET_OVERHEAD_BYTES: usize = 512;

/// An input from the peer.
#[derive(Debug)]
pub(super) enum Input {
    /// With whether a bridge names its `$` topic.
    Packet(Packet, bool),
    Broken(DecodeError),
    StreamEnded,
}

impl Input {
    /// Whether the input does not depend on the client's own requests, so that it skips the
    /// backlog.
    pub(super) fn is_acknowledgement_or_ping(&self) -> bool {
        matches!(
            self,
            Self::Packet(
                Packet::Puback(_) | Packet::Pubrec(_) | Packet::Pubcomp(_) | Packet::Pingreq,
                _
            )
        )
    }

    pub(super) fn ends_connection(&self) -> bool {
        matches!(
            self,
            Self::Packet(Packet::Disconnect(_), _) | Self::Broken(_) | Self::StreamEnded
        )
    }

    fn size_bytes(&self) -> usize {
        let Self::Packet(packet, _) = self else {
            return PACKET_OVERHEAD_BYTES;
        };
        // A short item of a list takes far more memory than its encoding.
        let lists = match packet {
            Packet::Publish(it) => size_of_val(it.properties.user_properties.as_slice()),
            Packet::Subscribe(it) => {
                size_of_val(it.filters.as_slice()) + size_of_val(it.user_properties.as_slice())
            }
            Packet::Unsubscribe(it) => {
                size_of_val(it.filters.as_slice()) + size_of_val(it.user_properties.as_slice())
            }
            _ => 0,
        };
        PACKET_OVERHEAD_BYTES + lists + encoded_len(packet, ProtocolVersion::V5)
    }
}

/// It is allocated only while it has inputs.
#[derive(Debug, Default)]
pub(super) struct Backlog(LazyBox<Queue>);

#[derive(Debug, Default)]
struct Queue {
    inputs: VecDeque<Input>,
    size_bytes: usize,
    has_end: bool,
}

impl Backlog {
    pub(super) fn is_empty(&self) -> bool {
        self.0.get().is_none()
    }

    pub(super) fn len(&self) -> usize {
        self.0.get().map_or(0, |queue| queue.inputs.len())
    }

    pub(super) fn size_bytes(&self) -> usize {
        self.0.get().map_or(0, |queue| queue.size_bytes)
    }

    /// Whether one of the inputs ends the connection.
    pub(super) fn has_end(&self) -> bool {
        self.0.get().is_some_and(|queue| queue.has_end)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Input> {
        self.0.get().into_iter().flat_map(|queue| &queue.inputs)
    }

    pub(super) fn front(&self) -> Option<&Input> {
        self.0.get()?.inputs.front()
    }

    pub(super) fn push_back(&mut self, input: Input) {
        let queue = self.0.get_mut();
        queue.size_bytes += input.size_bytes();
        queue.has_end |= input.ends_connection();
        queue.inputs.push_back(input);
    }

    pub(super) fn pop_front(&mut self) -> Option<Input> {
        let queue = self.0.existing()?;
        let input = queue.inputs.pop_front()?;
        queue.size_bytes -= input.size_bytes();
        if queue.inputs.is_empty() {
            self.clear();
        }
        Some(input)
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}
