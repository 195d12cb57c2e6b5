//! Asks the authorization service about the subscription of a caller, and asks again after a
//! withdrawal.

use std::future::poll_fn;
use std::sync::Arc;

use parking_lot::Mutex;

use super::{Caller, Revocation};
use crate::actor::auth::authorizer::{
    Authorizer, Question, RETRY_INTERVAL, Replies, ServiceAnswer, Subject,
};
use crate::mqtt::{QoS, SubscriptionFilter};

/// Why a caller may not subscribe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Denial {
    Forbidden,
    /// The authorization service gave no answer.
    Unavailable,
}

#[derive(Clone)]
pub(super) struct Authorization {
    pub(super) authorizer: Arc<Authorizer>,
    subject: Arc<Subject>,
    last: Arc<Mutex<Option<Answered>>>,
}

struct Answered {
    question: Question,
    answer: ServiceAnswer,
    /// That of the authorizer when the question was asked.
    generation: u64,
}

impl Authorization {
    pub(super) fn new(authorizer: &Arc<Authorizer>, subject: Subject) -> Self {
        Self {
            authorizer: Arc::clone(authorizer),
            subject: Arc::new(subject),
            last: Arc::default(),
        }
    }

    /// The last answer, if it was to this question and no withdrawal has followed it.
    fn current_answer(&self, question: &Question) -> Option<ServiceAnswer> {
        let is_current = |last: &&Answered| {
            last.question == *question && last.generation == self.authorizer.generation()
        };
        self.last
            .lock()
            .as_ref()
            .filter(is_current)
            .map(|last| last.answer)
    }
}

impl Caller {
    /// Like [`Self::may_subscribe`], but asks the authorization service if the node has one. The
    /// filter has no prefix.
    pub async fn authorize_subscribe(
        &self,
        filter: &SubscriptionFilter,
        qos: QoS,
    ) -> Result<(), Denial> {
        let Some(Authorization {
            authorizer,
            subject,
            last,
        }) = &self.authorization
        else {
            return self
                .may_subscribe(filter, qos)
                .then_some(())
                .ok_or(Denial::Forbidden);
        };
        let question = Question::subscribe(filter, qos);
        let generation = authorizer.generation();
        let answer = authorizer.ask(subject, &question).await;
        *last.lock() = Some(Answered {
            question,
            answer,
            generation,
        });
        self.decide(answer, filter, qos)
    }

    /// Like [`Self::revoked`], for a subscription that `authorize_subscribe` has allowed.
    /// Withdrawals reach it only while the future exists.
    pub async fn subscription_revoked(&self, filter: &SubscriptionFilter, qos: QoS) -> Revocation {
        match &self.authorization {
            // Boxed, because every stream pays for the size of this future.
            Some(authorization) => {
                Box::pin(self.follow_withdrawals(authorization, filter, qos)).await
            }
            None => {
                self.revoked(|principal| principal.may_subscribe(filter, qos))
                    .await
            }
        }
    }

    async fn follow_withdrawals(
        &self,
        authorization: &Authorization,
        filter: &SubscriptionFilter,
        qos: QoS,
    ) -> Revocation {
        let Authorization {
            authorizer,
            subject,
            ..
        } = authorization;
        let question = Question::subscribe(filter, qos);
        let watch = authorizer.watch(Arc::clone(subject));
        let mut known = authorization.current_answer(&question);
        let mut replies = Replies::default();
        let is_forbidden = |answer| self.decide(answer, filter, qos) == Err(Denial::Forbidden);
        loop {
            let ask_again = async {
                if known.is_some() {
                    replies.append(poll_fn(|cx| watch.poll_withdrawals(cx)).await);
                }
                loop {
                    let answer = authorizer.ask(subject, &question).await;
                    let is_answered = answer != ServiceAnswer::Unavailable;
                    std::mem::take(&mut replies)
                        .send(usize::from(is_forbidden(answer)), is_answered);
                    if is_answered {
                        return answer;
                    }
                    let next = tokio::time::timeout(
                        RETRY_INTERVAL,
                        poll_fn(|cx| watch.poll_withdrawals(cx)),
                    );
                    replies.append(next.await.unwrap_or_default());
                }
            };
            let answer = tokio::select! {
                revocation = self.revoked(|_| !known.is_some_and(is_forbidden)) => return revocation,
                answer = ask_again => answer,
            };
            if is_forbidden(answer) {
                return Revocation::Forbidden;
            }
            known = Some(answer);
        }
    }

    /// A caller's messages are not checked one by one, so after `ignore` its own permissions must
    /// cover the whole filter.
    fn decide(
        &self,
        answer: ServiceAnswer,
        filter: &SubscriptionFilter,
        qos: QoS,
    ) -> Result<(), Denial> {
        let own = self.own_principal().map_err(|_| Denial::Forbidden)?;
        match answer {
            ServiceAnswer::Allow => Ok(()),
            ServiceAnswer::Ignore
                if own.has_own_permissions() && own.may_subscribe(filter, qos) =>
            {
                Ok(())
            }
            ServiceAnswer::Ignore | ServiceAnswer::Deny | ServiceAnswer::Rejected => {
                Err(Denial::Forbidden)
            }
            ServiceAnswer::Unavailable => Err(Denial::Unavailable),
        }
    }
}
