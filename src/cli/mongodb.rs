//! `troupemq mongodb`.
