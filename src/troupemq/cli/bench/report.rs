//! `troupemq bench report`: shows saved runs side by side.

use std::io::Write;
use std::path::PathBuf;

use clap::Args;

use super::output::{Outputs, check_page_path, fail};
use crate::config::stdio;
use crate::load::{Failure, RUNS_MAX, RunResult};

#[derive(Debug, Clone, PartialEq, Eq, Args)]
pub(crate) struct ReportArgs {
    /// Up to 8 result files that --json wrote, also in an earlier release; - reads standard input
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,

    /// Write the runs as one HTML page with charts to a file, or to standard output with -
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,

    /// Name of a run, given once for each file; by default the run's own label, or the file's name
    #[arg(long, value_name = "TEXT")]
    label: Vec<String>,
}

impl ReportArgs {
    /// Returns the exit status, which does not depend on the results in the files.
    pub(super) fn run(&self, out: &mut impl Write, err: &mut impl Write) -> u8 {
        let written = self
            .read()
            .and_then(|runs| Outputs::open(None, self.html.as_deref())?.write(&runs, out, err));
        written.map_or_else(|failure| fail(&failure, err), |()| 0)
    }

    fn read(&self) -> Result<Vec<RunResult>, Failure> {
        let count = self.files.len();
        if count > RUNS_MAX {
            return Err(Failure::Plan(format!(
                "a report shows at most {RUNS_MAX} runs, but {count} files were given"
            )));
        }
        if ![0, count].contains(&self.label.len()) {
            return Err(Failure::Plan(
                "give --label once for each file, or not at all".into(),
            ));
        }
        let mut runs = Vec::new();
        for (index, path) in self.files.iter().enumerate() {
            let file = Some(path.as_path()).filter(|path| !stdio::is_standard(path));
            check_page_path(self.html.as_deref(), file)?;
            let mut run = RunResult::read(path)?;
            let file_name = path
                .file_stem()
                .filter(|_| count > 1)
                .map(|name| name.to_string_lossy().into_owned());
            run.label = self.label.get(index).cloned().or(run.label).or(file_name);
            runs.push(run);
        }
        number_equal_labels(&mut runs);
        Ok(runs)
    }
}

fn number_equal_labels(runs: &mut [RunResult]) {
    let labels: Vec<String> = runs
        .iter()
        .map(|run| run.label.clone().unwrap_or_default())
        .collect();
    for (index, (run, label)) in runs.iter_mut().zip(&labels).enumerate() {
        if labels.iter().filter(|other| *other == label).count() > 1 {
            run.label = Some(format!("{label} #{}", index + 1));
        }
    }
}
