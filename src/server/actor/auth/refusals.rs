//! Records a refused client in the counters, in `event.log` and in the findings. The listeners, the
//! client actor and the `AuthService` all use [`Recorder::record`].

use std::time::{Duration, Instant};

use super::log_refusal;
use crate::actor::findings::{Findings, Incident, Kind, RefusalCause};
use crate::actor::mailbox::clock;
use crate::auth::Refusal;
use crate::telemetry::RateLimited;
use crate::telemetry::event_log::{ClientInfo, Event, EventLog};
use crate::telemetry::metrics::Metrics;
use crate::telemetry::native_metrics::LoginFailure;

/// A connect storm must not rotate all other lines out of `event.log`.
static LINES: RateLimited = RateLimited::with_burst(Duration::from_millis(10), 10_000);

/// The client that is refused.
#[derive(Clone, Copy)]
pub(crate) struct Attempt<'a> {
    /// The session key, or the client id before that is known. `None` if no CONNECT was read.
    pub(crate) client_id: Option<&'a str>,
    /// The client never learns this id, and gets another one at each attempt.
    pub(crate) is_id_assigned: bool,
    pub(crate) ip: Option<&'a str>,
    /// It must be safe to log.
    pub(crate) user_name: Option<&'a str>,
    /// False for a re-authentication, and for a caller that is not an MQTT client.
    pub(crate) is_connect: bool,
}

/// Why a client is refused.
#[derive(Clone, Copy)]
pub(crate) struct Refused<'a> {
    pub(crate) cause: RefusalCause,
    /// The text that the client gets.
    pub(crate) reason: &'a str,
    /// The text for operators, who may learn more.
    pub(crate) explanation: &'a str,
    /// Set if it also counts in the metrics of logins.
    pub(crate) failure: Option<LoginFailure>,
}

impl<'a> Refused<'a> {
    pub(crate) fn new(cause: RefusalCause, reason: &'a str) -> Self {
        Self {
            cause,
            reason,
            explanation: reason,
            failure: None,
        }
    }

    pub(crate) fn of(refusal: Refusal) -> Self {
        Self::new(refusal.cause, refusal.reason)
    }

    pub(crate) fn counted_as(self, failure: LoginFailure) -> Self {
        Self {
            failure: Some(failure),
            ..self
        }
    }

    /// Whether the client's login was checked, and has failed.
    fn is_failed_login(&self) -> bool {
        self.failure.is_some()
            && !matches!(
                self.cause,
                RefusalCause::Banned
                    | RefusalCause::LoginOverload
                    | RefusalCause::AuthenticationUnavailable
            )
    }
}

/// The places in which a node records refusals.
pub(crate) struct Recorder<'a> {
    pub(crate) metrics: &'a Metrics,
    pub(crate) events: &'a EventLog,
    pub(crate) findings: &'a Findings,
}

impl Recorder<'_> {
    pub(crate) fn record(&self, attempt: Attempt<'_>, refused: Refused<'_>) {
        if attempt.is_connect {
            self.metrics.refusals.count(refused.cause);
        }
        if let Some(failure) = refused.failure {
            self.metrics.own.login_failed(failure);
        }
        let listed_id = attempt.client_id.filter(|_| !attempt.is_id_assigned);
        self.findings
            .record(listed_id.unwrap_or_default(), incident(attempt, refused));
        let who = ClientInfo {
            client_id: attempt.client_id,
            ip: attempt.ip,
        };
        if refused.is_failed_login() {
            self.log_failed_login(who, attempt.user_name, refused.reason);
        } else if attempt.is_connect && self.events.is_on() {
            self.log_refused(who, refused);
        }
    }

    fn log_failed_login(&self, who: ClientInfo<'_>, user_name: Option<&str>, reason: &str) {
        log_refusal(who.ip, who.client_id.unwrap_or_default(), user_name, reason);
        if self.events.is_on() {
            self.events.record(&Event::LoginFailed {
                who,
                user_name,
                reason,
            });
        }
    }

    fn log_refused(&self, who: ClientInfo<'_>, refused: Refused<'_>) {
        let Some(unlisted) = LINES.admit(Instant::now()) else {
            return;
        };
        let count = unlisted.to_string();
        let fields = [
            ("cause", refused.cause.label()),
            ("reason", refused.reason),
            ("earlier refusals not listed", &count),
        ];
        let fields = &fields[..2 + usize::from(unlisted > 0)];
        self.events.record_fields("was refused", who, fields);
    }
}

fn incident<'a>(attempt: Attempt<'a>, refused: Refused<'a>) -> Incident<'a> {
    let at_ms = clock::wall_ms();
    if refused.cause == RefusalCause::Banned {
        return Incident::new(Kind::Banned, "", attempt.ip.unwrap_or_default(), at_ms);
    }
    let user = attempt.user_name.unwrap_or_default();
    Incident::refused(refused.cause, refused.explanation, user, at_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_cause_is_a_finding_and_is_counted_only_for_a_connect() {
        for cause in RefusalCause::ALL {
            let metrics = Metrics::new().unwrap();
            let findings = Findings::default();
            let recorder = Recorder {
                metrics: &metrics,
                events: &EventLog::default(),
                findings: &findings,
            };
            for is_connect in [true, false] {
                let attempt = Attempt {
                    client_id: Some("c"),
                    is_id_assigned: false,
                    ip: None,
                    user_name: None,
                    is_connect,
                };
                recorder.record(attempt, Refused::new(cause, "a reason"));
            }
            let series = format!("refusals_total{{cause=\"{}\"}} 1\n", cause.label());
            assert!(metrics.encode().contains(&series), "{cause:?}");
            assert_eq!(metrics.refusals.total(), 1, "{cause:?}");
            let found = findings.of("c");
            let found: Vec<_> = found
                .iter()
                .map(|it| (it.kind, it.refusal, it.count))
                .collect();
            let expected = match cause {
                RefusalCause::Banned => (Kind::Banned, None, 2),
                _ => (Kind::RefusedConnect, Some(cause), 2),
            };
            assert_eq!(found, [expected]);
        }
    }
}
