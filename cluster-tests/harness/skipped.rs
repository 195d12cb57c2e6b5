//! Records the tests that return early because the machine lacks something. They pass, but prove
//! nothing.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use super::repository;

fn folder() -> PathBuf {
    repository().join("target/skipped")
}

/// Records that the calling test is skipped. Call it on the test's own thread, which has the test's
/// name.
pub(crate) fn leave_out(reason: &str) {
    let test = std::thread::current()
        .name()
        .expect("the thread of a test")
        .to_owned();
    fs::create_dir_all(folder()).unwrap();
    fs::write(folder().join(&test), reason).unwrap();
    println!("SKIPPED {test}: {reason}");
}

/// The reason for each test that was skipped since `make test` or `make test-all` began.
pub(crate) fn all() -> BTreeMap<String, String> {
    let files = fs::read_dir(folder())
        .into_iter()
        .flatten()
        .map(Result::unwrap);
    files
        .map(|file| {
            (
                file.file_name().into_string().unwrap(),
                fs::read_to_string(file.path()).unwrap(),
            )
        })
        .collect()
}
