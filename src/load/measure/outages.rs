//! Finds the outages, which are the periods in which any client was away, and the latency that the
//! devices of the surviving servers had in them.
//!
//! The longest wait for an acknowledgement is the failover time. A server without a leader may
//! close a connection that waits, or never answer, so three kinds of wait count:
//!
//! - The time that a reading spent on the connection that acknowledged it.
//! - The time that it spent on a connection that was lost, or was still open at the end. The waits
//!   on the failed server are left out. That is the one that stayed silent longest.
//! - The longest time in which readings waited, and no server acknowledged any. This covers an
//!   outage that outlasts the connections, also behind a load balancer.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::measure::latency::{Latency, Times};

/// A silent server is noticed late, so a sample cannot be assigned to an outage when it is taken.
/// At this many samples, the older half is assigned.
const SAMPLES_MAX: usize = 1 << 21;
const NEVER: u64 = u64::MAX;

pub(crate) struct Outages {
    /// The absences of each client, in order. In a fleet, the devices come first.
    absences: Vec<Vec<Absence>>,
    /// The current or last connection of each client.
    connections: Vec<Connection>,
    /// The connections that devices have lost.
    losses: Vec<Loss>,
    /// For each server, its entries in `losses` since its last acknowledgement.
    silent: BTreeMap<usize, Vec<usize>>,
    /// The time in which readings are due.
    publishing_ns: Range<u64>,
    last_acknowledged_ns: u64,
    /// The longest time without any acknowledgement that a reading has waited between connections.
    stall_ns: u64,
    away: usize,
    returns: usize,
    samples: Vec<Sample>,
    received: Latency,
    acknowledged: Latency,
}

#[derive(Debug, Clone, Copy)]
struct Absence {
    /// The last time at which the connection is known to have worked.
    alive_ns: u64,
    noticed_ns: u64,
    back_ns: u64,
}

#[derive(Debug, Clone, Copy, Default)]
struct Connection {
    server: usize,
    opened_ns: u64,
}

struct Loss {
    server: usize,
    noticed_ns: u64,
    /// From the connection's last sign of life until its server acknowledges a reading again.
    silence_ns: Range<u64>,
    /// How long the oldest reading had waited on the connection.
    waited_ns: Option<u64>,
}

/// The latency of one reading.
struct Sample {
    /// The device of a received reading. `None` for an acknowledgement.
    sender: Option<u32>,
    period_ns: Range<u64>,
}

pub(crate) struct Summary {
    /// `None` if there was no outage, or if one has not ended.
    pub(crate) longest_ns: Option<u64>,
    pub(crate) received: Times,
    pub(crate) acknowledged: Times,
}

impl Outages {
    pub(crate) fn new(clients: usize) -> Self {
        Self {
            absences: vec![Vec::new(); clients],
            connections: vec![Connection::default(); clients],
            losses: Vec::new(),
            silent: BTreeMap::new(),
            publishing_ns: NEVER..NEVER,
            last_acknowledged_ns: 0,
            stall_ns: 0,
            away: 0,
            returns: 0,
            samples: Vec::new(),
            received: Latency::new(),
            acknowledged: Latency::new(),
        }
    }

    pub(crate) fn away(&self) -> usize {
        self.away
    }

    /// How often a client has come back.
    pub(crate) fn returns(&self) -> usize {
        self.returns
    }

    pub(crate) fn is_away(&self, client: usize) -> bool {
        self.absences[client]
            .last()
            .is_some_and(|absence| absence.back_ns == NEVER)
    }

    /// Whether a client has been connected without a break since a time.
    pub(crate) fn is_connected_since(&self, client: usize, since_ns: u64) -> bool {
        !self.is_away(client) && self.connections[client].opened_ns <= since_ns
    }

    pub(crate) fn begin_publishing(&mut self, now_ns: u64) {
        self.publishing_ns.start = now_ns;
    }

    pub(crate) fn end_publishing(&mut self, now_ns: u64) {
        self.publishing_ns.end = now_ns;
    }

    pub(crate) fn connected(&mut self, client: usize, server: usize, opened_ns: u64) {
        self.connections[client] = Connection { server, opened_ns };
    }

    /// Records the lost connection of a device, whose oldest unacknowledged reading has `due_ns`.
    pub(crate) fn interrupted(
        &mut self,
        device: usize,
        due_ns: Option<u64>,
        alive_ns: u64,
        noticed_ns: u64,
    ) {
        let Connection { server, opened_ns } = self.connections[device];
        let due_ns = due_ns.filter(|due_ns| self.publishing_ns.contains(due_ns));
        self.silent
            .entry(server)
            .or_default()
            .push(self.losses.len());
        self.losses.push(Loss {
            server,
            noticed_ns,
            silence_ns: alive_ns..NEVER,
            waited_ns: due_ns.and_then(|due_ns| noticed_ns.checked_sub(due_ns.max(opened_ns))),
        });
    }

    pub(crate) fn lost(&mut self, client: usize, alive_ns: u64, noticed_ns: u64) {
        if !self.is_away(client) {
            self.absences[client].push(Absence {
                alive_ns,
                noticed_ns,
                back_ns: NEVER,
            });
            self.away += 1;
        }
    }

    pub(crate) fn back(&mut self, client: usize, now_ns: u64) {
        if let Some(absence) = self.absences[client].last_mut()
            && absence.back_ns == NEVER
        {
            absence.back_ns = now_ns;
            self.away -= 1;
            self.returns += 1;
        }
    }

    /// Records a reading from the time that it was due until a backend received it.
    pub(crate) fn received(&mut self, device: u32, period_ns: Range<u64>) {
        self.sample(Some(device), period_ns);
    }

    /// Records a reading from the time that it was due until its acknowledgement.
    pub(crate) fn acknowledged(&mut self, device: usize, Range { start, end }: Range<u64>) {
        let Connection { server, opened_ns } = self.connections[device];
        if start < opened_ns {
            self.note_stall(start, end);
        }
        self.last_acknowledged_ns = self.last_acknowledged_ns.max(end);
        for loss in self.silent.remove(&server).unwrap_or_default() {
            self.losses[loss].silence_ns.end = end;
        }
        self.sample(None, start.max(opened_ns)..end);
    }

    /// Records the oldest reading that a device has not had acknowledged when the run ends.
    pub(crate) fn unanswered(&mut self, device: usize, due_ns: u64, end_ns: u64) {
        if !self.publishing_ns.contains(&due_ns) {
            return;
        }
        self.note_stall(due_ns, end_ns);
        let Connection { opened_ns, .. } = self.connections[device];
        let is_lost = |absence: &Absence| absence.noticed_ns >= opened_ns;
        if !self.absences[device].last().is_some_and(is_lost) && opened_ns < end_ns {
            self.sample(None, due_ns.max(opened_ns)..end_ns);
        }
    }

    /// After the publishing, a time without acknowledgements is normal.
    fn note_stall(&mut self, due_ns: u64, now_ns: u64) {
        let end_ns = now_ns.min(self.publishing_ns.end);
        let stall_ns = end_ns.saturating_sub(due_ns.max(self.last_acknowledged_ns));
        self.stall_ns = self.stall_ns.max(stall_ns);
    }

    fn sample(&mut self, sender: Option<u32>, period_ns: Range<u64>) {
        if self.samples.len() == SAMPLES_MAX {
            self.assign(SAMPLES_MAX / 2);
        }
        self.samples.push(Sample { sender, period_ns });
    }

    pub(crate) fn summary(&mut self) -> Summary {
        self.assign(self.samples.len());
        self.assign_interrupted_waits();
        let lengths = self
            .periods()
            .into_iter()
            .map(|period| period.end - period.start);
        Summary {
            longest_ns: lengths.max().filter(|_| self.away == 0),
            received: self.received.times(),
            acknowledged: self.acknowledged.times(),
        }
    }

    /// Merges the absences that overlap. An outage begins at the last sign of life that any of its
    /// clients had before the first of them noticed it.
    fn periods(&self) -> Vec<Range<u64>> {
        let mut absences = self.absences.concat();
        absences.sort_unstable_by_key(|absence| absence.alive_ns);
        let mut merged: Vec<Absence> = Vec::new();
        for absence in absences {
            match merged.last_mut() {
                Some(outage) if absence.alive_ns <= outage.back_ns => {
                    outage.noticed_ns = outage.noticed_ns.min(absence.noticed_ns);
                    outage.back_ns = outage.back_ns.max(absence.back_ns);
                    if absence.alive_ns < outage.noticed_ns {
                        outage.alive_ns = absence.alive_ns;
                    }
                }
                _ => merged.push(absence),
            }
        }
        merged
            .iter()
            .map(|outage| outage.alive_ns..outage.back_ns)
            .collect()
    }

    /// Removes the oldest samples, and records those that overlap an outage. The time until a
    /// reading is received counts only if its device stayed connected.
    fn assign(&mut self, count: usize) {
        let outages = self.periods();
        for sample in self.samples.drain(..count) {
            let Range { start, end } = sample.period_ns;
            let outage = outages.get(outages.partition_point(|outage| outage.end < start));
            if outage.is_none_or(|outage| outage.start > end) {
                continue;
            }
            let Some(device) = sample.sender else {
                self.acknowledged.record(end.saturating_sub(start));
                continue;
            };
            let own = &self.absences[device as usize];
            let absence = own.get(own.partition_point(|absence| absence.back_ns < start));
            if absence.is_none_or(|absence| absence.alive_ns > end) {
                self.received.record(end - start);
            }
        }
    }

    /// Records the waits that outlasted their connections.
    fn assign_interrupted_waits(&mut self) {
        let outages = self.periods();
        let outage_of = |loss: &Loss| outages.partition_point(|it| it.end < loss.noticed_ns);
        let mut losses = std::mem::take(&mut self.losses);
        self.silent.clear();
        losses.sort_unstable_by_key(|loss| loss.noticed_ns);
        for losses in losses.chunk_by(|one, next| outage_of(one) == outage_of(next)) {
            let silence = |loss: &&Loss| loss.silence_ns.end.saturating_sub(loss.silence_ns.start);
            let failed = losses.iter().max_by_key(silence).map(|loss| loss.server);
            let others = losses.iter().filter(|loss| Some(loss.server) != failed);
            others
                .filter_map(|loss| loss.waited_ns)
                .for_each(|ns| self.acknowledged.record(ns));
        }
        if self.stall_ns > 0 && !outages.is_empty() {
            self.acknowledged.record(std::mem::take(&mut self.stall_ns));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_lasts_from_the_first_close_to_the_last_return() {
        let mut outages = Outages::new(2);
        assert_eq!(outages.summary().longest_ns, None);
        outages.lost(0, 10, 10);
        outages.lost(1, 12, 12);
        outages.back(0, 20);
        outages.lost(1, 25, 25);
        assert_eq!((outages.away(), outages.summary().longest_ns), (1, None));
        outages.back(1, 40);
        outages.lost(0, 100, 100);
        outages.back(0, 105);
        assert_eq!(outages.periods(), [10..40, 100..105]);
        assert_eq!(outages.summary().longest_ns, Some(30));
    }

    #[test]
    fn the_outage_of_a_silent_server_includes_the_time_before_it_is_noticed() {
        let mut outages = Outages::new(3);
        // Only the third and the fourth are of a connected device in the outage.
        for (device, period_ns) in [
            (2, 20..21),
            (0, 60..121),
            (2, 51..60),
            (0, 130..131),
            (2, 171..172),
        ] {
            outages.received(device, period_ns);
        }
        outages.lost(0, 10, 110);
        outages.back(0, 120);
        outages.lost(1, 50, 150);
        outages.back(1, 170);
        let summary = outages.summary();
        assert_eq!(summary.longest_ns, Some(120));
        assert_eq!((summary.received.count, summary.acknowledged.count), (2, 0));
    }

    const S: u64 = 1_000_000_000;

    /// One device on each of three servers. All have had an acknowledgement at 10 s.
    fn fleet(servers: [usize; 3]) -> Outages {
        let mut outages = Outages::new(3);
        outages.begin_publishing(S);
        for (device, server) in servers.into_iter().enumerate() {
            outages.connected(device, server, 0);
            outages.acknowledged(device, 10 * S - 1..10 * S);
        }
        outages
    }

    /// The device has waited since 10 s. Times are in seconds.
    fn lose(outages: &mut Outages, device: usize, alive: u64, noticed: u64) {
        outages.lost(device, alive * S, noticed * S);
        outages.interrupted(device, Some(10 * S), alive * S, noticed * S);
    }

    fn come_back(outages: &mut Outages, device: usize, server: usize, at: u64) {
        outages.connected(device, server, at * S);
        outages.back(device, at * S);
        outages.acknowledged(device, 10 * S..at * S + 1);
    }

    fn serve(outages: &mut Outages, device: usize, seconds: Range<u64>) {
        for ms in (seconds.start * 1000..seconds.end * 1000).step_by(100) {
            outages.acknowledged(device, ms * 1_000_000..ms * 1_000_000 + 1);
        }
    }

    fn failover_s(mut outages: Outages) -> f64 {
        (outages.summary().acknowledged.max / 1000.0).round()
    }

    #[test]
    fn an_outage_that_outlasts_all_connections_counts_in_full() {
        for servers in [[0, 1, 2], [0; 3]] {
            let mut outages = fleet(servers);
            lose(&mut outages, 1, 15, 15);
            lose(&mut outages, 2, 15, 15);
            lose(&mut outages, 0, 10, 18);
            come_back(&mut outages, 1, servers[2], 19);
            serve(&mut outages, 1, 19..22);
            come_back(&mut outages, 2, servers[1], 22);
            come_back(&mut outages, 0, servers[1], 22);
            assert_eq!(failover_s(outages), 9.0, "{servers:?}");
        }
    }

    #[test]
    fn only_the_waits_on_the_failed_server_are_left_out() {
        for (servers, closes, expected) in [
            ([0, 1, 2], false, 0.0),
            ([0; 3], false, 0.0),
            ([0, 1, 2], true, 5.0),
        ] {
            let mut outages = fleet(servers);
            serve(&mut outages, 2, 10..15);
            if closes {
                lose(&mut outages, 1, 15, 15);
                come_back(&mut outages, 1, servers[2], 15);
            }
            serve(&mut outages, 2, 15..20);
            lose(&mut outages, 0, 10, 20);
            serve(&mut outages, 2, 20..23);
            come_back(&mut outages, 0, servers[2], 23);
            assert_eq!(failover_s(outages), expected, "{servers:?} {closes}");
        }
    }

    #[test]
    fn a_wait_that_never_ends_counts_until_the_run_does() {
        for (waiting, expected) in [(1, 50.0), (0, 0.0)] {
            let mut outages = fleet([0, 1, 2]);
            lose(&mut outages, 0, 10, 10);
            serve(&mut outages, 2, 10..30);
            outages.end_publishing(30 * S);
            outages.unanswered(waiting, 10 * S, 60 * S);
            assert_eq!(failover_s(outages), expected, "{waiting}");
        }
    }

    #[test]
    fn the_pause_of_a_device_after_the_publishing_is_no_wait() {
        let mut outages = fleet([0, 1, 2]);
        lose(&mut outages, 0, 10, 10);
        serve(&mut outages, 2, 10..11);
        outages.end_publishing(11 * S);
        come_back(&mut outages, 0, 1, 14);
        assert_eq!(failover_s(outages), 0.0);
    }
}
