//! Collects the values of all rounds, and computes medians and ratios.

use super::broker::program::BrokerProgram;
use super::figure::{Combine, Figure, Round};
use super::scene::Scene;

#[derive(Default)]
pub(crate) struct Results<'a> {
    pub rows: Vec<Row<'a>>,
}

/// One figure of one scene over all rounds of all brokers.
pub(crate) struct Row<'a> {
    pub scene: &'static Scene,
    pub figure: Figure,
    values: Vec<(&'a BrokerProgram, f64)>,
}

impl<'a> Results<'a> {
    pub(crate) fn add(&mut self, scene: &'static Scene, program: &'a BrokerProgram, round: &Round) {
        for &(figure, value) in &round.values {
            if !round.faults.is_empty()
                && !round.counts_with_faults
                && figure.combine != Combine::Total
            {
                continue;
            }
            match self
                .rows
                .iter_mut()
                .find(|row| row.scene.name == scene.name && row.figure == figure)
            {
                Some(row) => row.values.push((program, value)),
                None => self.rows.push(Row {
                    scene,
                    figure,
                    values: vec![(program, value)],
                }),
            }
        }
    }

    pub(crate) fn row(&self, scene: &str, figure: Figure) -> Option<&Row<'a>> {
        self.rows
            .iter()
            .find(|row| row.scene.name == scene && row.figure == figure)
    }
}

impl<'a> Row<'a> {
    /// The median, the total, or the worst value of a failover. `None` for a broker without a round
    /// that counts.
    pub(crate) fn of(&self, program: &BrokerProgram) -> Option<f64> {
        let mut values: Vec<f64> = self
            .values
            .iter()
            .filter(|(of, _)| *of == program)
            .map(|(_, value)| *value)
            .collect();
        if values.is_empty() {
            return None;
        }
        if self.figure.combine == Combine::Total {
            return Some(values.iter().sum());
        }
        values.sort_by(f64::total_cmp);
        if self.scene.is_failover {
            let is_highest_best = self.figure.combine == Combine::HigherIsBetter;
            return if is_highest_best {
                values.first()
            } else {
                values.last()
            }
            .copied();
        }
        Some(f64::midpoint(
            values[(values.len() - 1) / 2],
            values[values.len() / 2],
        ))
    }

    pub(crate) fn ours(&self) -> Option<f64> {
        self.of(self
            .values
            .iter()
            .find(|(program, _)| program.is_under_test())?
            .0)
    }

    pub(crate) fn base(&self) -> Option<f64> {
        self.of(self.values.iter().find(|(program, _)| program.is_base)?.0)
    }

    pub(crate) fn best_peer(&self) -> Option<(&'a BrokerProgram, f64)> {
        let peers = self.values.iter().filter(|(program, _)| program.is_peer());
        let peers = peers.filter_map(|&(program, _)| Some((program, self.of(program)?)));
        match self.figure.combine {
            Combine::HigherIsBetter => peers.max_by(|one, other| one.1.total_cmp(&other.1)),
            Combine::LowerIsBetter | Combine::Total => {
                peers.min_by(|one, other| one.1.total_cmp(&other.1))
            }
        }
    }

    /// TroupeMQ's value divided by the best peer's.
    pub(crate) fn ratio(&self) -> Option<f64> {
        ratio(self.ours(), self.best_peer().map(|(_, value)| value))
    }
}

pub(crate) fn ratio(ours: Option<f64>, other: Option<f64>) -> Option<f64> {
    Some(ours? / other.filter(|other| *other > 0.0)?)
}
