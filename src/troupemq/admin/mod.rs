//! The admin socket: a Unix socket in the data directory through which the command line controls
//! a running node.
//!
//! ```text
//! client                               node
//! {"version":1,"command":"leave"}\n ->
//!                                  <- {"kind":"progress","text":".."}\n   any number
//!                                  <- {"kind":"done",..}\n
//!                                     or {"kind":"failed","error":".."}\n, then the node closes
//! ```
//!
//! Anyone who can open the socket can administer the node, so it has mode 0600. A connection
//! carries one request. A command continues if its client disconnects, and can be repeated.
//!
//! A connection that begins with an HTTP request goes to the REST API instead, as an operator.
//!
//! Each command has a `Command` variant, a `Handler` method and an arm in `handler::run`.
//! `broker::admin` implements the handler. The REST API runs its cluster commands, and it gets bans
//! and queues from the REST API's admin service, so each has one implementation.

pub mod client;
pub mod handler;
pub(crate) mod listing;
pub mod protocol;
pub mod report;
mod server;
pub(crate) mod socket;

pub use client::{CallError, call};
pub use handler::{Handler, Outcome, Progress};
pub use protocol::{Answer, Command, Line};
pub use server::{AdminHandle, serve};

#[cfg(test)]
mod admin_test;
