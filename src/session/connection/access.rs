//! Decides whether a client may publish or subscribe, by its permissions or by the authorization
//! service.

use bytestring::ByteString;

use super::connected::Connected;
use super::inbound::check_topic;
use super::lookup::Lookup;
use crate::authorization::{Decision, Key, ServiceAnswer};
use crate::interface::activity::{Denial, Reports};
use crate::interface::effect::Effect;
use crate::interface::now::Now;
use crate::lazy_box::LazyBox;
use crate::mqtt::packet::{Publish, Subscribe, SubscriptionRequest};
use crate::mqtt::{Message, Packet, QoS, ReasonCode, SubscriptionFilter, topic_name};

/// The state of a connection that asks the service, or whose last packet was denied.
#[derive(Debug, Default)]
pub(crate) struct Access {
    pub(crate) lookup: Lookup,
    /// Those of the last packet.
    reports: LazyBox<Reports>,
}

impl Connected {
    /// Collects the service's answers for the next packet. Returns true while the packet must wait
    /// for one.
    #[inline]
    pub(crate) fn lacks_answers(
        &mut self,
        packet: &Packet,
        is_bridged: bool,
        now: Now,
        out: &mut Vec<Effect>,
    ) -> bool {
        if !self.principal.asks_service() {
            return false;
        }
        match packet {
            _ if self.awaits_answer() => {}
            Packet::Publish(publish) => self.look_up_publish(publish, is_bridged, now, out),
            Packet::Subscribe(subscribe) => self.look_up_filters(subscribe, now, out),
            _ => {}
        }
        self.awaits_answer()
    }

    pub(crate) fn awaits_answer(&self) -> bool {
        self.access
            .get()
            .is_some_and(|access| access.lookup.is_waiting())
    }

    pub(crate) fn clear_answers(&mut self) {
        if let Some(access) = self.access.existing() {
            access.lookup.clear();
        }
    }

    /// Forgets the answers for a packet that has been handled, and moves its denials to `all`.
    pub(crate) fn finish_packet(&mut self, all: &mut LazyBox<Reports>) {
        let Some(access) = self.access.existing() else {
            return;
        };
        access.lookup.finish_packet();
        if access.reports.get().is_some() {
            let new = access.reports.take();
            let all = all.get_mut();
            new.denials
                .into_iter()
                .for_each(|denial| all.add_denial(denial));
            new.unanswered
                .into_iter()
                .for_each(|operation| all.add_unanswered(operation));
            if !access.lookup.has_asked() {
                self.access.clear();
            }
        }
    }

    /// Decides on a message that still has the client's own topic, and notes a refusal.
    pub(super) fn authorize_publish(&mut self, message: &Message) -> Decision {
        let topic = &message.topic;
        let qos = message.qos;
        let retain = message.retain;
        if self.peer.kubemq || self.principal.may_publish(topic, qos, retain) {
            return Decision::Allowed;
        }
        let answer = self.answer(0);
        let decision = answer.map_or(Decision::Denied, |answer| {
            self.principal.decide_publish(topic, qos, retain, answer)
        });
        if decision != Decision::Allowed {
            self.note_refusal(true, topic, qos, answer);
        }
        decision
    }

    /// The full filter for the filter at `index` of a SUBSCRIBE.
    ///
    /// # Errors
    /// The code for SUBACK. A denial and a missing answer are noted.
    pub(super) fn authorize_filter(
        &mut self,
        index: usize,
        request: &SubscriptionRequest,
        own: SubscriptionFilter,
    ) -> Result<SubscriptionFilter, ReasonCode> {
        // Authorize the requested QoS, not the granted one.
        let qos = request.options.qos;
        let answer = self.answer(index);
        let decision = match answer {
            Some(answer) => self.principal.decide_subscribe(&own, qos, answer),
            None => {
                Decision::of(self.peer.kubemq || self.principal.may_subscribe_filtered(&own, qos))
            }
        };
        let (code, answer) = match (self.mount_filter(own), decision) {
            (Ok(full), Decision::Allowed) => return Ok(full),
            (Ok(_), Decision::Denied) => (ReasonCode::NotAuthorized, answer),
            (Ok(_), Decision::Unavailable) => (ReasonCode::UnspecifiedError, answer),
            (Err(code @ ReasonCode::NotAuthorized), _) => (code, None),
            (Err(code), _) => return Err(code),
        };
        self.note_refusal(false, &request.filter, qos, answer);
        Err(code)
    }

    pub(super) fn mount_filter(
        &self,
        own: SubscriptionFilter,
    ) -> Result<SubscriptionFilter, ReasonCode> {
        match self.principal.mount_point() {
            Some(mount_point) => mount_point.mount_filter(&own),
            None => Ok(own),
        }
    }

    pub(crate) fn prefetch_answer(&mut self, publish: &Publish, now: Now, out: &mut Vec<Effect>) {
        let topic = &publish.topic;
        if self.principal.answer_ttl_ms().is_some_and(|ms| ms > 0)
            && !topic.is_empty()
            && !topic_name::is_reserved(topic)
            && check_topic(topic, &self.settings).is_ok()
        {
            let key = Key::publish(topic, publish.qos, publish.retain);
            self.access.get_mut().lookup.prefetch(key, now.mono_ms, out);
        }
    }

    fn look_up_publish(
        &mut self,
        publish: &Publish,
        is_bridged: bool,
        now: Now,
        out: &mut Vec<Effect>,
    ) {
        let lookup = &mut self.access.get_mut().lookup;
        // A repeated QoS 2 message is not routed again, and gets the verdict of the first.
        if !lookup.answers().is_empty() || self.inbound.is_repeated(publish) {
            return;
        }
        let alias = publish
            .properties
            .topic_alias
            .filter(|_| publish.topic.is_empty());
        let aliased = alias.and_then(|alias| self.inbound.aliases.get(alias));
        let topic = aliased.as_ref().unwrap_or(&publish.topic);
        let key = Key::publish(topic, publish.qos, publish.retain);
        // A packet with an invalid topic ends the connection before it needs an answer.
        let is_valid = || {
            check_topic(topic, &self.settings).is_ok()
                && (is_bridged || !topic_name::is_reserved(&publish.topic))
        };
        if !lookup.add_cached(key, now.mono_ms, out) && is_valid() {
            lookup.ask(key, now.mono_ms, out);
        }
    }

    fn look_up_filters(&mut self, subscribe: &Subscribe, now: Now, out: &mut Vec<Effect>) {
        while !self.awaits_answer() {
            let Some(request) = subscribe
                .filters
                .get(self.access.get_mut().lookup.answers().len())
            else {
                return;
            };
            // An invalid filter ends the connection.
            let Ok((own, _)) = self.check_request(request) else {
                return;
            };
            let is_refused = self.mount_filter(own.clone()).is_err();
            let lookup = &mut self.access.get_mut().lookup;
            let key = Key::subscribe(&own.filter, request.options.qos);
            if is_refused {
                lookup.skip();
            } else if !lookup.add_cached(key, now.mono_ms, out) {
                lookup.ask(key, now.mono_ms, out);
            }
        }
    }

    /// `None` if the service is not asked about this client.
    fn answer(&self, index: usize) -> Option<ServiceAnswer> {
        let collected = || self.access.get()?.lookup.answers().get(index).copied();
        self.principal
            .asks_service()
            .then(|| collected().unwrap_or(ServiceAnswer::Unavailable))
    }

    #[cold]
    fn note_refusal(
        &mut self,
        is_publish: bool,
        topic: &ByteString,
        qos: QoS,
        answer: Option<ServiceAnswer>,
    ) {
        let by_service = answer.is_some_and(|answer| {
            answer != ServiceAnswer::Ignore || !self.principal.has_own_permissions()
        });
        let denial = Denial {
            is_publish,
            topic: topic.clone(),
            qos,
            by_service,
        };
        let reports = self.access.get_mut().reports.get_mut();
        if answer == Some(ServiceAnswer::Unavailable) {
            reports.add_unanswered(denial)
        } else {
            reports.add_denial(denial)
        }
    }
}
