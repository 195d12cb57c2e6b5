//! `<resources>`: the limits of memory and disk, the threads, and the byte limits of queues.

use crate::schema::{Rule, Section, View, value};

const KIB: u64 = 1024;
const MIB: u64 = 1024 * KIB;

const MARK_VALUES: &str = "a percentage from 1% to 100%, a size of at least 64KiB, or off";

/// The counted memory at which a cluster refuses new items.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemoryMark {
    Percent(u8),
    Bytes(u64),
    /// The node refuses nothing for lack of memory.
    Off,
}

impl MemoryMark {
    const DEFAULT_PERCENT: u8 = 50;

    /// The mark in bytes, for a process that may use `limit_bytes`.
    pub fn of(self, limit_bytes: u64) -> u64 {
        match self {
            Self::Percent(percent) => limit_bytes.saturating_mul(percent.into()) / 100,
            Self::Bytes(bytes) => bytes.min(limit_bytes),
            Self::Off => limit_bytes,
        }
    }

    fn parse(text: &str) -> Option<Self> {
        if text.eq_ignore_ascii_case("off") {
            return Some(Self::Off);
        }
        match text.strip_suffix('%') {
            Some(number) => {
                let percent = number.trim_end().parse().ok()?;
                (1..=100)
                    .contains(&percent)
                    .then_some(Self::Percent(percent))
            }
            None => value::bytes(text)
                .filter(|bytes| *bytes >= 64 * KIB)
                .map(Self::Bytes),
        }
    }

    fn read(element: &View<'_>) -> Option<Self> {
        let mark = Self::parse(&element.effective()?);
        if mark.is_none() {
            element.invalid(MARK_VALUES);
        }
        mark
    }
}

impl Default for MemoryMark {
    fn default() -> Self {
        Self::Percent(Self::DEFAULT_PERCENT)
    }
}

/// Limits in bytes. `None` means that the element is absent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ResourceSettings {
    pub memory_budget: Option<u64>,
    pub memory_mark: MemoryMark,
    pub threads: Option<u16>,
    pub disk_reserve: Option<u64>,
    /// For each stored queue, or `u64::MAX`.
    pub queue_max_bytes: u64,
    /// For all stored queues together.
    pub stored_max_bytes: Option<u64>,
    /// For each in-memory queue.
    pub memory_queue_max_bytes: Option<u64>,
}

impl ResourceSettings {
    /// An arbiter index must fit into the lowest byte of a connection number.
    pub const THREADS_MAX: u16 = 64;
}

impl Default for ResourceSettings {
    fn default() -> Self {
        Self {
            memory_budget: None,
            memory_mark: MemoryMark::default(),
            threads: None,
            disk_reserve: None,
            queue_max_bytes: u64::MAX,
            stored_max_bytes: None,
            memory_queue_max_bytes: None,
        }
    }
}

pub(crate) fn section() -> Section {
    let rules = [
        Rule::bytes(
            "memory-budget",
            16 * MIB,
            "The memory from which the limits of messages in transit and of in-memory queues derive.",
        )
        .if_absent("three quarters of the cgroup limit, or of the machine's memory"),
        Rule::text(
            "memory-mark",
            "The memory that stored data and connections may take before the cluster refuses new persistent sessions, \
             retained topics, users and channels. A percentage refers to the cgroup limit, or to the machine's memory. \
             With `off`, the node causes no refusal for memory, and can be killed instead.",
        )
        .format(MARK_VALUES)
        .default(format!("{}%", MemoryMark::DEFAULT_PERCENT)),
        Rule::number("threads", 1..=i64::from(ResourceSettings::THREADS_MAX), "The threads that serve clients. Replication, services and password checks each get about as many, or fewer.").if_absent("one for each core; beyond two, at most one for each 96 MiB of the memory budget"),
        Rule::bytes(
            "disk-reserve",
            0,
            "The free space on the data volume below which new stored messages are refused.",
        )
        .if_absent("an eighth of the volume, at least 8 MiB and at most 1 GiB"),
        Rule::bytes(
            "queue-max-bytes",
            KIB,
            "The size at which the stored queue of one persistent session or shared subscription is full.",
        )
        .if_absent("no limit, or 1 GiB if `max-queue-size` or `strategy` is set"),
        Rule::bytes(
            "stored-max-bytes",
            KIB,
            "The size of all stored queues together.",
        )
        .if_absent("no limit"),
        Rule::bytes(
            "memory-queue-max-bytes",
            KIB,
            "The size of the QoS 1 and 2 messages, waiting or being sent, of one clean session.",
        )
        .if_absent("a sixteenth of the memory budget, at most 64 MiB"),
    ];
    Section::new("resources", "Memory and disk", INTRO)
        .rules(rules)
        .examples(EXAMPLE, MISTAKES)
}

pub(crate) fn read(resources: &View<'_>) -> ResourceSettings {
    let settings = ResourceSettings {
        memory_budget: resources.optional("memory-budget"),
        memory_mark: MemoryMark::read(&resources.at("memory-mark")).unwrap_or_default(),
        threads: resources.optional("threads"),
        disk_reserve: resources.optional("disk-reserve"),
        queue_max_bytes: resources.optional("queue-max-bytes").unwrap_or(u64::MAX),
        stored_max_bytes: resources.optional("stored-max-bytes"),
        memory_queue_max_bytes: resources.optional("memory-queue-max-bytes"),
    };
    if settings
        .memory_queue_max_bytes
        .zip(settings.memory_budget)
        .is_some_and(|(queue, budget)| queue > budget / 3)
    {
        resources
            .at("memory-queue-max-bytes")
            .warning(
                "is more than the third of <memory-budget> that all in-memory queues share, so no queue can reach it; \
                 lower it or raise the budget",
            );
    }
    settings
}

const INTRO: &str = "Limits of one node. A size is a number of bytes, or a number with a unit: `kB`, `MB`, `GB` and `TB` are powers \
of 1000, and `KiB`, `MiB`, `GiB` and `TiB` are powers of 1024. The `B` is optional, as in Kubernetes. [Limits](limits.md) \
describes what happens at each limit.";

const EXAMPLE: &str = "\
<resources>
  <memory-budget>768MiB</memory-budget>
  <disk-reserve>2GiB</disk-reserve>
  <queue-max-bytes>256MiB</queue-max-bytes>
</resources>";

const MISTAKES: &[&str] = &["<resources><memory-budget>512</memory-budget></resources>"];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::line;
    use crate::sections::mqtt::{
        BACKPRESSURE, Backpressure, GRACE_PERIOD, MAX_IN_FLIGHT, MEMBER_WAIT, QueueSettings,
    };
    use crate::{Config, ConfigErrors, Schema};

    fn load(inside: &str) -> Result<Config, ConfigErrors> {
        let listener = "<listeners><tcp-listener><port>1883</port><bind-address>127.0.0.1</bind-address></tcp-listener></listeners>";
        let text = format!("<hivemq>{listener}<resources>{inside}</resources></hivemq>");
        Schema::new().parse(text.as_bytes(), "c.xml", &|_| None)
    }

    fn read(inside: &str) -> ResourceSettings {
        load(inside).unwrap().loaded.settings.resources
    }

    #[test]
    fn an_empty_section_has_the_defaults() {
        assert_eq!(read(""), ResourceSettings::default());
    }

    #[test]
    fn the_mark_is_a_percentage_a_size_or_off() {
        let element = |text| format!("<memory-mark>{text}</memory-mark>");
        for (text, mib) in [
            ("75%", 750),
            (" 75 % ", 750),
            ("600Mi", 600),
            ("2GiB", 1000),
        ] {
            assert_eq!(read(&element(text)).memory_mark.of(1000 * MIB), mib * MIB);
        }
        for text in ["off", "OFF"] {
            assert_eq!(read(&element(text)).memory_mark, MemoryMark::Off);
        }
        for text in ["75", "0.75", "0%", "101%", "half"] {
            let errors = load(&element(text)).err().unwrap().to_string();
            assert!(errors.contains(MARK_VALUES), "{errors}");
        }
    }

    #[test]
    fn each_element_sets_its_own_limit() {
        let found = read(
            "<memory-budget>1GiB</memory-budget><disk-reserve>0</disk-reserve><queue-max-bytes>2MiB</queue-max-bytes>\
             <stored-max-bytes>3MiB</stored-max-bytes><memory-queue-max-bytes>4MiB</memory-queue-max-bytes><threads>5</threads>",
        );
        let expected = ResourceSettings {
            memory_budget: Some(1024 * MIB),
            disk_reserve: Some(0),
            threads: Some(5),
            queue_max_bytes: 2 * MIB,
            stored_max_bytes: Some(3 * MIB),
            memory_queue_max_bytes: Some(4 * MIB),
            ..Default::default()
        };
        assert_eq!(found, expected);
    }

    #[test]
    fn the_strategy_reject_is_read_and_printed_with_or_without_the_section() {
        let listener = "<listeners><tcp-listener><port>1883</port><bind-address>127.0.0.1</bind-address></tcp-listener></listeners>";
        let reject = "<mqtt><queued-messages><strategy>reject</strategy></queued-messages></mqtt>";
        for (resources, queue_max_bytes) in [
            ("", u64::MAX),
            (
                "<resources><queue-max-bytes>2MiB</queue-max-bytes></resources>",
                2 * MIB,
            ),
        ] {
            let text = format!("<hivemq>{listener}{reject}{resources}</hivemq>");
            let config = Schema::new()
                .parse(text.as_bytes(), "c.xml", &|_| None)
                .unwrap();
            let settings = &config.loaded.settings;
            assert_eq!(settings.resources.queue_max_bytes, queue_max_bytes);
            assert!(settings.mqtt.queues.reject_when_full && !settings.mqtt.discard_oldest);
            assert!(config.render().lines().any(|line| {
                line.split_whitespace()
                    .eq(["queued-messages/strategy", "reject"])
            }));
        }
    }

    #[test]
    fn backpressure_and_the_window_are_read_printed_and_checked() {
        let parse = |mode: &str, max: &str| {
            let text = format!(
                "<hivemq><listeners><tcp-listener><port>1883</port><bind-address>127.0.0.1</bind-address></tcp-listener>\
                 </listeners><mqtt><queued-messages><backpressure>{mode}</backpressure><max-in-flight>{max}</max-in-flight>\
                 </queued-messages></mqtt></hivemq>"
            );
            Schema::new().parse(text.as_bytes(), "c.xml", &|_| None)
        };
        let config = parse("off", "65535").unwrap();
        let expected = QueueSettings {
            backpressure: Backpressure::Off,
            max_in_flight: Some(65_535),
            ..Default::default()
        };
        assert_eq!(config.loaded.settings.mqtt.queues, expected);
        assert!(config.render().contains(
            &(line(BACKPRESSURE, "off")
                + &line(GRACE_PERIOD, "0 s")
                + &line(MAX_IN_FLIGHT, 65_535))
        ));
        for (mode, max, wrong) in [
            ("on", "1", BACKPRESSURE),
            ("auto", "0", MAX_IN_FLIGHT),
            ("always", "65536", MAX_IN_FLIGHT),
        ] {
            assert!(parse(mode, max).unwrap_err().to_string().contains(wrong));
        }
    }

    #[test]
    fn the_wait_for_members_is_the_grace_period_unless_it_is_set() {
        let grace = "<queued-messages><grace-period>300</grace-period></queued-messages>";
        let wait = "<shared-subscriptions><member-wait>0</member-wait></shared-subscriptions>";
        for (mqtt, seconds) in [("", 60), (grace, 300), (&format!("{grace}{wait}"), 0)] {
            let text = format!(
                "<hivemq><listeners><tcp-listener><port>1883</port><bind-address>127.0.0.1</bind-address></tcp-listener>\
                 </listeners><mqtt>{mqtt}</mqtt><resources/></hivemq>"
            );
            let config = Schema::new()
                .parse(text.as_bytes(), "c.xml", &|_| None)
                .unwrap();
            let queues = config.loaded.settings.mqtt.queues;
            assert_eq!(queues.member_wait_s, seconds, "{mqtt}");
            let printed = line(MEMBER_WAIT, format!("{seconds} s"));
            assert!(config.render().contains(&printed), "{}", config.render());
        }
    }

    #[test]
    fn sizes_take_decimal_and_binary_units() {
        for (text, bytes) in [
            ("536870912", 512 * MIB),
            ("512MiB", 512 * MIB),
            ("512Mi", 512 * MIB),
            ("1.5 GB", 1_500_000_000),
        ] {
            assert_eq!(
                read(&format!("<memory-budget>{text}</memory-budget>")).memory_budget,
                Some(bytes),
                "{text}"
            );
        }
    }

    #[test]
    fn an_invalid_size_is_an_error_that_shows_valid_ones() {
        for text in [
            "",
            "512",
            "-1GiB",
            "MiB",
            "1 GiBs",
            "50%",
            "99999999999999999999 GiB",
        ] {
            let error = load(&format!("<memory-budget>{text}</memory-budget>"))
                .unwrap_err()
                .to_string();
            assert!(
                error.contains("<resources/memory-budget>")
                    && error.contains("at least 16.0 MiB, such as"),
                "{error}"
            );
        }
    }

    #[test]
    fn a_queue_limit_that_the_budget_cannot_hold_is_a_warning() {
        let config = load(
            "<memory-budget>96MiB</memory-budget><memory-queue-max-bytes>33MiB</memory-queue-max-bytes>",
        ).unwrap();
        assert!(
            config
                .loaded
                .warnings
                .iter()
                .any(|warning| warning.path == "resources/memory-queue-max-bytes")
        );
    }
}
