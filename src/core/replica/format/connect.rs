//! `ConnectCommand::is_for_owner` is stored as a last user property, which no client can send.

use std::borrow::Cow;
use std::sync::Arc;

use bytestring::ByteString;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::mqtt::UserProperties;
use crate::replica::command::{ConnectCommand, TakeOver, WillRecord};
use crate::replica::ids::ConnectionRef;
use crate::signal::ConnectionFacts;

const FOR_OWNER: &str = "\0owner";

#[derive(Serialize, Deserialize)]
struct Stored<'a> {
    connection: ConnectionRef,
    clean_start: bool,
    session_expiry_interval_s: u32,
    will: Cow<'a, Option<WillRecord>>,
    facts: Cow<'a, Arc<ConnectionFacts>>,
    user_properties: Cow<'a, UserProperties>,
    queue_limit: u32,
    discard_oldest: bool,
    lifecycle: bool,
    take_over: TakeOver,
}

impl Serialize for ConnectCommand {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut user_properties = Cow::Borrowed(&self.user_properties);
        if self.is_for_owner {
            let property = (ByteString::from_static(FOR_OWNER), ByteString::new());
            user_properties.to_mut().push(property);
        }
        let stored = Stored {
            connection: self.connection,
            clean_start: self.clean_start,
            session_expiry_interval_s: self.session_expiry_interval_s,
            will: Cow::Borrowed(&self.will),
            facts: Cow::Borrowed(&self.facts),
            user_properties,
            queue_limit: self.queue_limit,
            discard_oldest: self.discard_oldest,
            lifecycle: self.lifecycle,
            take_over: self.take_over,
        };
        stored.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for ConnectCommand {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let stored = Stored::deserialize(deserializer)?;
        let mut user_properties = stored.user_properties.into_owned();
        let is_for_owner = user_properties
            .pop_if(|(name, _)| name == FOR_OWNER)
            .is_some();
        Ok(Self {
            connection: stored.connection,
            clean_start: stored.clean_start,
            session_expiry_interval_s: stored.session_expiry_interval_s,
            will: stored.will.into_owned(),
            facts: stored.facts.into_owned(),
            user_properties,
            queue_limit: stored.queue_limit,
            discard_oldest: stored.discard_oldest,
            lifecycle: stored.lifecycle,
            take_over: stored.take_over,
            is_for_owner,
        })
    }
}
