//! Measurement: the clock, counters, latencies, message stamps and the verification of deliveries.

pub(crate) mod clock;
pub(crate) mod counters;
pub(crate) mod latency;
pub(crate) mod outages;
pub(crate) mod reasons;
pub(crate) mod service_gap;
pub(crate) mod stamp;
pub(crate) mod units;
pub(crate) mod verifier;
