//! Tests of monitoring:
//!
//! - a fresh node serves every series that the alerts, dashboards and monitoring guide use;
//! - the guide names every series that the alerts use;
//! - the Kubernetes alert rules match the plain ones;
//! - metrics can have their own listener.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};

use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, http, ports, repository, wait};
use crate::mqtt::transports::pki::Pki;

const ALERTS: &str = "config/monitoring/alerts.yml";
/// Each Kubernetes rule file, with its label selector and the delimiters around Prometheus
/// templates.
const KUBERNETES: [(&str, &str, [&str; 2]); 2] = [
    (
        "k8s/components/monitoring/prometheusrule.yaml",
        "{namespace=\"mqtt\",service=\"troupemq-peers\"}",
        ["", ""],
    ),
    (
        "k8s/helm/troupemq/templates/monitoring.yaml",
        "{{ $of }}",
        ["{{ `", "` }}"],
    ),
];
pub(crate) const FILES: [&str; 8] = [
    ALERTS,
    "config/monitoring/dashboard.json",
    "docs/monitoring.md",
    "docs/metrics.md",
    "docs/connectors.md",
    "docs/migrating.md",
    KUBERNETES[0].0,
    KUBERNETES[1].0,
];

/// Series that exist only with a configured feature.
const OPTIONAL: &[&str] = &[
    "troupemq_connector_",
    "troupemq_sse_",
    "troupemq_postgresql_",
    "troupemq_tls_expiry_",
    "troupemq_backup_",
    "troupemq_http_authorization_",
];

/// Only a growing queue has this series. `admin::console::queue_forecast` checks it.
pub(crate) const FORECAST: &str = "troupemq_queue_full_in_seconds";

/// If set, the rule files are written instead of compared. `make alert-rules` sets it.
const WRITE: &str = "TROUPEMQ_WRITE_ALERT_RULES";

pub(crate) fn read(file: &str) -> String {
    std::fs::read_to_string(repository().join(file))
        .unwrap_or_else(|error| panic!("{file}: {error}"))
}

/// Names of series in a text.
pub(crate) fn series(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !(c.is_ascii_alphanumeric() || c == '_'));
    // A trailing underscore marks a prefix, not a series.
    words
        .filter(|word| is_series(word) && !word.ends_with('_'))
        .collect()
}

/// The names that the node does not serve. A histogram's series have suffixes.
pub(crate) fn unknown<'a>(named: &BTreeSet<&'a str>, served: &BTreeSet<&str>) -> Vec<&'a str> {
    let is_served =
        |name: &str| served.contains(name) || served.contains(format!("{name}_bucket").as_str());
    let is_optional = |name: &str| OPTIONAL.iter().any(|prefix| name.starts_with(prefix));
    named
        .iter()
        .copied()
        .filter(|name| !is_served(name) && !is_optional(name) && *name != FORECAST)
        .collect()
}

fn is_series(word: &str) -> bool {
    word.starts_with("com_hivemq_") || word.starts_with("troupemq_")
}

#[test]
fn every_series_that_is_watched_is_there_from_the_start() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config {
        declared: vec![("workers", "jobs")],
        ..Config::default()
    });
    let samples = node.metrics();
    let served: BTreeSet<&str> = samples
        .keys()
        .map(|key| key.split('{').next().unwrap_or(key))
        .collect();
    for file in FILES {
        let text = read(file);
        let named = series(&text);
        assert!(named.len() > 2, "{file} names {named:?}");
        // A single node has no peer links. `admin::monitoring::cluster_prometheus` checks those series.
        let missing: Vec<_> = unknown(&named, &served)
            .into_iter()
            .filter(|name| !name.starts_with("troupemq_peer_link_"))
            .collect();
        assert!(
            missing.is_empty(),
            "{file} names what is not served: {missing:?}"
        );
    }
}

#[test]
fn the_series_of_optional_features_are_there_once_they_are_configured() {
    let _permit = acquire(Weight::Node);
    let sse = ports::reserve();
    let closed = ports::reserve();
    let webhook = format!(
        "<webhook><name>hook</name><url>http://127.0.0.1:{closed}/</url><topic>t</topic></webhook>"
    );
    let pki = Pki::new();
    let tls = format!(
        "<tls><keystore><path>{}</path></keystore></tls>",
        pki.path().join("server.pem").display()
    );
    let more = format!(
        "<sse><port>{sse}</port>{tls}</sse><webhooks>{webhook}</webhooks><scheduled-backups/>"
    );
    let samples = Node::ready(Config {
        more,
        ..Config::default()
    })
    .metrics();
    let served: BTreeSet<&str> = samples
        .keys()
        .map(|key| key.split('{').next().unwrap_or(key))
        .collect();
    for text in [ALERTS, "docs/connectors.md"].map(read) {
        let optional: Vec<_> = series(&text)
            .into_iter()
            .filter(|name| OPTIONAL.iter().any(|prefix| name.starts_with(prefix)))
            .collect();
        assert!(
            optional.len() > 5 && optional.iter().all(|name| served.contains(name)),
            "{optional:?}"
        );
    }
}

#[test]
fn the_guide_names_every_series_that_the_alerts_use() {
    let guide = ["docs/metrics.md", "docs/connectors.md"].map(read).concat();
    let documented = series(&guide);
    let alerts = read(ALERTS);
    let used = series(&alerts);
    assert!(used.len() > 40, "{used:?}");
    let is_documented = |name: &str| {
        let histogram = ["_count", "_sum"]
            .iter()
            .find_map(|suffix| name.strip_suffix(suffix));
        documented.contains(name) || histogram.is_some_and(|name| documented.contains(name))
    };
    let missing: Vec<_> = used.iter().filter(|name| !is_documented(name)).collect();
    assert!(missing.is_empty(), "{missing:?}");
}

#[test]
fn the_dashboard_is_valid_and_the_alerts_of_the_guide_exist() {
    let dashboard: serde_json::Value =
        serde_json::from_str(&read("config/monitoring/dashboard.json")).expect("JSON");
    let panels = dashboard["panels"].as_array().expect("panels");
    assert!(
        panels.iter().all(|panel| panel["targets"]
            .as_array()
            .is_some_and(|targets| !targets.is_empty())),
        "{panels:?}"
    );
    let ids: BTreeSet<_> = panels.iter().map(|panel| panel["id"].as_u64()).collect();
    assert_eq!(ids.len(), panels.len(), "panels share an id");
    let alerts = read(ALERTS);
    let guide = read("docs/monitoring.md");
    let names: Vec<&str> = alerts
        .lines()
        .filter_map(|line| line.trim().strip_prefix("- alert: "))
        .collect();
    assert!(names.len() > 5, "{names:?}");
    let documented: Vec<&str> = guide
        .split('`')
        .filter(|word| word.starts_with("TroupeMQ"))
        .collect();
    assert!(
        !documented.is_empty() && documented.iter().all(|name| names.contains(name)),
        "docs/monitoring.md names an alert that does not exist: {documented:?}"
    );
}

/// The rules with the labels that the Prometheus operator gives, and its indentation.
fn for_kubernetes(rules: &str, labels: &str, [open, close]: [&str; 2]) -> String {
    let mut made = String::new();
    for line in rules.lines() {
        let of_pod = line.replace("$labels.instance", "$labels.pod");
        let line = match of_pod.split_once("expr: ") {
            Some((indent, expression)) => format!("{indent}expr: {}", selected(expression, labels)),
            None => of_pod
                .replace("{{ $", &format!("{open}{{{{ $"))
                .replace(" }}", &format!(" }}}}{close}")),
        };
        made += &format!("  {line}\n");
    }
    made
}

/// Adds the labels to every series in the expression.
fn selected(expression: &str, labels: &str) -> String {
    // With the operator, its own labels identify the targets.
    let expression = expression.replace("up{job=\"troupemq\"}", "up");
    let mut made = String::new();
    let mut rest = expression.as_str();
    while !rest.is_empty() {
        let end = rest
            .find(|c: char| !(c.is_ascii_alphanumeric() || c == '_'))
            .unwrap_or(rest.len())
            .max(1);
        let (word, behind) = rest.split_at(end);
        made += word;
        if is_series(word) || word == "up" {
            assert!(
                !behind.starts_with('{'),
                "labels are not merged: {expression}"
            );
            made += labels;
        }
        rest = behind;
    }
    made
}

#[test]
fn the_alert_rules_for_kubernetes_are_the_same() {
    let alerts = read(ALERTS);
    let (_, rules) = alerts.split_once("    rules:\n").expect("rules");
    for (file, labels, around) in KUBERNETES {
        let text = read(file);
        let start = text
            .find("        - alert: ")
            .unwrap_or_else(|| panic!("{file} has no rules"));
        let (before, found) = text.split_at(start);
        let tail = if around[0].is_empty() {
            ""
        } else {
            "{{- end }}\n"
        };
        let expected = for_kubernetes(rules, labels, around) + tail;
        if std::env::var_os(WRITE).is_some() {
            std::fs::write(repository().join(file), format!("{before}{expected}"))
                .expect("the file can be written");
            continue;
        }
        assert!(
            found == expected,
            "{file} is not what {ALERTS} makes: run `make alert-rules`; it should go on\n{expected}"
        );
    }
}

/// Parses the address of the metrics listener from the node's output.
fn metrics_address(node: &Node) -> (SocketAddr, String) {
    let stdout = node.stdout();
    let url = stdout
        .lines()
        .find_map(|line| line.trim_start().strip_prefix("Metrics "))
        .expect("a line for metrics")
        .trim();
    let (address, path) = url
        .trim_start_matches("http://")
        .split_once('/')
        .expect("a path");
    (address.parse().expect("an address"), format!("/{path}"))
}

/// Matches HiveMQ's Prometheus extension, which has its own port (9399) and path. The test uses a
/// free port.
#[test]
fn metrics_have_their_own_listener_if_configured() {
    let _permit = acquire(Weight::Node);
    let listeners = "<prometheus><port>0</port><metric-path>/broker</metric-path></prometheus>\
                     <health-api><enabled>true</enabled><listeners><http><port>0</port></http></listeners></health-api>";
    let node = Node::ready(Config {
        more: listeners.to_owned(),
        ..Config::default()
    });
    let (address, path) = metrics_address(&node);
    assert_eq!(path, "/broker");
    assert!(address != node.http() && address.port() != 0);
    let name = "com_hivemq_networking_connections_current";
    for path in ["/broker", "/metrics", "/"] {
        let (status, page) = http::get(address, path).expect("an answer");
        assert!(
            status == 200 && http::samples(&page).contains_key(name),
            "{path}: {status}"
        );
    }
    assert_eq!(
        http::get(address, "/api/v1/health/liveness").map(|(status, _)| status),
        Some(404)
    );
    let stdout = node.stdout();
    let health = stdout.lines().find_map(|line| {
        line.trim_start()
            .strip_prefix("Health ")?
            .trim()
            .strip_prefix("http://")
    });
    let health: SocketAddr = health
        .and_then(|url| url.split('/').next()?.parse().ok())
        .expect("an address for health");
    assert_eq!(
        http::get(health, "/api/v1/health/readiness").map(|(status, _)| status),
        Some(200)
    );
    assert_eq!(
        http::get(health, "/metrics").map(|(status, _)| status),
        Some(404)
    );
    assert_eq!(http::get(health, "/").map(|(status, _)| status), Some(404));
}

#[test]
fn a_metrics_port_in_use_is_reported_with_its_element() {
    let _permit = acquire(Weight::Node);
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = taken.local_addr().expect("an address").port();
    let more = format!("<prometheus><port>{port}</port></prometheus>");
    let refusal = Node::new(Config {
        more,
        ..Config::default()
    })
    .refused();
    assert_eq!(refusal.status.code(), Some(2), "{refusal:?}");
    let told: Vec<&str> = refusal
        .stderr
        .lines()
        .filter(|line| line.contains(&port.to_string()))
        .collect();
    assert!(
        told.len() == 1 && told[0].contains("<prometheus>") && told[0].contains("another port"),
        "{}",
        refusal.stderr
    );
    // A port conflict between two elements is detected before anything is bound.
    let more = format!("<prometheus><port>{port}</port></prometheus>");
    let refusal = Node::new(Config {
        more,
        http_port: port,
        ..Config::default()
    })
    .refused();
    assert!(
        refusal.status.code() == Some(2) && refusal.stderr.contains("<prometheus>: found port "),
        "{refusal:?}"
    );
}

/// Most of a 15 MB message. While its buffer grows, both copies count, which is at most 29 MB.
const MOST_BYTES: usize = 14_000_000;

#[test]
fn the_overload_level_is_reported_with_its_cause_and_falls_afterwards() {
    let _permit = acquire(Weight::Node);
    let memory = 30_000_000;
    let more = format!(
        "<restrictions><max-incomplete-packet-memory>{memory}</max-incomplete-packet-memory></restrictions>"
    );
    let node = Node::ready(Config {
        more,
        ..Config::default()
    });
    let level = || node.metric("com_hivemq_overload_protection_level");
    let mut client = TcpStream::connect(node.mqtt()).expect("a connection");
    client
        .write_all(b"\x10\x0d\x00\x04MQTT\x04\x02\x00\x3c\x00\x01x")
        .expect("CONNECT");
    let mut connack = [0; 4];
    client.read_exact(&mut connack).expect("CONNACK");
    assert_eq!(connack, *b"\x20\x02\x00\x00");
    // An incomplete PUBLISH of 15,000,000 bytes.
    client
        .write_all(b"\x30\xc0\xc3\x93\x07\x00\x01t")
        .expect("PUBLISH");
    client
        .write_all(&vec![b'x'; MOST_BYTES])
        .expect("most of its payload");
    let details = wait::until("the overload level is told", SOON, || {
        let (status, body) = http::get(node.http(), "/api/v1/health/overload-protection")?;
        let component: serde_json::Value = serde_json::from_str(&body).ok()?;
        assert!(status == 200 && component["status"] == "UP", "{component}");
        let details = &component["details"];
        // The level is lower while the bytes are still arriving.
        let is_told = details["cause"] == "memory for incomplete packets"
            && details["level"].as_u64() >= Some(4);
        is_told.then(|| details.clone())
    });
    assert!(details["since-ms"].as_u64() > Some(0), "{details}");
    assert!(level() >= 4.0 && node.is_up(), "it is ready all the same");
    assert!(
        node.stderr().contains("the overload level rises"),
        "{}",
        node.stderr()
    );
    drop(client);
    wait::until("the overload level falls", SOON, || {
        (level() == 0.0).then_some(())
    });
    assert!(
        node.stderr().contains("the overload level falls"),
        "{}",
        node.stderr()
    );
}
