//! The result file of `--json`. Tables and pages are made from it, so a saved run is shown like a
//! new one.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::{FigureKey, Outcome, Slice, TimesKey, labels};
use crate::failure::Failure;
use crate::measure::latency::Times;
use crate::measure::reasons::Reasons;
use crate::measure::units::{millis, nanos};

/// About twice the size of a file with the longest time series.
const FILE_BYTES_MAX: u64 = 64 << 20;

/// The result of one run. Unlike an [`Outcome`], it can hold the keys and texts of any file.
///
/// Files of earlier releases must stay readable, so a new field must be optional.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RunResult {
    pub(super) scene: String,
    /// The user's name for the run.
    pub label: Option<String>,
    /// The version of the load generator.
    pub(super) version: String,
    /// The start of the run, in the format of RFC 3339.
    pub(super) started: Option<String>,
    pub(super) settings: Map<String, Value>,
    /// JSON has `null` for a value that is not finite.
    pub(super) figures: BTreeMap<String, Option<f64>>,
    pub(super) units: BTreeMap<String, String>,
    pub(super) times_ms: BTreeMap<String, Times>,
    pub(super) series: Vec<Slice>,
    /// For each server, its connections at the end of each interval of `series`.
    #[serde(default)]
    pub(super) connected_by_server: Vec<Vec<u64>>,
    /// Names for the servers of `settings`, in their order.
    #[serde(default)]
    pub server_names: Vec<String>,
    /// What was done to the servers during the run, in the order of time.
    #[serde(default)]
    pub(super) actions: Vec<Action>,
    /// When measuring began.
    begin_ms: Option<f64>,
    /// When the clients began to disconnect and to remove their data.
    cleanup_ms: Option<f64>,
    pub(super) load_tool: LoadTool,
    /// `None` if the reasons were not recorded.
    pub(super) failures: Option<Vec<FailureCount>>,
    pub(super) notes: Vec<String>,
    pub(super) faults: Vec<String>,
    pub(super) interrupted: bool,
    pub ok: bool,
    /// The key and label of each figure, in the order shown.
    #[serde(skip)]
    pub(super) figure_labels: Vec<(String, String)>,
    #[serde(skip)]
    pub(super) times_labels: Vec<(String, String)>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Action {
    /// Since the start of the run, like the times of `series`.
    pub(super) at_ms: f64,
    /// Such as "node1 was killed".
    pub(super) what: String,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct LoadTool {
    threads: usize,
    pub(super) busiest_thread: Option<f64>,
    lag_p99_ms: Option<f64>,
    pub(super) bottleneck: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct FailureCount {
    pub(super) kind: String,
    pub(super) reason: String,
    pub(super) count: u64,
}

/// What a scene records beside its [`Outcome`].
#[derive(Default)]
pub(crate) struct Details {
    pub(crate) reasons: Reasons,
    pub(crate) connected_by_server: Vec<Vec<u64>>,
    pub(crate) begin_ms: Option<f64>,
    pub(crate) cleanup_ms: Option<f64>,
}

impl RunResult {
    pub(crate) fn new(outcome: &Outcome, details: &Details, started: SystemTime) -> Self {
        let failures = details
            .reasons
            .iter()
            .map(|(kind, reason, count)| FailureCount {
                kind: kind.name().to_owned(),
                reason: reason.to_owned(),
                count,
            });
        Self {
            started: Some(humantime::format_rfc3339_seconds(started).to_string()),
            failures: Some(failures.collect()),
            connected_by_server: details.connected_by_server.clone(),
            begin_ms: details.begin_ms,
            cleanup_ms: details.cleanup_ms,
            ..Self::of(outcome)
        }
    }

    pub(super) fn of(outcome: &Outcome) -> Self {
        let Outcome {
            figures,
            times,
            tool,
            ..
        } = outcome;
        Self {
            scene: outcome.scene.to_owned(),
            label: None,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            started: None,
            settings: outcome.settings.clone(),
            figures: figures
                .iter()
                .map(|figure| (figure.key.to_owned(), Some(figure.value)))
                .collect(),
            units: figures
                .iter()
                .map(|figure| (figure.key.to_owned(), figure.unit.to_owned()))
                .collect(),
            times_ms: times
                .iter()
                .map(|&(key, _, times)| (key.to_owned(), times))
                .collect(),
            series: outcome.series.clone(),
            connected_by_server: Vec::new(),
            server_names: Vec::new(),
            actions: Vec::new(),
            begin_ms: None,
            cleanup_ms: None,
            load_tool: LoadTool {
                threads: tool.threads,
                busiest_thread: tool.busiest,
                lag_p99_ms: tool.lag_p99_ms,
                bottleneck: tool.bottleneck(),
            },
            failures: None,
            notes: outcome.notes.clone(),
            faults: outcome.faults.clone(),
            interrupted: outcome.interrupted,
            ok: outcome.is_fine(),
            figure_labels: figures
                .iter()
                .map(|figure| (figure.key.to_owned(), figure.label.to_owned()))
                .collect(),
            times_labels: times
                .iter()
                .map(|&(key, label, _)| (key.to_owned(), label.to_owned()))
                .collect(),
        }
    }

    /// Reads a file of this or an earlier release.
    ///
    /// # Errors
    /// `Plan`, naming the file and the place of the error.
    pub fn read(path: &Path) -> Result<Self, Failure> {
        let bytes = troupemq_config::stdio::read(path, FILE_BYTES_MAX)
            .map_err(|error| Failure::Plan(format!("cannot read {}: {error}", path.display())))?;
        Self::parse(&bytes).map_err(|reason| {
            Failure::Plan(format!(
                "{} is not a result file: {reason}; write one with `troupemq bench SCENARIO --json FILE`",
                path.display()
            ))
        })
    }

    pub(super) fn parse(bytes: &[u8]) -> Result<Self, String> {
        if bytes.len() as u64 > FILE_BYTES_MAX {
            return Err(format!("it is larger than {} MiB", FILE_BYTES_MAX >> 20));
        }
        // This follows a byte order mark. Windows PowerShell saves redirected output as UTF-16.
        let (text, encoding, is_malformed) = encoding_rs::UTF_8.decode(bytes);
        if is_malformed {
            return Err(format!("it is not valid {}", encoding.name()));
        }
        match text.trim_start().chars().next() {
            None => return Err("it is empty".to_owned()),
            Some('{') => {}
            Some(_) => return Err("it does not begin with a JSON object".to_owned()),
        }
        let mut run: Self = serde_json::from_str(&text).map_err(|error| error.to_string())?;
        if !run.series.is_sorted_by_key(|slice| slice.at_ms) {
            return Err("its `series` is not in the order of `at_ms`".to_owned());
        }
        let figure_label = |key: &String| {
            (
                key.clone(),
                labels::figure(&run.scene, &run.settings, key).to_owned(),
            )
        };
        run.figure_labels = run.figures.keys().map(figure_label).collect();
        run.figure_labels
            .sort_by_key(|(key, _)| labels::figure_position(key));
        run.times_labels = run
            .times_ms
            .keys()
            .map(|key| (key.clone(), labels::times(&run.scene, key).to_owned()))
            .collect();
        run.times_labels
            .sort_by_key(|(key, _)| labels::times_position(key));
        Ok(run)
    }

    pub fn json(&self) -> Value {
        json!(self)
    }

    /// Records what was done to a server, this long after [`Mark::Begin`](crate::Mark::Begin).
    pub fn add_action(&mut self, after_begin: Duration, what: String) {
        let at_ms = self.begin_ms.unwrap_or_default() + millis(nanos(after_begin));
        self.actions.push(Action { at_ms, what });
    }

    /// The address of each server, after its name if it has one.
    pub(super) fn servers(&self) -> Option<Vec<String>> {
        let addresses = self.settings.get("servers")?.as_array()?.iter();
        let named = addresses.enumerate().map(|(index, address)| {
            let address = address.as_str().unwrap_or_default();
            match self.server_names.get(index) {
                Some(name) => format!("{name} ({address})"),
                None => address.to_owned(),
            }
        });
        Some(named.collect())
    }

    pub(super) fn figure(&self, key: FigureKey) -> Option<f64> {
        self.figure_named(key.name())
    }

    pub(super) fn times(&self, key: TimesKey) -> Option<&Times> {
        self.times_ms.get(key.name())
    }

    /// For a key from a file, which can be one of another release.
    pub(super) fn figure_named(&self, key: &str) -> Option<f64> {
        self.figures.get(key).copied().flatten()
    }

    /// The time series without the cleanup, which would look like a crash in a chart.
    pub(super) fn charted_series(&self) -> &[Slice] {
        let end_ms = self.cleanup_ms.unwrap_or(f64::INFINITY);
        &self.series[..self.series.partition_point(|slice| slice.at_ms <= end_ms)]
    }

    pub(super) fn name(&self) -> &str {
        self.label.as_deref().unwrap_or(&self.scene)
    }

    /// The notes, and the warning about the load generator.
    pub(super) fn all_notes(&self) -> impl Iterator<Item = &String> {
        self.notes.iter().chain(&self.load_tool.bottleneck)
    }
}
