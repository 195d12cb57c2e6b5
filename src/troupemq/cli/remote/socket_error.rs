//! Says why the admin socket of a data directory cannot be opened, and what to do.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use crate::socket::FILE_NAME;

pub(super) fn describe(data: &Path, error: &io::Error) -> String {
    let socket = data.join(FILE_NAME);
    let forbidden = |path: &Path| {
        format!(
            "no permission to open {}; run the command as the node's user or as root",
            path.display()
        )
    };
    let is_directory = fs::metadata(data).map(|found| found.is_dir());
    match (error.kind(), is_directory.map_err(|error| error.kind())) {
        (ErrorKind::PermissionDenied, _) => forbidden(&socket),
        // It is then unknown whether the socket exists.
        (_, Err(ErrorKind::PermissionDenied)) => forbidden(data),
        (_, Err(_) | Ok(false)) => format!(
            "there is no directory {}; set --data to the data directory of a node running on this machine; {}",
            data.display(),
            other_nodes(data)
        ),
        (ErrorKind::NotFound | ErrorKind::ConnectionRefused, _) => format!(
            "no node is running with the data directory {}; start it, or set --data to the directory of a node running on this machine; {}",
            data.display(),
            other_nodes(data)
        ),
        _ => format!("cannot reach the node at {}: {error}", socket.display()),
    }
}

/// Names the data directories of `troupemq local` or directly below `data`, or else the REST API.
fn other_nodes(data: &Path) -> String {
    let options: BTreeSet<String> = [data, Path::new("data-cluster")]
        .into_iter()
        .flat_map(|folder| fs::read_dir(folder).into_iter().flatten().flatten())
        .map(|entry| entry.path())
        .filter(|path| path != data && path.join(FILE_NAME).exists())
        .map(|path| format!("--data {}", path.display()))
        .collect();
    if options.is_empty() {
        "for a node on another machine, set --url to its REST API".to_owned()
    } else {
        format!("try {}", Vec::from_iter(options).join(" or "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::socket;

    #[test]
    fn a_missing_directory_is_told_from_a_stopped_node() {
        let directory = tempfile::tempdir().unwrap();
        let text = |data: &Path| describe(data, &socket::connect(data).unwrap_err());
        assert!(text(&directory.path().join("none")).starts_with("there is no directory"));
        assert!(text(directory.path()).starts_with("no node is running with"));
        drop(socket::bind(directory.path()).unwrap());
        assert!(text(directory.path()).starts_with("no node is running with"));
    }
}
