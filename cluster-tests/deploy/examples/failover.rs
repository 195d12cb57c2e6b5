//! Runs the walkthrough in `docs/failover.md`: `make cluster`, then each block marked
//! `sh fail-over`, with the ports replaced by free ones. The output must match the page.

use std::collections::HashMap;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc;

use crate::deploy::kubernetes::guide::blocks_of;
use crate::harness::local_cluster::{Cluster, with_ports};
use crate::harness::permit::{Weight, acquire};
use crate::harness::script::interop_skipped;
use crate::harness::{SOON, wait};

const WALKTHROUGH: &str = "docs/failover.md";
const MARK: &str = "sh fail-over";
/// Marks the end of a block's output.
const DONE: &str = "-- the block is done --";

/// One shell that runs the blocks in sequence, like a reader's terminal.
struct Terminal {
    shell: Child,
    input: ChildStdin,
    lines: mpsc::Receiver<String>,
}

impl Terminal {
    fn open(folder: &Path) -> Self {
        let mut shell = Command::new("bash");
        shell
            .current_dir(folder)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut shell = shell.spawn().expect("bash starts");
        let (sender, lines) = mpsc::channel();
        let output = BufReader::new(shell.stdout.take().expect("piped"));
        std::thread::spawn(move || {
            output
                .lines()
                .map_while(Result::ok)
                .try_for_each(|line| sender.send(line))
        });
        let input = shell.stdin.take().expect("piped");
        Self {
            shell,
            input,
            lines,
        }
    }

    /// Runs a block to its end and returns the lines that it printed.
    fn run(&mut self, text: &str) -> Vec<String> {
        writeln!(self.input, "{text}echo '{DONE}'").expect("bash reads");
        let mut printed = Vec::new();
        loop {
            let line = self
                .lines
                .recv_timeout(SOON)
                .unwrap_or_else(|_| panic!("{text} does not end; it printed {printed:?}"));
            if line == DONE {
                return printed;
            }
            printed.push(line);
        }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // Stop the clients that are still running in the background.
        _ = self.input.write_all(b"kill $(jobs -p)\nexit\n");
        _ = self.shell.wait();
    }
}

/// Excludes the watcher's own connect event, which it receives only if it subscribes early enough.
fn is_documented(event: &str) -> bool {
    !event.contains("/client-id/watcher ")
}

/// Whether a line matches the documented one, where `…` and timestamps match any text.
fn is_like(line: &str, expected: &str) -> bool {
    let mut pieces = expected.split('…').flat_map(without_time);
    let Some(mut rest) = pieces.next().and_then(|first| line.strip_prefix(first)) else {
        return false;
    };
    for piece in pieces {
        let Some(at) = rest.find(piece) else {
            return false;
        };
        rest = &rest[at + piece.len()..];
    }
    rest.is_empty()
}

/// Splits `piece` around the value of its timestamp, if it has one.
fn without_time(piece: &str) -> Vec<&str> {
    let name = "\"Timestamp\":";
    match piece.find(name) {
        Some(at) => {
            let (before, time) = piece.split_at(at + name.len());
            vec![
                before,
                time.trim_start_matches(|c: char| c.is_ascii_digit()),
            ]
        }
        None => vec![piece],
    }
}

#[test]
fn the_failover_walkthrough_prints_the_documented_output() {
    if interop_skipped("the failover walkthrough") {
        return;
    }
    let _permit = acquire(Weight::Cluster);
    let all = blocks_of(WALKTHROUGH);
    let typed: Vec<String> = all
        .iter()
        .filter(|block| block.info == MARK)
        .map(|block| block.text.clone())
        .collect();
    // The `text` block after a command block is its expected output.
    let printed: Vec<&str> = all
        .windows(2)
        .filter(|pair| pair[0].info == MARK && pair[1].info == "text")
        .map(|pair| pair[1].text.as_str())
        .collect();
    let [watcher, pump, kill, publish, events, top, restart] = &typed[..] else {
        panic!("{} blocks", typed.len())
    };
    let [failover, message, expected_events] = printed[..] else {
        panic!("{} outputs", printed.len())
    };

    let cluster = Cluster::start();
    cluster.wait_ready(&[0, 1, 2]);
    cluster.lead("node1");
    let mut terminal = Terminal::open(cluster.path());
    let mut run = |block: &str| terminal.run(&with_ports(block, &cluster.ports));
    run("PATH=$PWD/target/fast:$PATH\n");
    assert!(run(watcher).is_empty());
    cluster.wait_subscriptions(1);
    assert!(run(pump).is_empty());
    cluster.wait_subscriptions(2);
    let lines = |count: usize| {
        wait::until(&format!("{count} events"), SOON, || {
            let text = fs::read_to_string(cluster.path().join("events.txt")).ok()?;
            (text.lines().filter(|line| is_documented(line)).count() >= count).then_some(())
        });
    };
    lines(1);
    assert_eq!(run(kill), ["Killed node1."]);
    // A reader who types the next block takes at least this long.
    cluster.wait_ready(&[1, 2]);
    wait::until("client why names the lost node", SOON, || {
        let why = run("troupemq client why pump --url http://127.0.0.1:8889\n");
        why.concat()
            .contains("Its node node1 was lost.")
            .then_some(())
    });
    assert_eq!(run(publish), message.lines().collect::<Vec<_>>());

    let expected: Vec<String> = expected_events
        .lines()
        .map(|line| with_ports(line, &cluster.ports))
        .collect();
    lines(expected.len());
    let seen: Vec<String> = run(events)
        .into_iter()
        .filter(|line| is_documented(line))
        .collect();
    assert_eq!(seen.len(), expected.len(), "each event once: {seen:?}");
    for client in ["client-id/pump ", "client-id/sensor "] {
        // Events are ordered per client only.
        let of = |lines: &[String]| {
            lines
                .iter()
                .filter(|line| line.contains(client))
                .cloned()
                .collect::<Vec<_>>()
        };
        let seen = of(&seen);
        let expected = of(&expected);
        assert_eq!(seen.len(), expected.len(), "{client}: {seen:?}");
        for (seen, expected) in seen.iter().zip(&expected) {
            assert!(
                is_like(seen, expected),
                "{seen}\ndoes not match the walkthrough:\n{expected}"
            );
        }
    }

    wait::until(&format!("the cluster prints {failover}"), SOON, || {
        cluster.log().contains(failover).then_some(())
    });
    wait::until("top shows the failover", SOON, || {
        run(top)
            .iter()
            .any(|line| line.contains("1 of 1"))
            .then_some(())
    });
    assert_eq!(run(restart), ["node1 is ready."]);
    let console = format!(
        "\nWeb console: http://127.0.0.1:{}/console/\n",
        cluster.ports[&8888]
    );
    assert!(cluster.log().contains(&console));
}

#[test]
fn ports_are_replaced_and_nothing_else() {
    let ports = HashMap::from([(1883, 20_001), (8080, 20_002)]);
    assert_eq!(
        with_ports("-p 1883 :8080/x 18830 21883 1883", &ports),
        "-p 20001 :20002/x 18830 21883 20001"
    );
    let expected = r#"a {"Timestamp":1796091418980,…,"port":1883,…}"#;
    assert!(is_like(
        r#"a {"Timestamp":1700000000000,"x":1,"port":1883,"y":2}"#,
        expected
    ));
    assert!(!is_like(
        r#"a {"Timestamp":1700000000000,"x":1,"port":1884,"y":2}"#,
        expected
    ));
    assert!(!is_like(
        r#"b {"Timestamp":1700000000000,"x":1,"port":1883,"y":2}"#,
        expected
    ));
}
