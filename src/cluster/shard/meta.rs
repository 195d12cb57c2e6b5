//! The replica of the `meta` group: the members, their zones and their live incarnations.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::RwLock;
use tokio::sync::watch;

use crate::group::placement::Zones;
use crate::protocol::codec::{decode, encode};
use crate::protocol::version::{VERSION_MAX, is_supported};
use crate::raft::Payload;
use crate::raft::state_machine::Machine;
use crate::replica::meta::{Member, MetaEvent, MetaState};
use crate::replica::{Incarnation, NodeId, Unwritten};
use crate::storage::state::{Changes, Incoming};
use crate::storage::{StateStore, StorageError};

/// The key of the record that holds the state.
const RECORD_KEY: &[u8] = b"meta";
/// The key of the cluster version, a big-endian `u16`.
const VERSION_KEY: &[u8] = b"meta level";
/// The key of the members' zones. The record is absent if no member has one.
const ZONES_KEY: &[u8] = b"meta zones";

/// The replicated state, and a channel that signals its changes.
pub(crate) struct Meta {
    state: RwLock<MetaState>,
    /// Locked after `state`.
    zones: RwLock<Zones>,
    /// See `Cluster::first_incarnations`. Locked after `state`.
    first_incarnations: RwLock<BTreeMap<NodeId, Incarnation>>,
    changed: watch::Sender<()>,
    /// True if applied entries are current, and false while the node replays history.
    is_current: AtomicBool,
}

impl Meta {
    /// Refuses a newer cluster version, whose records the shards would take for damage. The file
    /// `identity` has caused a refusal before, unless the node died just after the raise.
    pub(crate) fn load(store: &dyn StateStore) -> Result<Arc<Self>, StorageError> {
        let (state, zones) = read(&mut |visit| store.load(visit))?;
        if state.level > VERSION_MAX {
            return Err(StorageError::NewerClusterVersion {
                path: "state".into(),
                cluster_version: state.level,
                release: None,
            });
        }
        Ok(Arc::new(Self {
            first_incarnations: RwLock::new(supported_incarnations(&state)),
            state: RwLock::new(state),
            zones: RwLock::new(zones),
            changed: watch::Sender::new(()),
            is_current: AtomicBool::new(false),
        }))
    }

    /// Sets whether the replica has applied everything known to be committed.
    pub(crate) fn set_current(&self, is_current: bool) {
        self.is_current.store(is_current, Ordering::Relaxed);
    }

    /// Wakes after entries were applied.
    pub(crate) fn watch(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }

    pub(crate) fn member(&self, node: NodeId) -> Option<Member> {
        self.state.read().members.get(&node).cloned()
    }

    pub(crate) fn members(&self) -> Vec<(NodeId, Member)> {
        self.state
            .read()
            .members
            .iter()
            .map(|(&node, member)| (node, member.clone()))
            .collect()
    }

    pub(crate) fn member_count(&self) -> usize {
        self.state.read().members.len()
    }

    pub(crate) fn zones(&self) -> Zones {
        self.zones.read().clone()
    }

    fn set_zones(&self, changes: &[(NodeId, Option<String>)]) {
        let state = self.state.read();
        let mut zones = self.zones.write();
        for (node, zone) in changes {
            match zone.as_ref().filter(|_| state.members.contains_key(node)) {
                Some(zone) => zones.insert(*node, zone.clone()),
                None => zones.remove(node),
            };
        }
    }

    pub(crate) fn first_incarnations(&self) -> BTreeMap<NodeId, Incarnation> {
        self.first_incarnations.read().clone()
    }

    fn track_first_incarnation(&self, event: &MetaEvent, cluster_version: u16) {
        let mut firsts = self.first_incarnations.write();
        match *event {
            MetaEvent::Up { node, incarnation } if is_supported(cluster_version) => {
                firsts.entry(node).or_insert(incarnation);
            }
            MetaEvent::Removed { node } => _ = firsts.remove(&node),
            MetaEvent::Up { .. } | MetaEvent::Down { .. } => {}
        }
    }

    /// The cluster version, or 0 if it was never stored.
    pub(crate) fn cluster_version(&self) -> u16 {
        self.state.read().level
    }

    /// Whether an incarnation is known to be over.
    pub(crate) fn is_dead(&self, node: NodeId, incarnation: Incarnation) -> bool {
        self.state.read().members.get(&node).is_some_and(|member| {
            member.incarnation > incarnation || (member.incarnation == incarnation && !member.alive)
        })
    }
}

fn names(state: &MetaState) -> BTreeMap<NodeId, String> {
    state
        .members
        .iter()
        .map(|(&id, member)| (id, member.name.clone()))
        .collect()
}

/// The members' incarnations, or none if the cluster version is too old.
fn supported_incarnations(state: &MetaState) -> BTreeMap<NodeId, Incarnation> {
    let members = state.members.iter().filter(|_| is_supported(state.level));
    members.map(|(&id, it)| (id, it.incarnation)).collect()
}

/// Logs a membership event. Replayed history is logged at debug level.
fn log_event<'a>(event: &MetaEvent, name: impl Fn(NodeId) -> Option<&'a String>, is_news: bool) {
    let (id, what) = match event {
        MetaEvent::Up { node, .. } => (*node, "a member is up"),
        MetaEvent::Down { node, .. } => (*node, "a member is down"),
        MetaEvent::Removed { node } => (*node, "a member was removed"),
    };
    let node = name(id).cloned().unwrap_or_else(|| format!("{id:016x}"));
    if is_news {
        tracing::info!(node, "{what}");
    } else {
        tracing::debug!(node, "{what} (history)");
    }
}

impl Machine for Meta {
    fn apply(&self, index: u64, payload: &Payload) {
        let commands = match payload {
            Payload::Meta(commands) => commands,
            Payload::Zones(changes) => return self.set_zones(changes),
            Payload::Shard(_) => {
                tracing::error!(
                    index,
                    "ignoring a log entry meant for another kind of group"
                );
                return;
            }
        };
        let is_news = self.is_current.load(Ordering::Relaxed);
        let mut state = self.state.write();
        for command in commands {
            let names = names(&state);
            for event in state.apply(command) {
                self.track_first_incarnation(&event, state.level);
                log_event(
                    &event,
                    |id| {
                        state
                            .members
                            .get(&id)
                            .map(|member| &member.name)
                            .or_else(|| names.get(&id))
                    },
                    is_news,
                );
            }
        }
        self.zones
            .write()
            .retain(|node, _| state.members.contains_key(node));
    }

    fn take_changes(&self) -> io::Result<Changes> {
        let zones = Some(self.zones())
            .filter(|zones| !zones.is_empty())
            .map(|zones| encode(&zones))
            .transpose()?;
        Ok(match encode(&*self.state.read()) {
            Ok(value) => {
                let level = self.cluster_version();
                let raised =
                    (level > 0).then(|| (VERSION_KEY.to_vec(), Some(level.to_be_bytes().to_vec())));
                [
                    (RECORD_KEY.to_vec(), Some(value)),
                    (ZONES_KEY.to_vec(), zones),
                ]
                .into_iter()
                .chain(raised)
                .collect()
            }
            Err(error) => {
                tracing::error!(%error, "cannot encode the meta state");
                Vec::new()
            }
        })
    }

    fn written(&self) {}

    /// The whole state is one record, which rarely changes.
    fn unwritten(&self) -> Unwritten {
        Unwritten {
            records: 1,
            passed: 0,
        }
    }

    fn publish(&self) -> io::Result<()> {
        self.changed.send_replace(());
        Ok(())
    }

    fn install(&self, incoming: &mut dyn Incoming, applied: Vec<u8>) -> io::Result<()> {
        let (state, zones) = read(&mut |visit| incoming.load(visit)).map_err(io::Error::other)?;
        incoming.flush().map_err(io::Error::other)?;
        // This flushes, so it comes before the lock, which the tasks for pings and leases read.
        incoming.make_current(applied).map_err(io::Error::other)?;
        let mut present = self.state.write();
        *self.first_incarnations.write() = supported_incarnations(&state);
        *present = state;
        *self.zones.write() = zones;
        drop(present);
        self.publish()
    }
}

/// Visits all records of a state.
type Load<'a> = dyn FnMut(&mut dyn FnMut(&[u8], &[u8]) -> Result<(), StorageError>) -> Result<(), StorageError>
    + 'a;

/// Builds the state from stored records. Unknown keys come from a newer release and are ignored.
fn read(load: &mut Load<'_>) -> Result<(MetaState, Zones), StorageError> {
    let mut state = MetaState::default();
    let mut level = 0;
    let mut zones = Zones::new();
    load(&mut |key, value| {
        if key == RECORD_KEY {
            state =
                decode(value).map_err(|error| StorageError::Engine(format!("meta: {error}")))?;
        } else if key == ZONES_KEY {
            zones = decode(value)
                .map_err(|error| StorageError::Engine(format!("meta zones: {error}")))?;
        } else if key == VERSION_KEY {
            let bytes = value.try_into().map_err(|_| {
                StorageError::Engine("meta: the stored cluster version is malformed".to_owned())
            })?;
            level = u16::from_be_bytes(bytes);
        }
        Ok(())
    })?;
    Ok((MetaState { level, ..state }, zones))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::{Mode, Storage};

    #[test]
    fn a_newer_cluster_version_is_refused_and_is_no_damage() {
        let storage = Storage::open("unused".as_ref(), Mode::InMemory, "a", 1, 1).unwrap();
        let store = storage.state(0).unwrap();
        let load = |version: u16| {
            let record = (VERSION_KEY.to_vec(), Some(version.to_be_bytes().to_vec()));
            store.write(vec![record], vec![1]).unwrap();
            Meta::load(store.as_ref()).map(|meta| meta.cluster_version())
        };
        assert_eq!(load(VERSION_MAX).unwrap(), VERSION_MAX);
        let error = load(VERSION_MAX + 1).unwrap_err();
        assert!(
            error.to_string().ends_with("run a newer release"),
            "{error}"
        );
        storage.note_damage(&error);
        assert_eq!(storage.found_damage(), None);
    }
}
