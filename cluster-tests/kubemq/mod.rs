//! Tests of kubemq.
