//! Each client's recent connections, and why they ended. This module is pure.
//!
//! Every node records all connects and disconnects from its replicas. Only a connection's own node
//! knows why it ended, so the records of all nodes are merged for an answer.

use std::collections::HashMap;

use serde::{Deserialize, Serialize};

use super::clip;
use troupemq_core::replica::ConnectionRef;
use troupemq_core::signal::{ConnectionFacts, Initiator};

/// The memory for all clients' records.
const BYTES_MAX: usize = 16 * 1024 * 1024;
/// So that a flapping client does not displace the others.
pub(crate) const PER_CLIENT_MAX: usize = 20;
const NAME_BYTES_MAX: usize = 128;
/// The estimated cost of a client's map entry and allocations.
const CLIENT_BYTES: usize = 96;

/// What one node knows of a connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Connection {
    pub connection: ConnectionRef,
    pub connected_ms: Option<u64>,
    pub source_ip: Option<Box<str>>,
    pub username: Option<Box<str>>,
    pub ended_ms: Option<u64>,
    pub end: Option<End>,
}

/// The side that ended a connection, and its MQTT reason code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct End {
    pub initiator: Initiator,
    pub reason_code: Option<u8>,
}

impl Connection {
    fn text_bytes(&self) -> usize {
        [&self.source_ip, &self.username]
            .into_iter()
            .flatten()
            .map(|text| text.len().max(16))
            .sum()
    }

    fn complete_with(&mut self, other: Self) {
        self.connected_ms = self.connected_ms.or(other.connected_ms);
        self.source_ip = self.source_ip.take().or(other.source_ip);
        self.username = self.username.take().or(other.username);
        // The node that knows the reason also knows the exact time.
        self.ended_ms = if other.end.is_some() {
            other.ended_ms
        } else {
            self.ended_ms.or(other.ended_ms)
        };
        self.end = self.end.or(other.end);
    }
}

/// A cache with two generations: when the newer one has used half of the memory, the older one is
/// discarded. A client moves to the newer one whenever it connects or disconnects.
#[derive(Debug, Default)]
pub(crate) struct Connections {
    newer: HashMap<Box<str>, Vec<Connection>>,
    older: HashMap<Box<str>, Vec<Connection>>,
    newer_bytes: usize,
}

impl Connections {
    pub(crate) fn connected(
        &mut self,
        connection: ConnectionRef,
        facts: &ConnectionFacts,
        at_ms: u64,
    ) {
        self.update(&facts.client_id, connection, |record| {
            record.connected_ms = Some(at_ms);
            record.source_ip = facts.client_ip.as_deref().map(Box::from);
            record.username = facts
                .username
                .as_deref()
                .map(|name| clip(name, NAME_BYTES_MAX).into());
        });
    }

    /// Records the end of a connection. The first time and the first reason count.
    pub(crate) fn ended(
        &mut self,
        client: &str,
        connection: ConnectionRef,
        end: Option<End>,
        at_ms: u64,
    ) {
        self.update(client, connection, |record| {
            record.ended_ms.get_or_insert(at_ms);
            record.end = record.end.or(end);
        });
    }

    pub(crate) fn of(&self, client: &str) -> Vec<Connection> {
        self.newer
            .get(client)
            .or_else(|| self.older.get(client))
            .cloned()
            .unwrap_or_default()
    }

    fn update(
        &mut self,
        client: &str,
        connection: ConnectionRef,
        change: impl FnOnce(&mut Connection),
    ) {
        if self.newer_bytes >= BYTES_MAX / 2 {
            self.older = std::mem::take(&mut self.newer);
            self.newer_bytes = 0;
        }
        let (key, mut records) = match self.newer.remove_entry(client) {
            Some((key, records)) => {
                self.newer_bytes -= size_bytes(&key, &records);
                (key, records)
            }
            None => self
                .older
                .remove_entry(client)
                .unwrap_or_else(|| (client.into(), Vec::new())),
        };
        let index = records
            .iter()
            .rposition(|record| record.connection == connection)
            .unwrap_or_else(|| {
                if records.len() == PER_CLIENT_MAX {
                    records.remove(0);
                }
                records.reserve_exact(1);
                records.push(Connection {
                    connection,
                    connected_ms: None,
                    source_ip: None,
                    username: None,
                    ended_ms: None,
                    end: None,
                });
                records.len() - 1
            });
        change(&mut records[index]);
        self.newer_bytes += size_bytes(&key, &records);
        self.newer.insert(key, records);
    }
}

fn size_bytes(client: &str, records: &[Connection]) -> usize {
    CLIENT_BYTES
        + client.len()
        + size_of_val(records)
        + records.iter().map(Connection::text_bytes).sum::<usize>()
}

/// Combines all nodes' records of one client, newest connection first.
pub(crate) fn merge(records: impl IntoIterator<Item = Connection>) -> Vec<Connection> {
    let mut merged: Vec<Connection> = Vec::new();
    for record in records {
        match merged
            .iter_mut()
            .find(|known| known.connection == record.connection)
        {
            Some(known) => known.complete_with(record),
            None => merged.push(record),
        }
    }
    // A connection without a start is older than all records. The sort is stable, so connections of
    // the same millisecond stay in the order of the log.
    merged.sort_by_key(|record| record.connected_ms);
    merged.reverse();
    merged.truncate(PER_CLIENT_MAX);
    merged
}

#[cfg(test)]
mod tests {
    use super::*;
    use troupemq_mqtt::ProtocolVersion;

    const KEEP_ALIVE: End = End {
        initiator: Initiator::Server,
        reason_code: Some(0x8D),
    };

    fn connection(number: u64) -> ConnectionRef {
        ConnectionRef {
            node: 1,
            incarnation: 1,
            connection: number,
        }
    }

    fn facts(client: &str) -> ConnectionFacts {
        ConnectionFacts {
            client_id: client.into(),
            client_id_assigned: false,
            client_ip: Some("192.0.2.1".into()),
            node_ip: None,
            listener_port: None,
            secure: false,
            protocol: ProtocolVersion::V5,
            username: Some("é".repeat(30_000).into()),
            details: Default::default(),
            connected_at_ms: 0,
        }
    }

    #[test]
    fn the_reason_comes_from_the_node_that_had_the_connection() {
        let mut peer = Connections::default();
        let mut owner = Connections::default();
        peer.connected(connection(1), &facts("c"), 10);
        peer.ended("c", connection(1), None, 25);
        peer.connected(connection(2), &facts("c"), 30);
        owner.ended("c", connection(1), Some(KEEP_ALIVE), 20);
        owner.ended("c", connection(1), None, 25);
        let merged = merge(peer.of("c").into_iter().chain(owner.of("c")));
        let summary: Vec<_> = merged
            .iter()
            .map(|record| (record.connected_ms, record.ended_ms, record.end))
            .collect();
        assert_eq!(
            summary,
            [
                (Some(30), None, None),
                (Some(10), Some(20), Some(KEEP_ALIVE))
            ]
        );
    }

    #[test]
    fn a_flapping_client_displaces_only_its_own_records() {
        let mut connections = Connections::default();
        let flapping = facts("flapping");
        connections.connected(connection(0), &facts("quiet"), 0);
        (1..100_000)
            .for_each(|number| connections.connected(connection(number), &flapping, number));
        assert_eq!(
            (
                connections.of("quiet").len(),
                connections.of("flapping").len()
            ),
            (1, PER_CLIENT_MAX)
        );
    }

    #[test]
    fn long_client_ids_stay_within_the_memory_limit() {
        let mut connections = Connections::default();
        let id = |number: u64| format!("{number}{}", "x".repeat(60_000));
        (0..1_000).for_each(|number| {
            connections.connected(connection(number), &facts(&id(number)), number)
        });
        let held: usize = connections
            .newer
            .iter()
            .chain(&connections.older)
            .map(|(key, records)| size_bytes(key, records))
            .sum();
        assert!(
            (BYTES_MAX / 2..BYTES_MAX + 130_000).contains(&held),
            "{held}"
        );
        assert_eq!(
            (connections.of(&id(0)).len(), connections.of(&id(999)).len()),
            (0, 1)
        );
    }
}
