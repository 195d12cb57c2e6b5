//! KubeMQ's messaging patterns and its gRPC service.
//!
//! `patterns` has the operations. `mqtt` and `grpc` are two front ends over them.

#![cfg_attr(
    test,
    allow(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        clippy::type_complexity,
        clippy::suspicious_map
    )
)]

#[cfg(feature = "grpc")]
pub mod grpc;
mod mqtt;
#[cfg_attr(
    not(feature = "grpc"),
    allow(dead_code, reason = "only the gRPC front end uses some operations")
)]
pub mod patterns;
pub mod settings;
mod start;

pub use start::start;
