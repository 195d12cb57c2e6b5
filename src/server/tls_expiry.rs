//! Announces the expiry of the certificates and revocation lists in this node's TLS files: in the
//! log, in metrics, and to the console.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use prometheus::{IntGaugeVec, Opts};
use tokio::sync::watch;
use troupemq_config::tls::{Expiry, Part, TlsBlock};

use crate::actor::mailbox::clock;
use crate::cluster::Cluster;
use crate::reload::{self, FileState};
use crate::service::{ServiceContext, StartError};

const PERIOD: Duration = Duration::from_secs(5);
/// The interval at which an unchanged warning is logged again.
const REPEAT_S: i64 = 3_600;

/// Watches the files of all `<tls>` blocks until the node stops. Returns the current warnings, at
/// most one for each file.
///
/// # Errors
/// The metrics cannot be registered.
pub fn start(context: &ServiceContext) -> Result<watch::Receiver<Vec<String>>, StartError> {
    let gauge = |name: &str, help: &str| {
        let gauge = IntGaugeVec::new(Opts::new(name, help), &["file"])
            .map_err(|error| StartError(error.to_string()))?;
        context
            .node()
            .metrics
            .register(Box::new(gauge.clone()))
            .map_err(|error| StartError(error.to_string()))?;
        Ok::<_, StartError>(gauge)
    };
    let (warnings, receiver) = watch::channel(Vec::new());
    let between_nodes = context
        .config()
        .loaded
        .settings
        .cluster
        .tls
        .as_ref()
        .map(|tls| &tls.files);
    let blocks = context.config().tls_blocks().map(|block| Watched {
        block: block.clone(),
        cluster: match block {
            TlsBlock::Server(files) if Some(files) == between_nodes => {
                context.node().cluster().cloned()
            }
            _ => None,
        },
        seen: Vec::new(),
        expiries: Vec::new(),
    });
    let mut watcher = Watcher {
        blocks: blocks.collect(),
        ends: gauge(
            "troupemq_tls_expiry_timestamp_seconds",
            "When the first certificate or revocation list in a file expires.",
        )?,
        warns: gauge(
            "troupemq_tls_expiry_warning_timestamp_seconds",
            "When the warnings about the expiry of a file begin.",
        )?,
        logged: BTreeMap::new(),
        warnings,
    };
    if !watcher.blocks.is_empty() {
        watcher.check();
        context.spawn(
            context
                .stopping()
                .run_until_cancelled_owned(reload::poll(PERIOD, move || watcher.check())),
        );
    }
    Ok(receiver)
}

struct Watcher {
    blocks: Vec<Watched>,
    ends: IntGaugeVec,
    warns: IntGaugeVec,
    /// The last warning about each file, and its time.
    logged: BTreeMap<PathBuf, (String, i64)>,
    warnings: watch::Sender<Vec<String>>,
}

struct Watched {
    block: TlsBlock,
    /// Set for TLS between nodes, where the cluster may refuse files that are valid by themselves.
    cluster: Option<Cluster>,
    seen: Vec<Option<FileState>>,
    expiries: Vec<Expiry>,
}

impl Watcher {
    /// Blocks.
    fn check(&mut self) {
        let now_s = i64::try_from(clock::wall_ms() / 1_000).unwrap_or(i64::MAX);
        self.blocks.iter_mut().for_each(Watched::refresh);
        // Several blocks may share a file.
        let mut files: BTreeMap<&Path, Vec<&Expiry>> = BTreeMap::new();
        for Watched {
            block, expiries, ..
        } in &self.blocks
        {
            for (part, path) in block.files() {
                files
                    .entry(path)
                    .or_default()
                    .extend(expiries.iter().filter(|expiry| expiry.part == part));
            }
        }
        let mut warnings = Vec::new();
        for (path, expiries) in files {
            let file = path.display().to_string();
            set(
                &self.ends,
                &file,
                expiries.iter().map(|expiry| expiry.ends_s).min(),
            );
            set(
                &self.warns,
                &file,
                expiries.iter().map(|expiry| expiry.warns_s).min(),
            );
            let Some(urgent) = Expiry::most_urgent(expiries, now_s) else {
                continue;
            };
            let warning = urgent.describe(now_s);
            warnings.push(format!("{file}: {warning}"));
            if self
                .logged
                .get(path)
                .is_none_or(|(last, at_s)| *last != warning || now_s - at_s >= REPEAT_S)
            {
                if urgent.ends_s <= now_s && urgent.part == Part::Keystore {
                    tracing::error!(file, "{warning}");
                } else {
                    tracing::warn!(file, "{warning}");
                }
                self.logged.insert(path.to_owned(), (warning, now_s));
            }
        }
        self.warnings.send_replace(warnings);
    }
}

fn set(gauge: &IntGaugeVec, file: &str, value: Option<i64>) {
    match value {
        Some(value) => gauge.with_label_values(&[file]).set(value),
        None => _ = gauge.remove_label_values(&[file]),
    }
}

impl Watched {
    /// Reads changed files. Like a listener, it keeps the previous content while they are invalid.
    fn refresh(&mut self) {
        if let Some(in_use) = self.cluster.as_ref().and_then(Cluster::tls_expiries) {
            self.expiries = in_use;
            return;
        }
        let paths = self
            .block
            .files()
            .into_iter()
            .map(|(_, path)| path)
            .chain(self.block.private_key_path());
        let states: Vec<_> = paths.map(FileState::at).collect();
        if states != self.seen {
            self.seen = states;
            if let Ok(expiries) = self.block.expiries() {
                self.expiries = expiries;
            }
        }
    }
}
