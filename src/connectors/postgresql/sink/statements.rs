//! Renders the rows of a batch in order, and groups them into statements and rounds.
//!
//! The sink keeps the rows of a round until the server has answered all of its statements. The
//! columns can repeat a payload, so the size of the messages does not limit the size of the rows.

use troupemq_server::consumer::Item;

use super::row::{self, Cell, Kind};
use super::table::Row;
use super::value::Column;

/// A batch takes several statements, so that the server does not wait for all of its rows.
const STATEMENT_ROWS_MAX: usize = 1_000;
/// A round ends with the row that reaches this size.
const ROUND_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Iterates over the statements of the current round.
pub(super) struct Statements<'a> {
    columns: &'a [Column],
    kinds: &'a [Kind],
    batch: &'a [Item],
    next_index: usize,
    round_bytes: usize,
    /// The index and the error of each message that could not be rendered.
    pub invalid: Vec<(usize, String)>,
}

impl<'a> Statements<'a> {
    pub(super) fn new(columns: &'a [Column], kinds: &'a [Kind], batch: &'a [Item]) -> Self {
        Self {
            columns,
            kinds,
            batch,
            next_index: 0,
            round_bytes: 0,
            invalid: Vec::new(),
        }
    }

    /// Returns false if no message is left.
    pub(super) fn start_round(&mut self) -> bool {
        self.round_bytes = 0;
        self.next_index < self.batch.len()
    }
}

impl<'a> Iterator for Statements<'a> {
    type Item = Vec<Row<'a>>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut rows = Vec::new();
        while rows.len() < STATEMENT_ROWS_MAX && self.round_bytes < ROUND_BYTES_MAX {
            let index = self.next_index;
            let Some(item) = self.batch.get(index) else {
                break;
            };
            self.next_index += 1;
            match row::cells(self.columns, self.kinds, &item.message) {
                Ok(cells) => {
                    self.round_bytes += cells.iter().map(Cell::size_bytes).sum::<usize>();
                    rows.push(Row { index, cells });
                }
                Err(problem) => self.invalid.push((index, problem)),
            }
        }
        (!rows.is_empty()).then_some(rows)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use troupemq_mqtt::{Origin, QoS};
    use troupemq_server::consumer::{DeliveryId, new_message};

    use super::super::value::Part;
    use super::*;

    #[test]
    fn a_round_is_limited_in_bytes_and_every_message_keeps_its_place() {
        let columns = [Column {
            name: "copies".into(),
            value: vec![Part::Payload; 8],
        }];
        let half = vec![b'x'; ROUND_BYTES_MAX / 16];
        let payloads = [
            half.clone(),
            b"\xff".to_vec(),
            half.clone(),
            half.repeat(3),
            half,
            b"x".to_vec(),
        ];
        let item = |(position, payload): (u64, Vec<u8>)| Item {
            id: DeliveryId {
                queue: "q".into(),
                position,
            },
            message: new_message("t", payload.into(), QoS::AtLeastOnce, Origin::Broker).into(),
        };
        let batch: Vec<Item> = (1..).zip(payloads).map(item).collect();
        let mut statements = Statements::new(&columns, &[Kind::Other], &batch);
        let mut rounds = Vec::new();
        while statements.start_round() {
            rounds.push(
                statements
                    .by_ref()
                    .flatten()
                    .map(|row| row.index)
                    .collect::<Vec<_>>(),
            );
        }
        assert_eq!(rounds, [vec![0, 2], vec![3], vec![4, 5]]);
        assert_matches!(statements.invalid.as_slice(), [(1, _)]);
    }
}
