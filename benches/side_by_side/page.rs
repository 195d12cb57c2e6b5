//! Updates one section of `RESULTS.md`.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use super::part::Part;

pub(crate) const FILE: &str = "RESULTS.md";
const HEAD: &str = "# Results of `make bench`

Each section is from one run, so compare figures only within a section.
[Benchmark methods](../docs/internals/benchmarks.md#comparison-with-other-brokers) describes the scenarios.
";
const SECTION: &str = "\n## ";

/// Replaces the section of `part`, and keeps those of the other parts.
pub(crate) fn update(directory: &Path, part: Part, body: &str) -> io::Result<()> {
    let path = directory.join(FILE);
    let old = match fs::read_to_string(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        read => read?,
    };
    let mut page = HEAD.to_owned();
    for each in Part::ALL {
        let kept = old
            .split(SECTION)
            .find_map(|section| section.strip_prefix(each.heading()));
        if let Some(body) = if each == part { Some(body) } else { kept } {
            page += &format!("{SECTION}{}\n\n{}\n", each.heading(), body.trim());
        }
    }
    fs::write(path, page)
}
