//! Importing users. The unit tests of `troupemq-admin` cover the formats.

use std::fmt::Write;
use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use troupemq_mqtt::ReasonCode::{NotAuthorized, Success};

use super::{connack, enable, login, node, put_role, put_user};
use crate::admin::rest::api::{Api, answer, refused};
use crate::harness::client::Client;
use crate::harness::permit::{Weight, acquire};
use crate::harness::trio::{Trio, alive};
use crate::harness::{SOON, wait};

/// Of `pw`, with one iteration.
const HASH: &str = "c2FsdA==:1:m7zfTwsD41jZpvMRqVwp+N8d+sMItbRzS7KlL3Ev0/M4CmSDAavUeWu8hzw8GMLX7lzmiBjR7rYxpZupII6zpQ==";
const ROWS: usize = 200;
/// An import runs at a low priority, so it takes long on a busy machine.
pub(super) const IMPORTED: Duration = Duration::from_secs(100);

async fn import(api: &Api, file: String) -> (u16, Value) {
    answer(
        api.request(Method::POST, "access/import?role=device")
            .body(file)
            .timeout(IMPORTED),
    )
    .await
}

fn csv(users: usize, title: &str, secret: &str) -> String {
    (0..users).fold(format!("username;{title}\r\n"), |mut file, number| {
        _ = write!(file, "car-{number};{secret}\r\n");
        file
    })
}

#[tokio::test]
async fn a_file_is_imported_whole_or_not_at_all() {
    let _permit = acquire(Weight::Node);
    let (node, api) = node(|_| {});
    put_role(&api, "device", &["#"]).await;
    let file = csv(3000, "passwordHash", HASH);
    refused(
        import(&api, format!("{file}car-x;\r\n")).await,
        400,
        "On line 3002: the password is missing",
    );
    assert_eq!(api.all("access/users").await, [Value::Null; 0]);
    let (status, imported) = import(&api, file).await;
    assert_eq!(
        (status, &imported["users"], &imported["state"]),
        (200, &json!(3000), &json!("COMPLETED")),
        "{imported}"
    );
    assert_eq!(api.all("access/users?limit=1000").await.len(), 3000);
    assert_eq!(
        api.texts("access/users?search=-299", "name").await.len(),
        11
    );
    assert_eq!(connack(node.mqtt(), &login("car-2999")).await, Success);

    // Importing the same passwords again closes no connection, and enables no user.
    put_user(&api, "car-0", "device").await;
    api.put("access/users/car-1", &json!({"enabled": false}))
        .await;
    let mut client = Client::connect(node.mqtt(), &login("car-0")).await;
    assert_eq!(import(&api, csv(2, "password", "pw")).await.1["updated"], 2);
    client.ping().await;
    assert_eq!(connack(node.mqtt(), &login("car-1")).await, NotAuthorized);
    assert_eq!(import(&api, csv(1, "password", "new")).await.0, 200);
    assert_eq!(client.closed().await, Some(NotAuthorized));
}

#[tokio::test]
async fn a_csv_file_gives_the_right_logins_or_names_its_line() {
    let _permit = acquire(Weight::Node);
    let (_node, api) = node(|_| {});
    for role in ["device", "gateway"] {
        put_role(&api, role, &["#"]).await;
    }
    let bcrypt = format!("$2b$12${}", "secret".repeat(9));
    for (file, cause) in [
        (
            "username,password\na,pw\npassword,username\nsecret,b\n".to_owned(),
            "On line 3: the row is a header",
        ),
        (
            format!("username,password\na,{HASH}\n"),
            "On line 2: the password is a hash",
        ),
        (
            format!("username,password\na,{bcrypt}\n"),
            "On line 2: the password is a hash",
        ),
        (
            "username,password,roles\na,half,secret\n".to_owned(),
            "On line 2: a role does not exist",
        ),
        (
            "username,password,blocked\na,secret,yes\n".to_owned(),
            "is unknown; rename or remove it",
        ),
        (
            "username,password,notes\na,pw,\"x\nb,secret,\"y\n".to_owned(),
            "On line 2: a quotation mark is not closed",
        ),
        (
            "username,password,notes\na,\"sec\"ret,\n".to_owned(),
            "On line 2: a quotation mark is not closed",
        ),
    ] {
        refused(import(&api, file).await, 400, cause);
        let reason = api.json("access/import").await["failReason"].to_string();
        assert!(
            reason.contains(cause) && !reason.contains("secret"),
            "{reason}"
        );
    }
    put_user(&api, "old", "gateway").await;
    api.put("access/users/bare", &json!({"password": "pw"}))
        .await;
    for file in [
        "\u{feff}username,password\na,pw\n\u{feff}username,password\nb,pw\nbare,new\n",
        "username,password,roles,notes,enabled\nold,new,,user,true\n",
        "username,password,disabled,clientIds\nc,pw,true,\nd,pw,no,d-1;d-2\ne,pw,YES,\n",
        "username,password,remarks\nf,pw,\"Hall 2\nRow 5, shelf 3, top\"\n",
    ] {
        let (status, body) = import(&api, file.to_owned()).await;
        assert_eq!(status, 200, "{file}: {body}");
    }
    let describe = |it: &Value| {
        format!(
            "{} {} {} {}",
            it["name"], it["enabled"], it["roles"], it["clientIds"]
        )
        .replace('"', "")
    };
    let expected = [
        "a true [device] null",
        "b true [device] null",
        "bare true [] null",
        "c false [device] null",
        "d true [device] [d-1,d-2]",
        "e false [device] null",
        "f true [device] null",
        "old true [gateway] null",
    ];
    assert_eq!(
        api.all("access/users")
            .await
            .iter()
            .map(describe)
            .collect::<Vec<_>>(),
        expected
    );
}

#[tokio::test]
async fn a_file_beyond_the_memory_mark_is_refused_before_its_end() {
    let _permit = acquire(Weight::Node);
    let (_node, api) =
        node(|config| config.more += "<resources><memory-mark>7MiB</memory-mark></resources>");
    put_role(&api, "device", &["#"]).await;
    refused(
        import(&api, csv(17_000, "password", "pw") + "a mistake\r\n").await,
        409,
        "The file has more than",
    );
}

#[tokio::test]
#[expect(
    clippy::async_yields_async,
    reason = "the import must run on while the test changes its users"
)]
async fn a_user_that_is_changed_during_an_import_gets_both_changes() {
    let _permit = acquire(Weight::Node);
    let (node, api) = node(|_| {});
    for role in ["device", "firmware"] {
        put_role(&api, role, &["#"]).await;
    }
    for name in ["first", "second"] {
        put_user(&api, name, "device").await;
    }
    // Hashing the further rows takes long enough for a few requests.
    let start = async || {
        let rows = (0..ROWS).fold(String::new(), |rows, number| {
            rows + &format!("car-{number},pw,\n")
        });
        let file = format!("username,password,enabled\nfirst,new,\nsecond,,false\n{rows}");
        let request = tokio::spawn(answer(
            api.request(Method::POST, "access/import")
                .body(file)
                .timeout(IMPORTED),
        ));
        let is_staged = async || {
            let (_, import) = api.get("access/import").await;
            (import["state"] == "IN_PROGRESS" && import["done"].as_u64() >= Some(2)).then_some(())
        };
        wait::until_async("both users are staged", SOON, is_staged).await;
        request
    };
    let request = start().await;
    for name in ["first", "second"] {
        api.put(
            &format!("access/users/{name}"),
            &json!({"roles": ["device", "firmware"]}),
        )
        .await;
    }
    assert_eq!(api.json("access/import").await["state"], "IN_PROGRESS");
    assert_eq!(request.await.unwrap().0, 200);
    assert_eq!(
        connack(node.mqtt(), &login("first").password("new")).await,
        Success
    );
    let second = api.json("access/users/second").await;
    assert_eq!(
        (&second["enabled"], &second["roles"]),
        (&json!(false), &json!(["device", "firmware"]))
    );

    let request = start().await;
    assert_eq!(api.delete("access/users/first").await.0, 204);
    refused(request.await.unwrap(), 409, "was deleted during the import");
    assert_eq!(api.get("access/users/first").await.0, 404);
}

#[tokio::test]
async fn an_import_whose_node_is_killed_leaves_no_user() {
    let mut trio = Trio::ready_with(Weight::Cluster, enable);
    let api = Api::of(&trio.nodes[0]);
    let other = Api::of(&trio.nodes[1]);
    put_role(&api, "device", &["#"]).await;
    // Hashing these takes far longer than the test.
    let request = tokio::spawn(
        api.request(Method::POST, "access/import")
            .body(csv(10_000, "password", "pw"))
            .send(),
    );
    let is_staged = async || {
        other.get("access/import").await.1["done"]
            .as_u64()
            .filter(|done| *done > 0)
    };
    wait::until_async("another node shows the progress", SOON, is_staged).await;
    refused(
        import(&other, csv(1, "password", "pw")).await,
        409,
        "Another import",
    );
    assert_eq!(connack(trio.mqtt(1), &login("car-0")).await, NotAuthorized);
    trio.nodes[0].kill();
    assert!(request.await.unwrap().is_err());
    wait::until("two nodes serve", SOON, || {
        (trio.nodes[1].is_up() && alive(&trio.nodes[1]) == 2).then_some(())
    });
    put_user(&other, "single", "device").await;
    assert_eq!(other.texts("access/users", "name").await, ["single"]);
}

#[tokio::test]
async fn the_users_of_emqx_keep_their_passwords() {
    let _permit = acquire(Weight::Node);
    let (node, api) = node(|_| {});
    put_role(&api, "device", &["#"]).await;
    // The SHA-256 of `0f0fpw`.
    let hash = "60a8b51cb4a1e3cc41da93fdf9119bc3fb356f6e8296daf55deb710f86e51f0c";
    let objects = json!([
        {"user_id": "c", "password_hash": hash, "salt": "0f0f", "is_superuser": true},
        {"user_id": "d", "password": "pw", "is_superuser": false},
    ]);
    for file in [
        format!("user_id,password_hash,salt,is_superuser\r\na,{hash},0f0f,true\r\n"),
        "user_id,password,is_superuser\nb,pw,TRUE\n".to_owned(),
        format!("\u{feff}{objects:#}"),
    ] {
        let (status, imported) = import(&api, file).await;
        assert!(
            status == 200
                && imported
                    .to_string()
                    .contains("is_superuser is set for 1 of"),
            "{imported}"
        );
    }
    for name in ["a", "b", "c", "d"] {
        assert_eq!(connack(node.mqtt(), &login(name)).await, Success, "{name}");
        assert_eq!(
            connack(node.mqtt(), &login(name).password(hash)).await,
            NotAuthorized
        );
    }
    for (file, cause) in [
        (
            format!("user_id,password_hash,salt\ne,{hash:.32},0f0f\n"),
            "On line 2: the password hash is invalid",
        ),
        (
            format!("user_id,password_hash,salt\ne,{hash},1.2E+31\n"),
            "On line 2: the salt was changed",
        ),
        (json!([objects[1], objects[1]]).to_string(), "listed twice"),
        (
            "[\n{\"user_id\": \"e\", \"password\": 314159}]".to_owned(),
            "On line 2: the JSON cannot be read",
        ),
    ] {
        let answer = import(&api, file).await;
        assert!(!answer.1.to_string().contains("314159"));
        refused(answer, 400, cause);
    }
}
