//! Deregisters a connection from its shard, even after the client actor is gone.

use std::sync::Arc;
use std::time::Duration;

use actix_rt::time::timeout;
use futures_util::future::{Either, OptionFuture};

use crate::actor::client::Client;
use crate::actor::context::ServerContext;
use crate::actor::mailbox::messages::Identity;
use crate::cluster::SubmitError;
use crate::mqtt::ReasonCode;
use crate::replica::{Command, ConnectionRef};
use crate::session::End;
use crate::signal::Initiator;

/// Retry interval while the shard is unavailable or overloaded.
const RETRY: Duration = Duration::from_millis(200);
/// A DISCONNECT waits no longer than this for the client's messages. It must precede the end of a
/// takeover flush, or the Will would be published.
const ROUTING_WAIT_MAX: Duration = Duration::from_millis(500);

impl Client {
    pub(in crate::actor::client) fn end(&mut self, end: End) {
        self.lifecycle.ended = (end.initiator, end.reason_code);
        self.store_unconfirmed();
        self.propose_end(end);
    }

    pub(in crate::actor::client) fn store_unconfirmed(&self) {
        if let Some(identity) = self.identity.as_ref().filter(|it| it.persistent) {
            self.local.store_unconfirmed(identity, self.connection);
        }
    }

    /// Submits the disconnect of a connection whose actor panicked.
    pub(super) fn fail(&self) {
        self.propose_end(End {
            initiator: Initiator::Unspecified,
            reason_code: None,
            will: true,
            session_expiry_interval_s: None,
        });
    }

    fn propose_end(&self, end: End) {
        let Some(identity) = &self.identity else {
            return;
        };
        // As in HiveMQ, a stopping node reports its disconnects as UNSPECIFIED, without a reason
        // code.
        let (initiator, reason_code) =
            if self.lifecycle.node_stopping && end.initiator == Initiator::Server {
                (Initiator::Unspecified, None)
            } else {
                (end.initiator, end.reason_code.map(ReasonCode::byte))
            };
        let command = Command::Disconnect {
            client: identity.client().clone(),
            connection: self.connection,
            initiator,
            reason_code: if initiator == Initiator::Unspecified {
                self.code_for_shard().map(ReasonCode::byte)
            } else {
                reason_code
            },
            will: end.will && !self.lifecycle.will_revoked,
            session_expiry_interval_s: end.session_expiry_interval_s,
            sent_seq: self.outbound.sent_seq(),
        };
        let node = Arc::clone(self.local.node());
        let connection = self.connection;
        if let Some((routed, place)) = node.retain_order.follow_routing(identity.client()) {
            // The client's Will and its next connection must follow the messages that still wait.
            let (identity, has_will) = (identity.clone(), end.will);
            actix_rt::spawn(async move {
                if has_will {
                    let _ = routed.clone().await;
                } else {
                    let _ = timeout(ROUTING_WAIT_MAX, routed.clone()).await;
                }
                propose(node, &identity, command, connection);
                let _ = routed.await;
                drop(place);
            });
            return;
        }
        let submitted = submit(node, identity, command, connection);
        self.local
            .close_pacer
            .await_outcome(identity.shard, Box::pin(submitted));
    }

    /// The code for a connection that ended without a DISCONNECT. Only the shard sees it.
    fn code_for_shard(&self) -> Option<ReasonCode> {
        let cluster = self.local.node().cluster()?;
        (self.lifecycle.node_stopping || cluster.is_draining_or_stopping())
            .then_some(ReasonCode::ServerShuttingDown)
    }
}

/// Submits a disconnect, and retries until it is stored. It stops if the node's incarnation ends,
/// because `NodeDown` then ends its connections.
pub(crate) fn propose(
    node: Arc<ServerContext>,
    of: &Identity,
    command: Command,
    connection: ConnectionRef,
) {
    actix_rt::spawn(submit(node, of, command, connection));
}

/// Like `propose`. The result awaits the first outcome, and starts a task if it has to retry.
fn submit(
    node: Arc<ServerContext>,
    of: &Identity,
    command: Command,
    connection: ConnectionRef,
) -> impl Future<Output = ()> + use<> {
    let shard = of.shard;
    let leaves_nothing = of.leaves_nothing;
    let submit = move |node: &ServerContext, command: &Command| {
        let command = node.skip_unneeded_outbox(command.clone());
        let cluster = node.cluster()?;
        Some(if leaves_nothing && command.bypasses_outbox() {
            Either::Left(cluster.submit_volatile(shard, command))
        } else {
            Either::Right(cluster.submit(shard, command))
        })
    };
    let first = submit(&node, &command);
    let has_failed = |outcome| {
        matches!(
            outcome,
            Some(Err(SubmitError::Unavailable | SubmitError::Overloaded))
        )
    };
    async move {
        if !has_failed(OptionFuture::from(first).await) {
            return;
        }
        actix_rt::spawn(async move {
            loop {
                actix_rt::time::sleep(RETRY).await;
                if node.incarnation() != connection.incarnation
                    || !has_failed(OptionFuture::from(submit(&node, &command)).await)
                {
                    return;
                }
            }
        });
    }
}
