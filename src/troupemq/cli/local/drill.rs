//! `troupemq local drill`: `bench fleet` through the loss and return of a node.

use std::ffi::OsString;
use std::fs::{self, DirBuilder};
use std::io::{self, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};

use super::configs::Source;
use super::control::Action;
use super::nodes::Nodes;
use super::{Error, NAMES, StopSignals, events};
use crate::cli::bench::{FleetArgs, duration};
use crate::cli::write_line;
use crate::load::{Failure, Mark, Observer, RunResult};

/// The fleet's first backend starts on this node.
const VICTIM: &str = NAMES[0];

pub(super) const HELP: &str = "\
Starts three nodes on free ports with temporary data, and runs `troupemq bench fleet` against them.
node1 fails after a quarter of the publishing time, and comes back after two thirds. The steps go
to standard error, and the report to standard output.

Examples:
  troupemq local drill
  troupemq local drill --freeze --devices 1000
  troupemq local drill -- --backends 3 --shared --qos 2 --json drill.json

Exit status: 0 nothing is missing, 1 something is missing or unchecked, or the drill failed,
2 usage error.";

#[derive(Debug, Args)]
pub(super) struct DrillArgs {
    /// Number of devices
    #[arg(long, value_name = "NUMBER", default_value_t = 300)]
    devices: usize,

    /// Publishing time, in seconds or with a unit (2m)
    #[arg(long, value_name = "TIME", default_value = "45", value_parser = duration)]
    duration: Duration,

    /// Freeze the node instead of killing it
    #[arg(long)]
    freeze: bool,

    /// File for the report as one HTML page with charts
    #[arg(long, value_name = "FILE", default_value = "drill.html")]
    html: PathBuf,

    /// Folder with your own node1.xml, node2.xml and node3.xml
    #[arg(long, value_name = "DIR")]
    config_dir: Option<PathBuf>,

    /// Further options of `troupemq bench fleet`
    #[arg(last = true, value_name = "FLEET-OPTIONS")]
    fleet: Vec<OsString>,
}

pub(super) async fn run(arguments: &DrillArgs) -> Result<(), Error> {
    let mut signals = StopSignals::new()?;
    let data = std::env::temp_dir().join(format!("troupemq-drill-{:08x}", rand::random::<u32>()));
    DirBuilder::new()
        .mode(0o700)
        .create(&data)
        .map_err(Error::of_path(&data))?;
    let outcome = signals.unless_stopped(drill(arguments, &data)).await;
    if let Some(Err(Error::Failed(reason))) = outcome {
        return Err(Error::Failed(format!(
            "{reason}\nThe nodes' logs and data are kept in {}.",
            data.display()
        )));
    }
    _ = fs::remove_dir_all(&data);
    outcome.unwrap_or_else(|| Err(Error::Failed("the drill was interrupted".to_owned())))
}

async fn drill(arguments: &DrillArgs, data: &Path) -> Result<(), Error> {
    let source = arguments
        .config_dir
        .as_deref()
        .map_or(Source::FreePorts, Source::Folder);
    let mut nodes = Nodes::new(source, data)?;
    let fleet = arguments.fleet(&nodes)?;
    say("Starting three nodes.");
    nodes.start().await.map_err(Error::Failed)?;
    events::print(nodes.consoles(), say).await;
    if let Some(address) = nodes.consoles().last() {
        say(&format!(
            "Web console: http://{address}/console/#/failovers"
        ));
    }

    let (begin, begun) = oneshot::channel();
    let actions = Actions::default();
    let taken = actions.clone();
    let running = tokio::task::spawn_blocking(move || {
        let mut report = Vec::new();
        let status = fleet.run(
            &mut Begin(Some(begin)),
            |run| taken.add_to(run),
            &mut report,
            &mut io::stderr(),
        );
        (status, report)
    });
    // If the fleet cannot connect, its report says why.
    let failover = match begun.await {
        Ok(began) => arguments.fail_over(&mut nodes, began, &actions).await,
        Err(_) => Ok(()),
    };
    let (status, report) = running
        .await
        .map_err(|error| Error::Failed(format!("the fleet failed: {error}")))?;
    events::wait_for_summary().await;
    events::silence();
    say("");
    _ = io::stdout().write_all(&report);
    if fs::metadata(&arguments.html).is_ok_and(|file| file.len() > 0) && !report.is_empty() {
        say(&format!(
            "\nThe report with its charts is in {}.",
            arguments.html.display()
        ));
    }
    failover.map_err(Error::Failed)?;
    match (status, nodes.reap().first()) {
        (_, Some((name, how))) => Err(Error::Failed(format!("{name} {how}"))),
        (0, None) => Ok(()),
        (crate::cli::EXIT_CONFIG, None) => Err(Error::Usage("the drill did not run".to_owned())),
        _ => Err(Error::Failed("the drill failed".to_owned())),
    }
}

impl DrillArgs {
    fn fleet(&self, nodes: &Nodes) -> Result<FleetArgs, Error> {
        let servers = nodes.servers().ok_or_else(|| {
            Error::Usage("a drill needs a <tcp-listener> in each file of --config-dir".to_owned())
        })?;
        let own: [OsString; 6] = [
            servers.join(",").into(),
            format!("--devices={}", self.devices).into(),
            format!("--duration={}", self.duration.as_secs_f64()).into(),
            "--html".into(),
            self.html.clone().into(),
            "--quiet".into(),
        ];
        FleetArgs::parse(own.iter().chain(&self.fleet)).map_err(Error::Usage)
    }

    async fn fail_over(
        &self,
        nodes: &mut Nodes,
        began: Instant,
        actions: &Actions,
    ) -> Result<(), String> {
        let (fault, repair) = if self.freeze {
            (Action::Freeze, Action::Resume)
        } else {
            (Action::Kill, Action::Restart)
        };
        say(&format!(
            "{} devices are connected, and publish for {} s.",
            self.devices,
            self.duration.as_secs_f64()
        ));
        sleep_until(began + self.duration / 4).await;
        let failed_after = began.elapsed();
        say(&nodes.act(fault, VICTIM).await?);
        actions.record(failed_after, fault);
        sleep_until(began + self.duration * 2 / 3).await;
        say(&format!("Bringing {VICTIM} back."));
        // The fleet can end before the node is ready.
        actions.record(began.elapsed(), repair);
        nodes.act(repair, VICTIM).await.map(drop)
    }
}

/// What the drill has done to the node, and how long after the devices began to publish.
#[derive(Clone, Default)]
struct Actions(Arc<Mutex<Vec<(Duration, String)>>>);

impl Actions {
    fn record(&self, after: Duration, action: Action) {
        let done = match action {
            Action::Kill => "killed",
            Action::Freeze => "frozen",
            Action::Resume => "resumed",
            Action::Restart => "restarted",
        };
        self.0.lock().push((after, format!("{VICTIM} was {done}")));
    }

    fn add_to(&self, mut run: RunResult) -> RunResult {
        run.server_names = NAMES.map(String::from).into();
        for (after, what) in self.0.lock().drain(..) {
            run.label
                .get_or_insert_with(|| format!("drill in which {what}"));
            run.add_action(after, what);
        }
        run
    }
}

/// Reports when the devices have begun to publish.
struct Begin(Option<oneshot::Sender<Instant>>);

impl Observer for Begin {
    fn at(&mut self, mark: Mark) -> Result<(), Failure> {
        if let Some(begin) = self.0.take_if(|_| mark == Mark::Begin) {
            _ = begin.send(Instant::now());
        }
        Ok(())
    }
}

fn say(line: &str) {
    write_line(&mut io::stderr(), line);
}
