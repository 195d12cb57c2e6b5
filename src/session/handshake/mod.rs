//! Validates CONNECT and its Will, and builds CONNACK.

pub(crate) mod connect;
mod will;

#[cfg(test)]
mod connect_test;
