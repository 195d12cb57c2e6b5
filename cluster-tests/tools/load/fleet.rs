//! Tests of `troupemq bench fleet` itself, against one node and against mosquitto.

use std::process::Command;

use tempfile::TempDir;

use super::{WITHIN, bench, figure, fine, mosquitto, play};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::script::{interop_skipped, run};
use crate::harness::{SOON, wait};

const SMALL: &str = "fleet --devices 10 --rate 100 --dashboards 3 --duration 500ms";

#[test]
fn a_run_without_a_failure_says_so_and_cleans_up() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    for options in ["--mqtt 3.1.1 --backends 2", "--qos 2 --backends 2 --shared"] {
        let json = fine(node.mqtt(), &format!("{SMALL} {options}"));
        assert_eq!(
            ["events", "states"].map(|key| figure(&json, key)),
            [10.0, 30.0]
        );
        assert!(figure(&json, "readings") >= 50.0 && figure(&json, "commands") >= 24.0);
        assert!(
            json["notes"][0]
                .to_string()
                .contains("no connection was lost"),
            "{json}"
        );
    }
    let json = fine(
        node.mqtt(),
        "fleet --devices 2 --command-rate 0 --dashboards 0 --duration 100ms",
    );
    assert_eq!(
        ["commands", "states"].map(|key| figure(&json, key)),
        [0.0; 2]
    );
    assert!(
        json["notes"]
            .to_string()
            .contains("states were not checked"),
        "{json}"
    );
    // These readings are due faster than the device's window lets them out.
    let json = fine(
        node.mqtt(),
        "fleet --devices 1 --rate 10000 --duration 20ms",
    );
    assert!(figure(&json, "readings") >= 200.0, "{json}");
    wait::until("retained messages and sessions are gone", SOON, || {
        let left = [
            "com_hivemq_messages_retained_current",
            "com_hivemq_sessions_persistent_active",
        ];
        (left.map(|name| node.metric(name)) == [0.0; 2]).then_some(())
    });
}

#[test]
fn messages_that_the_server_withholds_are_counted_exactly() {
    let _permit = acquire(Weight::Node);
    let rules = [
        "f/readings/#",
        "f/commands/#",
        "f/states/0000004",
        "$client-events/all/client-id/f-dev-7",
    ]
    .map(|filter| format!("<outbound><topic-filter>{filter}</topic-filter></outbound>"));
    let node = Node::ready(Config {
        more: format!(
            "<restrictions><prevented-messages>{}</prevented-messages></restrictions>",
            rules.concat()
        ),
        ..Config::default()
    });
    let options = "--topic f --client-id f- --keep-alive 0 --pause 0 --connect-timeout 1 --drain 3";
    let (code, json) = play(node.mqtt(), &format!("{SMALL} {options}"));
    assert_eq!(code, Some(1), "{json}");
    let expected = [
        figure(&json, "readings"),
        figure(&json, "commands"),
        3.0,
        1.0,
    ];
    let keys = [
        "readings_missing",
        "commands_missing",
        "states_wrong",
        "events_missing",
    ];
    assert_eq!(keys.map(|key| figure(&json, key)), expected, "{json}");
    assert_eq!(json["faults"].as_array().map(Vec::len), Some(4), "{json}");
}

#[test]
fn each_device_logs_in_to_mosquitto_as_its_own_user() {
    if interop_skipped("load") {
        return;
    }
    let _permit = acquire(Weight::Node);
    let home = TempDir::new().expect("a directory");
    let write = |name: &str, text: &str| {
        let path = home.path().join(name);
        std::fs::write(&path, text).expect("a file");
        path.display().to_string()
    };
    let passwords = write(
        "passwords",
        "backend:secret\n0000000:first\n0000001:se;cond\n",
    );
    let hashed = run(
        Command::new("mosquitto_passwd").args(["-U", &passwords]),
        WITHIN,
    );
    assert_eq!(hashed.code, Some(0), "{hashed:?}");
    let acl = write(
        "acl",
        "pattern readwrite f/+/%u\nuser backend\ntopic read f/#\ntopic write f/commands/#\n",
    );
    let (_running, address) =
        mosquitto(&home, &format!("password_file {passwords}\nacl_file {acl}"));
    let logins = write(
        "logins.csv",
        "\u{feff}Username;Password\r\n0000000;first\r\n0000001;\"se;cond\"\r\n",
    );
    let fleet = "fleet --rate 20 --duration 300ms --topic f --user backend --password secret";
    for version in ["3.1.1", "5"] {
        let json = fine(
            address,
            &format!("{fleet} --devices 2 --logins {logins} --mqtt {version}"),
        );
        assert_eq!(figure(&json, "states"), 12.0);
        assert!(json["figures"]["events_missing"].is_null(), "{json}");
        assert!(
            json["notes"]
                .to_string()
                .contains("events were not checked"),
            "{json}"
        );
        assert!(!json.to_string().contains("se;cond"), "{json}");
        // Removing a session needs a login too. The second version must find none.
        let storm = format!(
            "connect --clients 2 --hold 0 --client-id c --session-expiry 60 --logins {logins} --mqtt {version}"
        );
        let json = fine(address, &storm);
        assert_eq!(figure(&json, "connected"), 2.0);
        assert_eq!(figure(&json, "sessions_resumed"), 0.0);
    }
    let wrong = write(
        "wrong.csv",
        "username,password\n0000000,first\n0000001,wrong\n",
    );
    let refused = run(
        &mut bench(address, &format!("{fleet} --devices 2 --logins {wrong}")),
        WITHIN,
    );
    assert!(
        refused.code == Some(1) && refused.stderr.contains("\"0000001\""),
        "{refused:?}"
    );
    let (code, json) = play(
        address,
        &format!("connect --clients 2 --hold 0 --logins {wrong}"),
    );
    assert_eq!((code, figure(&json, "connected")), (Some(1), 1.0));
    let mut command = bench(address, "connect --clients 1 --hold 0 --user backend");
    let finished = run(command.env("TROUPEMQ_MQTT_PASSWORD", "secret"), WITHIN);
    assert_eq!(finished.code, Some(0), "{finished:?}");
    for (options, says) in [
        (format!("--devices 3 --logins {logins}"), "use --devices 2"),
        (
            format!("--logins {passwords}"),
            "On line 1: there is no plain password",
        ),
        ("--qos 0".to_owned(), "--qos 1 or 2"),
    ] {
        let finished = run(&mut bench(address, &format!("{fleet} {options}")), WITHIN);
        assert!(
            finished.code == Some(2) && finished.stderr.contains(says),
            "{finished:?}"
        );
    }
}
