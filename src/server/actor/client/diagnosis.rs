//! Records a client's findings, and shows its counters and permissions to the admin service.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::actor::auth::refusals::Refused;
use crate::actor::findings::{Incident, Kind, RefusalCause};
use crate::actor::worker::inspection::{ClientRequest, ClientView};
use crate::mqtt::codec::{self, DecodeError};
use crate::mqtt::{PublishRefusal, QoS, ReasonCode};
use crate::session::{Fault, FaultKind, Reports};
use crate::telemetry::RateLimited;
use crate::telemetry::native_metrics::LoginFailure;

use super::Client;

/// A flood of denials must not rotate all other lines out of `event.log`.
static DENIAL_LINES: RateLimited = RateLimited::with_burst(Duration::from_millis(10), 10_000);

/// By the upper four bits of the first byte.
const PACKET_TYPES: [&str; 16] = [
    "packet type 0",
    "CONNECT",
    "CONNACK",
    "PUBLISH",
    "PUBACK",
    "PUBREC",
    "PUBREL",
    "PUBCOMP",
    "SUBSCRIBE",
    "SUBACK",
    "UNSUBSCRIBE",
    "UNSUBACK",
    "PINGREQ",
    "PINGRESP",
    "DISCONNECT",
    "AUTH",
];

impl Client {
    pub(super) fn note_finding(&self, client_id: &str, kind: Kind, cause: &str, subject: &str) {
        let incident = Incident::new(kind, cause, subject, self.now.wall_ms);
        self.local.node().findings.record(client_id, incident);
    }

    /// Records a finding of this connection. Before its login has ended, every finding is a refused
    /// connect.
    #[cold]
    pub(super) fn note_own(&self, kind: Kind, cause: &str) {
        if let Some(identity) = &self.identity {
            let user = identity
                .facts
                .username
                .as_deref()
                .filter(|_| kind == Kind::Revoked);
            self.note_finding(identity.client(), kind, cause, user.unwrap_or_default());
        } else if self.machine.protocol().is_some() {
            self.record_own_refusal(Refused::new(before_login(kind), cause));
        }
    }

    #[cold]
    pub(super) fn note_reports(
        &self,
        Reports {
            denials,
            unanswered,
            refusals,
            fault,
            ..
        }: Reports,
    ) {
        if let Some(Fault {
            kind, text, code, ..
        }) = fault
        {
            match kind {
                // AUTH names another method than CONNECT did.
                FaultKind::Protocol if code == ReasonCode::BadAuthenticationMethod => {
                    let reason = "authentication method is not the one of CONNECT";
                    let refused = Refused::new(RefusalCause::AuthenticationMethod, reason);
                    self.record_own_refusal(
                        refused.counted_as(LoginFailure::BadAuthenticationMethod),
                    );
                    if self.identity.is_some() {
                        self.note_own(Kind::ClosedForProtocolError, &text);
                    }
                }
                FaultKind::KeepAlive => {
                    let seconds = self
                        .local
                        .negotiated
                        .borrow()
                        .keep_alive_s(self.connection.connection);
                    self.note_own(Kind::KeepAliveTimeout, &format!("{seconds} s"));
                }
                FaultKind::Protocol => self.note_own(Kind::ClosedForProtocolError, &text),
                FaultKind::Limit => self.note_own(Kind::ClosedAtLimit, &text),
                FaultKind::Login => self.note_own(
                    Kind::Revoked,
                    &format!("the login is no longer valid ({text})"),
                ),
                FaultKind::Permission => self.note_own(Kind::ClosedForPermission, &text),
                FaultKind::Unavailable => self.note_own(Kind::ClosedByNode, &text),
            }
        }
        refusals
            .into_iter()
            .for_each(|refusal| self.count_refusal(refusal));
        denials.iter().for_each(|denial| {
            self.note_denial_by(
                denial.by_service,
                denial.is_publish,
                &denial.topic,
                denial.qos,
            )
        });
        let Some(identity) = &self.identity else {
            return;
        };
        for refused in unanswered {
            let packet = if refused.is_publish {
                "PUBLISH"
            } else {
                "SUBSCRIBE"
            };
            self.note_finding(
                identity.client(),
                Kind::AuthorizationUnavailable,
                packet,
                &refused.topic,
            );
        }
    }

    /// Call it before the machine gets the error. `bytes` is the start of the packet, or all of a
    /// CONNECT.
    #[cold]
    pub(super) fn note_decode_error(&self, error: &DecodeError, bytes: &[u8]) {
        if self.has_ended() {
            return;
        }
        let (kind, rule) = match error {
            DecodeError::Malformed(rule)
            | DecodeError::Protocol(rule)
            | DecodeError::Code(_, rule) => (Kind::ClosedForProtocolError, (*rule).to_owned()),
            DecodeError::RemainingLength | DecodeError::Carrier => {
                (Kind::ClosedForProtocolError, error.to_string())
            }
            // Without the size, so that all such packets count as one finding.
            DecodeError::PacketTooLarge { max, .. } => (
                Kind::ClosedAtLimit,
                format!("larger than the maximum packet size of {max} bytes"),
            ),
            DecodeError::UnsupportedProtocolVersion { .. } if self.machine.protocol().is_none() => {
                (
                    Kind::RefusedConnect,
                    "the protocol name or version is not supported".to_owned(),
                )
            }
            // The machine reports a second CONNECT.
            DecodeError::UnsupportedProtocolVersion { .. } => return,
        };
        if self.machine.protocol().is_some() {
            let packet = bytes
                .first()
                .and_then(|byte| PACKET_TYPES.get(usize::from(byte >> 4)));
            self.note_own(kind, &format!("{}: {rule}", packet.unwrap_or(&"WebSocket")));
        } else {
            let client_id = codec::connect_client_id(bytes).unwrap_or_default();
            let cause = match error {
                DecodeError::UnsupportedProtocolVersion { .. } => RefusalCause::ProtocolVersion,
                _ => before_login(kind),
            };
            self.record_refusal_of(&client_id, Refused::new(cause, &rule));
        }
    }

    /// Records a refused PUBLISH, unless the end of the connection already stands for it.
    #[cold]
    pub(super) fn note_refused_publish(&self, refusal: PublishRefusal) {
        match refusal {
            _ if self.has_ended() => {}
            // These are recorded as a denial, a dropped message and a disconnect.
            PublishRefusal::NotAuthorized
            | PublishRefusal::Prevented
            | PublishRefusal::NotStored => {}
            // The machine reports this with its topic.
            PublishRefusal::AuthorizationUnavailable => {}
            PublishRefusal::RetainedLimit => self.note_own(
                Kind::RefusedAtLimit,
                "PUBLISH: a limit of retained messages is reached",
            ),
            PublishRefusal::QuotaExceeded => {
                self.note_own(Kind::RefusedAtLimit, crate::actor::findings::NO_SPACE)
            }
            other => self.note_own(
                Kind::RefusedAsInvalid,
                &format!("PUBLISH: {}", other.label().replace('-', " ")),
            ),
        }
    }

    pub(super) fn note_too_many_subscriptions(&self) {
        self.note_own(
            Kind::RefusedAtLimit,
            "SUBSCRIBE: more subscriptions than max-subscriptions allows",
        );
    }

    #[cold]
    pub(super) fn note_denial(&self, is_publish: bool, topic: &str, qos: QoS) {
        self.note_denial_by(false, is_publish, topic, qos);
    }

    fn note_denial_by(&self, by_service: bool, is_publish: bool, topic: &str, qos: QoS) {
        let Some(identity) = &self.identity else {
            return;
        };
        let kind = match (is_publish, by_service) {
            (true, false) => Kind::DeniedPublish,
            (true, true) => Kind::PublishDeniedByService,
            (false, false) => Kind::DeniedSubscribe,
            (false, true) => Kind::SubscribeDeniedByService,
        };
        let (name, field) = if is_publish {
            ("was denied a publish", "topic")
        } else {
            ("was denied a subscription", "filter")
        };
        let user = self.principal.user_name().filter(|_| is_publish);
        self.note_finding(identity.client(), kind, user.map_or("", |name| name), topic);
        let events = &self.local.node().events;
        if let Some(unlisted) = events
            .is_on()
            .then(|| DENIAL_LINES.admit(Instant::now()))
            .flatten()
        {
            let qos = (qos as u8).to_string();
            let count = unlisted.to_string();
            let fields = [
                (field, topic),
                ("QoS", &qos),
                ("earlier denials not listed", &count),
            ];
            events.record_fields(name, self.info(), &fields[..2 + usize::from(unlisted > 0)]);
        }
    }

    pub(super) fn serve_inspections(&mut self) {
        let requests = self
            .local
            .negotiated
            .borrow_mut()
            .take_requests(self.connection.connection);
        for ClientRequest { reply } in requests {
            let view = self.machine.activity().map(|activity| ClientView {
                activity,
                principal: Arc::clone(&self.principal),
                certificate_sha256: self.transport.certificate_sha256(),
                has_grammar: self.has_grammar(),
                subject: self.subject().cloned(),
            });
            drop(reply.send(view));
        }
    }
}

/// The cause of a refused connect that would be this kind of finding for an accepted client.
fn before_login(kind: Kind) -> RefusalCause {
    match kind {
        Kind::ClosedForProtocolError | Kind::RefusedAsInvalid => RefusalCause::Protocol,
        Kind::ClosedAtLimit | Kind::RefusedAtLimit => RefusalCause::Limit,
        Kind::ClosedByNode => RefusalCause::Unavailable,
        _ => RefusalCause::Other,
    }
}
