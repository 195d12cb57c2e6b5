//! The proxy's recording: JSON Lines, with a header line and then one event per line.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::diagnosis::{Connection, Sink, TimelineLimit, too_many_connections};
use crate::event::{Event, Kind, TIME_US_MAX};
use crate::input::{Damage, Input};

const VERSION: u32 = 1;
const HEADER_KEY: &str = "troupemq_lab_recording";
/// A client id of 65,535 control characters takes six times as many bytes in JSON.
const LINE_BYTES_MAX: usize = 1024 * 1024;
const BYTE_ORDER_MARK: &[u8] = b"\xEF\xBB\xBF";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    /// The number of the connection, or 0 for an event of the whole proxy.
    pub(crate) connection: u64,
    #[serde(flatten)]
    pub(crate) event: Event,
}

#[derive(Deserialize)]
struct Header {
    troupemq_lab_recording: u32,
}

pub(crate) fn header_line() -> String {
    format!("{{\"{HEADER_KEY}\":{VERSION}}}\n")
}

/// Also accepts an excerpt without the header line, as `grep` or `tail` makes it.
pub(crate) fn is_recording(start: &[u8]) -> bool {
    let text = String::from_utf8_lossy(trimmed(start));
    let line = text.lines().next().unwrap_or_default();
    line.starts_with('{')
        && (line.contains(HEADER_KEY)
            || line.contains("\"time_us\"") && line.contains("\"connection\""))
}

/// Reports each connection of a recording, and counts its events in `events`.
///
/// # Errors
/// The first damaged line. All connections before it have been reported.
pub(crate) fn read(
    input: &mut Input<'_>,
    timeline_limit: TimelineLimit,
    events: &mut u64,
    sink: &mut dyn Sink,
) -> Result<(), Damage> {
    let mut open = Open {
        connections: BTreeMap::new(),
        now_us: 0,
        timeline_limit,
    };
    let result = read_lines(input, &mut open, events, sink);
    open.finish(sink);
    result
}

fn read_lines(
    input: &mut Input<'_>,
    open: &mut Open,
    events: &mut u64,
    sink: &mut dyn Sink,
) -> Result<(), Damage> {
    for number in 1u64.. {
        let offset = input.offset();
        let line = input.line(LINE_BYTES_MAX)?;
        let len = line.len();
        let json = trimmed(line);
        if len == 0 || sink.is_closed() {
            break;
        }
        if open.connections.len() > sink.connections_max() {
            return Err(Damage::new(
                offset,
                too_many_connections(sink.connections_max()),
            ));
        }
        match serde_json::from_slice::<Record>(json) {
            Ok(record) if (0..=TIME_US_MAX).contains(&record.event.time_us) => {
                *events += 1;
                open.push(record, sink);
            }
            Ok(_) => {
                return Err(Damage::new(
                    offset,
                    format!("line {number} has an impossible time; correct or delete that line"),
                ));
            }
            Err(_) if json.is_empty() => {}
            Err(error) => match serde_json::from_slice(json) {
                // A second header starts another run of the proxy, which numbers its connections
                // anew.
                Ok(Header {
                    troupemq_lab_recording: VERSION,
                }) => open.finish(sink),
                Ok(Header {
                    troupemq_lab_recording: version,
                }) => {
                    return Err(Damage::new(
                        offset,
                        format!("recording version {version} needs a newer troupemq"),
                    ));
                }
                Err(_)
                    if json
                        .windows(HEADER_KEY.len())
                        .any(|window| window == HEADER_KEY.as_bytes()) =>
                {
                    let expected = header_line();
                    return Err(Damage::new(
                        offset,
                        format!(
                            "line {number} is not a valid header; it must be {}",
                            expected.trim_end()
                        ),
                    ));
                }
                Err(_) if error.is_eof() => {
                    return Err(Damage::new(
                        offset,
                        format!(
                            "line {number} ends inside an event; a recording needs one whole event per line"
                        ),
                    ));
                }
                Err(_) => {
                    let cause = error.to_string().replace("at line 1 column", "at column");
                    return Err(Damage::new(
                        offset,
                        format!(
                            "line {number} is not a valid event: {cause}; correct or delete that line"
                        ),
                    ));
                }
            },
        }
        input.consume(len);
    }
    Ok(())
}

fn trimmed(line: &[u8]) -> &[u8] {
    line.strip_prefix(BYTE_ORDER_MARK)
        .unwrap_or(line)
        .trim_ascii()
}

struct Open {
    connections: BTreeMap<u64, Connection>,
    now_us: i64,
    timeline_limit: TimelineLimit,
}

impl Open {
    fn push(
        &mut self,
        Record {
            connection: number,
            event,
        }: Record,
        sink: &mut dyn Sink,
    ) {
        self.now_us = self.now_us.max(event.time_us);
        if number == 0 {
            // A change of toxics belongs in the timeline of each connection that is open.
            self.connections
                .values_mut()
                .for_each(|connection| connection.push(event.clone()));
            return;
        }
        let ends = event.kind == Kind::End;
        let connection = self
            .connections
            .entry(number)
            .or_insert_with(|| Connection::new(number, event.time_us, self.timeline_limit));
        sink.event(connection, &event);
        connection.push(event);
        if ends && let Some(connection) = self.connections.remove(&number) {
            sink.report(connection.finish(self.now_us));
        }
    }

    fn finish(&mut self, sink: &mut dyn Sink) {
        for connection in std::mem::take(&mut self.connections).into_values() {
            sink.report(connection.finish(self.now_us));
        }
    }
}
