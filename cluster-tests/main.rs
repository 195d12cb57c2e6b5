//! Black-box tests. They start the built binary as real processes and drive it with real clients.
//!
//! `harness` starts nodes and waits for conditions. CONTRIBUTING.md describes the other modules.
//! `make test-all` installs what they need, and `TROUPEMQ_BIN` names another binary to test.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "tests"
)]
#![cfg_attr(
    not(feature = "kafka"),
    allow(
        dead_code,
        unused_imports,
        reason = "some helpers serve only the tests with Kafka"
    )
)]

mod access;
mod admin;
mod cluster;
mod deploy;
mod harness;
mod integrations;
mod mqtt;
mod storage;
mod tools;
