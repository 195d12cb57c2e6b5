//! Lists, shows and deletes retained messages.

use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use futures_util::future::try_join_all;
use troupemq_core::replica::retained_cursor::{RetainedRange, topic_order};
use troupemq_core::replica::{Command, State};
use troupemq_mqtt::{Message, Origin, QoS};
use troupemq_server::consumer::new_message;

use super::clients::CANDIDATES_MAX;
use super::scan::{CHUNK_MAX, Chunk, PAGE_BYTES_MAX, Scan};
use super::{Admin, Cursor, Listing};
use crate::rest::ApiError;
use crate::rest::model::{MessageView, Selection, Timestamp, TopicLevel, UpTo};

/// The messages below a level of the tree are counted up to this number.
const DESCENDANTS_MAX: usize = 1_000;

/// The next messages of a shard that match a valid filter.
fn matching(filter: &str) -> impl Fn(&State, Option<&str>) -> Chunk<Arc<Message>> {
    let now_ms = Timestamp::now().0;
    move |state, after| {
        let RetainedRange { messages, through } =
            state.search_retained(filter, after, CHUNK_MAX, now_ms).0;
        Chunk {
            found: messages
                .into_iter()
                .map(|message| (message.topic.clone(), message))
                .collect(),
            through,
        }
    }
}

/// A key that sorts after a topic's descendants, except those whose next level begins with U+10FFFF
/// twice. MQTT clients should not send that character [MQTT 5 section 1.5.4].
fn past_descendants(topic: &str) -> ByteString {
    format!("{topic}/\u{10FFFF}\u{10FFFF}").into()
}

impl Admin {
    /// A page of the messages that match a valid filter, in the order of their topics.
    pub(crate) async fn retained(
        &self,
        filter: &str,
        cursor: Option<&Cursor>,
        limit: usize,
        payload_bytes_max: usize,
    ) -> Result<Listing<MessageView>, ApiError> {
        self.check_current()?;
        let after = cursor
            .map(|cursor| cursor.key(|start| self.topics_from(start)))
            .transpose()?;
        let view = |message: Arc<Message>| {
            let view = MessageView::of(&message, payload_bytes_max);
            let size = view.size_bytes();
            (view, size)
        };
        Scan::new(self, topic_order, after, matching(filter))
            .page(limit, view)
            .await
    }

    /// It ignores the filter, because a long search may end its page at any topic.
    fn topics_from(&self, start: &str) -> Vec<ByteString> {
        let read = |state: &State| state.retained_topics_from(start, CANDIDATES_MAX);
        self.shards()
            .filter_map(|shard| self.cluster.read(shard, read))
            .flatten()
            .collect()
    }

    /// The message of a valid topic.
    pub(crate) fn retained_message(&self, topic: &str) -> Result<Arc<Message>, ApiError> {
        self.check_current()?;
        let found = self.read(self.node.shard_of(topic), |state| {
            state.retained_matching(topic, Timestamp::now().0).pop()
        })?;
        found.ok_or_else(|| ApiError::not_found(topic))
    }

    /// Counts the messages that match a valid filter.
    pub(crate) async fn count_retained(&self, filter: &str) -> Result<Selection, ApiError> {
        self.catch_up(self.shards()).await?;
        let mut scan = Scan::new(self, topic_order, None, matching(filter));
        let mut count = 0;
        let mut latest_ms = 0;
        while let Some(found) = scan.next().await? {
            count += found.len();
            let times = found.iter().map(|(_, message)| message.received_at_ms);
            latest_ms = times.fold(latest_ms, u64::max);
        }
        let up_to = UpTo::time(latest_ms);
        Ok(Selection { count, up_to })
    }

    /// Deletes the messages that match a valid filter, without notifying subscribers. Returns their
    /// number.
    pub(crate) async fn delete_retained(
        &self,
        filter: &str,
        up_to: Option<UpTo>,
    ) -> Result<usize, ApiError> {
        self.catch_up(self.shards()).await?;
        let latest_ms = up_to.map_or(u64::MAX, |counted| counted.at_ms);
        let mut scan = Scan::new(self, topic_order, None, matching(filter));
        let mut removed = 0;
        while let Some(mut found) = scan.next().await? {
            found.retain(|(_, message)| message.received_at_ms <= latest_ms);
            removed += found.len();
            let delete = |(topic, _): (ByteString, Arc<Message>)| {
                self.cluster.submit_everywhere(
                    self.node.shard_of(&topic),
                    Command::Retain {
                        message: Arc::new(deletion(&topic)),
                    },
                )
            };
            try_join_all(found.into_iter().map(delete)).await?;
        }
        Ok(removed)
    }

    /// A page of the levels directly below a topic, or of the first levels.
    pub(crate) async fn retained_levels(
        &self,
        parent: Option<&str>,
        cursor: Option<&Cursor>,
        limit: usize,
    ) -> Result<Listing<TopicLevel>, ApiError> {
        self.check_current()?;
        let prefix = parent
            .map(|parent| format!("{parent}/"))
            .unwrap_or_default();
        let filter = format!("{prefix}+/#");
        let level_of = |topic: &str| {
            topic
                .get(prefix.len()..)
                .and_then(|rest| rest.split('/').next())
                .unwrap_or_default()
                .to_owned()
        };
        let candidates = |start: &str| {
            self.topics_from(start)
                .iter()
                .map(|topic| ByteString::from(format!("{prefix}{}", level_of(topic))))
                .collect()
        };
        let after = cursor.map(|cursor| cursor.key(candidates)).transpose()?;
        let mut scan = Scan::new(
            self,
            topic_order,
            after.as_deref().map(past_descendants),
            matching(&filter),
        );
        let mut items = Vec::<TopicLevel>::new();
        let mut bytes = 0;
        while let Some(found) = scan.next().await? {
            for (topic, _) in found {
                let name = level_of(&topic);
                if items.last().is_none_or(|last| last.name != name) {
                    let path = format!("{prefix}{name}");
                    if after.as_ref().is_some_and(|after| *after == path) {
                        continue;
                    }
                    if items.len() >= limit || bytes >= PAGE_BYTES_MAX {
                        return Ok(Listing {
                            next: items.last().map(|last| Cursor::after(&last.topic)),
                            items,
                        });
                    }
                    bytes += name.len() + path.len();
                    items.push(TopicLevel {
                        name,
                        topic: path,
                        has_message: false,
                        descendants: 0,
                        descendants_capped: false,
                    });
                }
                match items.last_mut() {
                    Some(level) if topic == level.topic => level.has_message = true,
                    Some(level) if level.descendants < DESCENDANTS_MAX => level.descendants += 1,
                    Some(level) => level.descendants_capped = true,
                    None => {}
                }
            }
            if let Some(level) = items.last().filter(|level| level.descendants_capped) {
                scan.seek(past_descendants(&level.topic));
            }
        }
        Ok(Listing { items, next: None })
    }
}

/// An empty payload removes the retained message. With QoS 1, all nodes apply that before it
/// returns.
fn deletion(topic: &str) -> Message {
    Message {
        retain: true,
        ..new_message(topic, Bytes::new(), QoS::AtLeastOnce, Origin::Broker)
    }
}
