//! A timestamped history of what clients sent and received, and of the injected faults. MQTT
//! clients record packets, and all other senders and receivers record messages.

use std::fmt::Write as _;
use std::fs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use troupemq_mqtt::Packet;

use crate::harness::client::{Seen, Tap};
use crate::harness::repository;

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Record {
    /// Milliseconds since the history began.
    pub at_ms: u64,
    /// Empty if the record does not belong to a client.
    pub client: Arc<str>,
    /// The number of the connection attempt, counted from 1 over all clients, or 0 for none.
    pub connection: u32,
    pub what: What,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum What {
    Sent(Packet),
    Received(Packet),
    /// The client closed the socket. After DISCONNECT, it first waits for the broker to close it.
    Dropped,
    /// The broker closed the socket, or it failed.
    Closed(String),
    /// A sender without MQTT is about to send a message, once.
    Produced {
        topic: String,
        payload: String,
    },
    /// The message with this payload was acknowledged to that sender.
    Confirmed(String),
    /// A receiver without MQTT has a message. `stored_as` is the sequence or id of the stored copy.
    Consumed {
        payload: String,
        stored_as: String,
    },
    /// A fault was injected or undone.
    Fault(String),
}

/// Records a history. Clones write to the same one.
#[derive(Clone)]
pub(crate) struct Recorder(Arc<Inner>);

struct Inner {
    began: Instant,
    records: Mutex<Vec<Record>>,
    connections: AtomicU32,
}

/// Records the events of one connection.
#[derive(Clone)]
pub(crate) struct ConnectionLog {
    recorder: Recorder,
    client: Arc<str>,
    connection: u32,
}

impl Recorder {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Inner {
            began: Instant::now(),
            records: Mutex::default(),
            connections: AtomicU32::new(0),
        }))
    }

    /// Starts the log of a client's next connection.
    pub(crate) fn connection_log(&self, client: &str) -> ConnectionLog {
        let connection = self.0.connections.fetch_add(1, Ordering::Relaxed) + 1;
        ConnectionLog {
            recorder: self.clone(),
            client: client.into(),
            connection,
        }
    }

    pub(crate) fn fault(&self, what: impl Into<String>) {
        self.write(Arc::from(""), 0, What::Fault(what.into()));
    }

    /// Records a message of a sender or receiver without MQTT.
    pub(crate) fn message(&self, client: &str, what: What) {
        self.write(Arc::from(client), 0, what);
    }

    pub(crate) fn now_ms(&self) -> u64 {
        u64::try_from(self.0.began.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// All records so far.
    pub(crate) fn records(&self) -> Vec<Record> {
        self.0.records.lock().expect("not poisoned").clone()
    }

    fn write(&self, client: Arc<str>, connection: u32, what: What) {
        let mut records = self.0.records.lock().expect("not poisoned");
        // Read the time under the lock, so that the records are in time order.
        records.push(Record {
            at_ms: self.now_ms(),
            client,
            connection,
            what,
        });
    }

    /// Writes the violations and the history to `target/histories/` and returns the path.
    pub(crate) fn save(&self, name: &str, violations: impl Iterator<Item = String>) -> PathBuf {
        let folder = repository().join("target/histories");
        let path = folder.join(format!("{name}.txt"));
        let mut text: String = violations.map(|line| line + "\n").collect();
        for Record {
            at_ms,
            client,
            connection,
            what,
        } in self.records()
        {
            _ = writeln!(text, "{at_ms:>8} {client} #{connection} {what:?}");
        }
        fs::create_dir_all(&folder)
            .and_then(|()| fs::write(&path, text))
            .expect("the history can be written");
        path
    }
}

impl ConnectionLog {
    /// A tap that records the connection's packets.
    pub(crate) fn tap(&self) -> Tap {
        let connection_log = self.clone();
        Tap::new(move |seen| {
            connection_log.write(match seen {
                Seen::Sent(packet) => What::Sent(packet.clone()),
                Seen::Received(packet) => What::Received(packet.clone()),
                Seen::Closed(how) => What::Closed(how.to_owned()),
            })
        })
    }

    /// Records that the client closed the socket.
    pub(crate) fn dropped(&self) {
        self.write(What::Dropped);
    }

    fn write(&self, what: What) {
        self.recorder
            .write(Arc::clone(&self.client), self.connection, what);
    }
}
