//! Compares variants within one run.

use super::Failure;

/// Measures each variant once per round, in reverse order in every other round. Returns the
/// readings of each.
pub(crate) fn alternate<V: Copy, R, const N: usize>(
    rounds: usize,
    variants: [V; N],
    mut measure: impl FnMut(V) -> Result<R, Failure>,
) -> Result<[Vec<R>; N], Failure> {
    let mut readings = std::array::from_fn(|_| Vec::new());
    for round in 0..rounds {
        for index in (0..N).map(|index| if round % 2 == 0 { index } else { N - 1 - index }) {
            readings[index].push(measure(variants[index])?);
        }
    }
    Ok(readings)
}

/// The one in the middle.
pub(crate) fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted.get(sorted.len() / 2).copied().unwrap_or(f64::NAN)
}
