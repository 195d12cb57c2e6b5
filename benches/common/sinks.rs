//! What the benchmarks of the database sinks share: the message, a sink's rate, and the Python
//! subscriber.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use super::nodes::Trio;
use super::{Failure, environment};

pub(crate) const PAYLOAD: &[u8] = br#"{"sensor":"line-7/press-3","temperature":21.5,"pressure":1013.2,"unit":"hPa","status":"nominal"}"#;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const WAIT_MAX: Duration = Duration::from_secs(600);

/// The messages per second from the first one that the sink delivers until it has delivered
/// `messages`.
pub(crate) fn delivery_rate(trio: &Trio, messages: usize) -> Result<f64, Failure> {
    let began = Instant::now();
    let delivered_at_least = |count: f64| loop {
        let delivered = trio.sum("troupemq_connector_delivered_total");
        if delivered >= count {
            return Ok((Instant::now(), delivered));
        }
        if began.elapsed() > WAIT_MAX {
            return Err(Failure::from(format!(
                "the sink stored {delivered} messages: {}",
                trio.nodes[0].log_tail()
            )));
        }
        sleep(POLL_INTERVAL);
    };
    let (from, first) = delivered_at_least(1.0)?;
    let (to, last) = delivered_at_least(messages as f64)?;
    Ok((last - first) / (to - from).as_secs_f64())
}

/// Runs a script below `benches` that uses `batches.py`, and returns the rate that it prints.
pub(crate) fn subscriber_rate(script: &str, arguments: &[&str]) -> Result<f64, Failure> {
    let benches = repository().join("benches");
    let mut command = Command::new(tool("TROUPEMQ_PYTHON", ".venv/bin/python", "python3"));
    command
        .env("PYTHONPATH", benches.join("common"))
        .arg("-B")
        .arg(benches.join(script))
        .args(arguments);
    let output = command.stderr(Stdio::inherit()).output()?;
    if !output.status.success() {
        return Err(format!("{script} failed with {}", output.status).into());
    }
    Ok(String::from_utf8(output.stdout)?.trim().parse()?)
}

/// The program that a variable names, or the one in the repository, or else the one on the path.
pub(crate) fn tool(variable: &str, in_repository: &str, on_path: &str) -> PathBuf {
    let installed = || Some(repository().join(in_repository)).filter(|path| path.exists());
    environment::text(variable)
        .map(PathBuf::from)
        .or_else(installed)
        .unwrap_or_else(|| on_path.into())
}

fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}
