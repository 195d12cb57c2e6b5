//! Passwords that the broker generates.

use std::collections::HashSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use reqwest::Method;
use serde_json::json;
use troupemq_mqtt::ReasonCode::{NotAuthorized, Success};

use super::import::IMPORTED;
use super::{connack, node};
use crate::access::authentication::try_log_in;
use crate::admin::rest::api::{answer, refused};
use crate::harness::client::{Client, Options};
use crate::harness::permit::{Weight, acquire};
use crate::harness::script::{run, start};
use crate::harness::{program, wait};

fn login(name: &str, password: &str) -> Options {
    Options::v5(name).username(name).password(password)
}

#[tokio::test]
async fn a_generated_password_is_shown_once_and_ends_with_the_next() {
    let _permit = acquire(Weight::Node);
    let (node, api) = node(|_| {});
    let generate = |command: &str| {
        let output = api.command(&["user", command, "car", "--generate-password"]);
        assert!(output.contains("SCRAM-SHA-256, SCRAM-SHA-512"), "{output}");
        output.split_whitespace().next_back().unwrap().to_owned()
    };
    let first = generate("add");
    let mut client = Client::connect(node.mqtt(), &login("car", &first)).await;
    let second = generate("set-password");
    assert_eq!(client.closed().await, Some(NotAuthorized));
    assert_eq!(
        connack(node.mqtt(), &login("car", &first)).await,
        NotAuthorized
    );
    assert_eq!(connack(node.mqtt(), &login("car", &second)).await, Success);
    let shown = api.json("access/users/car").await.to_string() + &node.stderr();
    assert!(!shown.contains(&second));

    let both = json!({"password": "pw", "generatePassword": true});
    let request = api.request(Method::PUT, "access/users/car").json(&both);
    refused(answer(request).await, 400, "give one of them");
    api.put("access/users/car", &json!({"password": "pw"}))
        .await;
    assert_eq!(
        connack(node.mqtt(), &login("car", &second)).await,
        NotAuthorized
    );
}

#[tokio::test]
async fn an_import_saves_the_passwords_of_new_users_and_replaces_others_only_if_asked() {
    let _permit = acquire(Weight::Node);
    let (node, api) = node(|_| {});
    let folder = tempfile::tempdir().unwrap();
    let import = |names: &str, arguments: &[&str]| {
        fs::write(folder.path().join("names.csv"), names).unwrap();
        let mut command = Command::new(program());
        command.args(["user", "import", "names.csv", "--json", "--url", &api.base]);
        command.arg("--generate-passwords").args(arguments);
        run(command.current_dir(folder.path()), IMPORTED)
    };
    let only_password = |file: &str, cell: &str| {
        let path = folder.path().join(file);
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o077, 0);
        let text = fs::read_to_string(path).unwrap();
        let rest = text.strip_prefix(&format!("username,password\n{cell},"));
        rest.expect(&text).trim_end().to_owned()
    };
    let formula = import("username\ncar\n=SUM(A1)\n", &["1.csv"]);
    assert!(
        formula.stderr.contains("On line 3: a spreadsheet"),
        "{formula:?}"
    );
    let printed = import("username,password\ncar,\nbus,pw\n", &["1.csv"]).stdout;
    let car = only_password("1.csv", "car");
    let shown = printed + &api.json("access/import").await.to_string();
    assert!(!shown.contains(&car));

    let grown = "username\ncar\nbus\n\"a,\"\"b\"\n";
    assert_eq!(import(grown, &["1.csv"]).code, Some(2), "the file exists");
    let again = import(grown, &["2.csv"]);
    assert_eq!(again.code, Some(0));
    assert!(again.stderr.contains("2 of the users existed"), "{again:?}");
    let quoted = only_password("2.csv", "\"a,\"\"b\"");
    for (name, password) in [("bus", "pw"), ("car", &car), ("a,\"b", &quoted)] {
        assert_eq!(connack(node.mqtt(), &login(name, password)).await, Success);
    }

    let saved = format!("username,password\ncar,{car}\n");
    import(&saved, &["3.csv", "--replace-passwords"]);
    let replaced = only_password("3.csv", "car");
    assert_eq!(
        connack(node.mqtt(), &login("car", &car)).await,
        NotAuthorized
    );
    assert_eq!(
        connack(node.mqtt(), &login("car", &replaced)).await,
        Success
    );
}

#[tokio::test]
async fn an_import_without_scram_keys_keeps_those_of_chosen_passwords() {
    let _permit = acquire(Weight::Node);
    let (node, api) = node(|_| {});
    let folder = tempfile::tempdir().unwrap();
    let names = "username,password\nbus,pw\ncarol,\n";
    fs::write(folder.path().join("names.csv"), names).unwrap();
    let mut command = Command::new(program());
    command.args(["user", "import", "names.csv", "--url", &api.base]);
    command.args(["--generate-passwords", "logins.csv", "--no-scram"]);
    let finished = run(command.current_dir(folder.path()), IMPORTED);
    assert_eq!(finished.code, Some(0), "{finished:?}");

    for (name, mechanisms) in [
        ("carol", json!(["PLAIN"])),
        ("bus", json!(["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"])),
    ] {
        let user = api.json(&format!("access/users/{name}")).await;
        assert_eq!(user["mechanisms"], mechanisms, "{name}");
    }
    let saved = fs::read_to_string(folder.path().join("logins.csv")).unwrap();
    let (_, password) = saved.trim_end().rsplit_once(',').unwrap();
    for (password, code) in [(password, Success), ("wrong", NotAuthorized)] {
        assert_eq!(connack(node.mqtt(), &login("carol", password)).await, code);
    }
    assert_eq!(try_log_in(&node, "c", "SCRAM-SHA-256").await, NotAuthorized);

    let alone = api.request(Method::POST, "access/import?noScram=true");
    refused(answer(alone.body(names)).await, 400, "generatePasswords");
}

#[tokio::test]
async fn an_interrupted_import_has_saved_its_passwords() {
    let _permit = acquire(Weight::Node);
    let (node, api) = node(|_| {});
    let folder = tempfile::tempdir().unwrap();
    let names: Vec<_> = (0..30).map(|number| format!("car-{number}")).collect();
    let file = format!("username\n{}\n", names.join("\n"));
    fs::write(folder.path().join("names.csv"), &file).unwrap();

    let dry_run = || {
        api.request(
            Method::POST,
            "access/import?generatePasswords=true&dryRun=true",
        )
        .body(file.clone())
        .timeout(IMPORTED)
    };
    let weak = dry_run().header("TroupeMQ-Password-Seed", "short");
    refused(answer(weak).await, 400, "at least 32 random characters");
    assert_eq!(answer(dry_run()).await.1["users"], names.len());
    assert_eq!(api.get("access/users/car-0").await.0, 404);

    let mut command = Command::new(program());
    command.args(["user", "import", "names.csv", "--url", &api.base]);
    command.args(["--generate-passwords", "logins.csv"]);
    let running = start(command.current_dir(folder.path()));
    let has_begun = async || (api.get("access/import").await.0 == 200).then_some(());
    wait::until_async("the import begins", IMPORTED, has_begun).await;
    running.interrupt(IMPORTED);
    let has_ended =
        async || (api.json("access/import").await["state"] == "COMPLETED").then_some(());
    wait::until_async("the import ends", IMPORTED, has_ended).await;

    let saved = fs::read_to_string(folder.path().join("logins.csv")).unwrap();
    let mut passwords = HashSet::new();
    for line in saved.lines().skip(1) {
        let (name, password) = line.split_once(',').unwrap();
        assert_eq!(connack(node.mqtt(), &login(name, password)).await, Success);
        passwords.insert(password);
    }
    assert_eq!(passwords.len(), names.len());
}
