//! The schedule's replicated state, and the times that follow from it.

use serde::{Deserialize, Serialize};

use super::settings::ScheduleSettings;

/// The longest pause between two attempts at one period's backup.
const RETRY_MAX_MS: u64 = 300_000;
/// A time that is further in the future came from a wrong clock, and must not suspend the schedule.
const CLOCK_TOLERANCE_MS: u64 = 3_600_000;

/// The JSON of this type is a data format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct History {
    /// Older files are those of another cluster.
    pub first_attempt_ms: Option<u64>,
    /// When the last attempt began or failed. `None` after a success.
    pub attempt_ms: Option<u64>,
    /// The creation time of the last verified backup.
    pub last_good_ms: Option<u64>,
    pub fail_reason: Option<String>,
}

impl History {
    pub(super) fn decode(text: &str, now_ms: u64) -> Self {
        let mut history: Self = serde_json::from_str(text).unwrap_or_default();
        for time in [
            &mut history.first_attempt_ms,
            &mut history.attempt_ms,
            &mut history.last_good_ms,
        ] {
            *time = time.filter(|at_ms| *at_ms <= now_ms + CLOCK_TOLERANCE_MS);
        }
        history
    }

    /// When the next attempt is due. `None` before the first one.
    pub(super) fn next_ms(&self, settings: &ScheduleSettings) -> Option<u64> {
        let retry_ms = self
            .attempt_ms
            .map(|at_ms| at_ms + (settings.interval_ms / 10).min(RETRY_MAX_MS));
        self.last_good_ms
            .map(|at_ms| settings.period_end_ms(at_ms))
            .max(retry_ms)
    }

    /// Records a verified backup, unless its period or a later one has one already.
    pub(super) fn add_success(&mut self, settings: &ScheduleSettings, created_at_ms: u64) {
        if self
            .last_good_ms
            .is_none_or(|at_ms| settings.period_end_ms(at_ms) <= created_at_ms)
        {
            self.last_good_ms = Some(created_at_ms);
            self.attempt_ms = None;
            self.fail_reason = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600_000;
    const DAILY_AT_TWO: ScheduleSettings = ScheduleSettings {
        enabled: true,
        interval_ms: 24 * HOUR,
        offset_ms: 2 * HOUR,
        keep: 7,
    };

    #[test]
    fn a_backup_is_due_in_the_next_period_or_after_the_retry_pause() {
        for (last_good_ms, attempt_ms, expected) in [
            (None, None, None),
            (Some(2 * HOUR - 1), None, Some(2 * HOUR)),
            (Some(2 * HOUR), None, Some(26 * HOUR)),
            (None, Some(HOUR), Some(HOUR + RETRY_MAX_MS)),
            (
                Some(2 * HOUR),
                Some(26 * HOUR),
                Some(26 * HOUR + RETRY_MAX_MS),
            ),
        ] {
            let history = History {
                last_good_ms,
                attempt_ms,
                ..History::default()
            };
            assert_eq!(history.next_ms(&DAILY_AT_TWO), expected, "{history:?}");
        }
    }

    #[test]
    fn only_the_first_success_of_a_period_counts() {
        let mut history = History::default();
        for (hour, expected) in [(4, 4), (3, 4), (25, 4), (26, 26), (5, 26)] {
            history.add_success(&DAILY_AT_TWO, hour * HOUR);
            assert_eq!(history.last_good_ms, Some(expected * HOUR));
        }
    }

    #[test]
    fn the_format_never_changes_and_times_of_a_wrong_clock_are_ignored() {
        let text =
            r#"{"firstAttemptMs":1,"attemptMs":7200001,"lastGoodMs":7200000,"failReason":"full"}"#;
        assert_eq!(
            serde_json::to_string(&History::decode(text, 2 * HOUR)).unwrap(),
            text
        );
        assert_eq!(History::decode(text, 0).next_ms(&DAILY_AT_TWO), None);
    }
}
