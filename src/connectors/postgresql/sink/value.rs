//! The `<value>` of a column: text with placeholders for the parts of a message.

use troupemq_config::is_column_placeholder;

use crate::template::{self, Piece, Step};

pub(super) const PLACEHOLDERS: &str = "text with ${topic}, ${topic[0]}, ${payload}, ${payload.field}, ${payload.list[0]}, \
                                       ${received_at}, ${client_id}, ${qos}, ${retain} or ${properties}";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Part {
    Text(String),
    Topic,
    Level(usize),
    Payload,
    /// The payload if it is JSON that the server accepts, and otherwise null. Only the default table has it.
    PayloadIfJson,
    Field(Vec<Step>),
    ReceivedAt,
    ClientId,
    Qos,
    Retain,
    Properties,
}

#[derive(Debug, Clone)]
pub(super) struct Column {
    pub name: String,
    pub value: Vec<Part>,
}

/// Returns `None` if a placeholder is malformed.
pub(super) fn parse(text: &str) -> Option<Vec<Part>> {
    let part = |piece| match piece {
        Piece::Text(text) => Some(Part::Text(text.to_owned())),
        Piece::Placeholder("topic") => Some(Part::Topic),
        Piece::Placeholder("payload") => Some(Part::Payload),
        Piece::Placeholder("received_at") => Some(Part::ReceivedAt),
        Piece::Placeholder("client_id") => Some(Part::ClientId),
        Piece::Placeholder("qos") => Some(Part::Qos),
        Piece::Placeholder("retain") => Some(Part::Retain),
        Piece::Placeholder("properties") => Some(Part::Properties),
        Piece::Placeholder(name) => match name.strip_prefix("payload") {
            Some(path) => template::steps(path.strip_prefix('.').unwrap_or(path), '.').map(Part::Field),
            None => name.strip_prefix("topic[")?.strip_suffix(']')?.parse().ok().map(Part::Level),
        },
    };
    template::split(text, is_column_placeholder).into_iter().map(part).collect()
}
