//! The release that data needs, which the data itself must name: a program knows no later one.

use serde::{Deserialize, Serialize};

/// The first release of each cluster version, since data has named it.
const RELEASES: [(u16, &str); 1] = [(12, "0.7.0")];

/// A cluster version and the first release that has it. The JSON of this type is a data format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequiredRelease {
    pub cluster_version: u16,
    pub release: String,
}

impl RequiredRelease {
    /// The newest cluster version whose data this program reads.
    pub const VERSION_MAX: u16 = RELEASES[RELEASES.len() - 1].0;

    /// `None` for a version whose data names no release.
    pub fn of(cluster_version: u16) -> Option<Self> {
        let (_, release) = RELEASES.iter().find(|(it, _)| *it == cluster_version)?;
        Some(Self {
            cluster_version,
            release: (*release).to_owned(),
        })
    }

    pub fn is_newer(&self) -> bool {
        self.cluster_version > Self::VERSION_MAX
    }
}
