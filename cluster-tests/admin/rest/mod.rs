//! Tests of the REST API, its access control, and SIGHUP.

mod access;
pub(crate) mod api;
mod bans;
mod clients;
mod conditions;
mod confirmed;
mod findings;
mod limits;
mod management;
mod messages;
mod node_token;
mod openapi;
mod paging;
mod reload;
mod traces;
mod whole_lists;
