//! Finds the outages, which are the periods in which any client was away, and the latency that the
//! connected devices had in them.

use std::ops::Range;

use crate::measure::latency::{Latency, Times};

/// A silent server is noticed late, so a sample cannot be assigned to an outage when it is taken.
/// At this many samples, the older half is assigned.
const SAMPLES_MAX: usize = 1 << 21;
const NEVER: u64 = u64::MAX;

pub(crate) struct Outages {
    /// The absences of each client, in order. In a fleet, the devices come first.
    absences: Vec<Vec<Absence>>,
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

/// The latency of one reading.
pub(crate) struct Sample {
    pub(crate) device: u32,
    pub(crate) is_acknowledgement: bool,
    pub(crate) period_ns: Range<u64>,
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

    pub(crate) fn sample(&mut self, sample: Sample) {
        if self.samples.len() == SAMPLES_MAX {
            self.assign(SAMPLES_MAX / 2);
        }
        self.samples.push(sample);
    }

    pub(crate) fn summary(&mut self) -> Summary {
        self.assign(self.samples.len());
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

    /// Removes the oldest samples, and records those of connected devices that overlap an outage.
    fn assign(&mut self, count: usize) {
        let outages = self.periods();
        for sample in self.samples.drain(..count) {
            let Range { start, end } = sample.period_ns;
            let outage = outages.get(outages.partition_point(|outage| outage.end < start));
            let own = &self.absences[sample.device as usize];
            let absence = own.get(own.partition_point(|absence| absence.back_ns < start));
            if outage.is_some_and(|outage| outage.start <= end)
                && absence.is_none_or(|absence| absence.alive_ns > end)
            {
                let latency = if sample.is_acknowledgement {
                    &mut self.acknowledged
                } else {
                    &mut self.received
                };
                latency.record(end - start);
            }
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
            outages.sample(Sample {
                device,
                is_acknowledgement: false,
                period_ns,
            });
        }
        outages.lost(0, 10, 110);
        outages.back(0, 120);
        outages.lost(1, 50, 150);
        outages.back(1, 170);
        let summary = outages.summary();
        assert_eq!(summary.longest_ns, Some(120));
        assert_eq!((summary.received.count, summary.acknowledged.count), (2, 0));
    }
}
