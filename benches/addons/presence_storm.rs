//! Measures a connect storm with and without a subscriber to `$presence/#`, and checks the
//! subscriber's table.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, mpsc};

use serde::Deserialize;
use troupemq_mqtt::packet::Publish;

use super::analyst::Analyst;
use super::settings::{Settings, addon};
use super::storm::{self, EVENTS_WITHIN, Reading};
use crate::Failure;
use crate::common::nodes::{Shape, Trio};
use crate::common::report::Report;

const TOPIC: &str = "$presence/bench-";
const SYNC: &str = "$presence-sync";

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct State {
    connected: bool,
    version: u64,
    #[serde(default)]
    session_ended: bool,
}

/// The newest state of each client of the storm.
#[derive(Default)]
struct Table {
    states: HashMap<String, State>,
    /// States that were not newer than the one before.
    stale: usize,
}

impl Table {
    /// Returns whether a client of the storm has connected or disconnected.
    fn take(&mut self, message: &Publish) -> bool {
        let Some(number) = message.topic.strip_prefix(TOPIC) else {
            return false;
        };
        let state: State = serde_json::from_slice(&message.payload).expect("a state");
        let connected = state.connected;
        let version = state.version;
        let before = self.states.insert(number.to_owned(), state);
        self.stale += usize::from(
            before
                .as_ref()
                .is_some_and(|before| before.version >= version),
        );
        before.is_some_and(|before| before.connected) != connected
    }
}

pub(crate) fn run(settings: &Settings, nodes: usize, report: &mut Report) -> Result<(), Failure> {
    let what = format!(
        "subscriber to `$presence/#`, storm of {} clients, {nodes} node(s)",
        settings.clients
    );
    storm::compare(settings, &what, report, |is_subscribed| {
        measure(settings, nodes, is_subscribed)
    })
}

fn measure(settings: &Settings, nodes: usize, is_subscribed: bool) -> Result<Reading, Failure> {
    let more = addon("presence-topic", true);
    let trio = Trio::start_as(
        &settings.program,
        &Shape {
            nodes,
            queue_max: settings.queue,
            more: &more,
            ..Shape::default()
        },
    )?;
    trio.wait_spread()?;
    if !is_subscribed {
        return storm::drive(settings, &trio, None);
    }
    let table = Arc::new(Mutex::new(Table::default()));
    let kept = Arc::clone(&table);
    let (synced, is_synced) = mpsc::channel();
    let analyst = Analyst::with_retained(
        trio.nodes[nodes - 1].mqtt,
        "table",
        &["$presence/#", SYNC],
        move |message| {
            if message.topic == SYNC {
                let _ = synced.send(());
            }
            kept.lock().unwrap().take(message)
        },
    )?;
    is_synced
        .recv_timeout(EVENTS_WITHIN)
        .map_err(|_| format!("no message on {SYNC}"))?;
    // This waits until the table has all clients as connected, and later until it has none.
    let reading = storm::drive(settings, &trio, Some(&analyst))?;
    analyst.finish()?;
    let Table { states, stale } = &*table.lock().unwrap();
    let ended = states
        .values()
        .filter(|state| !state.connected && state.session_ended)
        .count();
    if states.len() != settings.clients || ended != settings.clients || *stale > 0 {
        return Err(format!(
            "the table has {} clients, of which {ended} have ended; {stale} stale states",
            states.len()
        )
        .into());
    }
    Ok(reading)
}
