//! The data behind `troupemq cluster status`. The REST API serves the same types.

pub use troupemq_http::rest::model::{GroupReport, MemberReport, StatusReport, Waiting};
