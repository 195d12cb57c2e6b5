//! The file that keeps a week of the charts. It has a first line like that of the history file, and
//! then the steps as JSON. It is a file of its own because it is larger and changes less often.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use super::history_file::{decode_as, header};
use super::samples::Step;
use troupemq_admin::service::replace_file;

const MAGIC: &str = "troupemq-console-charts";
/// The oldest steps are left out to stay within this size.
const BYTES_MAX: usize = 2 * 1024 * 1024;

/// All methods block on the disk.
#[derive(Debug, Clone)]
pub(super) struct ChartsFile(PathBuf);

impl ChartsFile {
    pub(super) fn new(data: &Path) -> Self {
        Self(data.join("admin").join("console-charts"))
    }

    /// Logs why a file is unusable, and then returns no steps.
    pub(super) fn load(&self) -> Vec<Step> {
        let mut bytes = Vec::new();
        let read = File::open(&self.0)
            .and_then(|file| file.take(BYTES_MAX as u64).read_to_end(&mut bytes));
        read.and_then(|_| decode_as(MAGIC, &bytes).map_err(io::Error::other))
            .unwrap_or_else(|error| {
                if error.kind() != io::ErrorKind::NotFound {
                    tracing::warn!(
                        file = %self.0.display(),
                        %error,
                        "cannot read the console's charts; starting new ones"
                    );
                }
                Vec::new()
            })
    }

    /// Replaces the file atomically. The oldest step comes first.
    pub(super) fn save(&self, mut steps: &[Step]) -> io::Result<()> {
        loop {
            let json = serde_json::to_vec(steps)?;
            let bytes = [header(MAGIC, &json).into_bytes(), json].concat();
            if bytes.len() <= BYTES_MAX {
                return replace_file(&self.0, &bytes);
            }
            steps = &steps[steps.len().div_ceil(10)..];
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::samples::{SECONDS_MAX, Samples};
    use super::*;

    /// Never change this file. Every later release must read it.
    const VERSION_1: &[u8] = include_bytes!("fixtures/console-charts-1");

    #[test]
    fn the_first_format_is_read_and_written_unchanged_and_a_damaged_file_is_ignored() {
        let data = tempfile::tempdir().unwrap();
        let file = ChartsFile::new(data.path());
        replace_file(&file.0, VERSION_1).unwrap();
        let mut samples = Samples::default();
        samples.adopt_week(file.load());
        let series = samples.series(
            SECONDS_MAX,
            &[(1, "a".to_owned())].into(),
            1_798_700_000_000,
        );
        assert_eq!(
            (
                series.messages_in[0],
                series.queued[0],
                series.connections["a"][0]
            ),
            (40.0, 5.0, 8.0)
        );
        file.save(&samples.week()).unwrap();
        assert_eq!(std::fs::read(&file.0).unwrap(), VERSION_1);

        file.save(&vec![file.load().remove(0); 9_000]).unwrap();
        assert_eq!(file.load().len(), 8_100, "the file stays within its limit");
        replace_file(&file.0, &VERSION_1[..100]).unwrap();
        assert!(file.load().is_empty());
    }
}
