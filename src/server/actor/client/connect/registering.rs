//! Awaits the outcome of a connect command, and undoes a registration that no actor claims.
//!
//! Its client has not been accepted, so such a registration ends without its Will.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use crate::actor::client::close::deregister::propose;
use crate::actor::context::ServerContext;
use crate::actor::mailbox::messages::Identity;
use crate::cluster::{Cluster, SubmitError};
use crate::mqtt::ReasonCode;
use crate::replica::event::Outcome;
use crate::replica::{Command, ConnectionRef};
use crate::session::Registered;
use crate::signal::Initiator;

/// A registration that the shard accepted. If it is dropped without `take`, the connection is
/// deregistered.
pub(crate) struct PendingRegistration {
    node: Arc<ServerContext>,
    identity: Identity,
    connection: ConnectionRef,
    keeps_will: bool,
    registered: Option<Registered>,
}

impl PendingRegistration {
    pub(crate) fn session_present(&self) -> bool {
        self.registered
            .as_ref()
            .is_some_and(|registered| registered.session_present)
    }

    /// Passes responsibility for the registration to the actor.
    pub(crate) fn take(mut self) -> Registered {
        self.registered.take().unwrap_or_default()
    }
}

impl Drop for PendingRegistration {
    fn drop(&mut self) {
        if self.registered.is_none() {
            return;
        }
        let command = Command::Disconnect {
            client: self.identity.client().clone(),
            connection: self.connection,
            initiator: Initiator::Unspecified,
            reason_code: None,
            will: self.keeps_will,
            session_expiry_interval_s: None,
            sent_seq: 0,
        };
        propose(
            Arc::clone(&self.node),
            &self.identity,
            command,
            self.connection,
        );
    }
}

/// Why a registration failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NotRegistered {
    /// The CONNECT had no effect, and the client gets this code.
    Refused(ReasonCode),
    /// The CONNECT may have taken effect or may still do so, so any CONNACK could be wrong.
    Unknown,
}

impl NotRegistered {
    fn of(error: SubmitError) -> Self {
        match error {
            SubmitError::Unknown => Self::Unknown,
            SubmitError::Overloaded => Self::Refused(ReasonCode::ServerBusy),
            SubmitError::Unavailable => Self::Refused(ReasonCode::ServerUnavailable),
        }
    }
}

type Submitted = Pin<Box<dyn Future<Output = Result<Outcome, SubmitError>>>>;

/// A pending registration. If it is dropped early, its command is withdrawn or undone, and it
/// makes no further attempt to take over another connection.
pub(crate) struct Registering {
    node: Arc<ServerContext>,
    identity: Identity,
    connection: ConnectionRef,
    keeps_will: bool,
    /// The command is submitted at the first poll, or later.
    was_polled: bool,
    /// `None` after the outcome has arrived.
    submitted: Option<Submitted>,
}

impl Registering {
    pub(crate) fn new(
        node: Arc<ServerContext>,
        identity: Identity,
        connection: ConnectionRef,
        submitted: impl Future<Output = Result<Outcome, SubmitError>> + 'static,
    ) -> Self {
        Self {
            node,
            identity,
            connection,
            keeps_will: false,
            was_polled: false,
            submitted: Some(Box::pin(submitted)),
        }
    }

    /// Sets whether the Will is published even if the registration is undone.
    pub(super) fn keeping_will(mut self, keeps_will: bool) -> Self {
        self.keeps_will = keeps_will;
        self
    }

    fn answer(
        &self,
        outcome: Result<Outcome, SubmitError>,
    ) -> Result<PendingRegistration, NotRegistered> {
        let claim = |registered| PendingRegistration {
            node: Arc::clone(&self.node),
            identity: self.identity.clone(),
            connection: self.connection,
            keeps_will: self.keeps_will,
            registered: Some(registered),
        };
        match outcome {
            Ok(Outcome::Connected(outcome)) => Ok(claim(Registered {
                session_present: outcome.session_present,
                received_packet_ids: outcome.received_packet_ids,
            })),
            Ok(Outcome::Refused(code)) => Err(NotRegistered::Refused(code)),
            Ok(_) => Err(NotRegistered::Refused(ReasonCode::ServerUnavailable)),
            Err(error) => {
                if error == SubmitError::Unknown {
                    // The connection may be registered. Deregister it, and let the client retry.
                    drop(claim(Registered::default()));
                }
                Err(NotRegistered::of(error))
            }
        }
    }
}

impl Future for Registering {
    type Output = Result<PendingRegistration, NotRegistered>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.was_polled = true;
        let Some(submitted) = &mut self.submitted else {
            return Poll::Ready(Err(NotRegistered::Unknown));
        };
        let outcome = std::task::ready!(submitted.as_mut().poll(cx));
        self.submitted = None;
        Poll::Ready(self.answer(outcome))
    }
}

impl Drop for Registering {
    fn drop(&mut self) {
        if self.submitted.take().is_none() || !self.was_polled {
            return;
        }
        let withdraw =
            |cluster: &Cluster| cluster.withdraw_connect(self.identity.shard, self.connection);
        if !self.node.cluster().is_some_and(withdraw) {
            // The disconnect follows the connect, because a node's commands apply in order.
            drop(self.answer(Err(SubmitError::Unknown)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_connect_that_was_never_sent_is_refused_with_a_code() {
        assert_eq!(
            NotRegistered::of(SubmitError::Unknown),
            NotRegistered::Unknown
        );
        assert_eq!(
            NotRegistered::of(SubmitError::Unavailable),
            NotRegistered::Refused(ReasonCode::ServerUnavailable)
        );
        assert_eq!(
            NotRegistered::of(SubmitError::Overloaded),
            NotRegistered::Refused(ReasonCode::ServerBusy)
        );
    }
}
