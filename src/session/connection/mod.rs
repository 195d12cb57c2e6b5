//! An accepted connection: authentication, the client's requests, and the end of the connection.

mod access;
pub(crate) mod authenticate;
pub(crate) mod closing;
pub(crate) mod connected;
pub(crate) mod end;
mod inbound;
pub(crate) mod lookup;
mod subscribe;
pub(crate) mod topic_alias;

#[cfg(test)]
mod authenticate_test;
#[cfg(test)]
mod closing_test;
#[cfg(test)]
mod end_test;
#[cfg(test)]
mod inbound_test;
#[cfg(test)]
mod subscribe_test;
