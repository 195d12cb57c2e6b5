//! The fuzz targets. `fuzz/` calls them with inputs from cargo-fuzz. `replay_test` calls them with
//! the stored corpus and regressions, as part of the ordinary tests on stable Rust.
//!
//! After fixing a finding, store its input as `fuzz/regressions/<target>/<description>`.
//!
//! A target panics if the broker violates an invariant. A target for private code lives next to
//! that code, in a module named `fuzz`.

mod config;
mod credentials;
mod decode;
mod kubemq_topic;
mod mosquitto;
mod proxy;
mod session;
mod short_text;
mod topic_match;

#[cfg(test)]
mod replay_test;

pub use config::config;
pub use credentials::credentials;
pub use decode::{decode_v3_1, decode_v3_1_1, decode_v5};
pub use kubemq_topic::kubemq_topic;
pub use mosquitto::mosquitto;
pub use proxy::proxy;
pub use session::session;
pub use short_text::short_text;
pub use topic_match::topic_match;
pub use troupemq_admin::backup::fuzz::backup;
pub use troupemq_admin::service::fuzz::user_import;
pub use troupemq_config::tls::fuzz::key_store;
pub use troupemq_connectors::bridge::fuzz::bridge_packet;
pub(crate) use troupemq_core::draw::Draw;
pub use troupemq_http::sse::fuzz::http_head;
pub use troupemq_lab::fuzz::{capture, reassembly};
pub use troupemq_storage::fuzz::stored_file;

pub use crate::cluster::fuzz::peer_frame;
pub use crate::listener::websocket::fuzz::websocket;
pub use crate::replica::fuzz::replica;
pub use crate::storage::fuzz::stored_record;
