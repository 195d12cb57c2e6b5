//! Tests of the `bench` options and their errors.

use clap::Parser;

use super::*;
use crate::cli::{Cli, Command};
use crate::load::{ConnectPace, Shape};
use crate::mqtt::QoS;

fn parse(arguments: &[&str]) -> Result<BenchCommand, String> {
    let cli = Cli::try_parse_from(["troupemq", "bench"].iter().chain(arguments))
        .map_err(|error| error.to_string())?;
    match cli.command {
        Command::Bench(arguments) => Ok(arguments.command),
        other => panic!("{other:?}"),
    }
}

/// Returns the exit status and the output.
fn run_bench(arguments: &[&str]) -> (u8, String) {
    let mut out = Vec::new();
    let mut err = Vec::new();
    let status = bench(&parse(arguments).unwrap(), &mut out, &mut err);
    (status, String::from_utf8([out, err].concat()).unwrap())
}

fn plan(arguments: &[&str]) -> Result<Plan, String> {
    let BenchCommand::Mqtt(command) = parse(arguments)? else {
        panic!("{arguments:?}");
    };
    let plan = prepare(&command).plan.map_err(|error| error.to_string())?;
    plan.check()
        .map_err(|error| error.to_string())
        .map(|()| plan)
}

#[test]
fn every_scenario_runs_without_options() {
    for scene in [
        "connect", "pubsub", "fanout", "fanin", "shared", "retained", "offline", "failover",
    ] {
        let plan = plan(&[scene]).unwrap();
        assert_eq!(plan.name(), scene);
        assert_eq!(plan.target.servers, ["127.0.0.1"]);
    }
}

#[test]
fn options_become_the_plan() {
    let of = |arguments: &[&str]| plan(arguments).unwrap();
    let Scene::Connect(connect) = of(&[
        "connect",
        "--burst",
        "--session-expiry",
        "60",
        "--hold",
        "500ms",
        "--keep",
    ])
    .scene
    else {
        panic!()
    };
    assert_eq!(
        (
            connect.pace,
            connect.session_expiry_s,
            connect.hold,
            connect.keep
        ),
        (ConnectPace::Burst, 60, Duration::from_millis(500), true)
    );
    let Scene::Connect(connect) = of(&["connect", "--rate", "0.5"]).scene else {
        panic!()
    };
    assert_eq!(
        (connect.pace, connect.retry),
        (ConnectPace::Rate(0.5), None)
    );
    let Scene::Connect(connect) = of(&["connect", "--retry", "500ms"]).scene else {
        panic!()
    };
    assert_eq!(connect.retry, Some(Duration::from_millis(500)));
    let Scene::Flow(flow) = of(&["shared", "--members", "3", "--qos", "2", "--rate", "5000"]).scene
    else {
        panic!()
    };
    assert_eq!(
        (flow.shape, flow.qos, flow.rate, flow.in_flight),
        (
            Shape::Shared {
                publishers: 100,
                members: 3
            },
            QoS::ExactlyOnce,
            Some(5000.0),
            1000
        )
    );
    let Scene::Flow(flow) = of(&["failover", "a,b", "c", "--warm-up", "1m"]).scene else {
        panic!()
    };
    assert!(
        flow.failover
            && flow.session_expiry_s == 600
            && flow.in_flight == 16
            && flow.warm_up == Duration::from_secs(60)
    );
    let target = of(&["failover", "a,b", "c"]).target;
    assert_eq!(
        (target.servers, target.keep_alive),
        (vec!["a".to_owned(), "b".to_owned(), "c".to_owned()], 10)
    );
    let target = of(&[
        "pubsub",
        "--tls",
        "--insecure",
        "--ws",
        "mqtt",
        "--mqtt",
        "3.1.1",
        "--source",
        "127.0.0.1..127.0.0.3",
    ])
    .target;
    assert_eq!(
        (
            target.websocket.as_deref(),
            target.version,
            target.sources.len()
        ),
        (Some("/mqtt"), ProtocolVersion::V3_1_1, 3)
    );
    assert!(target.tls.unwrap().insecure);
}

#[test]
fn conflicting_options_are_refused_with_a_hint() {
    let table: [(&[&str], &str); 18] = [
        (&["connect", "--resume"], "--session-expiry"),
        (&["connect", "--topic", "a"], "--subscribe"),
        (
            &["connect", "--burst", "--rate", "5"],
            "cannot be used with",
        ),
        (
            &["connect", "--clean", "--session-expiry", "5"],
            "cannot be used with",
        ),
        (&["connect", "--keep"], "--session-expiry"),
        (&["connect", "--hold", "5x"], "ms, s, m or h"),
        (&["connect", "--source", "nowhere"], "not an IP address"),
        (&["pubsub", "--payload", "8"], "24 bytes or more"),
        (&["pubsub", "--qos", "3"], "0, 1 or 2"),
        (&["pubsub", "--mqtt", "4"], "5 or 3.1.1"),
        (&["pubsub", "--rate", "0"], "between 0.001 and"),
        (&["pubsub", "--rate", "0.0001"], "between 0.001 and"),
        (&["pubsub", "--ca-file", "x"], "--tls"),
        (&["pubsub", "--tls", "--cert", "x"], "--key"),
        (
            &["pubsub", "--rate", "1", "--until-received"],
            "cannot be used with",
        ),
        (&["pubsub", "--interval", "1"], "10 to 3600000"),
        (&["offline", "--qos", "0"], "--qos 1 or 2"),
        (&["failover", "--clean"], "--session-expiry"),
    ];
    for (arguments, says) in table {
        let error = plan(arguments).unwrap_err();
        assert!(error.contains(says), "{arguments:?}: {error}");
    }
}

#[test]
fn a_scenario_that_cannot_start_reports_why() {
    let (status, output) = run_bench(&["connect", "127.0.0.1:x", "-q"]);
    assert!(
        status == 2 && output.contains("HOST:PORT"),
        "{status} {output}"
    );
    let (status, output) = run_bench(&["connect", "--json", "/nowhere/x.json", "-q"]);
    assert!(
        status == 2 && output.contains("/nowhere/x.json"),
        "{status} {output}"
    );
    let (status, output) = run_bench(&["connect", "--tls", "--ca-file", "/nowhere/ca.pem", "-q"]);
    assert!(
        status == 2 && output.contains("/nowhere/ca.pem"),
        "{status} {output}"
    );
    let (status, output) = run_bench(&[
        "connect",
        "127.0.0.1:x",
        "--resume",
        "--session-expiry",
        "0",
    ]);
    assert!(
        status == 2 && output.contains("--resume needs persistent sessions"),
        "{status} {output}"
    );
    let (status, output) = run_bench(&["connect", "127.0.0.1:x", "--json", "-", "--html", "-"]);
    assert!(
        status == 2 && output.contains("can use standard output"),
        "{status} {output}"
    );
    // A port without a listener.
    let port = std::net::TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap()
        .port();
    let (status, output) =
        run_bench(&["pubsub", &format!("127.0.0.1:{port}"), "--pairs", "1", "-q"]);
    assert!(
        status == 1 && output.contains("refused") && output.contains(&port.to_string()),
        "{status} {output}"
    );
}

#[test]
fn a_password_file_has_one_line_in_any_unicode_encoding() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let password = |bytes: &[u8]| {
        std::fs::write(file.path(), bytes).unwrap();
        plan(&["pubsub", "--password-file", file.path().to_str().unwrap()])
            .map(|plan| plan.target.password.unwrap())
    };
    for bytes in [
        &b"a b"[..],
        b"a b\n",
        b"\xEF\xBB\xBFa b\r\n",
        b"\xFF\xFEa\0 \0b\0\r\0\n\0",
    ] {
        assert_eq!(password(bytes).unwrap(), "a b");
    }
    for (bytes, says) in [
        (&b"\n"[..], "one line"),
        (b"a\nb", "one line"),
        (b"caf\xE9", "UTF-8"),
    ] {
        assert!(password(bytes).unwrap_err().contains(says), "{bytes:?}");
    }
}

#[test]
fn a_page_shortens_the_default_interval() {
    let interval_ms = |arguments: &[&str]| plan(arguments).unwrap().common.slice.as_millis();
    assert_eq!(interval_ms(&["pubsub"]), 1000);
    assert_eq!(interval_ms(&["pubsub", "--html", "a.html"]), 100);
    assert_eq!(
        interval_ms(&["pubsub", "--html", "a.html", "--interval", "1000"]),
        1000
    );
}

/// Returns the name of a valid KubeMQ scenario.
fn check_pattern(arguments: &[&str]) -> Result<String, String> {
    let BenchCommand::Pattern(command) = parse(arguments)? else {
        panic!("{arguments:?}");
    };
    let plan = command.prepare().plan.map_err(|error| error.to_string())?;
    plan.check().map_err(|error| error.to_string())?;
    Ok(plan.scene.name().to_owned())
}

#[test]
fn a_report_names_its_runs_and_never_replaces_a_result_file() {
    let folder = tempfile::tempdir().unwrap();
    let [saved, other] =
        ["saved", "other.json"].map(|name| folder.path().join(name).display().to_string());
    let json = load::Outcome {
        scene: "connect",
        ..load::Outcome::default()
    }
    .json()
    .to_string();
    std::fs::write(&saved, &json).unwrap();
    let table: [(&[&str], u8, &str); 7] = [
        (&[&saved, &saved], 0, "saved #2"),
        (
            &[
                &saved, &saved, "--label", "a", "--label", "b", "--html", "-",
            ],
            0,
            "<h1>MQTT benchmark: a vs. b</h1>",
        ),
        (&[&saved, &saved, "--label", "a"], 2, "once for each file"),
        (&[saved.as_str(); 9], 2, "at most 8 runs"),
        (&[&saved, "--html", &saved], 2, "its own file"),
        (&["--html", &other, &saved], 2, "its own file"),
        (&[&other], 2, "cannot read"),
    ];
    for (arguments, expected, says) in table {
        let (status, output) = run_bench(&[&["report"], arguments].concat());
        assert!(
            status == expected && output.contains(says),
            "{arguments:?}: {status} {output}"
        );
    }
    assert_eq!(std::fs::read_to_string(&saved).unwrap(), json);
}

#[test]
fn the_kubemq_scenarios_are_part_of_bench_and_check_their_options() {
    for scene in ["queue", "store", "replay", "rpc"] {
        assert_eq!(check_pattern(&[scene]).unwrap(), scene);
    }
    let table: [(&[&str], &str); 5] = [
        (&["queue", "--qos", "0"], "--qos 1"),
        (&["queue", "--queues", "11"], "between 1 and 10"),
        (&["rpc", "--mqtt", "3.1.1"], "MQTT 5"),
        (&["store", "--payload", "8"], "24 bytes or more"),
        (&["replay", "--events", "0"], "events"),
    ];
    for (arguments, says) in table {
        assert!(
            check_pattern(arguments).unwrap_err().contains(says),
            "{arguments:?}"
        );
    }
}
