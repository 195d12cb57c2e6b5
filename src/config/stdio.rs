//! The files that a command line names, where `-` means standard input or standard output. A
//! container may have no other way to pass a file in or out.

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

/// What [`read`] has taken from standard input.
static INPUT: Mutex<Vec<u8>> = Mutex::new(Vec::new());

/// Whether the path means a standard stream. `./-` names a file.
pub fn is_standard(path: &Path) -> bool {
    path.as_os_str() == "-"
}

/// Opens a file that is read once, as a stream.
pub fn open(path: &Path) -> io::Result<File> {
    if is_standard(path) {
        Ok(io::stdin().as_fd().try_clone_to_owned()?.into())
    } else {
        File::open(path)
    }
}

/// Reads a file, but at most `bytes_max + 1` bytes. Standard input has the same content each time,
/// as a file has, so it can hold both a certificate and its key.
pub fn read(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    let file = open(path)?;
    let fill = |bytes: &mut Vec<u8>| {
        let rest = (bytes_max + 1).saturating_sub(bytes.len() as u64);
        file.take(rest).read_to_end(bytes)
    };
    if is_standard(path) {
        let mut input = INPUT.lock().unwrap_or_else(PoisonError::into_inner);
        fill(&mut input)?;
        return Ok(input.clone());
    }
    let mut bytes = Vec::new();
    fill(&mut bytes)?;
    Ok(bytes)
}

/// Creates or replaces a file. After `-`, the command must print its other output to standard
/// error.
pub fn create(path: &Path) -> io::Result<File> {
    if is_standard(path) {
        Ok(io::stdout().as_fd().try_clone_to_owned()?.into())
    } else {
        File::create(path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_named_like_the_standard_streams_needs_a_folder() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("-");
        io::Write::write_all(&mut create(&file).unwrap(), b"12345").unwrap();
        assert_eq!(read(&file, 5).unwrap(), b"12345");
        assert_eq!(read(&file, 2).unwrap(), b"123");
        assert!(is_standard(Path::new("-")));
        assert!(!is_standard(Path::new("./-")) && !is_standard(Path::new("-/")));
    }
}
