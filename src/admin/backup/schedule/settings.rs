//! `<scheduled-backups>`.

use troupemq_config::{CustomSection, Rule, Section, View};

const DAY_S: i64 = 86_400;
const INTERVAL_MAX_S: i64 = 31 * DAY_S;

/// When the cluster takes backups, and how many it keeps.
#[derive(Debug, Clone, Copy)]
pub struct ScheduleSettings {
    pub(super) enabled: bool,
    pub(super) interval_ms: u64,
    pub(super) offset_ms: u64,
    pub(super) keep: usize,
}

impl ScheduleSettings {
    /// The end of the period that contains this time.
    pub(super) fn period_end_ms(&self, at_ms: u64) -> u64 {
        let later_ms = at_ms.saturating_add(self.interval_ms);
        later_ms - (later_ms - self.offset_ms) % self.interval_ms
    }
}

impl CustomSection for ScheduleSettings {
    fn section() -> Section {
        let rules = [
            Rule::flag(
                "enabled",
                true,
                "Takes backups, if `<scheduled-backups>` is present.",
            ),
            Rule::number(
                "interval",
                1..=INTERVAL_MAX_S,
                "The length of a period. Periods count from 1970-01-01 00:00 UTC.",
            )
            .default(DAY_S)
            .unit("s"),
            Rule::number(
                "offset",
                0..=INTERVAL_MAX_S,
                "Delays the start of each period. It must be less than `interval`.",
            )
            .default(0)
            .unit("s"),
            Rule::number(
                "keep",
                1..=1000,
                "The number of scheduled backups that the cluster keeps.",
            )
            .default(7),
        ];
        let intro = "One backup of the cluster in each period. Give all nodes the same setting. See [backup.md](backup.md).";
        Section::new("scheduled-backups", "Scheduled backups", intro)
            .rules(rules)
            .examples(EXAMPLE, MISTAKES)
    }

    fn read(schedule: &View<'_>) -> Self {
        let interval_ms = schedule.get::<u64>("interval") * 1000;
        let offset_ms = schedule.get::<u64>("offset") * 1000;
        if offset_ms > 0 && offset_ms >= interval_ms {
            schedule
                .at("offset")
                .invalid("a number of seconds that is less than <interval>");
        }
        Self {
            enabled: schedule.flag("enabled"),
            interval_ms,
            offset_ms,
            keep: schedule.get("keep"),
        }
    }
}

const EXAMPLE: &str = "\
<scheduled-backups>
  <interval>86400</interval>
  <offset>7200</offset>
  <keep>7</keep>
</scheduled-backups>";

const MISTAKES: &[&str] =
    &["<scheduled-backups><interval>3600</interval><offset>7200</offset></scheduled-backups>"];
