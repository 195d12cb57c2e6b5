//! Sends batches to one URL, and interprets the responses.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use reqwest::header::{CONTENT_TYPE, DATE, HeaderMap, RETRY_AFTER};
use reqwest::{Client, StatusCode};
use troupemq_cluster::clock::wall_ms;
use troupemq_core::signal::DropReason;
use troupemq_server::consumer::{Cause, Failure, Item, Sink, Verdict, Written};

use super::settings::Webhook;
use super::{body, signature};
use crate::http_client;

/// A response body up to this size is read, so that its connection can be used again.
const RESPONSE_BYTES_MAX: usize = 64 * 1024;

pub(super) struct WebhookSink {
    webhook: Arc<Webhook>,
    client: Client,
    cause: Option<Cause>,
}

impl WebhookSink {
    pub(super) fn new(webhook: Arc<Webhook>, client: Client) -> Self {
        Self {
            webhook,
            client,
            cause: None,
        }
    }

    /// Returns the status of the response, and its `Retry-After`.
    async fn post(
        &self,
        batch: &[Item],
    ) -> Result<(StatusCode, Option<Duration>), (Cause, Failure)> {
        let body = body::encode(batch)
            .map_err(|error| (Cause::Unclear, Failure::new(error.to_string())))?;
        let id = body::id(batch);
        let timestamp_s = wall_ms() / 1000;
        let mut request = self
            .client
            .post(self.webhook.url.clone())
            .header(CONTENT_TYPE, "application/json");
        if !self.webhook.keys.is_empty() {
            request = request.header(
                "webhook-signature",
                signature::sign(&self.webhook.keys, &id, timestamp_s, &body),
            );
        }
        let request = request
            .header("webhook-id", id)
            .header("webhook-timestamp", timestamp_s)
            .headers(self.webhook.headers.clone());
        let response = http_client::send_repeatable(request.body(body))
            .await
            .map_err(|error| unanswered(error, self.webhook.timeout))?;
        let answer = (
            response.status(),
            retry_after(response.headers(), wall_ms()),
        );
        // The status alone decides.
        let _ = http_client::read_body(response, RESPONSE_BYTES_MAX).await;
        Ok(answer)
    }
}

impl Sink for WebhookSink {
    async fn write(&mut self, batch: &[Item]) -> Written {
        let (cause, failure) = match self.post(batch).await {
            Ok((status, _)) if status.is_success() => return Written::all_done(batch),
            Ok((status, retry_after)) => {
                let is_final = self.webhook.drop_statuses.contains(&status.as_u16());
                if is_final && batch.len() == 1 {
                    return Written {
                        verdicts: vec![rejected(status)],
                        failure: None,
                    };
                }
                let cause = match status.as_u16() {
                    code if is_final || (code == 413 && batch.len() > 1) => Cause::Refused,
                    code if code < 400 || retry_after.is_some() => Cause::Outage,
                    401 | 407 | 429 | 503 => Cause::Busy,
                    408 | 504 => Cause::TimedOut,
                    _ => Cause::Unclear,
                };
                (
                    cause,
                    Failure {
                        text: format!("the server answered {status}{}", advice(status)),
                        retry_after,
                    },
                )
            }
            Err(failed) => failed,
        };
        self.cause = Some(match cause {
            Cause::Unclear if self.webhook.drop_statuses.is_empty() => Cause::Busy,
            Cause::TimedOut if self.webhook.drop_statuses.is_empty() => Cause::Slow,
            cause => cause,
        });
        Written::failed(failure)
    }

    fn take_cause(&mut self) -> Option<Cause> {
        self.cause.take()
    }

    /// With `none`, a timeout is an outage, so no message is retried beside the others.
    fn concurrent(&self) -> Option<Self> {
        self.for_replays()
            .filter(|_| !self.webhook.drop_statuses.is_empty())
    }

    fn for_replays(&self) -> Option<Self> {
        Some(Self::new(Arc::clone(&self.webhook), self.client.clone()))
    }
}

fn unanswered(error: reqwest::Error, timeout: Duration) -> (Cause, Failure) {
    let (cause, advice) = if error.is_connect() {
        (Cause::Outage, String::new())
    } else if error.is_timeout() {
        (
            Cause::TimedOut,
            format!(
                " after {timeout:?}; if this repeats, raise <timeout-ms> or lower batch/max-messages"
            ),
        )
    } else {
        (Cause::Unclear, String::new())
    };
    (cause, Failure::new(http_client::describe(error) + &advice))
}

fn rejected(status: StatusCode) -> Verdict {
    let is_too_large = status == StatusCode::PAYLOAD_TOO_LARGE;
    let reason = if is_too_large {
        DropReason::MaximumPacketSizeExceeded
    } else {
        DropReason::InternalError
    };
    Verdict::Rejected {
        reason,
        detail: format!("the server answered {status} to a single message"),
    }
}

fn advice(status: StatusCode) -> &'static str {
    match status.as_u16() {
        300..=399 => "; redirects are not followed, so put the final address into <url>",
        401 | 403 => "; check <secret> and <header>",
        404 | 405 | 410 => "; check <url>",
        400 | 413 | 415 | 422 => {
            "; to drop the messages that it refuses at once, add the status to <drop-statuses>"
        }
        _ => "",
    }
}

/// Reads `Retry-After`, which is seconds or a date. A date counts from the server's own clock.
fn retry_after(headers: &HeaderMap, now_ms: u64) -> Option<Duration> {
    let text = |name| headers.get(name)?.to_str().ok().map(str::trim);
    let value = text(RETRY_AFTER)?;
    if !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_digit()) {
        return Some(Duration::from_secs(value.parse().unwrap_or(u64::MAX)));
    }
    let now = text(DATE)
        .and_then(|date| httpdate::parse_http_date(date).ok())
        .unwrap_or(UNIX_EPOCH + Duration::from_millis(now_ms));
    httpdate::parse_http_date(value)
        .ok()?
        .duration_since(now)
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        let seconds = |value: &str, date: Option<&str>| {
            let mut headers = HeaderMap::new();
            headers.insert(RETRY_AFTER, value.parse().unwrap());
            headers.extend(date.map(|date| (DATE, date.parse().unwrap())));
            retry_after(&headers, 784_111_770_000).map(|wait| wait.as_secs())
        };
        let date = "Sun, 06 Nov 1994 08:49:37 GMT";
        assert_eq!(seconds("120", None), Some(120));
        assert_eq!(seconds("99999999999999999999999", None), Some(u64::MAX));
        assert_eq!(seconds(date, None), Some(7));
        assert_eq!(
            seconds(date, Some("Sun, 06 Nov 1994 08:48:37 GMT")),
            Some(60)
        );
        assert_eq!(seconds(date, Some("Sun, 06 Nov 1994 09:00:00 GMT")), None);
        assert_eq!(seconds("soon", None), None);
    }
}
