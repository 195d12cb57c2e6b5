//! The `fleet` scene: devices, backends, dashboards and a watcher of lifecycle events, which all
//! reconnect when a server fails.
//!
//! Readings and commands are verified by their sequence numbers, as in the other scenes. States and
//! events follow from the devices' connections, so all threads record them in one `Ledger`. The run
//! ends when everything has arrived, or when nothing more does.

mod client;
mod events;
mod ledger;
mod result;
mod roles;
mod worker;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use self::ledger::{Audit, Ledger};
use self::result::End;
use self::worker::WorkerResult;
use super::{Names, SETUP_WITHIN, conclude, pool_settings, settings};
use crate::measure::counters::Totals;
use crate::measure::outages::Outages;
use crate::report::file::Details;
use crate::report::{Outcome, TimesKey};
use crate::worker::worker_pool::{self, Halt, Step, WorkerPool, messages_moved};
use crate::{Failure, FleetPlan, Mark, Observer, Target};

/// The watcher must have subscribed before the first device connects.
const CONNECT_READERS: Step = 1;
const CONNECT_DEVICES: Step = 2;
const GO: Step = 3;
const STOP: Step = 4;
/// Time allowed for all clients to disconnect.
const DISCONNECT_WITHIN: Duration = Duration::from_secs(30);
const AUDIT_INTERVAL: Duration = Duration::from_millis(100);

/// State shared by all workers.
struct Fleet {
    plan: FleetPlan,
    names: Arc<Names>,
    /// Identifies the run in states and events.
    run: u32,
    ledger: Mutex<Ledger>,
    /// The copies of all readings and commands of the run. It is complete after `STOP`.
    deliveries: AtomicU64,
}

pub(crate) async fn run(
    plan: &FleetPlan,
    target: Target,
    observer: &mut dyn Observer,
) -> Result<(Outcome, Details), Failure> {
    let run = rand::random();
    let mut names = Names::new(&plan.common, target, run);
    names.prepare_failover().await;
    let fleet = Arc::new(Fleet {
        plan: plan.clone(),
        names: Arc::new(names),
        run,
        ledger: Mutex::new(Ledger::new(plan)),
        deliveries: AtomicU64::new(0),
    });
    let shared = Arc::clone(&fleet);
    let mut pool = worker_pool::start(
        pool_settings(&plan.common, &plan.target, plan.payload_bytes, run),
        move |thread, link| worker::work(Arc::clone(&shared), thread, link),
    )?;
    let mut observed = Ok(());
    let audit = fleet
        .play(&mut pool, |mark| {
            observed = observed.clone().and_then(|()| observer.at(mark));
            observed.is_ok()
        })
        .await;
    // The cleanup changes all of these.
    let end = End {
        at_ns: pool.clock.now_ns(),
        totals: pool.totals(),
        outages: std::mem::replace(
            &mut fleet.ledger.lock().outages,
            Outages::new(plan.clients()),
        ),
    };
    pool.show_phase("cleaning up");
    let parts = pool.finish(DISCONNECT_WITHIN).await;
    observed?;
    let mut outcome = Outcome {
        scene: "fleet",
        settings: settings::of_fleet(plan),
        ..Outcome::default()
    };
    match audit {
        Ok(audit) if pool.failures.is_empty() => {
            outcome.add_times(TimesKey::Latency, pool.times.latency.times());
            outcome.add_times(TimesKey::Acknowledged, pool.times.acknowledged.times());
            result::report(&fleet, &audit, end, parts, &mut outcome);
        }
        Err(Halt::TooLong) => outcome
            .faults
            .push("not all devices could connect and publish their state".into()),
        Err(Halt::Interrupted) => outcome
            .faults
            .push("the run was interrupted before its deliveries were checked".into()),
        Ok(_) | Err(Halt::Failed) => {}
    }
    conclude(&mut pool, plan.common.threads, true, &mut outcome);
    Ok((outcome, pool.details()))
}

impl Fleet {
    /// Runs all steps before the cleanup. `observe` returns whether the run should go on.
    async fn play(
        &self,
        pool: &mut WorkerPool<WorkerResult>,
        mut observe: impl FnMut(Mark) -> bool,
    ) -> Result<Audit, Halt> {
        pool.show_phase("connecting");
        for step in [CONNECT_READERS, CONNECT_DEVICES] {
            pool.order(step);
            pool.all_done(step, SETUP_WITHIN).await?;
        }
        if self
            .settle(pool, |audit, _| audit.not_back == 0)
            .await?
            .not_back
            > 0
        {
            return Err(Halt::TooLong);
        }
        pool.show_phase("measuring");
        pool.begin();
        self.ledger
            .lock()
            .outages
            .begin_publishing(pool.clock.begin_ns());
        pool.order(GO);
        // Ctrl-C only ends the publishing.
        if observe(Mark::Begin) && pool.run_for(self.plan.duration).await == Err(Halt::Failed) {
            return Err(Halt::Failed);
        }
        pool.end();
        self.ledger.lock().outages.end_publishing(pool.clock.end());
        pool.order(STOP);
        observe(Mark::End);
        pool.show_phase("draining");
        pool.all_done(STOP, SETUP_WITHIN).await?;
        let deliveries = self.deliveries.load(Ordering::Relaxed);
        self.settle(pool, |audit, totals| {
            audit.unresolved() == [0; 4]
                && totals.outstanding() == 0
                && totals.received >= deliveries
        })
        .await
    }

    /// Waits until the condition holds or progress ends, and returns the last audit.
    async fn settle(
        &self,
        pool: &mut WorkerPool<WorkerResult>,
        holds: impl Fn(&Audit, &Totals) -> bool,
    ) -> Result<Audit, Halt> {
        let timeout = self.plan.progress_timeout();
        let mut before = (Totals::default(), [0; 4]);
        let started = Instant::now();
        let mut progressed = started;
        let mut is_flapping = false;
        loop {
            let totals = pool.totals();
            let audit = self.ledger.lock().audit();
            // A server that keeps closing connections would change the audit for ever.
            is_flapping |= totals.lost > before.0.lost && started.elapsed() > timeout;
            if messages_moved(&before.0, &totals)
                || (audit.unresolved() != before.1 && !is_flapping)
            {
                progressed = Instant::now();
            }
            if holds(&audit, &totals) || progressed.elapsed() > timeout {
                return Ok(audit);
            }
            before = (totals, audit.unresolved());
            pool.run_for(AUDIT_INTERVAL).await?;
        }
    }

    /// The prefix of the topics of a kind, to which a device's number is added.
    fn topics(&self, kind: &str) -> String {
        format!("{}/{kind}", self.names.topics)
    }

    /// Names a device's connection attempt in its CONNECT, Will and birth message.
    fn attempt_tag(&self, attempt: u32) -> String {
        format!("{:08x}-{attempt}", self.run)
    }

    /// Returns `None` for a tag of another run.
    fn attempt_of(&self, tag: &str) -> Option<u32> {
        let (run, attempt) = tag.split_once('-')?;
        attempt
            .parse()
            .ok()
            .filter(|_| u32::from_str_radix(run, 16) == Ok(self.run))
    }
}
