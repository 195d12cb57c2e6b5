//! Records what a power cut could leave of a data directory, just before each flush.
//!
//! Each unflushed sector, file length and file name of the write-ahead log may be old or new. The
//! state is as of its last flush or as it is now. All other files are taken as they are.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read;
use std::os::unix::fs::{FileExt, MetadataExt};

use super::*;

const SECTOR: usize = 512;
/// The engine preallocates its journals, and these tests fill only their start.
const JOURNAL_BYTES_MAX: u64 = 4 * 1024 * 1024;

static DISKS: Mutex<BTreeMap<PathBuf, Arc<Mutex<Disk>>>> = Mutex::new(BTreeMap::new());

#[derive(Clone, Copy)]
pub(crate) enum Synced<'a> {
    File(&'a File),
    Folder,
    State,
}

/// Files by their path in the data directory.
type Tree = BTreeMap<PathBuf, Arc<Vec<u8>>>;

pub(super) struct Image {
    /// `Disk::step` at the power cut.
    pub(super) step: usize,
    files: Tree,
}

impl Image {
    pub(super) fn restore(&self, data: &Path) {
        for (path, bytes) in &self.files {
            fs::create_dir_all(data.join(path).parent().unwrap()).unwrap();
            fs::write(data.join(path), &**bytes).unwrap();
        }
        // The engine needs its empty folders.
        for keyspace in ["raft", "state"]
            .iter()
            .flat_map(|db| fs::read_dir(data.join(db).join("keyspaces")))
            .flatten()
        {
            let keyspace = keyspace.unwrap().path();
            ["tables", "blobs"]
                .iter()
                .for_each(|name| fs::create_dir_all(keyspace.join(name)).unwrap());
        }
    }
}

#[derive(Default)]
pub(super) struct Disk {
    data: PathBuf,
    /// The segments by inode, with their flushed content. An open file keeps its inode from being
    /// reused.
    segments: BTreeMap<u64, (File, Vec<u8>)>,
    flushed_names: BTreeMap<u64, PathBuf>,
    flushed_state: Tree,
    random: Random,
    pub(super) step: usize,
    pub(super) images: Vec<Image>,
}

/// Starts to record a directory whose log and state are flushed.
pub(super) fn watch(data: &Path) -> Arc<Mutex<Disk>> {
    let mut disk = Disk {
        data: data.to_owned(),
        flushed_state: tree(data, "state"),
        ..Disk::default()
    };
    disk.flushed_names = disk.names();
    for (file, flushed) in disk.segments.values_mut() {
        *flushed = content(file);
    }
    let disk = Arc::new(Mutex::new(disk));
    DISKS
        .lock()
        .unwrap()
        .insert(data.to_owned(), Arc::clone(&disk));
    disk
}

pub(crate) fn before_sync(dir: &Path, synced: Synced<'_>) {
    let Some(disk) = dir
        .parent()
        .and_then(|data| DISKS.lock().unwrap().get(data).cloned())
    else {
        return;
    };
    if !dir.ends_with("wal") && !matches!(synced, Synced::State) {
        return;
    }
    let mut disk = disk.lock().unwrap();
    disk.cut();
    match synced {
        Synced::File(file) => {
            let (file, flushed) = disk
                .segments
                .get_mut(&file.metadata().unwrap().ino())
                .unwrap();
            *flushed = content(file);
        }
        Synced::Folder => disk.flushed_names = disk.names(),
        Synced::State => disk.flushed_state = tree(&disk.data, "state"),
    }
}

impl Disk {
    /// Adds the images of a power cut at this moment.
    pub(super) fn cut(&mut self) {
        let names = self.names();
        let state = tree(&self.data, "state");
        let others: Tree = ["identity", "flushed", "raft"]
            .iter()
            .flat_map(|name| tree(&self.data, name))
            .collect();
        // The state must survive both a log that is behind it, and deletions that are ahead of it.
        for (percent_new, state) in [
            (0, &state),
            (100, &self.flushed_state),
            (50, &self.flushed_state),
        ] {
            let mut files: Tree = others.clone().into_iter().chain(state.clone()).collect();
            let mut is_new = || self.random.below(100) < percent_new;
            for (inode, (file, old)) in &self.segments {
                let Some(name) = if is_new() {
                    &names
                } else {
                    &self.flushed_names
                }
                .get(inode) else {
                    continue;
                };
                let mut bytes = content(file);
                for (at, sector) in (0..)
                    .step_by(SECTOR)
                    .zip(bytes.chunks_mut(SECTOR))
                    .filter(|_| !is_new())
                {
                    sector.copy_from_slice(old.get(at..at + SECTOR).unwrap_or(&[0; SECTOR]));
                }
                bytes.truncate(if is_new() { usize::MAX } else { old.len() });
                files.insert(name.clone(), bytes.into());
            }
            if !self
                .images
                .iter()
                .rev()
                .take(6)
                .any(|image| image.step == self.step && image.files == files)
            {
                self.images.push(Image {
                    step: self.step,
                    files,
                });
            }
        }
    }

    fn names(&mut self) -> BTreeMap<u64, PathBuf> {
        let mut names = BTreeMap::new();
        for entry in fs::read_dir(self.data.join("wal")).into_iter().flatten() {
            let path = entry.unwrap().path();
            let file = File::open(&path).unwrap();
            let inode = file.metadata().unwrap().ino();
            self.segments.entry(inode).or_insert((file, Vec::new()));
            names.insert(inode, path.strip_prefix(&self.data).unwrap().to_owned());
        }
        names
    }
}

fn content(file: &File) -> Vec<u8> {
    let mut bytes = vec![0; file.metadata().unwrap().len() as usize];
    file.read_exact_at(&mut bytes, 0).unwrap();
    bytes
}

fn tree(data: &Path, name: &str) -> Tree {
    let top = data.join(name);
    let paths = if top.is_dir() {
        files(&top)
    } else {
        Vec::from_iter(top.exists().then_some(top))
    };
    let read = |path: PathBuf| {
        let mut bytes = Vec::new();
        File::open(&path)
            .unwrap()
            .take(JOURNAL_BYTES_MAX)
            .read_to_end(&mut bytes)
            .unwrap();
        if path.extension().is_some_and(|extension| extension == "jnl") {
            let zeros = bytes
                .chunks(4096)
                .rev()
                .take_while(|chunk| **chunk == [0; 4096])
                .count();
            bytes.truncate(bytes.len() - zeros.saturating_sub(1) * 4096);
            bytes.shrink_to_fit();
        }
        (path.strip_prefix(data).unwrap().to_owned(), Arc::new(bytes))
    };
    paths.into_iter().map(read).collect()
}
