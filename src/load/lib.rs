//! The load generator behind `troupemq bench`. It runs many clients on a few threads against any
//! MQTT server, and verifies the deliveries. It shares only the codec and the connection set-up
//! with the broker.
//!
//! Each worker thread has its own runtime, and a client stays on one thread. `scene` has one file
//! per kind of test. A scene steps the workers of a `WorkerPool` through its phases and reads their
//! counters. A client under load is a state machine (`publisher` or `subscriber`) that `drive` runs
//! over a `connection`.
//!
//! Latency counts from a message's scheduled send time. It includes every message scheduled within
//! the measurement window, however late it arrives, so there is no coordinated omission.

#![cfg_attr(
    test,
    allow(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        clippy::type_complexity,
        clippy::suspicious_map
    )
)]

use std::time::SystemTime;

use troupemq_mqtt as mqtt;

use crate::report::file::Details;

mod failure;
mod limits;
mod measure;
mod net;
mod plan;
mod report;
mod scene;
mod traffic;
mod worker;

pub use failure::Failure;
pub use limits::raise_file_limit;
pub use measure::latency::Times;
pub use measure::units::show;
pub use net::client::{Client, Session, encode, publish};
pub use net::inbox::Inbox;
pub use net::source::parse as parse_sources;
pub use net::target::{Target, TargetPlan};
pub use net::tls::TlsPlan;
pub use plan::fleet::FleetPlan;
pub use plan::pattern::{PatternPlan, PatternScene, ReplayPlan};
pub use plan::{
    Common, ConnectPace, ConnectPlan, ConnectSteps, FlowPlan, OfflinePlan, Plan, RetainedPlan,
    Scene, Shape,
};
pub use report::chart::{RUNS_MAX, storm_svg};
pub use report::file::RunResult;
pub use report::html::html_report;
pub use report::text::text_report;
pub use report::{Figure, Outcome, Slice, ToolUse};

/// A point in a scene at which an [`Observer`] can inspect the server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mark {
    /// Setup is complete, and the load has not started.
    Ready,
    /// Measuring begins.
    Begin,
    /// Measuring has ended.
    End,
    /// The server holds all retained or queued messages. In `offline`, no client is connected.
    Filled,
    /// All clients of `connect` have finished connecting.
    Connected,
    /// The hold time of `connect` has passed.
    Held,
    /// Delivery of the queued messages has ended.
    Drained,
}

/// Receives each [`Mark`] of a scene. The scene does not advance until the call returns.
pub trait Observer {
    /// # Errors
    /// An error ends the scene.
    fn at(&mut self, mark: Mark) -> Result<(), Failure>;
}

/// An observer that does nothing.
pub struct NoObserver;

impl Observer for NoObserver {
    fn at(&mut self, _: Mark) -> Result<(), Failure> {
        Ok(())
    }
}

/// Runs the scene. Ctrl-C ends it early with the results so far.
///
/// # Errors
/// `Plan`, `Files` or `Local` if the scene cannot start. Later failures are part of the outcome.
pub fn run(plan: &Plan, observer: &mut dyn Observer) -> Result<Outcome, Failure> {
    Ok(play(plan, Vec::new(), observer)?.0)
}

/// Like [`run`], for a scene of KubeMQ's patterns.
///
/// # Errors
/// As for [`run`], and any failure of a gRPC connection during setup or of a replay.
pub fn run_pattern(plan: &PatternPlan, observer: &mut dyn Observer) -> Result<Outcome, Failure> {
    Ok(play_pattern(plan, observer)?.0)
}

/// Like [`run`], with the start time and the reasons of failures. `logins` is empty, or has the
/// user name and password of each client of `connect`.
pub fn record(
    plan: &Plan,
    logins: Vec<(String, String)>,
    observer: &mut dyn Observer,
) -> Result<RunResult, Failure> {
    dated(|| play(plan, logins, observer))
}

/// Like [`record`], for a scene of KubeMQ's patterns.
pub fn record_pattern(plan: &PatternPlan) -> Result<RunResult, Failure> {
    dated(|| play_pattern(plan, &mut NoObserver))
}

/// Like [`record`], for the `fleet` scene. The observer gets `Begin` and `End`.
pub fn record_fleet(plan: &FleetPlan, observer: &mut dyn Observer) -> Result<RunResult, Failure> {
    plan.check()?;
    raise_file_limit(plan.clients())?;
    let target = Target::find(&plan.target)?;
    dated(|| runtime()?.block_on(scene::run_fleet(plan, target, observer)))
}

#[expect(
    clippy::disallowed_methods,
    reason = "the date only describes the result"
)]
fn dated(play: impl FnOnce() -> Result<(Outcome, Details), Failure>) -> Result<RunResult, Failure> {
    let started = SystemTime::now();
    let (outcome, details) = play()?;
    Ok(RunResult::new(&outcome, &details, started))
}

fn play(
    plan: &Plan,
    logins: Vec<(String, String)>,
    observer: &mut dyn Observer,
) -> Result<(Outcome, Details), Failure> {
    plan.check()?;
    let steps = match &plan.scene {
        Scene::Connect(scene) => scene.steps,
        _ => ConnectSteps::default(),
    };
    plan::check_logins(logins.len(), plan.clients(), "clients")?;
    raise_file_limit(plan.clients())?;
    let mut target = Target::find_with(&plan.target, !steps.no_post_quantum)?;
    target.logins = logins;
    if steps.tls_other_server {
        target.rotate_tickets()?;
    }
    runtime()?.block_on(scene::run(plan, target, observer))
}

fn play_pattern(
    plan: &PatternPlan,
    observer: &mut dyn Observer,
) -> Result<(Outcome, Details), Failure> {
    plan.check()?;
    raise_file_limit(plan.flow().map_or(2, |flow| flow.clients()))?;
    let target = Target::find(&plan.target)?;
    runtime()?.block_on(scene::run_pattern(plan, target, observer))
}

fn runtime() -> Result<tokio::runtime::Runtime, Failure> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(Failure::local("start a runtime"))
}
