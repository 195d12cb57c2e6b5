//! The byte limits and threads of a node: `<resources>` with its defaults filled in.

use crate::actor::memory::buffers::Share;
use crate::config::settings::QueueSettings;
use crate::config::{Backpressure, MemoryMark, ResourceSettings};
use crate::telemetry::memory_limit_bytes;

const MIB: u64 = 1024 * 1024;
/// Assumed if the operating system does not report its memory.
const MEMORY_LIMIT_FALLBACK: u64 = 1024 * MIB;
/// The default limit of a stored queue that has a limit in messages.
const LIMITED_QUEUE_DEFAULT_BYTES: u64 = 1024 * MIB;
/// The default limit of one in-memory queue stops growing with the budget here.
const MEMORY_QUEUE_DEFAULT_MAX: u64 = 64 * MIB;
/// The budget for each arbiter. Its inbox, caches and handshakes can take about half as much, and
/// so can the Argon2 hash of the login thread that comes with it.
const ARBITER_BUDGET: u64 = 96 * MIB;
/// Any budget allows this many arbiters.
const BUDGETED_ARBITERS_MIN: usize = 2;

/// The byte limits of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Resources {
    /// The memory that the node plans with.
    pub memory_budget_bytes: u64,
    /// `None` leaves the reserve to the storage layer, which knows the size of the volume.
    pub disk_reserve_bytes: Option<u64>,
    /// The configuration sets neither `max-queue-size` nor `strategy`.
    pub has_unlimited_queues: bool,
    /// The limit of each stored queue that is not unlimited.
    pub queue_max_bytes: u64,
    /// An unlimited queue is full at this size, if not before.
    pub(crate) full_queue_bytes_max: u64,
    /// The queue strategy is `reject`.
    pub reject_when_full: bool,
    /// The limit of all stored queues together, if there is one.
    pub stored_max_bytes: Option<u64>,
    /// The limit of each in-memory queue, for QoS 1 and 2 messages that wait or are being sent.
    pub memory_queue_max_bytes: u64,
    pub(crate) memory_mark: MemoryMark,
    pub(crate) backpressure: Backpressure,
    /// The in-flight window, if it is configured.
    pub(crate) max_in_flight: Option<u16>,
    pub(crate) member_wait_s: u32,
    pub(crate) grace_period_s: u32,
    threads: Option<u16>,
}

impl Default for Resources {
    fn default() -> Self {
        Self::new(&ResourceSettings::default(), QueueSettings::default())
    }
}

impl Resources {
    /// Fills in the defaults for the memory that this process may use.
    pub fn new(settings: &ResourceSettings, queues: QueueSettings) -> Self {
        Self::for_memory_limit(
            settings,
            queues,
            memory_limit_bytes().unwrap_or(MEMORY_LIMIT_FALLBACK),
        )
    }

    /// Fills in the defaults for a process that may use `limit_bytes` of memory.
    pub fn for_memory_limit(
        settings: &ResourceSettings,
        queues: QueueSettings,
        limit_bytes: u64,
    ) -> Self {
        // The last quarter is for the allocator's slack, the program's code and the page cache.
        let budget = settings.memory_budget.unwrap_or(limit_bytes / 4 * 3);
        Self {
            memory_budget_bytes: budget,
            disk_reserve_bytes: settings.disk_reserve,
            has_unlimited_queues: queues.is_unlimited,
            queue_max_bytes: match settings.queue_max_bytes {
                u64::MAX => LIMITED_QUEUE_DEFAULT_BYTES,
                bytes => bytes,
            },
            full_queue_bytes_max: settings.queue_max_bytes,
            reject_when_full: queues.reject_when_full,
            memory_mark: settings.memory_mark,
            backpressure: queues.backpressure,
            max_in_flight: queues.max_in_flight,
            member_wait_s: queues.member_wait_s,
            grace_period_s: queues.grace_period_s,
            threads: settings.threads,
            stored_max_bytes: settings.stored_max_bytes,
            memory_queue_max_bytes: settings
                .memory_queue_max_bytes
                .unwrap_or(Share::OneQueue.of(budget).min(MEMORY_QUEUE_DEFAULT_MAX)),
        }
    }

    /// A warning if the budget cannot protect a process that may use `limit_bytes` of memory.
    pub fn budget_warning(&self, limit_bytes: u64) -> Option<String> {
        let budget_mib = self.memory_budget_bytes >> 20;
        let limit_mib = limit_bytes >> 20;
        (self.memory_budget_bytes > limit_bytes)
            .then(|| format!(
                "<resources><memory-budget> is {budget_mib} MiB, but the process may use only {limit_mib} MiB and can be \
                 killed before the budget applies; lower it to three quarters of that, or remove it"
            ))
    }

    /// The number of arbiters. The other thread pools derive from it.
    pub fn threads(&self) -> usize {
        self.threads_on(std::thread::available_parallelism().map_or(1, usize::from))
    }

    fn threads_on(&self, cores: usize) -> usize {
        self.threads
            .map_or_else(|| cores.min(self.budgeted_arbiters()), usize::from)
            .clamp(1, ResourceSettings::THREADS_MAX.into())
    }

    /// The most threads that hash passwords. A hash cannot do with less memory, so the budget
    /// limits them even if more threads are configured.
    pub fn hash_threads(&self) -> usize {
        self.threads().min(self.budgeted_arbiters())
    }

    /// The number of arbiters that the memory budget is enough for.
    pub(crate) fn budgeted_arbiters(&self) -> usize {
        self.budget_share(ARBITER_BUDGET).max(BUDGETED_ARBITERS_MIN)
    }

    /// One arbiter's share of a limit, at most `full`. The node's limit is `full` for each budgeted
    /// arbiter, so further threads take no further memory.
    pub(crate) fn arbiter_share(&self, full: usize) -> usize {
        let of_node = full.saturating_mul(self.budgeted_arbiters());
        self.threads.map_or(full, |threads| {
            full.min(of_node / usize::from(threads).max(1))
        })
    }

    /// One of `parts` equal parts of the memory budget, in bytes.
    pub fn budget_share(&self, parts: u64) -> usize {
        usize::try_from(self.memory_budget_bytes / parts.max(1)).unwrap_or(usize::MAX)
    }

    /// The bytes of a share, while the whole budget is available.
    pub fn share(&self, share: Share) -> usize {
        usize::try_from(share.of(self.memory_budget_bytes)).unwrap_or(usize::MAX)
    }

    /// The share of all in-memory queues together.
    pub(crate) fn memory_queues_bytes(&self) -> usize {
        self.share(Share::Queues)
    }

    /// The share of clients' messages that are not stored yet.
    pub(crate) fn storing_bytes(&self) -> usize {
        self.share(Share::Storing)
    }

    /// The share of messages in signals that wait for the add-ons.
    pub(crate) fn signals_bytes(&self) -> usize {
        self.share(Share::Signals)
    }

    /// The share of messages in the hubs' inboxes.
    pub(crate) fn hub_inboxes_bytes(&self) -> usize {
        self.share(Share::HubInboxes)
    }

    /// The share of packets that are partly received.
    pub(crate) fn incomplete_packets_bytes(&self) -> usize {
        self.share(Share::IncompletePackets)
    }

    /// The largest message that the memory allows. A lower limit on incomplete packets does not
    /// lower it, because connectors and restores do not use that memory.
    pub(crate) fn publish_bytes_max(&self, incomplete_bytes_max: usize) -> usize {
        self.incomplete_packets_bytes().max(incomplete_bytes_max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_follow_the_memory_limit() {
        let of = |limit_mib| {
            Resources::for_memory_limit(
                &ResourceSettings::default(),
                Default::default(),
                limit_mib * MIB,
            )
        };
        assert_eq!(
            (of(512).memory_budget_bytes, of(512).memory_queue_max_bytes),
            (384 * MIB, 24 * MIB)
        );
        assert_eq!(
            (
                of(512).memory_queues_bytes(),
                of(512).incomplete_packets_bytes()
            ),
            (128 << 20, 128 << 20)
        );
        assert_eq!(of(64 * 1024).memory_queue_max_bytes, 64 * MIB);
    }

    #[test]
    fn a_budget_above_the_memory_limit_gets_a_warning() {
        let warning = |budget_mib: u64| {
            let settings = ResourceSettings {
                memory_budget: Some(budget_mib * MIB),
                ..ResourceSettings::default()
            };
            Resources::for_memory_limit(&settings, Default::default(), 512 * MIB)
                .budget_warning(512 * MIB)
        };
        assert_eq!(warning(512), None);
        assert!(
            warning(2048)
                .unwrap()
                .contains("is 2048 MiB, but the process may use only 512 MiB")
        );
    }

    #[test]
    fn a_configured_budget_replaces_the_memory_limit() {
        let settings = ResourceSettings {
            memory_budget: Some(96 * MIB),
            ..ResourceSettings::default()
        };
        let resources = Resources::for_memory_limit(&settings, Default::default(), 8192 * MIB);
        assert_eq!(
            (
                resources.memory_queue_max_bytes,
                resources.memory_queues_bytes()
            ),
            (6 * MIB, 32 << 20)
        );
    }

    #[test]
    fn the_threads_fit_the_budget_or_share_its_limits() {
        // The memory limit, the cores and the setting; then the threads and each one's share of 1,000.
        for (limit_mib, cores, threads, expected) in [
            (1024, 32, None, (8, 1000)),
            (1024, 4, None, (4, 1000)),
            (64, 32, None, (2, 1000)),
            (64, 1, None, (1, 1000)),
            (65_536, 192, None, (64, 1000)),
            (1024, 32, Some(1), (1, 1000)),
            (1024, 2, Some(32), (32, 250)),
        ] {
            let settings = ResourceSettings {
                threads,
                ..ResourceSettings::default()
            };
            let resources =
                Resources::for_memory_limit(&settings, Default::default(), limit_mib * MIB);
            assert_eq!(
                (resources.threads_on(cores), resources.arbiter_share(1000)),
                expected
            );
        }
    }
}
