//! Periods of time on the command line.

/// Parses a period into seconds. The unit is required, so that days are never taken for seconds.
pub(super) fn seconds(text: &str) -> Result<u32, &'static str> {
    let with_unit = |(unit, seconds)| {
        text.strip_suffix(unit)?
            .parse::<u32>()
            .ok()?
            .checked_mul(seconds)
    };
    let units = [('s', 1), ('m', 60), ('h', 3600), ('d', 86_400)];
    units
        .into_iter()
        .find_map(with_unit)
        .ok_or("expected a whole number with s, m, h or d, such as 30d, and at most 49710d")
}

#[cfg(test)]
mod tests {
    use super::seconds;

    #[test]
    fn a_period_needs_a_unit() {
        assert_eq!(
            ["0s", "5m", "2h", "30d"].map(seconds),
            [0, 300, 7200, 2_592_000].map(Ok)
        );
        assert!(
            ["30", "", "d", "-1d", "1.5h", "5ms", "49711d"]
                .into_iter()
                .all(|text| seconds(text).is_err())
        );
    }
}
