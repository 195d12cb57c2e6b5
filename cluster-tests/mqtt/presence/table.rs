//! The table that an application keeps from presence messages.

use std::collections::BTreeMap;

use serde_json::Value;

/// Each client id that has a session, and whether it is connected.
pub(crate) type Sessions = BTreeMap<String, bool>;

pub(crate) fn sessions(list: &[(&str, bool)]) -> Sessions {
    list.iter()
        .map(|(id, connected)| ((*id).to_owned(), *connected))
        .collect()
}

/// One presence message.
#[derive(Debug, Clone)]
pub(crate) struct State {
    pub client_id: String,
    pub connected: bool,
    pub ended: bool,
    pub version: u64,
    pub json: Value,
}

impl State {
    pub(crate) fn parse(payload: impl AsRef<[u8]>) -> Self {
        let json: Value = serde_json::from_slice(payload.as_ref()).expect("a state is JSON");
        let (Some(client_id), Some(connected), Some(version)) = (
            json["clientId"].as_str(),
            json["connected"].as_bool(),
            json["version"].as_u64(),
        ) else {
            panic!("not a state: {json}")
        };
        Self {
            client_id: client_id.to_owned(),
            connected,
            ended: json["sessionEnded"] == true,
            version,
            json,
        }
    }

    /// The client id, and `connected`, `offline` or `ended`.
    pub(crate) fn short(&self) -> String {
        let status = match (self.connected, self.ended) {
            (true, false) => "connected",
            (false, false) => "offline",
            (false, true) => "ended",
            (true, true) => panic!("a connected client has a session: {}", self.json),
        };
        format!("{} {status}", self.client_id)
    }
}

/// The last state of each client. It only applies messages, and deletes nothing on
/// `$presence-sync`.
#[derive(Debug, Default)]
pub(crate) struct Table(BTreeMap<String, State>);

impl Table {
    /// Returns the version of the state that is replaced.
    pub(crate) fn apply(&mut self, state: State) -> Option<u64> {
        self.0
            .insert(state.client_id.clone(), state)
            .map(|replaced| replaced.version)
    }

    /// The client's last version, also if its session has ended.
    pub(crate) fn version(&self, client_id: &str) -> Option<u64> {
        self.0.get(client_id).map(|state| state.version)
    }

    pub(crate) fn sessions(&self) -> Sessions {
        self.stored()
            .map(|state| (state.client_id.clone(), state.connected))
            .collect()
    }

    /// The version of each session.
    pub(crate) fn versions(&self) -> BTreeMap<String, u64> {
        self.stored()
            .map(|state| (state.client_id.clone(), state.version))
            .collect()
    }

    fn stored(&self) -> impl Iterator<Item = &State> {
        self.0.values().filter(|state| !state.ended)
    }

    /// A line for each client that the table has wrong.
    pub(crate) fn differences(&self, expected: &Sessions) -> Vec<String> {
        let actual = self.sessions();
        let ids = expected
            .keys()
            .chain(actual.keys().filter(|id| !expected.contains_key(*id)));
        ids.filter(|id| actual.get(*id) != expected.get(*id))
            .map(|id| {
                format!(
                    "{id}: connected is {:?} instead of {:?}",
                    actual.get(id),
                    expected.get(id)
                )
            })
            .collect()
    }
}

impl FromIterator<State> for Table {
    fn from_iter<I: IntoIterator<Item = State>>(states: I) -> Self {
        Self(
            states
                .into_iter()
                .map(|state| (state.client_id.clone(), state))
                .collect(),
        )
    }
}
