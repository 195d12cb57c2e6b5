//! Runs the configuration files of the container image, which needs no Docker engine.

use std::fs;
use std::process::Command;

use troupemq_mqtt::ReasonCode::{BadUserNameOrPassword, NotAuthorized, Success};

use crate::access::users::connack;
use crate::harness::client::Options;
use crate::harness::config::{Config, Files};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::script::run;
use crate::harness::{SOON, program, repository};

/// The variables of the Dockerfile.
const IMAGE: [(&str, &str); 3] = [
    ("TROUPEMQ_CLUSTER", "false"),
    ("TROUPEMQ_CLUSTER_SECRET", ""),
    ("TROUPEMQ_EXPECTED_NODES", "3"),
];

/// A node with the image's `config.xml`, on free ports of loopback.
fn start(variables: &[(&str, &str)]) -> Node {
    let mut config = fs::read_to_string(repository().join("config/container/config.xml"))
        .unwrap()
        .replace("0.0.0.0", "127.0.0.1")
        .replace("<folder>/opt/hivemq/log</folder>", "");
    for port in [1883, 8000, 8080] {
        config = config.replace(&format!(">{port}<"), ">0<");
    }
    let mut node = Node::new(Config {
        files: Some(Files {
            config,
            declared: None,
        }),
        ..Config::default()
    });
    node.env = (IMAGE.iter().chain(variables))
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect();
    node.start();
    node
}

#[tokio::test]
async fn the_image_admits_only_its_users_unless_all_clients_are_allowed() {
    let _permit = acquire(Weight::Node);
    let anonymous = Options::v5("a");
    let named = Options::v5("b").username("pump-7").password("secret");
    let node = start(&[]);
    assert_eq!(
        connack(node.mqtt(), &anonymous).await,
        BadUserNameOrPassword
    );
    assert_eq!(connack(node.mqtt(), &named).await, NotAuthorized);
    let log = node.stderr();
    assert!(
        log.contains("troupemq user add") && log.contains("HIVEMQ_ALLOW_ALL_CLIENTS=true"),
        "{log}"
    );
    // As with `docker exec`, the data directory is `./data`.
    let script = "\"$0\" role set all --topic '#' --data data && echo secret | \"$0\" user add pump-7 --role all --data data";
    let mut shell = Command::new("sh");
    shell.args(["-c", script]).arg(program());
    let added = run(shell.current_dir(node.data().join("..")), SOON);
    assert_eq!(added.code, Some(0), "{added:?}");
    assert_eq!(connack(node.mqtt(), &named).await, Success);

    let node = start(&[("HIVEMQ_ALLOW_ALL_CLIENTS", "true")]);
    for options in [&anonymous, &named] {
        assert_eq!(connack(node.mqtt(), options).await, Success);
    }
}

#[test]
fn only_the_files_without_logins_accept_the_public_values_of_compose() {
    let compose = fs::read_to_string(repository().join("compose.yaml")).unwrap();
    let default = |name: &str| {
        let line = compose
            .lines()
            .find(|it| it.contains(&format!(" {name}: ")));
        let (_, value) = line.unwrap().split_once(":-").unwrap();
        value.trim_end_matches('}')
    };
    let secret = default("TROUPEMQ_CLUSTER_SECRET");
    let password = default("TRIAL_CONSOLE_PASSWORD");
    let own = "a-value-that-is-not-public";
    for (file, secret, password, refusal) in [
        ("trial", secret, password, None),
        ("secure", own, own, None),
        ("secure", secret, own, Some("set TROUPEMQ_CLUSTER_SECRET")),
        (
            "secure",
            own,
            password,
            Some("set TROUPEMQ_CONSOLE_PASSWORD"),
        ),
        ("secure", own, "", Some("must not be empty")),
    ] {
        let mut command = Command::new(program());
        command
            .args(["config", "check"])
            .arg(repository().join(format!("config/container/{file}.xml")))
            .envs(IMAGE)
            .envs([
                ("HOSTNAME", "node1"),
                ("HIVEMQ_DNS_DISCOVERY_ADDRESS", "troupemq"),
                ("TROUPEMQ_CLUSTER", "true"),
                ("TROUPEMQ_CLUSTER_SECRET", secret),
                ("TROUPEMQ_CONSOLE_PASSWORD", password),
                ("TRIAL_CONSOLE_PASSWORD", password),
            ]);
        let checked = run(&mut command, SOON);
        assert!(
            checked.code == Some(refusal.map_or(0, |_| 2))
                && checked.stderr.contains(refusal.unwrap_or_default()),
            "{file}, {secret}, {password}: {checked:?}"
        );
    }
}
