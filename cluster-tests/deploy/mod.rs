//! Installing and starting the broker, its examples, and migration from other brokers.

mod containers;
mod examples;
mod first_connection;
mod image_files;
mod install;
pub(crate) mod kubernetes;
mod migration;
mod process;
pub(crate) mod start;
