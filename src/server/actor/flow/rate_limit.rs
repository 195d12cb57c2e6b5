//! Limits the messages and bytes that each connection publishes per second.
//!
//! A connection that is ahead of its rate is not read until it is back within it, so TCP slows the
//! client down and no message is dropped. For each rate, a connection stores only the time at which
//! its token bucket is full again.

use std::time::Duration;

use prometheus::IntCounter;
use troupemq_core::token_bucket::TokenBucket;

use crate::config::{CustomSection, Rule, Section, View};
use crate::telemetry::{Metrics, MetricsError};

/// `<client-rate-limits>`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RateLimitSettings {
    /// 0 means no limit.
    messages_per_s: u64,
    bytes_per_s: u64,
    burst_ms: u64,
    exempt_users: Vec<String>,
    exempt_listeners: Vec<String>,
}

impl RateLimitSettings {
    pub fn is_enabled(&self) -> bool {
        self.messages_per_s > 0 || self.bytes_per_s > 0
    }
}

impl CustomSection for RateLimitSettings {
    fn section() -> Section {
        let rules = [
            Rule::number(
                "messages-per-second",
                0..=1_000_000_000,
                "PUBLISH packets of one connection. 0 means no limit.",
            )
            .default(0),
            Rule::bytes(
                "bytes-per-second",
                0,
                "The size of these packets. 0 means no limit.",
            )
            .default(0),
            // Paused connections resume every 100 ms, so a shorter burst would lower the rate.
            Rule::number(
                "burst-ms",
                200..=3_600_000,
                "How far a connection may be ahead of its rates.",
            )
            .default(1000)
            .unit("ms"),
            Rule::text("exempt-user", "An authenticated user without limits.")
                .repeated()
                .if_absent("none"),
            Rule::word("exempt-listener", "The name of a listener without limits.")
                .repeated()
                .if_absent("none"),
        ];
        let intro = "Slows down clients that publish too fast, without dropping messages. See [limits.md](limits.md#client-rate-limits).";
        Section::new("client-rate-limits", "Client rate limits", intro)
            .rules(rules)
            .examples(
                "<client-rate-limits>\n  <messages-per-second>100</messages-per-second>\n  <bytes-per-second>64KiB</bytes-per-second>\n\
                 </client-rate-limits>",
                &[],
            )
    }

    fn read(limits: &View<'_>) -> Self {
        if !limits.at("messages-per-second").exists() && !limits.at("bytes-per-second").exists() {
            limits.error(
                "limits nothing; add <messages-per-second> or <bytes-per-second>, or remove the element",
            );
        }
        let names = |name: &str| {
            limits
                .all(name)
                .iter()
                .filter_map(View::content)
                .map(str::to_owned)
                .collect()
        };
        Self {
            messages_per_s: limits.get("messages-per-second"),
            bytes_per_s: limits.get("bytes-per-second"),
            burst_ms: limits.get("burst-ms"),
            exempt_users: names("exempt-user"),
            exempt_listeners: names("exempt-listener"),
        }
    }
}

/// The limits of a node.
#[derive(Debug)]
pub struct RateLimits {
    settings: RateLimitSettings,
    /// `None` means no limit.
    messages: Option<TokenBucket>,
    bytes: Option<TokenBucket>,
    pauses: IntCounter,
}

/// When one connection's token buckets are full again, in monotonic ns.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct RateUsage {
    messages_ns: u64,
    bytes_ns: u64,
}

impl RateLimits {
    /// # Errors
    /// The limits' metric is already registered.
    pub fn new(settings: RateLimitSettings, metrics: &Metrics) -> Result<Self, MetricsError> {
        let pauses = IntCounter::new(
            "troupemq_client_rate_limit_pauses_total",
            "Times that a client reached its rate limit.",
        )?;
        metrics.register(Box::new(pauses.clone()))?;
        let burst = Duration::from_millis(settings.burst_ms);
        let bucket = |per_s: u64| (per_s > 0).then(|| TokenBucket::exact(per_s, burst));
        Ok(Self {
            messages: bucket(settings.messages_per_s),
            bytes: bucket(settings.bytes_per_s),
            settings,
            pauses,
        })
    }

    pub(crate) fn exempts(&self, user_name: Option<&str>, listener: &str) -> bool {
        let RateLimitSettings {
            exempt_users,
            exempt_listeners,
            ..
        } = &self.settings;
        exempt_listeners.iter().any(|name| name == listener)
            || exempt_users
                .iter()
                .any(|name| Some(name.as_str()) == user_name)
    }

    /// Charges a message. One that exceeds the burst passes too, and is followed by a longer pause.
    pub(crate) fn charge(&self, usage: &mut RateUsage, bytes: usize, mono_ms: u64) {
        if let Some(bucket) = &self.messages {
            bucket.charge(&mut usage.messages_ns, 1, mono_ms);
        }
        if let Some(bucket) = &self.bytes {
            bucket.charge(&mut usage.bytes_ns, bytes, mono_ms);
        }
        if self.is_exceeded(*usage, mono_ms) {
            self.pauses.inc();
        }
    }

    pub(crate) fn is_exceeded(&self, usage: RateUsage, mono_ms: u64) -> bool {
        self.messages
            .as_ref()
            .is_some_and(|bucket| bucket.is_overdrawn(usage.messages_ns, mono_ms))
            || self
                .bytes
                .as_ref()
                .is_some_and(|bucket| bucket.is_overdrawn(usage.bytes_ns, mono_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The messages that a client sends in 10 s if it resumes every 100 ms.
    fn sent(messages_per_s: u64, bytes_per_s: u64, bytes: usize) -> u64 {
        let settings = RateLimitSettings {
            messages_per_s,
            bytes_per_s,
            burst_ms: 1000,
            exempt_users: Vec::new(),
            exempt_listeners: Vec::new(),
        };
        let limits = RateLimits::new(settings, &Metrics::new().unwrap()).unwrap();
        let mut usage = RateUsage::default();
        let mut sent = 0;
        for mono_ms in (50_000..=60_000).step_by(100) {
            while !limits.is_exceeded(usage, mono_ms) {
                limits.charge(&mut usage, bytes, mono_ms);
                sent += 1;
            }
        }
        sent
    }

    #[test]
    fn a_client_sends_its_burst_and_then_the_lower_rate() {
        assert_eq!(sent(1, 0, 10), 12);
        assert_eq!(sent(1000, 0, 10), 11_001);
        assert_eq!(sent(1000, 1000, 10), 1_101);
        assert_eq!(sent(0, 1000, 5000), 3);
    }
}
