//! The REST API, the console, backups and monitoring.

pub(crate) mod backup;
pub(crate) mod console;
pub(crate) mod monitoring;
pub(crate) mod rest;
