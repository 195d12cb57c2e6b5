//! Authentication in the protocol machine: plain login, enhanced authentication with AUTH, and
//! re-authentication (MQTT 5 sections 3.15, 4.12).
//!
//! The machine knows no users or methods, and asks its caller for each verdict. It enforces the
//! order of steps and the method named in CONNECT. Until a client is authenticated, its other
//! packets are not processed and its shard is not involved.

use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;

use super::connected::Connected;
use crate::auth::{Principal, Verdict};
use crate::authorization::{Decision, Question, ServiceAnswer};
use crate::handshake::connect::Negotiated;
use crate::interface::activity::Denial;
use crate::interface::auth_input::{AuthInput, Stage};
use crate::interface::effect::{Effect, Registration};
use crate::interface::now::Now;
use crate::limits::error::Violation;
use crate::limits::lifetime::Lifetime;
use crate::limits::peer::Peer;
use crate::limits::settings::SessionSettings;
use crate::limits::switches::{Switch, Switches};
use crate::mount::{key, split_key};
use crate::mqtt::packet::{Auth, AuthProperties};
use crate::mqtt::{Origin, Packet, ReasonCode, topic_name};

/// Time limit for a whole authentication.
pub(crate) const AUTHENTICATION_MS_MAX: u64 = 30_000;

/// The side that must act next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Turn {
    /// A verdict is awaited.
    Server,
    /// AUTH is awaited.
    Client,
}

impl Turn {
    /// The violation if the time runs out in this turn. A client is not at fault for a slow
    /// verdict.
    fn timeout(self) -> Violation {
        match self {
            Self::Server => Violation::AuthenticationOverload,
            Self::Client => Violation::AuthenticationTimeout,
        }
    }
}

/// A CONNECT that is not answered yet.
#[derive(Debug)]
pub(crate) struct Authentication {
    pub(crate) negotiated: Box<Negotiated>,
    pub(crate) registration: Box<Registration>,
    /// Monotonic ms.
    pub(crate) deadline_ms: u64,
    turn: Turn,
    pub(crate) will_check: Option<Box<WillCheck>>,
}

/// An accepted login that waits for the authorization service's answer about its Will.
#[derive(Debug)]
pub(crate) struct WillCheck {
    pub(crate) principal: Arc<Principal>,
    pub(crate) data: Option<Bytes>,
}

/// Whether the authentication continues after a packet.
#[derive(Debug)]
pub(crate) enum Exchanged {
    Continue,
    /// The client sent DISCONNECT.
    Left,
}

impl Authentication {
    /// Requests authentication of an otherwise valid CONNECT.
    pub(crate) fn begin(
        negotiated: Box<Negotiated>,
        registration: Box<Registration>,
        password: Option<Bytes>,
        data: Option<Bytes>,
        now: Now,
        out: &mut Vec<Effect>,
    ) -> Self {
        let input = AuthInput {
            stage: Stage::Connect,
            client_id: negotiated.client_id.clone(),
            user_name: registration.username.clone(),
            password,
            method: negotiated.method.clone(),
            data,
        };
        out.push(Effect::Authenticate(Box::new(input)));
        let deadline_ms = now.mono_ms.saturating_add(AUTHENTICATION_MS_MAX);
        Self {
            negotiated,
            registration,
            deadline_ms,
            turn: Turn::Server,
            will_check: None,
        }
    }

    /// Whether this is enhanced authentication. Without a method, packets sent after CONNECT wait
    /// in the backlog.
    pub(crate) fn is_exchange(&self) -> bool {
        self.negotiated.method.is_some()
    }

    /// Whether a verdict is awaited.
    pub(crate) fn awaits_verdict(&self) -> bool {
        self.turn == Turn::Server && self.will_check.is_none()
    }

    /// The violation to report at the deadline.
    pub(crate) fn timeout(&self) -> Violation {
        if self.will_check.is_some() {
            Violation::AuthorizationUnavailable
        } else {
            self.turn.timeout()
        }
    }

    /// Handles a packet during enhanced authentication, before CONNACK.
    ///
    /// # Errors
    /// The violation that CONNACK reports.
    pub(crate) fn handle(
        &mut self,
        packet: Packet,
        out: &mut Vec<Effect>,
    ) -> Result<Exchanged, Violation> {
        match packet {
            Packet::Auth(auth) => {
                let data = continued(*auth, self.negotiated.method.as_ref())?;
                self.turn = further(
                    self.turn,
                    &self.negotiated.client_id,
                    self.negotiated.method.as_ref(),
                    data,
                    out,
                )?;
                Ok(Exchanged::Continue)
            }
            Packet::Disconnect(_) => Ok(Exchanged::Left),
            // [MQTT-3.1.2-30]
            _ => Err(Violation::PacketBeforeConnack),
        }
    }

    /// Sends the client a challenge.
    ///
    /// # Errors
    /// The AUTH packet cannot be sent to this client.
    pub(crate) fn challenge(
        &mut self,
        data: Option<Bytes>,
        out: &mut Vec<Effect>,
    ) -> Result<(), Violation> {
        self.turn = Turn::Client;
        // [MQTT-4.12.0-2] [MQTT-4.12.0-3]
        send_auth(
            &self.negotiated.peer,
            ReasonCode::ContinueAuthentication,
            self.negotiated.method.as_ref(),
            data,
            out,
        )
    }

    /// The question for the authorization service, if the client has a Will and the service
    /// decides.
    pub(crate) fn will_question(&self, principal: &Principal) -> Option<Question> {
        let will = &self
            .registration
            .will
            .as_ref()
            .filter(|_| principal.asks_service())?
            .message;
        Some(Question::publish(&will.topic, will.qos, will.retain))
    }

    /// Authorizes the Will, and adds the client's prefix to its topic. `answer` is that of the
    /// service, if it was asked.
    ///
    /// # Errors
    /// The violation that CONNACK reports.
    pub(crate) fn authorize_will(
        &mut self,
        principal: &Principal,
        answer: Option<ServiceAnswer>,
        switches: Switches,
    ) -> Result<(), Violation> {
        let Some(will) = self
            .registration
            .will
            .as_mut()
            .map(|will| &mut will.message)
        else {
            return Ok(());
        };
        let decision = match answer {
            Some(answer) => principal.decide_publish(&will.topic, will.qos, will.retain, answer),
            None => Decision::of(principal.may_publish(&will.topic, will.qos, will.retain)),
        };
        match decision {
            Decision::Allowed => {}
            Decision::Denied if principal.survives_denial(&will.topic) => {
                self.registration.will = None
            }
            Decision::Denied if switches.is_on(Switch::RefuseDeniedPublish) => {
                let denial = Denial {
                    is_publish: true,
                    topic: will.topic.clone(),
                    qos: will.qos,
                    by_service: answer.is_some(),
                };
                self.registration.will = None;
                self.negotiated.denied_will = Some(Box::new(denial));
            }
            Decision::Denied if answer.is_some() => return Err(Violation::WillDeniedByService),
            Decision::Denied => return Err(Violation::WillNotAuthorized),
            Decision::Unavailable => return Err(Violation::AuthorizationUnavailable),
        }
        if let (Some(will), Some(mount_point)) =
            (&mut self.registration.will, principal.mount_point())
        {
            // The `$` topics that a bridge names are outside any mount point.
            if topic_name::is_reserved(&will.message.topic) {
                return Err(Violation::WillTopicReserved);
            }
            will.message.topic = mount_point
                .mount_topic(&will.message.topic)
                .ok_or(Violation::WillTopicTooLong)?;
        }
        Ok(())
    }

    /// Accepts the client, after `authorize_will`.
    ///
    /// # Errors
    /// The key of the session is too long.
    pub(crate) fn accept(
        self,
        principal: Arc<Principal>,
        data: Option<Bytes>,
        settings: &SessionSettings,
    ) -> Result<(Box<Negotiated>, Box<Registration>), Violation> {
        let Self {
            mut negotiated,
            mut registration,
            ..
        } = self;
        negotiated.claimed_name = registration
            .username
            .clone()
            .filter(|_| negotiated.method.is_some());
        if let Some(client_id) = principal.imposed_client_id() {
            negotiated.client_id = client_id.clone();
            registration.client_id = client_id.clone();
            registration.client_id_assigned = false;
            registration
                .will
                .iter_mut()
                .for_each(|will| will.message.origin = Origin::Client(client_id.clone()));
            let connack = &mut negotiated.connack;
            connack.assigned_client_identifier = connack
                .assigned_client_identifier
                .take()
                .map(|_| client_id.clone());
            connack.response_information = connack
                .response_information
                .take()
                .and_then(|_| settings.response_information_of(client_id));
        }
        if let Some(key) = principal
            .key_prefix()
            .and_then(|prefix| key::wrapped(prefix, &registration.client_id))
        {
            // Reports carry the key as an MQTT string.
            if key.len() > usize::from(u16::MAX) {
                return Err(Violation::ClientIdTooLong);
            }
            registration
                .will
                .iter_mut()
                .for_each(|will| will.message.origin = Origin::Client(key.clone()));
            negotiated.client_id = key.clone();
            registration.client_id = key;
        }
        if principal.hides_claimed_name() {
            registration.username = None;
        }
        // The authenticated name replaces the one in CONNECT.
        if let Some(user_name) = principal.user_name() {
            registration.username = Some(user_name.clone());
        }
        // [MQTT-4.12.0-5]
        negotiated.connack.authentication_data = data.filter(|_| negotiated.method.is_some());
        negotiated.connack.authentication_method = negotiated.method.clone();
        negotiated.principal = principal;
        Ok((negotiated, registration))
    }
}

/// A connected client's Authentication Method and any re-authentication in progress. Other packets
/// are processed meanwhile (MQTT 5 section 4.12.1).
#[derive(Debug)]
pub(crate) struct Enhanced {
    method: ByteString,
    /// The user name in CONNECT, which holds for every authentication of the connection.
    claimed_name: Option<ByteString>,
    again: Option<Reauthentication>,
}

#[derive(Debug)]
struct Reauthentication {
    turn: Turn,
    /// Monotonic ms.
    deadline_ms: u64,
}

impl Enhanced {
    pub(crate) fn new(method: ByteString, claimed_name: Option<ByteString>) -> Self {
        Self {
            method,
            claimed_name,
            again: None,
        }
    }

    /// The deadline of the current re-authentication, monotonic ms.
    pub(crate) fn deadline_ms(&self) -> Option<u64> {
        self.again.as_ref().map(|again| again.deadline_ms)
    }

    /// The violation to report if the current re-authentication has passed its deadline.
    pub(crate) fn timeout(&self, now: Now) -> Option<Violation> {
        self.again
            .as_ref()
            .filter(|again| again.deadline_ms <= now.mono_ms)
            .map(|again| again.turn.timeout())
    }
}

impl Connected {
    /// AUTH from the client.
    pub(crate) fn auth(
        &mut self,
        auth: Auth,
        now: Now,
        out: &mut Vec<Effect>,
    ) -> Result<(), Violation> {
        // [MQTT-4.12.0-7]
        let Some(enhanced) = &mut self.enhanced else {
            return Err(Violation::UnexpectedAuth);
        };
        let client_id = match self.principal.key_prefix() {
            Some(_) => self.client_id.slice_ref(split_key(&self.client_id).1),
            None => self.client_id.clone(),
        };
        if let Some(again) = &mut enhanced.again {
            let data = continued(auth, Some(&enhanced.method))?;
            again.turn = further(again.turn, &client_id, Some(&enhanced.method), data, out)?;
            return Ok(());
        }
        // [MQTT-3.15.2-1]: there is no exchange to continue, and only the server sends Success.
        if auth.reason_code != ReasonCode::ReAuthenticate {
            return Err(Violation::UnexpectedAuth);
        }
        let data = checked(auth, Some(&enhanced.method))?;
        let deadline_ms = now.mono_ms.saturating_add(AUTHENTICATION_MS_MAX);
        enhanced.again = Some(Reauthentication {
            turn: Turn::Server,
            deadline_ms,
        });
        let input = AuthInput {
            stage: Stage::Again,
            client_id,
            user_name: enhanced.claimed_name.clone(),
            password: None,
            method: Some(enhanced.method.clone()),
            data,
        };
        out.push(Effect::Authenticate(Box::new(input)));
        Ok(())
    }

    /// Handles the verdict on a re-authentication.
    ///
    /// # Errors
    /// The violation that ends the connection [MQTT-4.12.1-2].
    pub(crate) fn authenticated(
        &mut self,
        verdict: Verdict,
        now: Now,
        out: &mut Vec<Effect>,
    ) -> Result<(), Violation> {
        let Some(enhanced) = &mut self.enhanced else {
            return Ok(());
        };
        let Some(again) = enhanced
            .again
            .as_mut()
            .filter(|again| again.turn == Turn::Server)
        else {
            return Ok(());
        };
        match verdict {
            Verdict::Continue { data } => {
                again.turn = Turn::Client;
                send_auth(
                    &self.peer,
                    ReasonCode::ContinueAuthentication,
                    Some(&enhanced.method),
                    data,
                    out,
                )
            }
            Verdict::Accept { principal, data } => {
                // The session belongs to the user that began it.
                if principal.user_name() != self.principal.user_name() {
                    return Err(Violation::AnotherUser);
                }
                if principal.mount_point() != self.principal.mount_point() {
                    return Err(Violation::AnotherMountPoint);
                }
                // The service's answers may depend on the attributes of the earlier login.
                if let Some(access) = self.access.existing() {
                    access.lookup.clear();
                }
                self.lifetime = Lifetime::of(&principal, now).map(Box::new);
                self.principal = principal;
                enhanced.again = None;
                send_auth(
                    &self.peer,
                    ReasonCode::Success,
                    Some(&enhanced.method),
                    data,
                    out,
                )
            }
            Verdict::Refuse(refusal) => Err(Violation::NotAuthenticated(match refusal.code {
                code @ (ReasonCode::ServerBusy
                | ReasonCode::BadAuthenticationMethod
                | ReasonCode::ConnectionRateExceeded) => code,
                // Other codes may be valid only in CONNACK.
                _ => ReasonCode::NotAuthorized,
            })),
        }
    }
}

/// The data of an AUTH that continues an exchange.
fn continued(auth: Auth, method: Option<&ByteString>) -> Result<Option<Bytes>, Violation> {
    // [MQTT-3.15.2-1] [MQTT-4.12.0-3]
    if auth.reason_code != ReasonCode::ContinueAuthentication {
        return Err(Violation::UnexpectedAuth);
    }
    checked(auth, method)
}

fn checked(auth: Auth, method: Option<&ByteString>) -> Result<Option<Bytes>, Violation> {
    // [MQTT-4.12.0-5] [MQTT-4.12.1-1]
    if auth.properties.authentication_method.as_ref() != method {
        return Err(Violation::AuthenticationMethodChanged);
    }
    Ok(auth.properties.authentication_data)
}

/// Requests verification of a further step, and returns the new turn.
fn further(
    turn: Turn,
    client_id: &ByteString,
    method: Option<&ByteString>,
    data: Option<Bytes>,
    out: &mut Vec<Effect>,
) -> Result<Turn, Violation> {
    if turn != Turn::Client {
        return Err(Violation::UnexpectedAuth);
    }
    let client_id = client_id.clone();
    let input = AuthInput {
        stage: Stage::Further,
        client_id,
        user_name: None,
        password: None,
        method: method.cloned(),
        data,
    };
    out.push(Effect::Authenticate(Box::new(input)));
    Ok(Turn::Server)
}

fn send_auth(
    peer: &Peer,
    reason_code: ReasonCode,
    method: Option<&ByteString>,
    data: Option<Bytes>,
    out: &mut Vec<Effect>,
) -> Result<(), Violation> {
    // [MQTT-4.12.0-6]
    if method.is_none() {
        return Err(Violation::UnexpectedAuth);
    }
    let properties = AuthProperties {
        authentication_method: method.cloned(),
        authentication_data: data,
        ..AuthProperties::default()
    };
    // The exchange cannot continue if AUTH exceeds the client's Maximum Packet Size.
    match peer.send(
        Packet::Auth(Box::new(Auth {
            reason_code,
            properties,
        })),
        out,
    ) {
        true => Ok(()),
        false => Err(Violation::AuthTooLarge),
    }
}
