//! Fuzzes the conversion of `mosquitto.conf`.

use std::fs;
use std::net::IpAddr;
use std::path::Path;

use super::convert;
use super::output::Output;
use super::source::Source;
use crate::config::mosquitto::{lines, split_word};

/// Converts `text`, and checks the diagnostics. Every option that names a file gets `named_file`,
/// whose folder must be temporary.
pub(crate) fn check_conversion(text: &str, named_file: &Path) {
    let file = named_file.with_file_name("mosquitto.conf");
    let kept: Vec<String> = lines(text)
        .filter_map(|(_, line)| confined(line, named_file))
        .collect();
    // The comment keeps the file from being decoded as UTF-16, which would give other lines.
    fs::write(&file, format!("#\n{}\nno_such_option 1\n", kept.join("\n"))).unwrap();
    let last = kept.len().max(1) + 2;
    let mut output = Output::default();
    let source = Source::read(&file, &mut output);
    if !output.has_errors() {
        convert(&file, source, &mut output);
    }
    let diagnostics = output.diagnostics();
    assert!(
        output.has_errors() || diagnostics.iter().any(|one| one.line as usize == last),
        "a line is dropped silently"
    );
    for one in &diagnostics {
        assert!(
            one.line as usize <= last
                && !one.message.is_empty()
                && !one.message.contains(char::is_control),
            "{one:?}"
        );
    }
}

/// Replaces paths and drops host names, because the converter would open or resolve them.
fn confined(line: &str, named_file: &Path) -> Option<String> {
    let (name, value) = split_word(line);
    let host = match name {
        "listener" => split_word(split_word(value).1).0,
        "bind_address" => split_word(value).0,
        _ if name.ends_with("file") => return Some(format!("{name} {}", named_file.display())),
        _ if name.ends_with("path") || name.ends_with("_dir") => {
            return Some(format!("{name} {}", named_file.parent()?.display()));
        }
        _ => "",
    };
    (host.is_empty() || host.parse::<IpAddr>().is_ok()).then(|| line.to_owned())
}
