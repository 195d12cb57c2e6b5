//! Selects packets for the running recordings, and buffers their lines for the files.

use std::collections::HashMap;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use regex::{Regex, RegexBuilder};
use troupemq_mqtt::Packet;
use troupemq_server::actor::ServerContext;
use troupemq_server::actor::context::packet_tap::{PacketObserver, TappedPacket};

use super::{TraceRecord, line};
use crate::data_volume::DataVolume;
use crate::rest::model::{Timestamp, TraceEvent, TraceFilter};

/// The memory of one compiled filter, and of its cache on one thread.
const REGEX_BYTES_MAX: usize = 1024 * 1024;
/// Lines that wait for the next write. Further ones are counted and dropped.
const BUFFER_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The memory for client ids of unfinished CONNECTs and for Topic Aliases.
const NAMES_BYTES_MAX: usize = 4 * 1024 * 1024;
const NAME_OVERHEAD_BYTES: usize = 64;
const LAST_LINE: &str =
    "# The recording reached rest-api/trace-max-bytes on this node, and was aborted.\n";
/// Room in the file for `LAST_LINE` and for a line about dropped packets.
const RESERVED_BYTES: u64 = 256;

/// Compiles a filter, which must match the whole text, as in Java.
pub(super) fn compile(pattern: &str) -> Result<Regex, regex::Error> {
    let build = |pattern: &str| {
        RegexBuilder::new(pattern)
            .size_limit(REGEX_BYTES_MAX)
            .dfa_size_limit(REGEX_BYTES_MAX)
            .build()
    };
    // Alone first, so that `a)(b` is refused and an error quotes the pattern as it was given.
    build(pattern)?;
    build(&format!("^(?:{pattern})$"))
}

/// One recording on one node.
pub(super) struct Recorder {
    trace: TraceRecord,
    path: PathBuf,
    client_ids: Vec<Regex>,
    topics: Vec<Regex>,
    is_full: AtomicBool,
    buffer: Mutex<Buffer>,
}

struct Buffer {
    text: String,
    /// Bytes in the file and in `text`.
    bytes: u64,
    dropped: u64,
    has_last_line: bool,
}

impl Recorder {
    /// Continues the file after a restart.
    pub(super) fn new(trace: &TraceRecord, path: PathBuf) -> Self {
        let compiled = |filters: &[TraceFilter]| {
            filters
                .iter()
                .filter_map(|filter| compile(&filter.regex).ok())
                .collect()
        };
        let bytes = fs::metadata(&path).map_or(0, |metadata| metadata.len());
        Self {
            client_ids: compiled(&trace.definition.client_id_filters),
            topics: compiled(&trace.definition.topic_filters),
            trace: trace.clone(),
            path,
            is_full: AtomicBool::new(false),
            buffer: Mutex::new(Buffer {
                text: String::new(),
                bytes,
                dropped: 0,
                has_last_line: false,
            }),
        }
    }

    pub(super) fn id(&self) -> &str {
        &self.trace.id
    }

    fn wants_client(&self, client_id: &str) -> bool {
        !self.is_full.load(Ordering::Relaxed)
            && (self.trace.definition.client_id_filters.is_empty()
                || self
                    .client_ids
                    .iter()
                    .any(|regex| regex.is_match(client_id)))
    }

    /// `topic` is that of a PUBLISH.
    fn wants_packet(&self, packet: &Packet, topic: &str, now: Timestamp) -> bool {
        let definition = &self.trace.definition;
        let matches = |topic: &str| {
            definition.topic_filters.is_empty()
                || self.topics.iter().any(|regex| regex.is_match(topic))
        };
        definition.events.contains(&event(packet))
            && (definition.start_at..definition.end_at).contains(&now)
            && match packet {
                Packet::Publish(_) => matches(topic),
                Packet::Subscribe(subscribe) => subscribe
                    .filters
                    .iter()
                    .any(|request| matches(&request.filter)),
                Packet::Unsubscribe(unsubscribe) => {
                    unsubscribe.filters.iter().any(|filter| matches(filter))
                }
                _ => true,
            }
    }

    fn push(&self, line: &str) {
        let mut buffer = self.buffer.lock();
        if self.is_full.load(Ordering::Relaxed)
            || buffer.bytes + line.len() as u64 + RESERVED_BYTES > self.trace.bytes_max
        {
            self.is_full.store(true, Ordering::Relaxed);
        } else if buffer.text.len() + line.len() > BUFFER_BYTES_MAX {
            buffer.dropped += 1;
        } else {
            buffer.text.push_str(line);
            buffer.bytes += line.len() as u64;
        }
    }

    /// Writes the buffered lines. Blocks.
    ///
    /// # Errors
    /// Why the recording cannot continue.
    pub(super) fn flush(&self, node: &ServerContext) -> Result<(), String> {
        let (text, has_filled) = {
            let mut buffer = self.buffer.lock();
            let mut text = std::mem::take(&mut buffer.text);
            if buffer.dropped > 0 {
                let note = format!(
                    "# {} packets came too fast to be recorded.\n",
                    std::mem::take(&mut buffer.dropped)
                );
                buffer.bytes += note.len() as u64;
                text.push_str(&note);
            }
            let has_filled = self.is_full.load(Ordering::Relaxed)
                && !std::mem::replace(&mut buffer.has_last_line, true);
            if has_filled {
                text.push_str(LAST_LINE);
            }
            (text, has_filled)
        };
        if !text.is_empty() {
            let volume = DataVolume {
                node,
                path: &self.path,
            };
            if !volume.fits(text.len() as u64) {
                return Err("it would take the disk space that messages need".to_owned());
            }
            (self.path.parent().map_or(Ok(()), fs::create_dir_all))
                .and_then(|()| {
                    OpenOptions::new()
                        .append(true)
                        .create(true)
                        .open(&self.path)?
                        .write_all(text.as_bytes())
                })
                .map_err(|error| format!("cannot write {}: {error}", self.path.display()))?;
        }
        if has_filled {
            Err("it reached rest-api/trace-max-bytes".to_owned())
        } else {
            Ok(())
        }
    }
}

/// The running recorders, as the node's packet observer.
pub(super) struct Recorders {
    recorders: Vec<Arc<Recorder>>,
    /// User names are credentials.
    hides_user_names: bool,
    names: Mutex<Names>,
}

/// Names that later packets of a connection leave out.
#[derive(Default)]
struct Names {
    known: HashMap<(u64, Name), Arc<str>>,
    bytes: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Name {
    /// For a CONNACK that refuses the client before it has an identity.
    ClientId,
    Alias {
        received: bool,
        alias: u16,
    },
}

impl Names {
    fn remember(&mut self, key: (u64, Name), name: &str) {
        if self.bytes > NAMES_BYTES_MAX {
            *self = Self::default();
        }
        self.bytes += name.len() + NAME_OVERHEAD_BYTES;
        if let Some(replaced) = self.known.insert(key, name.into()) {
            self.bytes -= replaced.len() + NAME_OVERHEAD_BYTES;
        }
    }
}

impl Recorders {
    pub(super) fn new(recorders: Vec<Arc<Recorder>>, hides_user_names: bool) -> Self {
        Self {
            recorders,
            hides_user_names,
            names: Mutex::default(),
        }
    }

    fn recall(&self, connection: u64, name: Name) -> Option<Arc<str>> {
        self.names.lock().known.get(&(connection, name)).cloned()
    }
}

impl PacketObserver for Recorders {
    fn packet(&self, tapped: &TappedPacket<'_>) {
        let TappedPacket {
            connection,
            received,
            packet,
            ..
        } = *tapped;
        let (earlier_id, aliased);
        let client_id = match (tapped.client_id, packet) {
            (Some(client_id), _) => client_id,
            (None, Packet::Connect(connect)) => &connect.client_id,
            (None, _) => {
                earlier_id = self.recall(connection, Name::ClientId);
                earlier_id.as_deref().unwrap_or_default()
            }
        };
        let mut recorders = self
            .recorders
            .iter()
            .filter(|recorder| recorder.wants_client(client_id))
            .peekable();
        if recorders.peek().is_none() {
            return;
        }
        let mut topic = "";
        match packet {
            Packet::Connect(_) => self
                .names
                .lock()
                .remember((connection, Name::ClientId), client_id),
            Packet::Publish(publish) => {
                topic = &publish.topic;
                match publish
                    .properties
                    .topic_alias
                    .map(|alias| Name::Alias { received, alias })
                {
                    Some(alias) if topic.is_empty() => {
                        aliased = self.recall(connection, alias);
                        topic = aliased.as_deref().unwrap_or_default();
                    }
                    Some(alias) => self.names.lock().remember((connection, alias), topic),
                    None => {}
                }
            }
            _ => {}
        }
        let now = Timestamp::now();
        let mut text = None;
        for recorder in recorders.filter(|recorder| recorder.wants_packet(packet, topic, now)) {
            recorder.push(text.get_or_insert_with(|| {
                line::of(now, tapped, client_id, topic, self.hides_user_names)
            }));
        }
    }
}

fn event(packet: &Packet) -> TraceEvent {
    match packet {
        Packet::Connect(_) => TraceEvent::Connect,
        Packet::Connack(_) => TraceEvent::Connack,
        Packet::Publish(_) => TraceEvent::Publish,
        Packet::Puback(_) => TraceEvent::Puback,
        Packet::Pubrec(_) => TraceEvent::Pubrec,
        Packet::Pubrel(_) => TraceEvent::Pubrel,
        Packet::Pubcomp(_) => TraceEvent::Pubcomp,
        Packet::Subscribe(_) => TraceEvent::Subscribe,
        Packet::Suback(_) => TraceEvent::Suback,
        Packet::Unsubscribe(_) => TraceEvent::Unsubscribe,
        Packet::Unsuback(_) => TraceEvent::Unsuback,
        Packet::Pingreq => TraceEvent::Pingreq,
        Packet::Pingresp => TraceEvent::Pingresp,
        Packet::Disconnect(_) => TraceEvent::Disconnect,
        Packet::Auth(_) => TraceEvent::Auth,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_matches_the_whole_text() {
        let regex = compile("car|bus-.*").unwrap();
        assert_eq!(
            ["car", "cars", "bus-1", "a-bus-1"].map(|text| regex.is_match(text)),
            [true, false, true, false]
        );
        assert!(
            ["(", "a)(b", "(?<=a)b", "(a{1000}){1000}"]
                .into_iter()
                .all(|pattern| compile(pattern).is_err())
        );
    }
}
