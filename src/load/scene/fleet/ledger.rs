//! What the devices did, and what the dashboards and the watcher have seen of it.

use std::collections::HashSet;

use super::events::EventVerifier;
use crate::measure::latency::Latency;
use crate::measure::outages::Outages;
use crate::{Failure, FleetPlan};

/// The last message of a device's state topic, with the number of its connection attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Unknown,
    Online(u32),
    Offline(u32),
}

pub(super) struct Ledger {
    /// For each device, the attempt of its open connection, once its birth is acknowledged.
    pub(super) births: Vec<Option<u32>>,
    pub(super) events: Vec<EventVerifier>,
    /// For each dashboard, the state of each device. `None` while it has no subscription.
    pub(super) dashboards: Vec<Option<Vec<State>>>,
    pub(super) outages: Outages,
    pub(super) command_latency: Latency,
    /// Why the watcher could not subscribe.
    pub(super) watcher_failure: Option<Failure>,
    pub(super) sessions_lost: u64,
    /// The device and attempt of each Will that any dashboard has received.
    wills: HashSet<(usize, u32)>,
}

/// The comparison of the ledger's records at one moment.
#[derive(Debug, Default)]
pub(super) struct Audit {
    pub(super) not_back: u64,
    pub(super) unsubscribed: u64,
    pub(super) states: u64,
    pub(super) states_wrong: u64,
    /// The dashboard, the device and the shown state of the first wrong state.
    pub(super) first_wrong: Option<(usize, usize, State)>,
    pub(super) events: u64,
    /// 0 if the server publishes no events.
    pub(super) events_missing: u64,
    pub(super) wills: u64,
}

impl Audit {
    /// The counts that are 0 at the end of a run without faults.
    pub(super) fn unresolved(&self) -> [u64; 4] {
        [
            self.not_back,
            self.unsubscribed,
            self.states_wrong,
            self.events_missing,
        ]
    }
}

impl Ledger {
    pub(super) fn new(plan: &FleetPlan) -> Self {
        Self {
            births: vec![None; plan.devices],
            events: vec![EventVerifier::default(); plan.devices],
            dashboards: vec![None; plan.dashboards],
            outages: Outages::new(plan.clients()),
            command_latency: Latency::new(),
            watcher_failure: None,
            sessions_lost: 0,
            wills: HashSet::new(),
        }
    }

    /// Records a message that a dashboard has received.
    pub(super) fn show(&mut self, dashboard: usize, device: usize, state: State) {
        let states = self.dashboards[dashboard].as_mut();
        if let Some(shown) = states.and_then(|states| states.get_mut(device)) {
            *shown = state;
            if let State::Offline(attempt) = state {
                self.wills.insert((device, attempt));
            }
        }
    }

    pub(super) fn audit(&self) -> Audit {
        let mut audit = Audit {
            not_back: self.outages.away() as u64,
            events: self.events.iter().map(EventVerifier::received).sum(),
            wills: self.wills.len() as u64,
            ..Audit::default()
        };
        if audit.events > 0 {
            audit.events_missing = self.events.iter().map(EventVerifier::missing).sum();
        }
        for (device, birth) in self.births.iter().enumerate() {
            // This device still waits for the acknowledgement of its first birth.
            audit.not_back += u64::from(birth.is_none() && !self.outages.is_away(device));
        }
        for (dashboard, states) in self.dashboards.iter().enumerate() {
            audit.unsubscribed += u64::from(states.is_none());
            for (device, (shown, birth)) in states.iter().flatten().zip(&self.births).enumerate() {
                // The server may or may not have noticed that a device is away.
                let Some(attempt) = *birth else { continue };
                audit.states += 1;
                if *shown != State::Online(attempt) {
                    audit.states_wrong += 1;
                    audit.first_wrong.get_or_insert((dashboard, device, *shown));
                }
            }
        }
        audit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_latest_birth_of_a_connected_device_is_a_right_state() {
        let mut ledger = Ledger::new(&FleetPlan {
            devices: 5,
            dashboards: 2,
            ..FleetPlan::default()
        });
        ledger.births[..4].fill(Some(2));
        ledger.dashboards[0] = Some(vec![State::Unknown; 5]);
        let messages = [
            (0, State::Offline(1)),
            (0, State::Online(2)),
            (1, State::Online(2)),
            (1, State::Offline(1)),
            (2, State::Online(1)),
            (99, State::Offline(1)),
        ];
        for (device, state) in messages {
            ledger.show(0, device, state);
        }
        let audit = ledger.audit();
        assert_eq!((audit.states, audit.wills), (4, 2));
        assert_eq!(audit.unresolved(), [1, 1, 3, 0]);
        assert_eq!(audit.first_wrong, Some((0, 1, State::Offline(1))));
    }
}
