//! A client's pending asynchronous requests. Their results are handled in request order, so
//! acknowledgements leave in the order the packets arrived [MQTT-4.6.0-2] to [MQTT-4.6.0-4].

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context as TaskContext, Poll};

use actix::Context;
use futures_util::FutureExt;

use crate::actor::context::ServerContext;
use crate::actor::publish::Stored;
use crate::actor::publish::run::Run;
use crate::session::LazyBox;

use super::Client;
use super::inbound::Storing;

/// A longer list is freed once it is empty, so that an idle connection keeps at most about 1 KiB.
const KEPT_MAX: usize = 16;

/// Handles the result of a request.
type Continuation = Box<dyn FnOnce(&mut Client, &mut Context<Client>)>;

/// A pending request.
pub(super) enum Deferred {
    /// Messages that take one command each. Only the newest request can be a run that is not
    /// submitted.
    Run(Box<Run<Storing>>),
    /// Any other message that is being stored.
    Publish(Stored, Storing),
    /// A SUBSCRIBE that is being stored.
    Subscribe(Request),
    /// A SUBSCRIBE that changes nothing, and so submits no command.
    Confirm(Request),
    /// An UNSUBSCRIBE that is being stored.
    Unsubscribe(Request),
    Other(Request),
}

type Request = Pin<Box<dyn Future<Output = Continuation>>>;

/// Submits the run that is being collected. It must precede the client's next command or request.
pub(super) fn submit_run(deferred: &mut LazyBox<VecDeque<Deferred>>, node: &ServerContext) {
    if let Some(Deferred::Run(run)) = deferred.existing().and_then(VecDeque::back_mut) {
        run.submit(node);
    }
}

fn request<T: 'static>(
    future: impl Future<Output = T> + 'static,
    then: impl FnOnce(T, &mut Client, &mut Context<Client>) + 'static,
) -> Request {
    // An `async` block would hold the future twice: as a capture, and while it is awaited.
    Box::pin(future.map(move |answer| {
        Box::new(move |client: &mut Client, ctx: &mut Context<Client>| then(answer, client, ctx))
            as Continuation
    }))
}

impl Client {
    pub(super) fn submit_run(&mut self) {
        submit_run(&mut self.deferred, self.local.node());
    }

    pub(super) fn push_request(&mut self, request: Deferred) {
        self.submit_run();
        self.deferred.push_back(request);
    }

    /// Calls `then` with the future's result, after the results of all earlier requests.
    pub(super) fn defer<T: 'static>(
        &mut self,
        future: impl Future<Output = T> + 'static,
        then: impl FnOnce(T, &mut Self, &mut Context<Self>) + 'static,
    ) {
        self.push_request(Deferred::Other(request(future, then)));
    }

    /// Like `defer`, for a SUBSCRIBE or UNSUBSCRIBE. `kind` is its variant of `Deferred`.
    pub(super) fn defer_subscribe<T: 'static>(
        &mut self,
        kind: fn(Request) -> Deferred,
        future: impl Future<Output = T> + 'static,
        then: impl FnOnce(T, &mut Self, &mut Context<Self>) + 'static,
    ) {
        self.push_request(kind(request(future, then)));
    }

    /// Whether a pending request may still change the session's subscriptions.
    pub(super) fn may_change_subscriptions(&self) -> bool {
        self.deferred.get().is_some_and(|deferred| {
            deferred.iter().any(|request| {
                matches!(
                    request,
                    Deferred::Subscribe(_) | Deferred::Unsubscribe(_) | Deferred::Other(_)
                )
            })
        })
    }

    /// Like `defer`, for a follow-up request that keeps the position of the one just completed.
    pub(super) fn defer_first<T: 'static>(
        &mut self,
        future: impl Future<Output = T> + 'static,
        then: impl FnOnce(T, &mut Self, &mut Context<Self>) + 'static,
    ) {
        self.defer(future, then);
        self.deferred.get_mut().rotate_right(1);
    }

    /// Handles completed requests in order, up to the first pending one.
    pub(super) fn poll_deferred(&mut self, ctx: &mut Context<Self>, cx: &mut TaskContext<'_>) {
        self.poll_requests(ctx, cx);
        while self.store_first_pages() {
            self.poll_requests(ctx, cx);
        }
    }

    /// Only a further SUBSCRIBE or UNSUBSCRIBE is handled between a page of retained messages and
    /// its command.
    fn must_store_first_pages(&self) -> bool {
        self.first_pages().is_some_and(|pages| {
            let next = self.deferred.front();
            pages.is_full()
                || !matches!(
                    next,
                    Some(Deferred::Subscribe(_) | Deferred::Confirm(_) | Deferred::Unsubscribe(_))
                )
        })
    }

    fn poll_requests(&mut self, ctx: &mut Context<Self>, cx: &mut TaskContext<'_>) {
        let mut has_stored = false;
        while !self.must_store_first_pages()
            && let Some(deferred) = self.deferred.existing()
            && let Some(front) = deferred.front_mut()
        {
            match front {
                Deferred::Run(run) => {
                    run.submit(self.local.node());
                    match run.poll_next(cx) {
                        Poll::Ready(Some((storing, result))) => {
                            self.stored(storing, result, ctx);
                            has_stored = true;
                        }
                        Poll::Ready(None) => _ = deferred.pop_front(),
                        Poll::Pending => break,
                    }
                }
                Deferred::Publish(stored, _) => {
                    let Poll::Ready(result) = stored.as_mut().poll(cx) else {
                        break;
                    };
                    let Some(Deferred::Publish(_, storing)) = deferred.pop_front() else {
                        break;
                    };
                    self.stored(storing, result, ctx);
                    has_stored = true;
                }
                Deferred::Subscribe(_)
                | Deferred::Confirm(_)
                | Deferred::Unsubscribe(_)
                | Deferred::Other(_)
                    if std::mem::take(&mut has_stored) =>
                {
                    self.run_effects(ctx)
                }
                Deferred::Subscribe(request)
                | Deferred::Confirm(request)
                | Deferred::Unsubscribe(request)
                | Deferred::Other(request) => {
                    let Poll::Ready(go_on) = request.as_mut().poll(cx) else {
                        break;
                    };
                    deferred.pop_front();
                    if deferred.is_empty() && !self.inbound.has_published() {
                        // Many connections never make another request.
                        self.deferred.clear();
                    }
                    go_on(self, ctx);
                }
            }
        }
        if self
            .deferred
            .get()
            .is_some_and(|deferred| deferred.is_empty() && deferred.capacity() > KEPT_MAX)
        {
            self.deferred.clear();
        }
        if has_stored {
            self.run_effects(ctx);
        }
    }
}
