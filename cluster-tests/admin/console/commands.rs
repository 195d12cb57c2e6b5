//! The commands that use the REST API.

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::process::{Command, Stdio};

use serde_json::{Value, json};
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use troupemq_mqtt::{QoS, ReasonCode};

use super::{OPERATOR_TOKEN, VIEWER_TOKEN, accounts, add_api, failing_webhook, trio_with_api};
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::script::{Finished, run};
use crate::harness::{SOON, ports, program, wait};
use crate::integrations::webhook::receiver::Receiver;
use crate::mqtt::transports::pki::Pki;

/// The command line of an operator of one node.
struct Cli(SocketAddr);

impl Cli {
    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(program());
        command
            .args(arguments)
            .args(["--url", &format!("http://{}", self.0)])
            .env("TROUPEMQ_TOKEN", OPERATOR_TOKEN);
        command
    }

    #[track_caller]
    fn text(&self, arguments: &[&str]) -> String {
        let finished = run(&mut self.command(arguments), SOON);
        assert_eq!(finished.code, Some(0), "{arguments:?}: {finished:?}");
        finished.stdout
    }

    #[track_caller]
    fn json(&self, arguments: &[&str]) -> Value {
        serde_json::from_str(&self.text(&[arguments, &["--json"]].concat())).expect("JSON")
    }

    #[track_caller]
    fn fails(&self, arguments: &[&str], code: i32, cause: &str) {
        assert_failed(&run(&mut self.command(arguments), SOON), code, cause);
    }
}

#[track_caller]
fn assert_failed(finished: &Finished, code: i32, cause: &str) {
    assert!(
        finished.code == Some(code)
            && finished.stderr.contains(cause)
            && finished.stdout.is_empty(),
        "{finished:?}"
    );
}

fn node_with_api() -> (Node, Cli) {
    let mut config = Config::default();
    let api = add_api(&mut config, &accounts());
    (Node::ready(config), Cli(api))
}

#[tokio::test(flavor = "multi_thread")]
async fn users_roles_and_certificates_are_managed() {
    let _permit = acquire(Weight::Node);
    let mut config = Config {
        more: "<security><authentication><built-in/></authentication></security>".to_owned(),
        ..Config::default()
    };
    let cli = Cli(add_api(&mut config, &accounts()));
    let node = Node::ready(config);
    let pki = Pki::new();
    let has = |arguments: &[&str], text: &str| {
        assert!(
            cli.text(arguments).contains(text),
            "{arguments:?} lacks {text}"
        )
    };
    has(
        &[
            "role",
            "set",
            "device",
            "--topic",
            "own/${{username}}/#",
            "--subscribe",
            "news/#",
        ],
        "news/#",
    );
    let file = pki.path().join("input");
    std::fs::write(&file, "pw\n").unwrap();
    let added = cli
        .command(&["user", "add", "car", "--role", "device"])
        .stdin(std::fs::File::open(&file).unwrap())
        .output()
        .unwrap();
    assert!(added.status.success(), "{added:?}");
    let mut car = Client::connect(
        node.mqtt(),
        &Options::v5("c").username("car").password("pw"),
    )
    .await;
    has(&["client", "subscribe", "c", "news/#"], "subscribed c");
    has(
        &["client", "check", "c", "news/a"],
        "Would receive it. The subscription news/# matches. The permission news/# of the role device allows it.\nMATCHING SUBSCRIPTION\nnews/#",
    );
    has(
        &["client", "check", "c", "news/a", "--publish"],
        "May not publish it",
    );
    has(&["client", "why", "c"], "No problem is known");
    has(&["client", "unsubscribe", "c", "news/#"], "unsubscribed c");
    has(&["client", "why", "c"], "The client has no subscription");
    cli.fails(&["user", "disable", "cra"], 1, "not found");
    has(&["user", "disable", "car"], "disabled");
    assert_eq!(car.closed().await, Some(ReasonCode::NotAuthorized));
    std::fs::write(&file, "username,password\nbus,pw\n").unwrap();
    has(
        &["user", "import", file.to_str().unwrap(), "--role", "device"],
        "imported users: 1",
    );
    has(&["user", "delete", "car"], "deleted user car");
    assert_eq!(
        cli.json(&["user", "list"])["items"][0]["roles"],
        json!(["device"])
    );
    let certificate = pki.client_files("car").0;
    let [ca, bundle, der] = ["ca.pem", "bundle.pem", "car.der"].map(|name| pki.path().join(name));
    let own = CertificateDer::from_pem_file(&certificate).unwrap();
    std::fs::write(
        &bundle,
        [&ca, &certificate]
            .map(|file| std::fs::read(file).unwrap())
            .concat(),
    )
    .unwrap();
    std::fs::write(&der, &own).unwrap();
    let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, &own);
    let sha256: String = digest
        .as_ref()
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect();
    for file in [&bundle, &der, &certificate] {
        has(
            &[
                "certificate",
                "revoke",
                file.to_str().unwrap(),
                "--note",
                "stolen",
            ],
            &format!("revoked {sha256} (CN=car)"),
        );
    }
    cli.fails(
        &["certificate", "revoke", ca.to_str().unwrap()],
        2,
        "CN=test ca is a CA",
    );
    std::fs::write(
        &bundle,
        [&certificate, &pki.path().join("server.pem")]
            .map(|file| std::fs::read(file).unwrap())
            .concat(),
    )
    .unwrap();
    cli.fails(
        &["certificate", "revoke", bundle.to_str().unwrap()],
        2,
        "has the certificates of 2 clients",
    );
    assert_eq!(
        cli.json(&["certificate", "list"])["items"]
            .as_array()
            .unwrap()
            .len(),
        1
    );
    has(&["certificate", "list"], "stolen");
    let viewer = crate::admin::rest::api::Api::of(&node).with_token(VIEWER_TOKEN);
    assert_eq!(
        viewer
            .post(
                "access/check",
                &json!({"username": "bus", "topic": "own/bus/a", "activity": "PUBLISH"})
            )
            .await
            .1["allowed"],
        true
    );
    assert_eq!(viewer.delete("access/users/bus").await.0, 403);
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_and_the_cluster_are_managed_through_any_node() {
    let (trio, apis) = trio_with_api(3, &accounts(), |_| {});
    let cli = Cli(apis[0]);
    let odd = "hall/1 pump?%2F\u{202e}é";
    let mut pump = Client::connect(
        trio.mqtt(2),
        &Options::v5(odd).persistent().username("plant"),
    )
    .await;
    pump.subscribe("plant/#", QoS::AtLeastOnce).await;
    let _other = Client::connect(trio.mqtt(1), &Options::v3("other")).await;

    let table = cli.text(&["client", "list"]);
    assert!(
        table.lines().count() == 3
            && table.contains("hall/1 pump?%2F\\u{202e}é  connected  node3  plant"),
        "{table}"
    );
    let found = cli.json(&["client", "list", "--topic", "plant/7"]);
    assert_eq!(
        (
            found["items"].as_array().unwrap().len(),
            &found["items"][0]["id"]
        ),
        (1, &json!(odd))
    );
    assert!(
        cli.text(&["client", "list", "--json"])
            .contains("%2F\\u202eé")
    );
    cli.text(&["client", "disconnect", odd]);
    assert_eq!(pump.closed().await, Some(ReasonCode::AdministrativeAction));
    cli.text(&["pub", "plant/7", "21.5"]);
    let shown = cli.text(&["client", "show", odd]);
    for part in [
        "state       offline",
        "queued      1",
        "plant/#",
        "21.5",
        "An operator closed the connection",
    ] {
        assert!(shown.contains(part), "{part}: {shown}");
    }
    assert_eq!(cli.json(&["queues"])["items"][0]["owner"], odd);
    assert!(cli.text(&["client", "peek", odd]).contains("21.5"));
    let counted = cli.text(&["client", "purge", odd, "--dry-run"]);
    assert!(counted.starts_with("found 1 message;"), "{counted}");
    let up_to = counted.split_whitespace().next_back().unwrap();
    cli.text(&["pub", "plant/7", "later"]);
    assert_eq!(
        cli.text(&["client", "purge", odd, "--up-to", up_to]),
        "removed 1 message\n"
    );
    let deleted = cli.text(&["client", "delete", odd]);
    assert!(deleted.ends_with(", which held 1 message\n"), "{deleted}");
    cli.fails(
        &["client", "show", odd],
        1,
        "has no session; its last connection ended",
    );
    cli.fails(&["client", "delete", ".."], 2, "cannot be used in a URL");

    assert_eq!(
        cli.json(&["cluster", "status", "--node", "node2"])["node"],
        "node2"
    );
    assert!(
        cli.text(&["cluster", "status"])
            .contains("3 of 3 voters reachable")
    );
    cli.text(&["cluster", "drain", "--node", "node2"]);
    let top = wait::until("top shows the drain", SOON, || {
        Some(cli.text(&["top", "--once"])).filter(|top| top.contains("0 of 1"))
    });
    assert!(
        top.contains("DEGRADED: node2 is draining.") && top.contains("drained"),
        "{top}"
    );
    cli.text(&["cluster", "undrain", "--node", "node2"]);
    wait::until("top shows a healthy cluster", SOON, || {
        (cli.json(&["top", "--once"])["health"] == "HEALTHY").then_some(())
    });
    cli.fails(&["cluster", "forget", "node9"], 1, "node9");
    assert_eq!(cli.text(&["ban", "list"]), "no bans\n");

    // The list of subscriptions has several pages, within one client and across the shards.
    let long = "x".repeat(2_000);
    let mut expected = Vec::new();
    for (id, count) in [
        ("a", 1),
        ("a b", 0),
        ("b", 140),
        ("c", 3),
        (&long, 12),
        ("z", 2),
    ] {
        let mut client = Client::connect(trio.mqtt(0), &Options::v5(id).persistent()).await;
        for filter in (0..count).map(|number| format!("s/{number:03}/+")) {
            client.subscribe(&filter, QoS::AtMostOnce).await;
            expected.push(json!([id, filter]));
        }
    }
    let api = crate::admin::rest::api::Api::of(&trio.nodes[1]).with_token(VIEWER_TOKEN);
    let pairs = |items: &[Value]| {
        items
            .iter()
            .map(|it| json!([it["clientId"], it["topicFilter"]]))
            .collect::<Vec<_>>()
    };
    assert_eq!(
        pairs(&api.all("mqtt/subscriptions?limit=7").await),
        expected
    );
    assert_eq!(
        pairs(
            cli.json(&["subscriptions", "s/#"])["items"]
                .as_array()
                .unwrap()
        ),
        expected
    );
    assert_eq!(
        cli.text(&["subscriptions", "+/139/x"]),
        "CLIENT  STATE    QOS  FILTER\nb       offline  0    s/139/+\n"
    );

    for (query, count, ignored) in [
        ("clientid=z", 1, None),
        ("clientId=z&user%0A=u&x", 1, Some("user%0A, x")),
    ] {
        let response = api
            .request(reqwest::Method::GET, &format!("mqtt/clients?{query}"))
            .send()
            .await
            .unwrap();
        assert_eq!(
            response
                .headers()
                .get("troupemq-ignored-parameters")
                .map(|names| names.to_str().unwrap()),
            ignored
        );
        assert_eq!(
            response.json::<Value>().await.unwrap()["items"]
                .as_array()
                .unwrap()
                .len(),
            count
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn traces_queues_channels_and_diagnostics_are_managed() {
    let _permit = acquire(Weight::Node);
    let erp = Receiver::start(|_| (503, ""));
    let folder = tempfile::tempdir().unwrap();
    let mut config = Config {
        more: failing_webhook(&erp),
        ..Config::default()
    };
    let cli = Cli(add_api(&mut config, &accounts()));
    let node = Node::ready(config);
    let has = |arguments: &[&str], part: &str| {
        let text = cli.text(arguments);
        assert!(text.contains(part), "{arguments:?}: {text}");
    };
    let downloads_zip = |arguments: &[&str]| {
        let path = folder.path().join(arguments[..2].join("-"));
        has(
            &[arguments, &["--output", path.to_str().unwrap()]].concat(),
            "saved as",
        );
        assert!(std::fs::read(path).unwrap().starts_with(b"PK"));
    };

    has(
        &[
            "trace",
            "start",
            "workers",
            "--client-id",
            "work.*",
            "--packet",
            "subscribe",
        ],
        "in progress",
    );
    let mut worker = Client::connect(node.mqtt(), &Options::v5("worker").persistent()).await;
    let shared = "$share/g/orders/#";
    worker.subscribe(shared, QoS::AtLeastOnce).await;
    worker.disconnect().await;
    let lines = cli.text(&["trace", "show", "workers"]);
    assert!(
        lines.lines().count() == 2
            && lines.contains("node1  received SUBSCRIBE clientId=\"worker\""),
        "{lines}"
    );
    has(&["trace", "stop", "workers"], "stopped");
    downloads_zip(&["trace", "download", "workers"]);
    cli.text(&["trace", "delete", "workers"]);
    has(&["trace", "list"], "no recordings");

    wait::until("the connector has its queue", SOON, || {
        cli.text(&["connector", "list"])
            .contains("running")
            .then_some(())
    });
    cli.text(&["pub", "orders/1", "first"]);
    cli.text(&["pub", "orders/2", "second"]);
    has(&["subscriptions", "$share/g/#"], "worker");
    has(&["shared", "list"], "0 of 1");
    has(&["shared", "show", shared], "worker  offline");
    has(&["shared", "peek", shared, "--limit", "1"], "first");
    has(&["shared", "purge", shared], "removed 2 messages");
    let is_listed = |top: &str| {
        top.contains("NEEDS ATTENTION: ")
            && top.contains("attention: Connector webhook-erp is failing")
    };
    wait::until("top names the connector", SOON, || {
        is_listed(&cli.text(&["top", "--once"])).then_some(())
    });
    has(&["connector", "peek", "webhook-erp"], "second");
    cli.fails(&["connector", "peek", "none"], 1, "not found");
    has(&["connector", "purge", "webhook-erp"], "removed 2 messages");
    wait::until("the purge is counted", SOON, || {
        cli.text(&["undelivered"])
            .contains("orders/2")
            .then_some(())
    });

    has(&["channel", "create", "queues", "jobs"], "jobs     queues");
    has(
        &["channel", "list", "--type", "queues", "--search", "job"],
        "jobs",
    );
    has(&["channel", "peek", "queues", "jobs"], "no messages");
    has(
        &["channel", "purge", "queues", "jobs"],
        "removed 0 messages",
    );
    cli.text(&["channel", "delete", "queues", "jobs"]);
    cli.fails(&["channel", "show", "queues", "jobs"], 1, "not found");

    cli.text(&["log-level", "warn"]);
    assert_eq!(cli.text(&["log-level"]), "NODE   LEVEL\nnode1  warn\n");
    downloads_zip(&["diagnostics", "create"]);
    downloads_zip(&[
        "diagnostics",
        "download",
        cli.json(&["diagnostics", "list"])["items"][0]["id"]
            .as_str()
            .unwrap(),
    ]);
    has(
        &[
            "ban",
            "add",
            "--client-id",
            "a\u{202e}b",
            "--duration",
            "60",
        ],
        "banned a\\u{202e}b until 20",
    );
    has(&["audit", "--limit", "1"], "POST /api/v1/mqtt/bans");
    assert!(
        std::fs::read_to_string(node.data().join("log/audit.log"))
            .unwrap()
            .contains("a\\u202eb")
    );
}

#[test]
fn a_ban_is_removed_if_the_client_id_or_the_address_has_one() {
    let _permit = acquire(Weight::Node);
    let (node, cli) = node_with_api();
    assert_eq!(
        cli.text(&["ban", "add", "--address", "192.0.2.7"]),
        "banned 192.0.2.7 until it is removed; closed connections: 0\n"
    );
    let local = run(
        Command::new(program())
            .args(["ban", "add", "--client-id", "c", "--data"])
            .arg(node.data()),
        SOON,
    );
    assert_failed(&local, 2, "replace --data with --url");
    let remove = [
        "ban",
        "remove",
        "--client-id",
        "other",
        "--address",
        "192.0.2.7",
    ];
    assert_eq!(cli.text(&remove), "removed the ban on all nodes\n");
    assert_eq!(cli.text(&["ban", "list"]), "no bans\n");
    cli.fails(&remove, 1, "no such ban");
}

#[test]
fn the_start_banner_names_the_status_page_once() {
    let _permit = acquire(Weight::Node);
    let banner = node_with_api().0.stdout();
    assert_eq!(
        ["Status and metrics", "Web console"].map(|line| banner.matches(line).count()),
        [1, 1],
        "{banner}"
    );
}

#[test]
fn messages_are_published_followed_retained_and_restored() {
    let _permit = acquire(Weight::Cluster);
    let (node, cli) = node_with_api();
    let (_empty, new_cli) = node_with_api();
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let mut sub = cli.command(&[
        "sub",
        "plant/#",
        "-t",
        "other",
        "--count",
        "3",
        "--timeout",
        "60",
    ]);
    let mut sub = sub
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut notices = BufReader::new(sub.stderr.take().unwrap()).lines();
    assert_eq!(
        notices.next().unwrap().unwrap(),
        "subscribed; waiting for messages"
    );
    std::fs::write(path("binary"), [0xFF, 0, 0xFE]).unwrap();
    assert_eq!(
        cli.text(&["pub", "plant/7/temperature", "-3.5", "--retain"]),
        "published\n"
    );
    cli.text(&["pub", "-t", "plant/7/key", "-f", &path("binary"), "-r"]);
    cli.text(&["pub", "other", "-m", "two\n\nevent: end", "-q", "0"]);
    let printed = sub.wait_with_output().unwrap();
    assert!(printed.status.success());
    assert_eq!(
        printed.stdout,
        b"plant/7/temperature -3.5\nplant/7/key \xFF\0\xFE\nother two\n\nevent: end\n"
    );
    cli.fails(
        &["sub", "quiet", "-C", "1", "-W", "2"],
        1,
        "timed out after 0 of 1 messages",
    );
    cli.fails(&["pub", "a/#", "x"], 1, "topic");

    assert!(
        cli.text(&["backup", "create", "--output", &path("first")])
            .contains("retained 2")
    );
    cli.fails(
        &["backup", "create", "--output", &path("first")],
        2,
        "exists",
    );
    assert_eq!(
        cli.json(&["retained", "delete", "plant/+/key", "--dry-run"])["count"],
        1
    );
    assert_eq!(
        cli.text(&["retained", "delete", "plant/+/key"]),
        "deleted 1 retained message\n"
    );
    let table = cli.text(&["retained", "list"]);
    let topic = cli.json(&["retained", "list"])["items"][0]["topic"]
        .as_str()
        .unwrap()
        .to_owned();
    assert!(
        cli.text(&["retained", "show", &topic])
            .contains(&format!("topic: {topic}\n"))
    );
    assert!(
        table.lines().count() == 2 && table.contains("-3.5"),
        "{table}"
    );

    let whole = std::fs::read(path("first")).unwrap();
    std::fs::write(path("cut"), &whole[..whole.len() - 1]).unwrap();
    new_cli.fails(&["backup", "restore", &path("cut")], 1, "backup");
    new_cli.fails(
        &["backup", "restore", &path("none")],
        1,
        "is neither a file nor a backup",
    );
    assert_eq!(
        new_cli.text(&["retained", "list"]),
        "no retained messages\n"
    );
    assert_eq!(
        new_cli.json(&["backup", "restore", &path("first")])["backup"]["state"],
        "RESTORE_COMPLETED"
    );
    assert_eq!(
        new_cli.json(&["retained", "list", "plant/#"])["items"]
            .as_array()
            .unwrap()
            .len(),
        2
    );
    let id = cli.json(&["backup", "list"])["items"][0]["id"].take();
    assert!(
        cli.text(&["backup", "restore", id.as_str().unwrap()])
            .contains("retained 1")
    );
    cli.text(&[
        "backup",
        "download",
        id.as_str().unwrap(),
        "--output",
        &path("again"),
    ]);
    assert_eq!(std::fs::read(path("again")).unwrap(), whole);
    let mut damaged = whole.clone();
    damaged[whole.len() / 2] ^= 1;
    std::fs::write(
        node.data()
            .join(format!("backup/{}.backup", id.as_str().unwrap())),
        damaged,
    )
    .unwrap();
    cli.fails(
        &[
            "backup",
            "download",
            id.as_str().unwrap(),
            "--output",
            &path("damaged"),
        ],
        1,
        "checksum does not match",
    );
    assert!(!std::fs::exists(path("damaged")).unwrap());
    cli.text(&["backup", "delete", id.as_str().unwrap()]);
    assert_eq!(cli.text(&["backup", "list"]), "no backups\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_has_all_pages() {
    let _permit = acquire(Weight::Node);
    let (node, cli) = node_with_api();
    let mut publisher = Client::connect(node.mqtt(), &Options::v5("publisher")).await;
    for number in 0..2_600 {
        publisher
            .publish_retained(&format!("t/{number}"), b"x", QoS::AtMostOnce)
            .await;
    }
    wait::until("all are listed", SOON, || {
        (cli.text(&["retained", "list", "t/+"]).lines().count() == 2_601).then_some(())
    });
    assert_eq!(
        cli.text(&["retained", "list", "--limit", "7"])
            .lines()
            .count(),
        8
    );
}

#[test]
fn credentials_https_and_wrong_addresses_are_explained() {
    let _permit = acquire(Weight::Node);
    let pki = Pki::new();
    let port = ports::reserve();
    let more = format!(
        "<rest-api><enabled>true</enabled><listeners><https><port>{port}</port><bind-address>127.0.0.1</bind-address><tls><keystore>\
         <path>{}</path></keystore></tls></https></listeners>{}</rest-api>",
        pki.path().join("server.pem").display(),
        accounts()
    );
    let mut node = Node::ready(Config {
        more,
        ..Config::default()
    });
    let url = format!("https://localhost:{port}");
    let ca = pki.path().join("ca.pem");
    let troupemq = |arguments: &[&str]| {
        let mut command = Command::new(program());
        command
            .args(arguments)
            .env("TROUPEMQ_URL", &url)
            .env("TROUPEMQ_CA_FILE", &ca)
            .env("TROUPEMQ_PASSWORD", "ann's password");
        run(&mut command, SOON)
    };
    assert_eq!(
        troupemq(&["client", "list", "--user", "ann"]).stdout,
        "no clients\n"
    );
    assert_eq!(
        troupemq(&["client", "list", "--token", VIEWER_TOKEN]).stdout,
        "no clients\n"
    );
    assert_failed(&troupemq(&["client", "list"]), 1, "see --token and --user");
    assert_failed(
        &troupemq(&["client", "list", "--user", "vic"]),
        1,
        "password",
    );
    assert_failed(
        &troupemq(&["pub", "a", "b", "--token", VIEWER_TOKEN]),
        1,
        "operator",
    );
    let stranger = Pki::new();
    assert_failed(
        &troupemq(&[
            "top",
            "--ca-file",
            stranger.path().join("ca.pem").to_str().unwrap(),
        ]),
        1,
        "set --ca-file",
    );
    assert_failed(
        &troupemq(&["top", "--url", &format!("http://{}", node.http())]),
        1,
        "set --url to a listener of <rest-api>",
    );
    for (line, expected) in [
        ("ban add --client-id c", "banned c"),
        ("ban list --json", "clientId"),
        ("ban remove --client-id c", "removed"),
        ("queues", "all queues are empty"),
        ("cluster status", "ready    yes"),
    ] {
        let arguments: Vec<_> = line.split(' ').chain(["--user", "ann"]).collect();
        let finished = troupemq(&arguments);
        assert!(finished.stdout.contains(expected), "{line}: {finished:?}");
    }
    assert_failed(
        &troupemq(&["cluster", "leave", "--user", "ann"]),
        1,
        "--node",
    );
    assert_failed(
        &troupemq(&["queues", "--json", "--data", "d"]),
        2,
        "add --url",
    );
    assert_failed(&troupemq(&["ban", "list", "--data", "d"]), 1, "--url");
    let local = troupemq(&["queues", "--data", node.data().to_str().unwrap()]);
    assert_eq!(
        local.stdout, "all queues are empty\n",
        "TROUPEMQ_URL must not redirect it: {local:?}"
    );
    let completions = troupemq(&["completions", "bash"]).stdout;
    assert!(
        ["disconnect", "--prevent-will", "--ca-file"]
            .iter()
            .all(|word| completions.contains(word))
    );
    node.stop();
    assert_failed(&troupemq(&["top"]), 1, &format!("no answer from {url}"));
}
