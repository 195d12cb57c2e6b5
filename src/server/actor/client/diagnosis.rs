//! Records a client's refusals and denials, and shows its counters and permissions to the admin service.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::actor::findings::{Incident, Kind};
use crate::actor::worker::inspection::{ClientRequest, ClientView};
use crate::mqtt::{Packet, QoS};
use crate::session::Effect;
use crate::telemetry::RateLimited;

use super::Client;

/// A flood of denials must not rotate all other lines out of `event.log`.
static DENIAL_LINES: RateLimited = RateLimited::with_burst(Duration::from_millis(10), 10_000);

impl Client {
    pub(super) fn note_finding(&self, client_id: &str, kind: Kind, cause: &str, subject: &str) {
        self.local.node().findings.record(client_id, Incident::new(kind, cause, subject, self.now.wall_ms));
    }

    /// Records the refusal, if the machine has just closed a connection that was never accepted.
    pub(super) fn note_if_refused(&self, client_id: &str) {
        if !self.machine.is_closed() {
            return;
        }
        let cause = self.effects.iter().find_map(|effect| match effect {
            Effect::Send(Packet::Connack(connack)) => {
                Some(connack.properties.reason_string.as_deref().unwrap_or(connack.reason_code.name()))
            }
            _ => None,
        });
        self.note_finding(client_id, Kind::RefusedConnect, cause.unwrap_or("the CONNECT is invalid"), "");
    }

    #[cold]
    pub(super) fn note_denial(&self, is_publish: bool, topic: &str, qos: QoS) {
        let Some(identity) = &self.identity else { return };
        let (kind, name, field) = match is_publish {
            true => (Kind::DeniedPublish, "was denied a publish", "topic"),
            false => (Kind::DeniedSubscribe, "was denied a subscription", "filter"),
        };
        let user = identity.facts.username.as_deref().filter(|_| is_publish && self.principal.user_name().is_some());
        self.note_finding(identity.client(), kind, user.unwrap_or_default(), topic);
        let events = &self.local.node().events;
        if let Some(unlisted) = events.is_on().then(|| DENIAL_LINES.admit(Instant::now())).flatten() {
            let (qos, count) = ((qos as u8).to_string(), unlisted.to_string());
            let fields = [(field, topic), ("QoS", &qos), ("earlier denials not listed", &count)];
            events.record_fields(name, self.info(), &fields[..2 + usize::from(unlisted > 0)]);
        }
    }

    pub(super) fn serve_inspections(&mut self) {
        let requests = self.local.negotiated.borrow_mut().take_requests(self.connection.connection);
        for ClientRequest { reply } in requests {
            let view = self.machine.activity().map(|activity| ClientView {
                activity,
                principal: Arc::clone(&self.principal),
                certificate_sha256: self.transport.certificate_sha256(),
                has_grammar: self.has_grammar(),
            });
            drop(reply.send(view));
        }
    }
}
