//! Runs the commands of docs/lab.md, and compares their output with the page.

use std::fs;
use std::path::Path;

use super::process::Proxy;
use super::{captures, lab, node};
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, repository, wait};

/// The arguments of each command, with the output that the page shows.
fn steps(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.split("\n$ troupemq lab ")
        .skip(1)
        .map(|step| step.split("\n```").next().unwrap())
        .map(|step| step.split_once('\n').unwrap_or((step, "")))
}

/// Masks times, addresses and the counts that differ between runs, and merges repeated lines.
fn comparable(output: &str) -> Vec<String> {
    let mask = |line: &str| {
        let words: Vec<&str> = [""]
            .into_iter()
            .chain(line.split_whitespace())
            .chain([""])
            .collect();
        let word = |around: &[&'_ str]| {
            let varies = around[1].contains(['.', ':'])
                || around[0] == "toxic"
                || ["PUBLISH", "records"].contains(&around[2]);
            if varies
                && around[1].contains(|c: char| c.is_ascii_digit())
                && !around[1].starts_with("mqtt=")
            {
                "#".to_owned()
            } else {
                around[1].to_owned()
            }
        };
        words.windows(3).map(word).collect::<Vec<_>>().join(" ")
    };
    let mut lines: Vec<String> = output.lines().map(mask).collect();
    lines.dedup();
    lines
}

fn check(folder: &Path, arguments: &str, shown: &str) {
    if arguments.starts_with("analyze lab.jsonl") {
        // The proxy writes its recording on another thread.
        wait::until("the recording has the close", SOON, || {
            let run = lab(folder, arguments);
            (run.code == Some(0) && !run.stdout.contains("still_open")).then_some(())
        });
    }
    let run = lab(folder, arguments);
    assert_eq!(
        comparable(&run.stdout),
        comparable(shown),
        "{arguments}\n{}{}",
        run.stdout,
        run.stderr
    );
}

/// Each toxic selects one client id, so the sections of the page can run in parallel.
#[test]
fn the_documented_commands_give_the_documented_output() {
    let _permit = acquire(Weight::Node);
    let node = node("<max-keep-alive>4</max-keep-alive>");
    let page = fs::read_to_string(repository().join("docs/lab.md"))
        .unwrap()
        .replace("127.0.0.1:1883", &node.mqtt().to_string());
    let (start, _) = steps(&page).next().unwrap();
    let proxy = Proxy::start(
        &start
            .strip_suffix(" &")
            .unwrap()
            .replace(":25883", ":0")
            .replace(":25884", ":0"),
    );
    let page = page
        .replace("127.0.0.1:25883", &proxy.address().to_string())
        .replace("127.0.0.1:25884", &proxy.control().to_string());
    let folder = proxy.folder();
    fs::copy(
        captures::files().join("ethernet.pcap"),
        folder.join("capture.pcap"),
    )
    .unwrap();
    assert!(steps(&page).count() >= 7);
    std::thread::scope(|scope| {
        for section in page.split("\n##") {
            let steps = move || steps(section).filter(|(arguments, _)| !arguments.ends_with(" &"));
            scope.spawn(move || {
                steps().for_each(|(arguments, shown)| check(folder, arguments, shown))
            });
        }
    });
}
