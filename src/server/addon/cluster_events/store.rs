//! Keeps the record and the nodes' notices as checkpoints of one shard, and reads the cut-offs of
//! all shards. The names of the checkpoints are part of the data format.

use bytestring::ByteString;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::record::{FAILOVERS_MAX, Failover, Record};
use super::report::Shards;
use crate::cluster::Cluster;
use crate::mqtt::Message;
use crate::replica::consumer::Checkpoint;
use crate::replica::{Command, CutOff, Incarnation, NodeId, ShardId, State};

pub(super) const SHARD: ShardId = ShardId(0);
/// Its revision rises with every change of the record.
pub(super) const HEAD: &str = "$cluster-events/head";
/// Has no text. Its revision rises with every write, so an idle node reads only this.
pub(super) const CHANGES: &str = "$cluster-events/changes";

pub(super) fn notice_name(node: NodeId) -> String {
    format!("$cluster-events/notice/{node}")
}

pub(super) fn stop_name(node: NodeId) -> String {
    format!("$cluster-events/stop/{node}")
}

/// A new failover replaces the oldest.
pub(super) fn failover_name(id: u64) -> String {
    format!("$cluster-events/failover/{}", id % FAILOVERS_MAX)
}

pub(super) fn checkpoint(cluster: &Cluster, name: &str) -> Checkpoint {
    cluster
        .read(SHARD, |state| state.checkpoint(name))
        .unwrap_or_default()
}

/// `None` if the checkpoint was never written.
pub(super) fn parse<T: DeserializeOwned>(checkpoint: &Checkpoint) -> Option<T> {
    serde_json::from_str(&checkpoint.text).ok()
}

/// The record and its revision. `None` if there is none.
pub(super) fn load(cluster: &Cluster) -> Option<(u64, Record)> {
    let names: Vec<String> = (0..FAILOVERS_MAX).map(failover_name).collect();
    let (head, failovers) = cluster.read(SHARD, |state| {
        let failovers: Vec<_> = names.iter().map(|name| state.checkpoint(name)).collect();
        (state.checkpoint(HEAD), failovers)
    })?;
    let failovers = failovers.iter().filter_map(parse::<Failover>);
    let record = Record {
        head: parse(&head)?,
        failovers: failovers.map(|it| (it.id, it)).collect(),
    };
    Some((head.revision, record))
}

/// By how much the record's clock is ahead of this node's wall clock.
pub(super) fn skew_ms(cluster: &Cluster) -> i64 {
    cluster.read(SHARD, State::local_skew_ms).unwrap_or(0)
}

/// Builds one `Command::Announce`.
#[derive(Default)]
pub(super) struct Write {
    pub expected: Vec<(ByteString, u64)>,
    pub messages: Vec<Message>,
    texts: Vec<(ByteString, ByteString)>,
}

impl Write {
    pub(super) fn put(&mut self, name: &str, value: &impl Serialize) -> serde_json::Result<()> {
        self.texts
            .push((name.into(), serde_json::to_string(value)?.into()));
        Ok(())
    }

    /// `None` if there is nothing to write.
    pub(super) fn into_command(mut self) -> Option<Command> {
        (!self.texts.is_empty()).then(|| {
            self.texts.push((CHANGES.into(), ByteString::new()));
            Command::Announce {
                expected: self.expected,
                texts: self.texts,
                messages: self.messages,
            }
        })
    }
}

/// A cut-off with its times on the record's clock.
pub(super) struct ShardCutOff {
    pub shard: ShardId,
    pub number: u64,
    pub counts: CutOff,
    pub missing: usize,
}

pub(super) fn cut_offs(cluster: &Cluster) -> Vec<ShardCutOff> {
    let skew_ms = skew_ms(cluster);
    let mut all = Vec::new();
    for shard in (0..cluster.shards()).map(ShardId) {
        cluster.read(shard, |state| {
            for (number, mut counts, missing) in state.cut_offs() {
                counts.first_ms = counts.first_ms.saturating_add_signed(skew_ms);
                counts.last_ms = counts.last_ms.saturating_add_signed(skew_ms);
                all.push(ShardCutOff {
                    shard,
                    number,
                    counts,
                    missing,
                });
            }
        });
    }
    all
}

impl Shards for Cluster {
    fn cut_offs(&self, node: NodeId, incarnation: Incarnation) -> Vec<CutOff> {
        let all = cut_offs(self).into_iter().map(|it| it.counts);
        all.filter(|it| (it.node, it.incarnation) == (node, incarnation))
            .collect()
    }

    fn has_clients(&self, node: NodeId, incarnation: Incarnation) -> bool {
        // A drained node keeps its internal subscribers, which only `incarnations` counts.
        let has_clients = |state: &State| {
            let counts = state.connections_by_node();
            counts.iter().any(|(of, count)| *of == node && *count > 0)
                && state.incarnations().contains(&(node, incarnation))
        };
        (0..self.shards()).any(|shard| self.read(ShardId(shard), has_clients) != Some(false))
    }
}
