//! The answers to typical mistakes of a new operator.

use std::process::Command;

use super::{ANONYMOUS_VIEWERS, add_api, get};
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::script::run;
use crate::harness::{SOON, program, wait};

#[test]
fn a_role_with_a_wrong_placeholder_is_refused_or_gets_a_warning() {
    let _permit = acquire(Weight::Node);
    let mut config = Config {
        more: "<security><authentication><built-in/></authentication></security>\
               <overload-protection><enabled>TRUE</enabled></overload-protection>"
            .to_owned(),
        ..Config::default()
    };
    let api = add_api(&mut config, ANONYMOUS_VIEWERS);
    let node = Node::ready(config);
    let banner = node.stdout();
    let file = banner
        .lines()
        .find_map(|line| line.strip_prefix("  Configuration "));
    assert!(file.is_some_and(|file| file.ends_with(".xml")), "{banner}");

    let set = |topic: &str| {
        let mut command = Command::new(program());
        command.args(["role", "set", "device", "--topic", topic, "--data"]);
        run(command.arg(node.data()), SOON)
    };
    let refused = set("devices/${{user}}/#");
    assert!(
        refused.code == Some(1) && refused.stderr.contains("${{username}}"),
        "{refused:?}"
    );
    assert_eq!(get(api, "access/roles")["items"], serde_json::json!([]));
    let warned = set("devices/%u/#");
    assert!(
        warned.code == Some(0) && warned.stderr.contains("the placeholder is ${{username}}"),
        "{warned:?}"
    );
}

#[test]
fn commands_for_a_stopped_node_do_not_turn_to_another_cluster() {
    let _permit = acquire(Weight::Node);
    assert_commands_stay_with(Node::ready(Config::default()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_node_with_in_memory_persistence_is_recognised_by_its_event_log() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config {
        more: "<persistence><mode>in-memory</mode></persistence>".to_owned(),
        ..Config::default()
    });
    let _client = Client::connect(node.mqtt(), &Options::v5("device")).await;
    wait::until("the connect is logged", SOON, || {
        node.data().join("log/event.log").exists().then_some(())
    });
    assert_commands_stay_with(node);
}

/// Stops the node, and runs commands beside its data directory with the URL of another.
fn assert_commands_stay_with(mut stopped: Node) {
    let mut config = Config::default();
    let api = add_api(&mut config, "");
    let _other = Node::ready(config);
    stopped.stop();
    let home = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(stopped.data(), home.path().join("data")).unwrap();
    let url = format!("http://{api}");
    let code = |line: &str| {
        let mut command = Command::new(program());
        command
            .args(line.split(' '))
            .current_dir(home.path())
            .env("TROUPEMQ_URL", &url);
        run(&mut command, SOON).code
    };
    for (line, expected) in [
        ("ban add --client-id c", 0),
        ("cluster status", 2),
        ("cluster rebalance", 1),
        ("ban remove --client-id c", 1),
        ("queues", 1),
        (&format!("cluster status --url {url}"), 0),
    ] {
        assert_eq!(code(line), Some(expected), "{line}");
    }
    assert_eq!(get(api, "mqtt/bans")["items"][0]["clientId"], "c");
}
