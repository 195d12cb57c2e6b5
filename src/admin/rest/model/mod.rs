//! The JSON types of the API. Their doc comments are the descriptions in the OpenAPI document.

mod access;
mod channel;
mod client;
mod cluster;
mod diagnosis;
mod escape;
mod forecast;
mod management;
mod memory;
mod message;
mod payload_id;
mod precondition;
mod selection;
mod timestamp;
mod trace;
mod users;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

pub use access::*;
pub use channel::*;
pub use client::*;
pub use cluster::*;
pub use diagnosis::*;
pub use escape::*;
pub use forecast::*;
pub use management::*;
pub use memory::MemoryReport;
pub use message::*;
pub(crate) use payload_id::PayloadId;
pub(crate) use precondition::{Precondition, Tagged, entity_tag};
pub use selection::{Selection, UpTo};
pub use timestamp::Timestamp;
pub use trace::*;
pub use users::*;

/// One page of a list.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Page<T> {
    pub items: Vec<T>,
    /// Absent on the last page.
    #[serde(rename = "_links", default, skip_serializing_if = "Option::is_none")]
    pub links: Option<Links>,
    /// Nodes that did not answer. The list lacks their items.
    #[serde(
        rename = "missingNodes",
        default,
        skip_serializing_if = "Vec::is_empty"
    )]
    pub missing_nodes: Vec<String>,
}

impl<T> Page<T> {
    /// A list that has no further page.
    pub fn of(items: Vec<T>) -> Self {
        Self {
            items,
            links: None,
            missing_nodes: Vec::new(),
        }
    }
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct Links {
    /// The path and query of the next page.
    pub next: String,
}

/// The body of every error response.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub(crate) struct Errors {
    pub errors: Vec<Problem>,
}

#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub(crate) struct Problem {
    /// The kind of error.
    pub title: String,
    /// The cause, and what to do.
    pub detail: String,
}

/// The result of a request that removes messages.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, ToSchema)]
pub struct Removed {
    pub removed: usize,
}

/// The messages that were deleted with their session or channel.
#[derive(Debug, Clone, Copy)]
pub struct Deleted {
    pub stored: usize,
    /// Those of a connection's in-memory queue. It is an estimate from just before the deletion.
    pub in_memory: usize,
}

impl Deleted {
    pub const STORED_HEADER: &str = "troupemq-removed";
    pub const IN_MEMORY_HEADER: &str = "troupemq-removed-in-memory";
}
