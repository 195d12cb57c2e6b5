//! Handles a CONNECT.

pub(super) mod address_text;
pub(super) mod login;
pub mod registering;
pub(super) mod startup;
pub mod takeover;
