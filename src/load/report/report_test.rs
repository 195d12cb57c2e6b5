//! Tests of the result file, the printed result and the HTML page.

use std::time::{Duration, UNIX_EPOCH};

use serde_json::json;

use super::file::Details;
use super::html::html_report;
use super::*;
use crate::measure::reasons::{FailureKind, Reasons};

/// Written by release 0.2.0.
const OLD_FILE: &str = include_str!("fixtures/connect-0.2.0.json");

fn outcome() -> Outcome {
    let settings = json!({"servers": ["a:1883", "b:1883"], "qos": 1, "tls": true, "warm_up_s": 0.25, "rate": null});
    let mut outcome = Outcome {
        scene: "failover",
        settings: settings.as_object().unwrap().clone(),
        ..Outcome::default()
    };
    outcome.add(FigureKey::ReceivedPerS, 47_600.0);
    outcome.add(FigureKey::GapStartS, 1.0);
    outcome.add_times(
        TimesKey::SubscriberGap,
        Times {
            count: 3,
            p99: 1.5,
            max: 500.0,
            ..Times::default()
        },
    );
    outcome.series = [1000.0, 2000.0, 3000.0]
        .map(|at_ms| Slice {
            at_ms,
            received: 9.0,
            ..Slice::default()
        })
        .into();
    outcome.fault_if(0, "messages duplicated");
    outcome.fault_if(2, "acknowledged messages lost");
    outcome
}

fn run(reason: &str) -> RunResult {
    let mut reasons = Reasons::default();
    reasons.add(FailureKind::FailedAttempt, reason, 7);
    RunResult::new(
        &outcome(),
        &Details {
            reasons,
            ..Details::default()
        },
        UNIX_EPOCH + Duration::from_secs(86_400),
    )
}

/// Ignores the alignment.
#[track_caller]
fn assert_contains(text: &str, parts: &[&str]) {
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    for part in parts {
        assert!(words.contains(part), "{part}: {text}");
    }
}

#[test]
fn the_tool_says_when_it_may_have_been_the_bottleneck() {
    let tool = |busiest, lag_p99_ms| {
        ToolUse {
            threads: 2,
            busiest,
            lag_p99_ms,
        }
        .bottleneck()
    };
    assert_eq!(tool(Some(0.89), Some(10.0)), None);
    assert_eq!(tool(None, None), None);
    assert!(tool(Some(0.9), None).unwrap().contains("busy 90 %"));
    assert!(
        tool(Some(0.1), Some(10.1))
            .unwrap()
            .contains("10.1 ms late")
    );
}

#[test]
fn table_and_json_have_the_same_figures() {
    let outcome = outcome();
    assert_contains(
        &outcome.table(),
        &[
            "messages received per second 47,600",
            "1.50",
            "FAILED: 2 acknowledged messages lost",
        ],
    );
    let json = outcome.json();
    assert_eq!(json["figures"]["received_per_s"], 47_600.0);
    assert_eq!(json["times_ms"]["subscriber_gap"]["p99"], 1.5);
    assert_eq!(
        (
            json["ok"].as_bool(),
            json["faults"].as_array().map(Vec::len)
        ),
        (Some(false), Some(1))
    );
    assert_eq!(outcome.figure("received_per_s"), Some(47_600.0));
    assert_eq!(
        outcome.times("subscriber_gap").map(|times| times.count),
        Some(3)
    );
}

#[test]
fn the_printed_result_names_servers_options_version_date_and_reasons() {
    let parts = [
        "servers a:1883, b:1883",
        "options QoS 1, TLS, warm up 0.25 s",
        env!("CARGO_PKG_VERSION"),
        "started 1970-01-02T00:00:00Z",
        "failed attempts: Server busy 7",
    ];
    assert_contains(&text_report(&[run("Server busy")]), &parts);
}

#[test]
fn a_saved_run_equals_the_original() {
    let run = run("Server busy");
    assert_eq!(RunResult::parse(run.json().to_string().as_bytes()), Ok(run));
}

#[test]
fn every_key_of_an_old_file_is_read_and_still_written() {
    let written = RunResult::parse(OLD_FILE.as_bytes()).unwrap().json();
    for (key, value) in serde_json::from_str::<Map<String, Value>>(OLD_FILE).unwrap() {
        assert_eq!(written[&key], value, "{key}");
    }
}

#[test]
fn runs_of_different_releases_and_scenarios_are_shown_side_by_side() {
    let runs = [
        RunResult::parse(OLD_FILE.as_bytes()).unwrap(),
        run("Server busy"),
    ];
    let parts = [
        "started not recorded 1970",
        "clients connected 20 -",
        "per second - 47,600",
        "FAILED: failover: 2 ack",
    ];
    assert_contains(&text_report(&runs), &parts);
    assert_contains(
        &html_report(&runs),
        &[r#"<tr class="differs"><th scope="row">TLS</th><td>no</td><td>yes</td>"#],
    );
    assert_contains(
        &html_report(&runs),
        &[r#"<tr class="differs"><th scope="row">QoS</th><td>-</td><td>1</td>"#],
    );
}

#[test]
fn a_file_with_a_byte_order_mark_is_read() {
    let marked = format!("\u{feff}{OLD_FILE}");
    let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [marked.as_bytes(), &utf16] {
        assert_eq!(
            RunResult::parse(bytes)
                .unwrap()
                .figure(FigureKey::Connected),
            Some(20.0)
        );
    }
}

#[test]
fn other_files_are_refused_with_the_reason() {
    let cases: [(&[u8], &str); 5] = [
        (b"\n", "empty"),
        (b"<!DOCTYPE html>", "JSON object"),
        (b"{}", "missing field `scene`"),
        (&OLD_FILE.as_bytes()[..200], "at line"),
        (b"\x1f\x8b", "not valid UTF-8"),
    ];
    for (bytes, reason) in cases {
        assert_contains(&RunResult::parse(bytes).unwrap_err(), &[reason]);
    }
}

#[test]
fn the_page_shades_the_gap_and_loads_nothing() {
    let page = html_report(&[run("Server busy")]);
    assert_contains(
        &page,
        &[
            r#"class="gap" x="196" y="36" width="65""#,
            "longest gap 500 ms",
            "failed attempts: Server busy",
        ],
    );
    for reference in ["src=", "href=", "url(", "@import", "<script"] {
        assert!(!page.contains(reference), "{reference}");
    }
}

#[test]
fn a_report_begins_with_its_result() {
    let mut calm = Outcome {
        scene: "failover",
        ..Outcome::default()
    };
    calm.add(FigureKey::ConnectionsLost, 0.0);
    for (run, start) in [
        (run("busy"), "The run failed: 2 acknowledged messages lost."),
        (
            RunResult::of(&calm),
            "Nothing is missing, but no connection was lost",
        ),
        (
            RunResult::parse(OLD_FILE.as_bytes()).unwrap(),
            "20 clients connected in",
        ),
    ] {
        let runs = [run];
        assert!(text_report(&runs).starts_with(start), "{start}");
        assert_contains(
            &html_report(&runs),
            &[&format!(r#"</h1><p class="headline">{start}"#)],
        );
    }
}

#[test]
fn the_first_sentence_of_a_storm_names_its_retries() {
    let back = "the clients that lost their connection were back within 2 s of noticing it";
    let cases: [(&[(FigureKey, f64)], u64, &str); 4] = [
        (&[(FigureKey::TurnedAway, 0.0)], 0, "and none failed"),
        (
            &[(FigureKey::TurnedAway, 418.0)],
            0,
            "and 418 failed attempts were retried",
        ),
        (&[], 1, "and 1 failed attempt was retried"),
        (
            &[(FigureKey::AllBackS, 2.0)],
            7,
            &format!("7 failed attempts were retried, and {back}"),
        ),
    ];
    for (figures, failed_attempts, rest) in cases {
        let mut storm = Outcome {
            scene: "connect",
            ..Outcome::default()
        };
        for &(key, value) in [(FigureKey::Connected, 6000.0), (FigureKey::ElapsedS, 18.0)]
            .iter()
            .chain(figures)
        {
            storm.add(key, value);
        }
        let mut details = Details::default();
        details
            .reasons
            .add(FailureKind::FailedAttempt, "busy", failed_attempts);
        let text = text_report(&[RunResult::new(&storm, &details, UNIX_EPOCH)]);
        assert_eq!(
            text.lines().next().unwrap(),
            format!("6,000 clients connected in 18 s, {rest}.")
        );
    }
}

#[test]
fn a_saved_run_names_its_servers_and_what_was_done_to_them() {
    let details = Details {
        connected_by_server: vec![vec![5, 0, 0], vec![5, 10, 10]],
        begin_ms: Some(500.0),
        ..Details::default()
    };
    let mut run = RunResult::new(&outcome(), &details, UNIX_EPOCH);
    run.server_names = vec!["node1".into()];
    run.add_action(Duration::from_secs(1), "node1 was killed".into());
    run.add_action(Duration::from_secs(2), "node1 was restarted".into());
    let runs = [RunResult::parse(run.json().to_string().as_bytes()).unwrap()];
    let sentence =
        "lost. During the run, node1 was killed at 1.5 s, and node1 was restarted at 2.5 s.";
    assert_contains(
        &text_report(&runs),
        &[sentence, "servers node1 (a:1883), b:1883"],
    );
    assert_contains(
        &html_report(&runs),
        &[
            sentence,
            ">node1 (a:1883)</text>",
            r#"class="action" x1="261""#,
            ">node1 was killed</text>",
        ],
    );
}

#[test]
fn the_chart_stacks_the_servers_and_ends_before_the_cleanup() {
    let details = Details {
        connected_by_server: vec![vec![5, 0, 0], vec![5, 10, 0]],
        cleanup_ms: Some(2500.0),
        ..Details::default()
    };
    assert_contains(
        &html_report(&[RunResult::new(&outcome(), &details, UNIX_EPOCH)]),
        &[
            ">b:1883</text>",
            r#"d="M66 121H261L261 206H456V206H66z""#,
            r#"d="M66 36H261L261 36H456V206H66z""#,
        ],
    );
}

#[test]
fn text_from_a_server_is_escaped() {
    let runs = [run("<b>\x1b[2J")];
    assert!(html_report(&runs).contains("&lt;b&gt;"));
    assert!(!text_report(&runs).contains('\x1b'));
}

#[test]
fn a_gap_is_shown_beside_the_normal_gap() {
    let mut outcome = outcome();
    outcome.add(FigureKey::MessageSpacingMs, 100.0);
    let runs = [RunResult::new(&outcome, &Details::default(), UNIX_EPOCH)];
    assert_contains(
        &text_report(&runs),
        &["normal gap between a pair's messages (ms) 100"],
    );
    assert_contains(
        &html_report(&runs),
        &["longest gap 500 ms (normal: 100 ms)"],
    );
}

#[test]
fn a_long_reason_does_not_move_its_counts() {
    let long = "x".repeat(150);
    let text = text_report(&[run("short"), run(&long)]);
    let table: Vec<&str> = text
        .lines()
        .skip_while(|line| !line.starts_with("Failures by reason"))
        .collect();
    assert!(table[2].ends_with(&long), "{text}");
    assert_contains(table[3], &["- 7"]);
    assert_eq!(table[3].len(), table[1].len(), "{text}");
}
