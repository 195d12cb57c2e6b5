//! The ways in which a disk damages a file.

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::tree;
use crate::cluster::faults::disks::compile_library;
use crate::harness::node::Node;

const SECTOR: u64 = 4096;
/// See `bad_sector.c`.
const BAD_SECTOR_MARK: [u8; 4] = [0xBA, 0xD5, 0xEC, 0x70];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    FlippedBit,
    ZeroedSector,
    /// Reads fail with EIO. It needs `allow_bad_sectors`.
    BadSector,
    Cut,
    Deletion,
}

impl Fault {
    pub(super) const ALL: [Self; 5] = [
        Self::FlippedBit,
        Self::ZeroedSector,
        Self::BadSector,
        Self::Cut,
        Self::Deletion,
    ];

    pub(super) fn apply(self, path: &Path, at: u64) {
        let file = File::options().read(true).write(true).open(path).unwrap();
        let start = at - at % SECTOR;
        let fill_sector = |pattern: &[u8]| {
            let len = SECTOR.min(file.metadata().unwrap().len() - start);
            let bytes: Vec<u8> = pattern
                .iter()
                .copied()
                .cycle()
                .take(len.try_into().unwrap())
                .collect();
            file.write_all_at(&bytes, start).unwrap();
        };
        match self {
            Self::FlippedBit => {
                let mut byte = [0];
                let len = file.read_at(&mut byte, at).unwrap();
                file.write_all_at(&[byte[0] ^ (1 << (at % 8))][..len], at)
                    .unwrap();
            }
            Self::ZeroedSector => fill_sector(&[0]),
            Self::BadSector => fill_sector(&BAD_SECTOR_MARK),
            Self::Cut => file.set_len(at).unwrap(),
            Self::Deletion => fs::remove_file(path).unwrap(),
        }
    }

    /// Damages each file below `folder` that has these bytes, at their first occurrence.
    pub(super) fn apply_to_bytes(self, folder: &Path, wanted: &[u8]) {
        let places = find_bytes(folder, wanted);
        assert!(!places.is_empty(), "{} lacks the bytes", folder.display());
        for (path, at) in places {
            self.apply(&path, at);
        }
    }
}

pub(super) fn find_bytes(folder: &Path, wanted: &[u8]) -> Vec<(PathBuf, u64)> {
    let find = |path: PathBuf| {
        let at = memchr::memmem::find(&content(&path), wanted)?;
        Some((path, at as u64))
    };
    tree(folder).into_iter().filter_map(find).collect()
}

/// A file's bytes, without most of the zeros that it was preallocated with. Other paths have none.
pub(super) fn content(path: &Path) -> Vec<u8> {
    let mut bytes = Vec::new();
    let _ = File::open(path).and_then(|mut file| file.read_to_end(&mut bytes));
    let unused = bytes
        .rchunks(512)
        .take_while(|chunk| **chunk == [0; 512])
        .count();
    bytes.truncate(bytes.len() - unused * 512);
    bytes
}

/// Takes effect at the node's next start.
pub(super) fn allow_bad_sectors(node: &mut Node) {
    let library = compile_library("storage/disk/bad_sector.c", node.data().parent().unwrap());
    node.env
        .push(("LD_PRELOAD".to_owned(), library.display().to_string()));
}
