//! KubeMQ's messaging patterns and its gRPC service.

#![cfg_attr(
    test,
    allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, clippy::type_complexity, clippy::suspicious_map)
)]

#[cfg(feature = "grpc")]
pub mod grpc;
pub mod patterns;
pub mod settings;
