//! Reading and writing a list of properties (MQTT 5 section 2.2.2).
//!
//! The match arms in the `read_one` of each packet and of the Will list its identifiers. Anything
//! else is malformed. A property given twice is a protocol error, except User Property and, in
//! PUBLISH, Subscription Identifier.

use bytes::Bytes;
use bytestring::ByteString;

use crate::codec::DecodeError;
use crate::codec::reader::Reader;
use crate::codec::writer::{Counter, Sink, VAR_INT_MAX};
use crate::message::PROPERTY_OVERHEAD_BYTES;
use crate::property::id;
use crate::{ReasonCode, UserProperties};

/// Limit on the memory of all User Properties in one list. Short ones take far more than their
/// encoding.
const USER_PROPERTIES_LEN_MAX: usize = 5 * 1024 * 1024;
const USER_PROPERTIES_TOO_LARGE: &str =
    "user properties are larger than 5 MiB, with 96 bytes added for each";

/// The reason why a packet with these User Properties would be refused, if it would.
pub fn user_properties_fault(list: &UserProperties) -> Option<&'static str> {
    let bytes: usize = list
        .iter()
        .map(|(name, value)| PROPERTY_OVERHEAD_BYTES + name.len() + value.len())
        .sum();
    (bytes > USER_PROPERTIES_LEN_MAX).then_some(USER_PROPERTIES_TOO_LARGE)
}

/// Decodes the properties of one packet type.
pub(super) trait ReadProperties: Default {
    /// Reads the value of property `id`, or refuses it with [`not_allowed`].
    fn read_one(&mut self, id: u8, values: &mut Values) -> Result<(), DecodeError>;
}

pub(super) trait WriteProperties {
    /// Writes identifiers and values, without the Property Length.
    fn write<S: Sink>(&self, out: &mut S);
}

/// Reads a Property Length and the properties.
pub(super) fn read<P: ReadProperties>(reader: &mut Reader) -> Result<P, DecodeError> {
    let mut properties = P::default();
    let len = usize::try_from(reader.var_int()?).unwrap_or(usize::MAX);
    if len == 0 {
        return Ok(properties);
    }
    let mut values = Values {
        reader: Reader::new(reader.take(len)?),
        user_properties_len: 0,
    };
    while !values.reader.is_empty() {
        let id = values.reader.var_int()?;
        properties.read_one(u8::try_from(id).map_err(|_| not_allowed())?, &mut values)?;
    }
    Ok(properties)
}

/// Writes a Property Length and the properties.
pub(super) fn write<P: WriteProperties, S: Sink>(properties: &P, out: &mut S) {
    let mut counter = Counter::default();
    properties.write(&mut counter);
    // A longer list exceeds the maximum packet size, so `encode` does not write the packet.
    out.var_int(u32::try_from(counter.len()).unwrap_or(VAR_INT_MAX));
    properties.write(out);
}

/// Whether nothing would be written.
pub(super) fn are_empty<P: WriteProperties>(properties: &P) -> bool {
    let mut counter = Counter::default();
    properties.write(&mut counter);
    counter.len() == 0
}

/// The error for a property that is unknown or not allowed in this packet [MQTT 5 section 2.2.2.2].
pub(super) fn not_allowed() -> DecodeError {
    DecodeError::Malformed("property is unknown or not allowed in this packet")
}

/// Reads property values, refusing duplicates.
pub(super) struct Values {
    reader: Reader,
    user_properties_len: usize,
}

impl Values {
    pub(super) fn flag(&mut self, slot: &mut Option<bool>) -> Result<(), DecodeError> {
        let value = match self.reader.u8()? {
            0 => false,
            1 => true,
            _ => return Err(DecodeError::Protocol("property is neither 0 nor 1")),
        };
        fill(slot, value)
    }

    pub(super) fn u16(&mut self, slot: &mut Option<u16>) -> Result<(), DecodeError> {
        fill(slot, self.reader.u16()?)
    }

    pub(super) fn non_zero_u16(&mut self, slot: &mut Option<u16>) -> Result<(), DecodeError> {
        match self.reader.u16()? {
            0 => Err(DecodeError::Protocol("property must not be 0")),
            value => fill(slot, value),
        }
    }

    pub(super) fn u32(&mut self, slot: &mut Option<u32>) -> Result<(), DecodeError> {
        fill(slot, self.reader.u32()?)
    }

    pub(super) fn non_zero_u32(&mut self, slot: &mut Option<u32>) -> Result<(), DecodeError> {
        match self.reader.u32()? {
            0 => Err(DecodeError::Protocol("property must not be 0")),
            value => fill(slot, value),
        }
    }

    pub(super) fn string(&mut self, slot: &mut Option<ByteString>) -> Result<(), DecodeError> {
        fill(slot, self.reader.string()?)
    }

    pub(super) fn binary(&mut self, slot: &mut Option<Bytes>) -> Result<(), DecodeError> {
        fill(slot, self.reader.binary()?)
    }

    /// A Response Topic, which is a Topic Name [MQTT-3.3.2-14].
    pub(super) fn response_topic(
        &mut self,
        slot: &mut Option<ByteString>,
    ) -> Result<(), DecodeError> {
        let topic = self.reader.string()?;
        if !crate::topic_name::is_valid(&topic) {
            return Err(DecodeError::Code(
                ReasonCode::TopicNameInvalid,
                "response topic is not valid",
            ));
        }
        fill(slot, topic)
    }

    /// A Maximum QoS, which is 0 or 1.
    pub(super) fn maximum_qos(&mut self, slot: &mut Option<crate::QoS>) -> Result<(), DecodeError> {
        let value = match self.reader.u8()? {
            0 => crate::QoS::AtMostOnce,
            1 => crate::QoS::AtLeastOnce,
            _ => return Err(DecodeError::Protocol("maximum QoS is neither 0 nor 1")),
        };
        fill(slot, value)
    }

    /// A Subscription Identifier, which is not 0 [MQTT 5 section 3.8.2.1.2].
    pub(super) fn subscription_identifier(&mut self) -> Result<u32, DecodeError> {
        match self.reader.var_int()? {
            0 => Err(DecodeError::Protocol("subscription identifier 0")),
            value => Ok(value),
        }
    }

    pub(super) fn user_property(&mut self, list: &mut UserProperties) -> Result<(), DecodeError> {
        let name = self.reader.string()?;
        let value = self.reader.string()?;
        self.user_properties_len += PROPERTY_OVERHEAD_BYTES + name.len() + value.len();
        if self.user_properties_len > USER_PROPERTIES_LEN_MAX {
            return Err(DecodeError::Code(
                ReasonCode::PacketTooLarge,
                USER_PROPERTIES_TOO_LARGE,
            ));
        }
        list.push((name, value));
        Ok(())
    }
}

/// Stores a property's value, refusing a duplicate.
pub(super) fn fill<T>(slot: &mut Option<T>, value: T) -> Result<(), DecodeError> {
    match slot.replace(value) {
        None => Ok(()),
        Some(_) => Err(DecodeError::Protocol("property is given twice")),
    }
}

/// Writes properties that are present.
pub(super) trait PutProperty: Sink {
    fn flag_property(&mut self, id: u8, value: Option<bool>) {
        if let Some(value) = value {
            self.u8(id);
            self.u8(u8::from(value));
        }
    }

    fn u16_property(&mut self, id: u8, value: Option<u16>) {
        if let Some(value) = value {
            self.u8(id);
            self.u16(value);
        }
    }

    fn u32_property(&mut self, id: u8, value: Option<u32>) {
        if let Some(value) = value {
            self.u8(id);
            self.u32(value);
        }
    }

    fn string_property(&mut self, id: u8, value: Option<&ByteString>) {
        if let Some(value) = value {
            self.u8(id);
            self.string(value);
        }
    }

    fn binary_property(&mut self, id: u8, value: Option<&Bytes>) {
        if let Some(value) = value {
            self.u8(id);
            self.binary(value);
        }
    }

    fn subscription_identifier(&mut self, value: u32) {
        self.u8(id::SUBSCRIPTION_IDENTIFIER);
        self.var_int(value);
    }

    fn user_properties(&mut self, list: &UserProperties) {
        for (name, value) in list {
            self.u8(id::USER_PROPERTY);
            self.string(name);
            self.string(value);
        }
    }
}

impl<S: Sink> PutProperty for S {}

/// The properties of all acknowledgements: PUBACK, PUBREC, PUBREL, PUBCOMP, SUBACK, UNSUBACK.
#[derive(Default)]
pub(super) struct AckProperties {
    pub(super) reason_string: Option<ByteString>,
    pub(super) user_properties: UserProperties,
}

impl ReadProperties for AckProperties {
    fn read_one(&mut self, id: u8, values: &mut Values) -> Result<(), DecodeError> {
        match id {
            id::REASON_STRING => values.string(&mut self.reason_string),
            id::USER_PROPERTY => values.user_property(&mut self.user_properties),
            _ => Err(not_allowed()),
        }
    }
}

/// A borrowed form of `AckProperties`, for writing.
pub(super) struct AckPropertiesRef<'a> {
    pub(super) reason_string: Option<&'a ByteString>,
    pub(super) user_properties: &'a UserProperties,
}

impl WriteProperties for AckPropertiesRef<'_> {
    fn write<S: Sink>(&self, out: &mut S) {
        out.string_property(id::REASON_STRING, self.reason_string);
        out.user_properties(self.user_properties);
    }
}
