//! Keeps a bridge in line with its file, and compares the file with those of the other nodes.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use troupemq_config::{Diagnostic, ExtensionFile, ExtensionWatcher, Level, process_env};
use troupemq_server::reload::ReloadStatus;
use troupemq_server::service::{ServiceContext, StartError};

const INTERVAL: Duration = Duration::from_secs(2);
/// The number of checks in a row at which two files must differ. A change reaches the nodes one by
/// one.
const DIFFERING_CHECKS: u32 = 3;

/// The running connectors of one extension file.
pub(crate) trait Bridges: Send + 'static {
    type Settings: ExtensionFile + Default;

    /// Starts, replaces and retires connectors. Unchanged ones keep running.
    fn apply(&mut self, settings: &Self::Settings) -> Result<(), StartError>;

    /// Hashes the settings that must be equal on all nodes, without secrets.
    fn fingerprint(settings: &Self::Settings) -> u64;

    /// Whether the file must be read again although it has not changed. May perform blocking I/O.
    fn is_outdated(&mut self) -> bool {
        false
    }
}

/// Applies the file that the node started with, and then its changes.
pub(crate) fn start<B: Bridges>(
    context: &ServiceContext,
    mut bridges: B,
) -> Result<(), StartError> {
    let config = context.config();
    let none = B::Settings::default();
    let Some(extensions) = config.extensions_folder() else {
        return Ok(());
    };
    let settings = config.extension::<B::Settings>().unwrap_or(&none);
    bridges.apply(settings)?;
    let fingerprint = Arc::new(AtomicU64::new(B::fingerprint(settings)));
    let reloader = Reloader {
        bridges,
        watcher: config.watch_extension(),
        fingerprint,
        status: ReloadStatus::new(B::Settings::FOLDER),
    };
    let context = context.clone();
    let mut reloads = context.reloads();
    if extensions.join(B::Settings::FOLDER).is_dir() {
        context.spawn(reloader.run(context.clone()));
        return Ok(());
    }
    // Without the folder, nothing is polled and no thread starts until a SIGHUP finds it.
    let folder = extensions.join(B::Settings::FOLDER);
    tokio::spawn(async move {
        while let Some(Ok(())) = context
            .stopping()
            .run_until_cancelled(reloads.changed())
            .await
        {
            if tokio::fs::try_exists(&folder).await.unwrap_or(false) {
                context.spawn(reloader.run(context.clone()));
                return;
            }
        }
    });
    Ok(())
}

struct Reloader<B: Bridges> {
    bridges: B,
    watcher: ExtensionWatcher<B::Settings>,
    fingerprint: Arc<AtomicU64>,
    status: ReloadStatus,
}

impl<B: Bridges> Reloader<B> {
    async fn run(mut self, context: ServiceContext) {
        let service = B::Settings::FOLDER;
        let fingerprint = Arc::clone(&self.fingerprint);
        let served = Arc::clone(&fingerprint);
        context
            .node()
            .serve_calls(service, move |_, _| std::future::ready(Ok(encode(&served))));
        let stopping = context.stopping();
        let mut reloads = context.reloads();
        let reloading = async {
            let mut is_forced = false;
            loop {
                let Ok(checked) = tokio::task::spawn_blocking(move || self.check(is_forced)).await
                else {
                    return;
                };
                self = checked;
                is_forced = tokio::time::timeout(INTERVAL, reloads.changed())
                    .await
                    .is_ok();
            }
        };
        stopping
            .run_until_cancelled(async {
                tokio::join!(reloading, compare(&context, service, &fingerprint))
            })
            .await;
    }

    fn check(mut self, is_forced: bool) -> Self {
        let extension = B::Settings::FOLDER;
        let loaded = if self.bridges.is_outdated() || is_forced {
            Some(self.watcher.load(&process_env))
        } else {
            self.watcher.check(&process_env)
        };
        match loaded {
            None => {}
            Some(Err(failure)) => {
                self.status.set_refused(true);
                for error in &failure.errors {
                    tracing::error!(
                        extension,
                        "the file was not reloaded, and the previous settings stay in effect: {error}"
                    );
                }
            }
            Some(Ok(loaded)) => {
                loaded.warnings.iter().for_each(log);
                let settings = loaded.settings.unwrap_or_default();
                self.fingerprint
                    .store(B::fingerprint(&settings), Ordering::Relaxed);
                let applied = self.bridges.apply(&settings);
                self.status.set_refused(applied.is_err());
                match applied {
                    Ok(()) => tracing::info!(extension, "reloaded the extension's file"),
                    Err(error) => {
                        tracing::error!(extension, "the file was reloaded only in part: {error}")
                    }
                }
            }
        }
        self
    }
}

fn log(diagnostic: &Diagnostic) {
    match diagnostic.level {
        Level::Error => tracing::error!("{diagnostic}"),
        Level::Warning => tracing::warn!("{diagnostic}"),
        Level::Info => tracing::info!("{diagnostic}"),
    }
}

fn encode(fingerprint: &AtomicU64) -> Bytes {
    Bytes::copy_from_slice(&fingerprint.load(Ordering::Relaxed).to_be_bytes())
}

/// Warns once for each node whose settings keep differing from this node's.
async fn compare(context: &ServiceContext, service: &'static str, fingerprint: &AtomicU64) {
    let node = context.node();
    let mut differing: HashMap<_, u32> = HashMap::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Some(cluster) = node.cluster() else {
            continue;
        };
        let peers: Vec<_> = cluster
            .status()
            .members
            .into_iter()
            .filter(|member| member.is_reachable && member.id != node.id())
            .map(|member| (member.id, member.name))
            .collect();
        let answers = join_all(
            peers
                .iter()
                .map(|(id, _)| node.call(*id, service, Bytes::new(), INTERVAL)),
        )
        .await;
        for ((id, name), answer) in peers.into_iter().zip(answers) {
            let Ok(answer) = answer else { continue };
            let checks = differing.entry(id).or_default();
            *checks = if answer == encode(fingerprint) {
                0
            } else {
                checks.saturating_add(1)
            };
            if *checks == DIFFERING_CHECKS {
                tracing::warn!(
                    extension = service,
                    peer = name,
                    "the extension's file differs from that of another node; give all nodes the same file"
                );
            }
        }
    }
}
