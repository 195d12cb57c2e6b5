//! Administration and backups: the admin service, backup and restore, and the REST API of both.
//!
//! An operation is a method in `service`, with its JSON types in `rest/model` and its route in
//! `rest/routes`. The listeners are in `troupemq-http`.

#![cfg_attr(
    test,
    allow(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        clippy::type_complexity,
        clippy::suspicious_map
    )
)]

pub mod backup;
mod data_volume;
mod memory;
pub mod rest;
pub mod service;
