//! Polls files for changes, and lets SIGHUP end the wait between two checks. The signal belongs to
//! the process, so this state does too.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio::sync::Notify;

static REQUESTED: Notify = Notify::const_new();
/// The number of requests so far, for threads, which must not miss one while they read files.
static COUNT: Mutex<u64> = Mutex::new(0);
static COUNTED: Condvar = Condvar::new();
/// The kind of each [`ReloadStatus`] that is refused.
static REFUSED: Mutex<Vec<&str>> = Mutex::new(Vec::new());

/// Makes all waiting tasks check their files now.
pub fn request() {
    REQUESTED.notify_waiters();
    *COUNT.lock() += 1;
    COUNTED.notify_all();
}

/// Blocks for `period`, or until there are more requests than `seen`, which it updates. Returns
/// whether there was a new request.
pub fn wait_for_request(seen: &mut u64, period: Duration) -> bool {
    let mut count = COUNT.lock();
    COUNTED.wait_while_for(&mut count, |count| *count == *seen, period);
    std::mem::replace(seen, *count) != *count
}

/// Waits for `period`, or until [`request`] is called.
pub(crate) async fn next_check(period: Duration) {
    let _ = tokio::time::timeout(period, REQUESTED.notified()).await;
}

/// Runs `check` on a blocking thread after each [`next_check`], until the future is dropped or
/// `check` panics.
pub async fn poll(period: Duration, mut check: impl FnMut() + Send + 'static) {
    loop {
        next_check(period).await;
        let checked = tokio::task::spawn_blocking(move || {
            check();
            check
        });
        let Ok(back) = checked.await else { return };
        check = back;
    }
}

/// Whether one reloader refused the last change of its files.
pub struct ReloadStatus {
    kind: &'static str,
    is_refused: bool,
}

impl ReloadStatus {
    /// `kind` completes the phrase "refused to reload".
    pub fn new(kind: &'static str) -> Self {
        Self {
            kind,
            is_refused: false,
        }
    }

    pub fn set_refused(&mut self, is_refused: bool) {
        if std::mem::replace(&mut self.is_refused, is_refused) == is_refused {
            return;
        }
        let mut refused = REFUSED.lock();
        if is_refused {
            refused.push(self.kind);
        } else if let Some(index) = refused.iter().position(|kind| *kind == self.kind) {
            refused.swap_remove(index);
        }
    }
}

impl Drop for ReloadStatus {
    fn drop(&mut self) {
        self.set_refused(false);
    }
}

/// The kinds of files whose last change was refused, in order and each once.
pub(crate) fn refused_kinds() -> Vec<String> {
    let kinds: BTreeSet<&str> = REFUSED.lock().iter().copied().collect();
    kinds.into_iter().map(str::to_owned).collect()
}

/// File metadata that changes when the content or the permissions do. Symbolic links are followed,
/// so a swapped Kubernetes secret is detected.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct FileState {
    modified: (i64, i64),
    changed: (i64, i64),
    len: u64,
    inode: u64,
}

impl FileState {
    /// `None` if the metadata cannot be read.
    pub fn at(path: &Path) -> Option<Self> {
        let metadata = fs::metadata(path).ok()?;
        let modified = (metadata.mtime(), metadata.mtime_nsec());
        let changed = (metadata.ctime(), metadata.ctime_nsec());
        Some(Self {
            modified,
            changed,
            len: metadata.len(),
            inode: metadata.ino(),
        })
    }
}
