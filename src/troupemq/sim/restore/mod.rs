//! Restores a backup of one cluster again and again into another, which has newer data and gets
//! more, while nodes fail. It runs the real export and restore, without the file.

mod oracle;
mod workload;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;

use crate::actor::ServerContext;
use crate::cluster::Cluster;
use crate::replica::backup::{Cut, Exporter, Item};
use crate::replica::channel::{ChannelKey, Pattern};
use crate::replica::{ShardId, State};
use troupemq_admin::backup::in_memory;

use crate::sim::Options;
use crate::sim::machine::node::SHARDS;
use crate::sim::machine::segments;
use crate::sim::plan::Plan;
use crate::sim::world::World;
use oracle::Ledger;
use workload::Workload;
pub(crate) use workload::owns;

/// The time limit of each step that runs without faults.
const STEP_MS_MAX: u64 = 180_000;
/// The time between the backup and the start of the second cluster. No wall clock is this far
/// behind.
const OUTAGE_MS: u64 = 900_000;
/// The restoring node loses power once the queues, and once the store `history`, have more
/// messages than this.
const INTERRUPTED_AT: u64 = 100;
const CLOCK_STEP_MS: i64 = 1_000;
const PAUSE_MS: u64 = 3_000;
const SEND_INTERVAL_MS: u64 = 250;

type SharedLedger = Rc<RefCell<Ledger>>;

/// Lives as long as a task, which may end with its process.
struct Task(std::rc::Weak<()>);

impl Task {
    fn is_running(&self) -> bool {
        self.0.strong_count() > 0
    }
}

/// The restores of one run.
pub(crate) struct Restores {
    workload: Workload,
    backup: Rc<Vec<Item>>,
    ledger: SharedLedger,
    /// A backup is restored by the node that has its file.
    holder: usize,
    task: Task,
    next_ms: u64,
    interruptions: Vec<fn(&State) -> u64>,
}

impl Restores {
    pub(crate) fn write_newer(&self, world: &mut World) {
        let workload = self.workload;
        let ledger = Rc::clone(&self.ledger);
        world.complete("the newer data", move |node| async move {
            workload.write_newer(&node).await;
            let items = export(&node).await;
            ledger.borrow_mut().keep(&items);
        });
    }

    pub(crate) fn step(&mut self, world: &mut World) {
        let now_ms = world.now_ms;
        if self.task.is_running() {
            self.next_ms = now_ms + PAUSE_MS;
        } else if now_ms >= self.next_ms && world.nodes[self.holder].is_ready() {
            self.task = world.start_restore(self.holder, &self.backup, &self.ledger);
        }
        if let Some(&count) = self.interruptions.last()
            && self.task.is_running()
            && (0..world.plan.shards).any(|shard| {
                world.nodes[self.holder].read(ShardId(shard), count) > Some(INTERRUPTED_AT)
            })
        {
            self.interruptions.pop();
            world.oracle.coverage.hit("restores interrupted");
            world.crash(self.holder, true);
        }
        if now_ms.is_multiple_of(SEND_INTERVAL_MS) {
            world.send_newer(self.workload, &self.ledger);
        }
        self.ledger.borrow_mut().report(now_ms, &mut world.oracle);
    }

    /// Restores twice more, each time with another clock skew. All faults must have ended.
    pub(crate) fn finish(&mut self, world: &mut World) {
        world.until("the last restore", STEP_MS_MAX, |_| !self.task.is_running());
        for _ in 0..2 {
            let before = self.ledger.borrow().finished;
            world.nodes[self.holder].jump(CLOCK_STEP_MS);
            world.oracle.clock_stepped(world.now_ms);
            self.task = world.start_restore(self.holder, &self.backup, &self.ledger);
            world.until("a restore without faults", STEP_MS_MAX, |_| {
                !self.task.is_running()
            });
            self.ledger
                .borrow_mut()
                .report(world.now_ms, &mut world.oracle);
            if self.ledger.borrow().finished == before {
                world
                    .oracle
                    .fail("a restore fails without faults".to_owned());
            }
        }
    }
}

impl World {
    /// Takes the backup of a cluster with another number of shards. Call it before the nodes start.
    pub(super) fn prepare_restore(&mut self, seed: u64, options: &Options) -> Restores {
        let workload = Workload {
            has_generated_ids: seed.is_multiple_of(2),
            messages: self.rng.random_range(300..700),
        };
        let plan = Plan {
            shards: if self.plan.shards == 1 { SHARDS } else { 1 },
            features: [].into(),
            ..Plan::clone(&self.plan)
        };
        let mut source = Self::with_plan(seed, plan, options);
        let backup = source.take_backup(workload);
        if let Some(failure) = source.oracle.failure.take() {
            self.oracle.fail(format!("in the first cluster: {failure}"));
        }
        let has_cursors = backup.iter().any(|it| matches!(it, Item::Cursors { .. }));
        (self.oracle.coverage).add("backups with backlogs", has_cursors.into());
        self.now_ms = source.now_ms + OUTAGE_MS;
        Restores {
            workload,
            ledger: Rc::new(RefCell::new(Ledger::new(&backup))),
            backup: Rc::new(backup),
            holder: self.rng.random_range(0..self.nodes.len()),
            task: Task(std::rc::Weak::new()),
            next_ms: 0,
            interruptions: vec![logged_events, |state| queued_count(state) as u64],
        }
    }

    fn take_backup(&mut self, workload: Workload) -> Vec<Item> {
        self.start_nodes();
        let backup = Rc::new(RefCell::new(Vec::new()));
        let written = Rc::clone(&backup);
        self.complete("the backup", move |node| async move {
            workload.write_older(&node).await;
            written.replace(export(&node).await);
        });
        backup.take()
    }

    fn start_restore(
        &mut self,
        holder: usize,
        backup: &Rc<Vec<Item>>,
        ledger: &SharedLedger,
    ) -> Task {
        let backup = Rc::clone(backup);
        let ledger = Rc::clone(ledger);
        self.oracle
            .trace
            .record(self.now_ms, format_args!("node {holder} restores"));
        self.start_task(holder, move |node| async move {
            let is_repeated = ledger.borrow_mut().begin();
            match in_memory::restore(Arc::clone(&node), &backup, is_repeated).await {
                Ok(result) => {
                    let items = export(&node).await;
                    ledger.borrow_mut().check(&result, &items);
                }
                Err(error) => ledger.borrow_mut().failed(&error),
            }
        })
    }

    fn send_newer(&mut self, workload: Workload, ledger: &SharedLedger) {
        let index = self.rng.random_range(0..self.nodes.len());
        let number = self.now_ms;
        let ledger = Rc::clone(ledger);
        self.start_task(index, move |node| async move {
            if let Some(fact) = workload.send_newer(&node, number / SEND_INTERVAL_MS).await {
                ledger.borrow_mut().acknowledged(fact);
            }
        });
    }

    fn start_task<F: Future<Output = ()> + 'static>(
        &mut self,
        index: usize,
        task: impl FnOnce(Arc<ServerContext>) -> F + 'static,
    ) -> Task {
        let alive = Rc::new(());
        let handle = Task(Rc::downgrade(&alive));
        if self.nodes[index].is_paused(self.now_ms) {
            return handle;
        }
        self.nodes[index].spawn(&self.net, move |node| async move {
            task(node).await;
            drop(alive);
        });
        handle
    }

    /// Runs a task on the first node to its end.
    fn complete<F: Future<Output = ()> + 'static>(
        &mut self,
        what: &str,
        task: impl FnOnce(Arc<ServerContext>) -> F + 'static,
    ) {
        let is_done = Rc::new(Cell::new(false));
        let done = Rc::clone(&is_done);
        let task = self.start_task(0, move |node| async move {
            task(node).await;
            done.set(true);
        });
        self.until(what, STEP_MS_MAX, |_| !task.is_running());
        // The runtime catches a task's panic.
        if !is_done.get() {
            self.oracle
                .fail(format!("the task for {what} has not reached its end"));
        }
    }
}

/// The messages in the workload's queues, which nothing consumes.
pub(crate) fn queued_count(state: &State) -> usize {
    let sessions = state
        .stored_sessions()
        .filter(|session| owns(&session.client))
        .map(|session| session.queue.len());
    let groups = state
        .groups()
        .filter(|(id, _)| owns(&id.full()))
        .map(|(_, group)| group.queue.entries.len());
    sessions.chain(groups).sum()
}

fn logged_events(state: &State) -> u64 {
    state
        .channel_summary(&ChannelKey::new(Pattern::Store, "history"))
        .map_or(0, |summary| summary.messages)
}

/// The items of a backup of the node's replicas. The workload has no messages between shards.
async fn export(node: &ServerContext) -> Vec<Item> {
    let cluster = node.cluster().expect("a started node");
    loop {
        if let Some(items) = segments::inspecting(|| read_all(cluster, &[])) {
            return items;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Locks the remaining shards, and exports all.
fn read_all(cluster: &Cluster, locked: &[&State]) -> Option<Vec<Item>> {
    match (0..cluster.shards()).nth(locked.len()) {
        Some(next) => cluster
            .read(ShardId(next), |state| {
                read_all(cluster, &[locked, &[state][..]].concat())
            })
            .flatten(),
        None => items_of(locked),
    }
}

fn items_of(states: &[&State]) -> Option<Vec<Item>> {
    let cut = Cut::of(states)?;
    let mut exporter = Exporter::new(&cut);
    let mut items = Vec::new();
    for state in states {
        let mut records: Vec<_> = state.records().collect();
        records.sort_unstable();
        exporter.begin_shard(state.shard(), &mut items);
        records.iter().for_each(|(key, value)| {
            exporter
                .record(key, value, &mut items)
                .expect("a replica's own record")
        });
    }
    exporter.finish(&mut items);
    Some(items)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::{Coverage, Report, Scenario, run_scenario};

    #[test]
    fn a_restore_adds_or_names_every_item_once_through_kills() {
        let options = Options {
            chaos_ms: 20_000,
            ..Options::default()
        };
        let mut coverage = Coverage::default();
        for seed in [1, 2] {
            let outcome = run_scenario(seed, Scenario::Restore, &options);
            let report = Report {
                outcome: &outcome,
                options: &options,
                lines: 40,
            };
            assert!(
                outcome.failure.is_none(),
                "{}",
                report.of_scenario(Scenario::Restore)
            );
            coverage.merge(&outcome.coverage);
        }
        for what in [
            "faults",
            "restores interrupted",
            "restores that completed another",
            "restores repeated",
            "items named",
            "backups with backlogs",
        ] {
            assert!(coverage.count(what) > 0, "no {what}\n{coverage}");
        }
    }
}
