//! Models authentication and re-authentication: generates verdicts and checks the machine's
//! response to each.

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use bytestring::ByteString;

use super::super::Draw;
use crate::auth::{Principal, Refusal, Verdict};
use crate::config::rbac::{Activity, Permission, Retain, Role, Share, Template};
use crate::mqtt::packet::{Auth, Connect};
use crate::mqtt::{QoS, ReasonCode};
use crate::session::{AuthInput, Registration, Stage};

/// The stages of a client's login, in order.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Step {
    /// No CONNECT has been accepted.
    New,
    /// Waiting for a verdict.
    AwaitingVerdict,
    /// Waiting for the client's AUTH.
    Challenged,
    /// The verdict accepted the client.
    Accepted,
    /// Waiting for the shard.
    Registering,
    Granted,
    Refused,
}

/// The party that must act next in a re-authentication.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Turn {
    Outside,
    Client,
}

#[derive(Debug)]
pub(super) struct Login {
    pub(super) step: Step,
    again: Option<Turn>,
    pub(super) principal: Arc<Principal>,
    client_id: ByteString,
    /// The AUTH that the last verdict requires the machine to send.
    due: Option<(ReasonCode, Option<Bytes>)>,
    /// Authentication Data for the CONNACK.
    data: Option<Bytes>,
}

impl Login {
    pub(super) fn new() -> Self {
        Self {
            step: Step::New,
            again: None,
            principal: Arc::default(),
            client_id: ByteString::new(),
            due: None,
            data: None,
        }
    }

    /// Whether a verdict is awaited.
    pub(super) fn is_asked(&self) -> bool {
        self.step == Step::AwaitingVerdict || self.again == Some(Turn::Outside)
    }

    /// Whether a connected client's credentials have expired.
    pub(super) fn has_expired(&self, wall_ms: u64) -> bool {
        self.step == Step::Granted
            && self
                .principal
                .expires_at_ms()
                .is_some_and(|at_ms| at_ms <= wall_ms)
    }

    /// Whether an authentication is in progress, and so has a deadline.
    pub(super) fn is_under_way(&self) -> bool {
        matches!(self.step, Step::AwaitingVerdict | Step::Challenged) || self.again.is_some()
    }

    /// Applies a verdict that the machine requested.
    pub(super) fn apply_verdict(&mut self, verdict: &Verdict) {
        let before_connack = self.step == Step::AwaitingVerdict;
        match verdict {
            Verdict::Continue { data } => {
                self.due = Some((ReasonCode::ContinueAuthentication, data.clone()));
                match before_connack {
                    true => self.step = Step::Challenged,
                    false => self.again = Some(Turn::Client),
                }
            }
            Verdict::Accept { principal, data } if before_connack => {
                self.step = Step::Accepted;
                self.principal = principal.clone();
                self.data = data.clone();
            }
            // The session belongs to the user that began it.
            Verdict::Accept { principal, .. }
                if principal.user_name() != self.principal.user_name() => {}
            Verdict::Accept { principal, data } => {
                self.again = None;
                self.principal = principal.clone();
                self.due = Some((ReasonCode::Success, data.clone()));
            }
            Verdict::Refuse(_) if before_connack => self.step = Step::Refused,
            Verdict::Refuse(_) => {}
        }
    }

    /// Whether the machine has done everything that the last verdict requires.
    pub(super) fn is_settled(&self) -> bool {
        self.due.is_none() && self.step != Step::Accepted
    }

    pub(super) fn see_authenticate(&mut self, input: &AuthInput, connect: &Connect) {
        assert!(!self.is_asked() && !input.client_id.is_empty(), "{input:?}");
        assert_eq!(input.method, connect.properties.authentication_method);
        match input.stage {
            Stage::Connect => {
                assert_eq!(self.step, Step::New);
                assert_eq!(
                    (&input.user_name, &input.password),
                    (&connect.username, &connect.password)
                );
                assert_eq!(input.data, connect.properties.authentication_data);
                self.client_id = input.client_id.clone();
                self.step = Step::AwaitingVerdict;
            }
            Stage::Again => {
                assert!(self.step == Step::Granted && self.again.is_none());
                self.again = Some(Turn::Outside);
            }
            Stage::Further if self.step == Step::Challenged => self.step = Step::AwaitingVerdict,
            Stage::Further => {
                assert_eq!((self.step, self.again), (Step::Granted, Some(Turn::Client)));
                self.again = Some(Turn::Outside);
            }
        }
        assert_eq!(self.client_id, input.client_id);
        // Only enhanced authentication has further steps [MQTT-4.12.0-6].
        assert!(input.stage == Stage::Connect || input.method.is_some());
    }

    /// Only an accepted client may be registered, and only once.
    pub(super) fn see_registration(&mut self, registration: &Registration, connect: &Connect) {
        assert_eq!(self.step, Step::Accepted);
        self.step = Step::Registering;
        assert_eq!(registration.client_id, self.client_id);
        assert_eq!(
            registration.username.as_ref(),
            self.principal.user_name().or(connect.username.as_ref())
        );
        let will = registration.will.as_ref().map(|will| &will.message);
        assert!(will.is_none_or(|will| self.principal.may_publish(
            &will.topic,
            will.qos,
            will.retain
        )));
    }

    pub(super) fn see_auth(&mut self, auth: &Auth, connect: &Connect) {
        let properties = &auth.properties;
        // [MQTT-4.12.0-5] [MQTT-4.12.0-6]
        assert!(properties.authentication_method.is_some());
        assert_eq!(
            properties.authentication_method,
            connect.properties.authentication_method
        );
        assert_eq!(
            Some((auth.reason_code, properties.authentication_data.clone())),
            self.due.take()
        );
    }

    /// The expected Authentication Method and Data of the CONNACK [MQTT-4.12.0-5].
    pub(super) fn connack_auth(&self, connect: &Connect) -> (Option<ByteString>, Option<Bytes>) {
        let method = connect.properties.authentication_method.clone();
        let data = self.data.clone().filter(|_| method.is_some());
        (method, data)
    }
}

/// Draws a verdict.
pub(super) fn verdict(draw: &mut Draw<'_>, wall_ms: u64) -> Verdict {
    let byte = draw.byte();
    let data = if byte & 0x80 != 0 {
        draw.maybe(|draw| Bytes::copy_from_slice(draw.bytes()))
    } else {
        None
    };
    match byte & 0x0F {
        0..=8 => Verdict::Accept {
            principal: principal(byte & 0x0F, wall_ms),
            data,
        },
        9..=13 => Verdict::Continue { data },
        _ => Verdict::Refuse(draw.pick(&[
            Refusal::CREDENTIALS,
            Refusal::METHOD,
            Refusal::BUSY,
            Refusal::TOO_MANY_FAILURES,
            Refusal::credentials(ReasonCode::BadUserNameOrPassword, ""),
        ])),
    }
}

pub(super) fn accepted() -> Verdict {
    Verdict::Accept {
        principal: Arc::default(),
        data: None,
    }
}

/// Lifetime of the credentials that expire.
const LIFETIME_MS: u64 = 20_000;

/// An anonymous, unrestricted or restricted principal. Some of them expire.
fn principal(kind: u8, wall_ms: u64) -> Arc<Principal> {
    static RESTRICTED: LazyLock<[Arc<Role>; 2]> = LazyLock::new(|| {
        let permission = |topic: &str, activity| Permission {
            topic: Template::Fixed(topic.into()),
            activity,
            qos: [true; 3],
            retain: Retain::All,
            share: Share::All,
            group: None,
        };
        let narrow = Permission {
            qos: [true, true, false],
            retain: Retain::NotRetained,
            share: Share::NotShared,
            ..permission("t", Activity::All)
        };
        let one = Role::new(
            "one".into(),
            vec![narrow, permission("u", Activity::Subscribe)],
        );
        let other = Role::new("other".into(), vec![permission("t/#", Activity::Publish)]);
        [Arc::new(one), Arc::new(other)]
    });
    let restricted = |at: usize| {
        Principal::with_roles("u".into(), "client".into(), [RESTRICTED[at].clone()].into())
    };
    Arc::new(match kind {
        3 => Principal::anonymous().until(Some(wall_ms + LIFETIME_MS)),
        0..=2 => Principal::anonymous(),
        4 => Principal::unlimited("v".into()),
        5 => restricted(0),
        6 => restricted(1),
        7 => Principal::unlimited("u".into()).until(Some(wall_ms + LIFETIME_MS)),
        _ => Principal::unlimited("u".into()),
    })
}

/// Whether the principal may subscribe to the filter with some QoS of at least `granted`.
pub(super) fn may_have_asked(
    principal: &Principal,
    filter: &crate::mqtt::SubscriptionFilter,
    granted: QoS,
) -> bool {
    let asked = [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce]
        .into_iter()
        .filter(|qos| *qos >= granted);
    asked
        .into_iter()
        .any(|qos| principal.may_subscribe(filter, qos))
}
