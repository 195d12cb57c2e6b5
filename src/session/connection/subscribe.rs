//! SUBSCRIBE and UNSUBSCRIBE (MQTT 5 sections 3.8 to 3.11).
//!
//! As in HiveMQ, subscribing with an invalid filter or a disabled feature ends the connection. So a
//! SUBACK holds only the caller's results and authorization failures.

use bytestring::ByteString;

use super::connected::{Connected, PendingRequest};
use crate::interface::effect::{Effect, Subscription, Ticket};
use crate::limits::error::Violation;
use crate::limits::peer::failure_text;
use crate::limits::switches::Switch;
use crate::mqtt::packet::{
    PacketId, Suback, Subscribe, SubscriptionOptions, SubscriptionRequest, Unsuback, Unsubscribe,
};
use crate::mqtt::{Packet, ProtocolVersion, ReasonCode, SubscriptionFilter, UserProperties};

/// Reason Codes of a pending SUBACK or UNSUBACK; `None` where the caller decides.
pub(crate) type Answers = Vec<Option<ReasonCode>>;

/// Limits on the filters named in a SUBACK's Reason String: their number, and the bytes of each.
const EXPLAINED_MAX: usize = 8;
const EXPLAINED_BYTES_MAX: usize = 128;

/// The filters of a SUBSCRIBE that the client may not subscribe to, for the Reason String.
#[derive(Debug, Default)]
pub(crate) struct Denied {
    text: String,
    count: usize,
}

impl Denied {
    /// The text matches HiveMQ's.
    fn add(&mut self, request: &SubscriptionRequest) {
        self.count += 1;
        if self.count > EXPLAINED_MAX {
            return;
        }
        let filter = &request.filter;
        let shown = filter
            .get(..filter.floor_char_boundary(EXPLAINED_BYTES_MAX))
            .unwrap_or_default();
        let cut = if shown.len() < filter.len() { ".." } else { "" };
        let separator = if self.text.is_empty() { "" } else { " " };
        let qos = request.options.qos as u8;
        self.text += &format!(
            "{separator}Not authorized to subscribe to topic '{shown}{cut}' with QoS '{qos}'."
        );
    }

    fn reason_string(&self) -> Option<ByteString> {
        match self.count {
            0 => None,
            1..=EXPLAINED_MAX => Some(self.text.as_str().into()),
            count => Some(format!("{} And {} more.", self.text, count - EXPLAINED_MAX).into()),
        }
    }
}

impl Connected {
    pub(crate) fn subscribe(
        &mut self,
        subscribe: Subscribe,
        out: &mut Vec<Effect>,
    ) -> Result<(), Violation> {
        if subscribe.subscription_identifier.is_some() && !self.settings.subscription_identifiers {
            return Err(Violation::SubscriptionIdentifier);
        }
        let mut subscriptions = Vec::with_capacity(subscribe.filters.len());
        let mut answers = Answers::with_capacity(subscribe.filters.len());
        let mut denied = Denied::default();
        for (index, request) in subscribe.filters.iter().enumerate() {
            let (filter, options) = self.check_request(request)?;
            let authorized = self.authorize_filter(index, request, filter);
            answers.push(authorized.as_ref().err().copied());
            match authorized {
                Ok(filter) => subscriptions.push(Subscription {
                    filter,
                    options,
                    identifier: subscribe.subscription_identifier,
                }),
                Err(ReasonCode::NotAuthorized) => denied.add(request),
                Err(_) => {}
            }
        }
        if subscriptions.is_empty() {
            return self.send_suback(
                subscribe.packet_id,
                (answers, denied.reason_string()),
                &[],
                out,
            );
        }
        let ticket = self.add_pending(PendingRequest::Subscribe(
            subscribe.packet_id,
            answers,
            denied.reason_string(),
        ));
        out.push(Effect::Subscribe {
            ticket,
            subscriptions,
        });
        Ok(())
    }

    /// The filter, and the options with the QoS that is granted [MQTT-3.8.4-7].
    pub(crate) fn check_request(
        &self,
        request: &SubscriptionRequest,
    ) -> Result<(SubscriptionFilter, SubscriptionOptions), Violation> {
        self.settings.check_text(&request.filter, "topic filter")?;
        let filter = self.parse_filter(&request.filter)?;
        if filter.has_wildcard() && !self.settings.wildcard_subscriptions {
            return Err(Violation::WildcardSubscription);
        }
        let qos = request.options.qos.min(self.settings.max_qos);
        // KubeMQ's grammar leaves the filter unparsed.
        let is_shared = filter.share.is_some() || request.filter.starts_with("$share/");
        if is_shared {
            if !self.settings.shared_subscriptions {
                return Err(Violation::SharedSubscription);
            }
            // [MQTT-3.8.3-4]
            if request.options.no_local {
                return Err(Violation::NoLocalShared);
            }
        }
        let mut options = SubscriptionOptions {
            qos,
            ..request.options
        };
        if self.peer.bridge {
            options.no_local = !is_shared;
            options.retain_as_published = true;
        }
        Ok((filter, options))
    }

    pub(crate) fn parse_filter(&self, text: &ByteString) -> Result<SubscriptionFilter, Violation> {
        if text.len() > usize::from(self.settings.max_topic_length) {
            return Err(Violation::FilterTooLong);
        }
        if self.peer.kubemq {
            return Ok(SubscriptionFilter {
                share: None,
                filter: text.clone(),
            });
        }
        if self.inbound.switches.is_on(Switch::QueuePrefix) && text.starts_with("$queue/") {
            // As in EMQX, the group's name is `$queue`.
            return SubscriptionFilter::parse(&format!("$share/{text}").into())
                .map_err(|_| Violation::FilterInvalid);
        }
        SubscriptionFilter::parse(text).map_err(|_| Violation::FilterInvalid)
    }

    /// Handles the caller's response to a SUBSCRIBE.
    pub(crate) fn subscribe_answered(
        &mut self,
        ticket: Ticket,
        codes: &[ReasonCode],
        out: &mut Vec<Effect>,
    ) -> Result<(), Violation> {
        match self.take_pending(ticket, |q| matches!(q, PendingRequest::Subscribe(..))) {
            Some(PendingRequest::Subscribe(packet_id, answers, denied)) => {
                self.send_suback(packet_id, (answers, denied), codes, out)
            }
            _ => Ok(()),
        }
    }

    fn send_suback(
        &self,
        packet_id: PacketId,
        (answers, denied): (Answers, Option<ByteString>),
        codes: &[ReasonCode],
        out: &mut Vec<Effect>,
    ) -> Result<(), Violation> {
        let mut codes = codes.iter().copied();
        let mut decided = || codes.next().unwrap_or(ReasonCode::UnspecifiedError);
        // [MQTT-3.8.4-6] [MQTT-3.9.3-1]
        let reason_codes: Vec<_> = answers
            .into_iter()
            .map(|answer| answer.unwrap_or_else(&mut decided))
            .collect();
        let failure = reason_codes.iter().copied().find(|c| c.is_error());
        if let (Some(code), ProtocolVersion::V3_1) = (failure, self.peer.protocol) {
            // MQTT 3.1 has no failure in SUBACK.
            return Err(Violation::Refused(code));
        }
        let reason_string = denied.or_else(|| failure.and_then(failure_text));
        let suback = Suback {
            packet_id,
            reason_codes,
            reason_string,
            user_properties: UserProperties::new(),
        };
        self.peer.send(Packet::Suback(Box::new(suback)), out);
        Ok(())
    }

    /// An invalid filter cannot have a subscription, so it is answered without asking the caller.
    pub(crate) fn unsubscribe(
        &mut self,
        unsubscribe: &Unsubscribe,
        out: &mut Vec<Effect>,
    ) -> Result<(), Violation> {
        let mut filters = Vec::with_capacity(unsubscribe.filters.len());
        let mut answers = Answers::with_capacity(unsubscribe.filters.len());
        for text in &unsubscribe.filters {
            self.settings.check_text(text, "topic filter")?;
            match self.parse_filter(text).map(|own| self.mount_filter(own)) {
                Ok(Ok(filter)) => {
                    filters.push(filter);
                    answers.push(None);
                }
                Ok(Err(code)) => answers.push(Some(code)),
                Err(_) if self.peer.protocol.is_v5() => {
                    answers.push(Some(ReasonCode::TopicFilterInvalid))
                }
                // An MQTT 3 UNSUBACK cannot report a failure.
                Err(violation) => return Err(violation),
            }
        }
        if filters.is_empty() {
            self.send_unsuback(unsubscribe.packet_id, answers, &[], out);
            return Ok(());
        }
        let ticket = self.add_pending(PendingRequest::Unsubscribe(unsubscribe.packet_id, answers));
        out.push(Effect::Unsubscribe { ticket, filters });
        Ok(())
    }

    /// Handles the caller's response to an UNSUBSCRIBE.
    pub(crate) fn unsubscribe_answered(
        &mut self,
        ticket: Ticket,
        existed: &[bool],
        out: &mut Vec<Effect>,
    ) {
        let request = self.take_pending(ticket, |q| matches!(q, PendingRequest::Unsubscribe(..)));
        if let Some(PendingRequest::Unsubscribe(packet_id, answers)) = request {
            self.send_unsuback(packet_id, answers, existed, out);
        }
    }

    fn send_unsuback(
        &self,
        packet_id: PacketId,
        answers: Answers,
        existed: &[bool],
        out: &mut Vec<Effect>,
    ) {
        let mut existed = existed.iter();
        let mut decided = || match existed.next() {
            Some(true) => ReasonCode::Success,
            // HiveMQ always says Success; the specification has a code for it (MQTT 5 section
            // 3.11.3).
            Some(false) => ReasonCode::NoSubscriptionExisted,
            None => ReasonCode::UnspecifiedError,
        };
        // [MQTT-3.11.3-1] [MQTT-3.11.3-2]
        let reason_codes: Vec<_> = answers
            .into_iter()
            .map(|answer| answer.unwrap_or_else(&mut decided))
            .collect();
        let reason_string = reason_codes.iter().copied().find_map(failure_text);
        let unsuback = Unsuback {
            packet_id,
            reason_codes,
            reason_string,
            user_properties: UserProperties::new(),
        };
        self.peer.send(Packet::Unsuback(Box::new(unsuback)), out);
    }
}
