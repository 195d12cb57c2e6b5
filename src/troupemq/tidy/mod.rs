//! Rules for the source tree that the compiler does not check. Cargo enforces the direction between
//! crates.

mod build_context;
mod crates;
mod layers;
mod source;

/// Crates without async, I/O, clocks or randomness.
const PURE: &[&str] = &["mqtt", "core", "session"];
const IMPURE: &[&str] = &[
    "tokio",
    "actix",
    "openraft",
    "std::net",
    "std::fs",
    "std::io",
    "Instant::now",
    "SystemTime",
    "rand::",
    "async fn",
    "std::thread",
];

#[test]
fn pure_crates_use_no_async_io_clock_or_randomness() {
    let found: Vec<String> = PURE
        .iter()
        .flat_map(|folder| lines_with(folder, IMPURE))
        .collect();
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[test]
fn no_channel_or_mailbox_is_unbounded() {
    let found = lines_with("", &["do_send(", "unbounded_channel", "mpsc::channel()"]);
    assert!(found.is_empty(), "{}", found.join("\n"));
}

/// Clients are served only from the previous release's cluster version. So only the replay of old
/// logs, and writes before the version is raised, depend on a version up to that.
#[test]
fn few_checks_name_a_version_up_to_that_of_the_previous_release() {
    /// These are permanent, so each release adds its own to this number.
    const REPLAY_CHECKS_MAX: usize = 21;
    const OTHER_CHECKS_MAX: usize = 2;
    let previous_release = crate::cluster::Protocol::default().max - 1;
    let old_name = |line: &String| {
        let (name, version) = line.split_once("const ")?.1.split_once(": u16 = ")?;
        let version: u16 = version.strip_suffix(';')?.parse().ok()?;
        (version <= previous_release).then(|| name.to_owned())
    };
    let mut constants = lines_with("core/replica", &[": u16 = "]);
    constants.retain(|line| line.contains("since.rs:"));
    let mut patterns = Vec::new();
    for name in constants.iter().filter_map(old_name) {
        for operator in ["has(", " >= ", " > ", " <= ", " < ", ".."] {
            patterns.push(format!("{operator}since::{name}"));
        }
    }
    let mut found = lines_with("", &["since::"]);
    found.retain(|line| patterns.iter().any(|it| line.contains(it.as_str())));
    let (replay, other): (Vec<_>, Vec<_>) = found
        .into_iter()
        .partition(|line| line.contains("has(since::"));
    for (checks, max) in [(replay, REPLAY_CHECKS_MAX), (other, OTHER_CHECKS_MAX)] {
        assert!((1..=max).contains(&checks.len()), "{}", checks.join("\n"));
    }
}

fn lines_with(folder: &str, words: &[&str]) -> Vec<String> {
    let mut found = Vec::new();
    for file in source::production(folder) {
        let matching = file
            .lines
            .iter()
            .filter(|(_, line)| words.iter().any(|word| line.contains(word)));
        found
            .extend(matching.map(|(number, line)| {
                format!("{}:{number}: {}", file.path.display(), line.trim())
            }));
    }
    found
}
