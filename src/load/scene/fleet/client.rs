//! What all clients of a fleet do: they record their absences, and pause before they reconnect.

use std::sync::Arc;
use std::time::Duration;

use super::Fleet;
use super::roles::Duplex;
use crate::Failure;
use crate::mqtt::codec::Frame;
use crate::mqtt::packet::Connect;
use crate::worker::drive::Machine;
use crate::worker::thread::Thread;

/// The part of a client that differs between devices, backends, dashboards and the watcher.
pub(super) trait Role {
    /// Only devices and backends have one.
    fn duplex(&self) -> Option<&Duplex> {
        None
    }

    fn prepare_connect(&mut self, _fleet: &Fleet, _connect: &mut Connect) {}

    /// Called after each CONNACK, also the first.
    fn connected(&mut self, _fleet: &Fleet, _session_present: bool, _receive_maximum: u16) {}

    fn disconnected(&mut self, _fleet: &Fleet) {}

    /// Whether a connected client counts as back.
    fn is_ready(&self) -> bool {
        true
    }

    fn produce(&mut self, _context: &mut Context<'_>) {}

    fn handle(
        &mut self,
        context: &mut Context<'_>,
        frame: Frame,
        packet: &[u8],
    ) -> Result<(), Failure>;
}

pub(super) struct Context<'a> {
    pub(super) fleet: &'a Fleet,
    pub(super) thread: &'a Thread,
    pub(super) now_ns: u64,
    pub(super) out: &'a mut Vec<u8>,
}

pub(super) struct FleetClient<R> {
    pub(super) role: R,
    fleet: Arc<Fleet>,
    /// The client's number among all clients of the fleet.
    index: usize,
    /// The time of the last read. `None` between two connections.
    read_ns: Option<u64>,
    is_away: bool,
}

impl<R> FleetClient<R> {
    pub(super) fn new(fleet: Arc<Fleet>, index: usize, role: R) -> Self {
        Self {
            role,
            fleet,
            index,
            read_ns: None,
            is_away: false,
        }
    }
}

impl<R: Role> Machine for FleetClient<R> {
    fn produce(&mut self, thread: &Thread, now_ns: u64, out: &mut Vec<u8>) {
        let fleet = &*self.fleet;
        // The first call follows the CONNACK.
        self.read_ns.get_or_insert(now_ns);
        if self.is_away && self.role.is_ready() {
            self.is_away = false;
            fleet.ledger.lock().outages.back(self.index, now_ns);
        }
        self.role.produce(&mut Context {
            fleet,
            thread,
            now_ns,
            out,
        });
    }

    fn handle(
        &mut self,
        thread: &Thread,
        frame: Frame,
        packet: &[u8],
        now_ns: u64,
        out: &mut Vec<u8>,
    ) -> Result<(), Failure> {
        let fleet = &*self.fleet;
        self.role.handle(
            &mut Context {
                fleet,
                thread,
                now_ns,
                out,
            },
            frame,
            packet,
        )
    }

    fn finish_read(&mut self, _: &Thread, now_ns: u64) {
        self.read_ns = Some(now_ns);
    }

    fn prepare_connect(&mut self, connect: &mut Connect) {
        self.role.prepare_connect(&self.fleet, connect);
    }

    fn connection_opened(&mut self, server: usize, now_ns: u64) {
        self.fleet
            .ledger
            .lock()
            .outages
            .connected(self.index, server, now_ns);
        if let Some(duplex) = self.role.duplex() {
            duplex
                .subscriber
                .borrow_mut()
                .connection_opened(server, now_ns);
        }
    }

    fn connection_lost(&mut self, failure: &Failure, now_ns: u64) {
        let was_silent = matches!(failure, Failure::Timeout { .. });
        let alive_ns = self.read_ns.take().filter(|_| was_silent).unwrap_or(now_ns);
        self.is_away = true;
        let mut ledger = self.fleet.ledger.lock();
        ledger.outages.lost(self.index, alive_ns, now_ns);
        if let Some(duplex) = self.role.duplex() {
            duplex
                .subscriber
                .borrow_mut()
                .connection_lost(failure, now_ns);
            if self.index < self.fleet.plan.devices {
                let due_ns = duplex.publisher.borrow().oldest_due_ns();
                ledger
                    .outages
                    .interrupted(self.index, due_ns, alive_ns, now_ns);
            }
        }
        drop(ledger);
        self.role.disconnected(&self.fleet);
    }

    fn reconnect_pause(&self) -> Duration {
        self.fleet.plan.pause.mul_f64(rand::random_range(0.5..1.5))
    }

    fn resume(&mut self, session_present: bool, receive_maximum: u16) {
        self.fleet.ledger.lock().sessions_lost += u64::from(!session_present);
        self.role
            .connected(&self.fleet, session_present, receive_maximum);
    }
}
