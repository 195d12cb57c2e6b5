//! Runs the commands of docs/lab.md, and compares the outcomes with those that the page shows.

use super::{Background, command, lab, node};
use crate::harness::permit::{Weight, acquire};
use crate::harness::{ports, repository};

/// Times and ports differ between runs, so only three words from each of these markers are compared.
fn outcomes(text: &str) -> Vec<String> {
    let after = |marker| {
        text.match_indices(marker).map(move |(at, _)| text[at..].split([' ', '\n']).take(3).collect::<Vec<_>>().join(" "))
    };
    ["ended with ", "Verdict: ", "added toxic ", "matches the "].into_iter().flat_map(after).collect()
}

#[test]
fn the_documented_commands_give_the_documented_outcomes() {
    let _permit = acquire(Weight::Node);
    let (node, folder) = (node("<max-keep-alive>2</max-keep-alive>"), tempfile::tempdir().unwrap());
    let (proxy, control) = (ports::reserve(), ports::reserve());
    let page = std::fs::read_to_string(repository().join("docs/lab.md")).unwrap();
    let page = page
        .replace("127.0.0.1:1883", &node.mqtt().to_string())
        .replace(":25883 ", &format!(":{proxy} "))
        .replace(":25884 ", &format!(":{control} "));
    let (mut background, mut compared) = (Vec::new(), 0);
    for step in page.split("\n$ troupemq lab ").skip(1) {
        let (arguments, shown) = step.split_once('\n').unwrap_or((step, ""));
        if let Some(arguments) = arguments.strip_suffix(" &") {
            background.push(Background::listening(&mut command(folder.path(), arguments), proxy));
            continue;
        }
        let (run, expected) = (lab(folder.path(), arguments), outcomes(shown.split("```").next().unwrap()));
        assert_ne!(run.code, Some(2), "{arguments}: {}", run.stderr);
        assert_eq!(outcomes(&run.stdout), expected, "{arguments}: {}", run.stdout);
        compared += expected.len();
    }
    assert!(compared >= 8, "{compared}");
}
