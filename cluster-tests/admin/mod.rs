//! The REST API, the console, backups and monitoring.

pub mod backup;
pub mod console;
pub mod monitoring;
pub mod rest;
