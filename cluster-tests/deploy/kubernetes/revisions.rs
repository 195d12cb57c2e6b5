//! Tests of what an upgrade does to the pods of the previous revision, and to the bootstrap mode.

use serde_json::{Value, json};

use crate::harness::permit::{Weight, acquire};
use crate::mqtt::transports::pki::Pki;

use super::chart::{Api, installed};
use super::manifest::{Manifest, element, list, text};
use super::pod::Pod;
use super::sets::{CERT_MANAGER, CLUSTER_TLS};
use super::tools::{Tools, succeeded, tools};

/// Renders one upgrade per case: the objects in the cluster, and the values.
fn upgrades(tools: &Tools, cases: &[(&[&Value], &str)]) -> Vec<Manifest> {
    let render = |(objects, values): &(&[&Value], &str)| {
        succeeded(
            values,
            Api::start(tools, &json!(objects)).upgrade(tools, values),
        )
    };
    tools.objects(&cases.iter().map(render).collect::<Vec<_>>())
}

fn stateful_set(content: &Value) -> Value {
    installed("StatefulSet", "apps/v1", "troupemq", content)
}

fn config_volume(manifest: &Manifest) -> &Value {
    list(&manifest.pod()["spec"]["volumes"])
        .iter()
        .find(|volume| volume["name"] == "config")
        .expect("a config volume")
}

#[test]
fn the_pod_template_holds_the_configuration_unless_it_is_too_large() {
    let Some(tools) = tools("configuration per revision") else {
        return;
    };
    let _permit = acquire(Weight::Node);
    let large = format!("extraConfig: '<!-- {} -->'", "x".repeat(260_000));
    let rendered = upgrades(
        &tools,
        &[(&[], "extraConfig: '<!-- a: \"b\" # c -->'"), (&[], &large)],
    );
    assert!(config_volume(&rendered[0])["downwardAPI"].is_object());
    assert_eq!(
        rendered[0].pod()["metadata"]["annotations"]["config/config.xml"],
        rendered[0].config()
    );
    assert!(rendered[0].config().contains("<!-- a: \"b\" # c -->"));
    assert_eq!(
        config_volume(&rendered[1])["configMap"]["name"],
        "troupemq-config"
    );
    assert!(
        rendered[1].pod()["metadata"].to_string().len() < 1_000
            && rendered[1].config().len() > 260_000
    );
}

#[test]
fn the_shared_config_map_stays_unchanged_while_pods_may_mount_it() {
    let Some(tools) = tools("shared ConfigMap") else {
        return;
    };
    let _permit = acquire(Weight::Node);
    let shared = installed(
        "ConfigMap",
        "v1",
        "troupemq-config",
        &json!({ "data": { "config.xml": "old" } }),
    );
    let mut frozen = shared.clone();
    frozen["metadata"]["annotations"]["config/frozen"] = "yes".into();
    let volumes = json!([{ "name": "config", "configMap": { "name": "troupemq-config" } }]);
    let first_chart =
        stateful_set(&json!({ "spec": { "template": { "spec": { "volumes": volumes } } } }));
    let rolling =
        stateful_set(&json!({ "status": { "currentRevision": "a", "updateRevision": "b" } }));
    let rolled =
        stateful_set(&json!({ "status": { "currentRevision": "b", "updateRevision": "b" } }));
    let rendered = upgrades(
        &tools,
        &[
            (&[&first_chart, &shared], ""),
            (&[&rolling, &frozen], ""),
            (&[&rolled, &frozen], ""),
        ],
    );
    let unchanged: Vec<bool> = rendered
        .iter()
        .map(|manifest| manifest.config() == "old")
        .collect();
    assert_eq!(unchanged, [true, true, false]);
}

#[test]
fn bootstrap_becomes_manual_once_a_pod_was_ready() {
    let Some(tools) = tools("bootstrap mode") else {
        return;
    };
    let _permit = acquire(Weight::Node);
    let ready = stateful_set(&json!({ "status": { "readyReplicas": 1 } }));
    let waiting = stateful_set(&json!({}));
    let manual = installed(
        "ConfigMap",
        "v1",
        "troupemq-founding",
        &json!({ "data": { "bootstrap": "manual" } }),
    );
    let cases: [(&[&Value], &str); 5] = [
        (&[&waiting], ""),
        (&[&ready], ""),
        (&[&waiting, &manual], ""),
        (&[&ready, &manual], "cluster: {bootstrap: all}"),
        (&[], "cluster: {expectedNodes: 5}"),
    ];
    let rendered = upgrades(&tools, &cases);
    let modes: Vec<&str> = rendered
        .iter()
        .map(|manifest| text(&manifest.get("ConfigMap", "troupemq-founding")["data"]["bootstrap"]))
        .collect();
    assert_eq!(modes, ["all", "manual", "manual", "all", "majority"]);
    assert_eq!(
        rendered[0].pod(),
        rendered[1].pod(),
        "the change restarts no pods"
    );
}

#[test]
fn an_upgrade_checks_a_changed_configuration_first() {
    let Some(tools) = tools("configuration check") else {
        return;
    };
    let _permit = acquire(Weight::Node);
    let current = upgrades(&tools, &[(&[], "")]).remove(0);
    let mut set = stateful_set(&json!({}));
    set["metadata"]["annotations"]["checksum/checked"] =
        current.stateful_set()["metadata"]["annotations"]["checksum/checked"].clone();
    let secret = |name, key: &str| {
        installed(
            "Secret",
            "v1",
            name,
            &json!({ "data": { key: "a2VwdA==" } }),
        )
    };
    let account = installed("ServiceAccount", "v1", "troupemq", &json!({}));
    let live = [
        &set,
        &account,
        &secret("troupemq-cluster", "secret"),
        &secret("troupemq-users", "password"),
    ];
    let cases = [
        ("extraConfig: <mqtt/>", true),
        ("image: {tag: next}", true),
        ("replicas: 5", false),
        (
            "{extraConfig: <mqtt/>, configCheck: {enabled: false}}",
            false,
        ),
        (
            "serviceAccount: {name: not-yet}\nextraConfig: <mqtt/>",
            true,
        ),
        ("restApi: {enabled: true}", true),
        ("nodeSelector: {disk: fast}", true),
    ];
    let rendered = upgrades(&tools, &cases.map(|(values, _)| (&live[..], values)));
    for ((values, is_checked), manifest) in cases.iter().zip(&rendered) {
        assert_eq!(
            manifest.find("Job", "troupemq-check").is_some(),
            *is_checked,
            "{values}"
        );
    }
    let job = &rendered[0].get("Job", "troupemq-check")["spec"]["template"];
    assert_eq!(
        job["metadata"]["annotations"]["config/config.xml"],
        rendered[0].config()
    );
    assert_eq!(job["spec"]["volumes"], rendered[0].pod()["spec"]["volumes"]);
    assert_eq!(job["spec"]["serviceAccountName"], "troupemq");
}

/// Argo CD renders the chart in this way, and runs the Job before it creates any other object.
#[test]
fn the_check_runs_without_the_objects_that_the_chart_creates() {
    let Some(tools) = tools("stand-ins of the check") else {
        return;
    };
    let _permit = acquire(Weight::Node);
    let pki = Pki::new();
    let everything = format!("{CERT_MANAGER}\n{CLUSTER_TLS}\nrestApi: {{enabled: true}}");
    let invalid = "<mqtt><queued-messages><strategy>drop</strategy></queued-messages></mqtt>";
    let cases = [
        (everything.clone(), 0),
        (format!("{everything}\nextraConfig: {invalid}"), 2),
        (
            format!("extraConfig: '<!-- {} -->'", "x".repeat(260_000)),
            0,
        ),
    ];
    let texts = cases
        .each_ref()
        .map(|(values, _)| succeeded("template", tools.template(values, &[])));
    for (mut manifest, (_, status)) in tools.objects(&texts).into_iter().zip(cases) {
        let job = manifest.get("Job", "troupemq-check");
        assert_eq!(
            job["metadata"]["annotations"]["helm.sh/hook"],
            "pre-upgrade,pre-rollback"
        );
        let mut pod = job["spec"]["template"].clone();
        let spec = pod["spec"].to_string();
        assert!(
            !spec.contains("KeyRef") && !spec.contains("serviceAccountName"),
            "{spec}"
        );
        for volume in list(&pod["spec"]["volumes"]) {
            assert!(
                volume["downwardAPI"].is_object()
                    || volume["secret"]["secretName"] == "troupemq-check",
                "{volume}"
            );
        }
        pod["spec"]["containers"][0]["args"][1] = "--config".into();
        let mut objects = manifest.0.iter_mut();
        objects.find(|it| it["kind"] == "StatefulSet").unwrap()["spec"]["template"] = pod;
        let root = tempfile::tempdir().expect("a directory");
        let checked = Pod::new(&manifest, 0, root.path(), &pki).check(&manifest);
        assert_eq!(checked.code, Some(status), "{}", checked.stderr);
    }
}

#[test]
fn the_limits_join_the_extra_configuration() {
    let Some(tools) = tools("limits") else {
        return;
    };
    let _permit = acquire(Weight::Node);
    let limits =
        "maxSessionExpirySeconds: 0, maxPacketSizeBytes: 4194304, maxQueueSize: 4000000000";
    let cases = [
        "",
        "<mqtt><packets/></mqtt>",
        "<mqtt><message-expiry><max-interval>9</max-interval></message-expiry><queued-messages><strategy>reject</strategy></queued-messages></mqtt>",
    ]
    .map(|extra| format!("{{{limits}, extraConfig: '{extra}'}}"));
    let texts = cases
        .each_ref()
        .map(|values| succeeded(values, tools.template(values, &[])));
    for (values, manifest) in cases.iter().zip(tools.objects(&texts)) {
        let config = manifest.config();
        for (path, expected) in [
            ("session-expiry/max-interval", "0"),
            ("packets/max-packet-size", "4194304"),
            ("queued-messages/max-queue-size", "4000000000"),
        ] {
            assert_eq!(
                element(config, &format!("mqtt/{path}")),
                expected,
                "{values}"
            );
            let (section, _) = path.split_once('/').unwrap();
            assert_eq!(
                config.matches(&format!("<{section}")).count(),
                1,
                "{values}"
            );
        }
    }
}

#[test]
fn the_grace_period_joins_the_extra_configuration_unless_that_has_one() {
    let Some(tools) = tools("the grace period") else {
        return;
    };
    let _permit = acquire(Weight::Node);
    let queues = |inside: &str| format!("<mqtt><queued-messages>{inside}</queued-messages></mqtt>");
    let longer = queues("<max-queue-size>5000</max-queue-size>");
    let cases = [
        ("0", "<!-- <mqtt> -->".to_owned(), 0),
        ("300", "<mqtt/>".to_owned(), 300),
        ("300", "<mqtt><keep-alive/></mqtt>".to_owned(), 300),
        ("300", "<mqtt><queued-messages/></mqtt>".to_owned(), 300),
        ("600", longer, 600),
        ("300", queues("<grace-period>0</grace-period>"), 0),
    ]
    .map(|(value, extra, seconds)| {
        let values = format!("{{queueGracePeriodSeconds: {value}, extraConfig: '{extra}'}}");
        (values, format!("<grace-period>{seconds}<"))
    });
    let rendered = upgrades(
        &tools,
        &cases
            .each_ref()
            .map(|(values, _)| (&[][..], values.as_str())),
    );
    for ((values, expected), manifest) in cases.iter().zip(&rendered) {
        let config = manifest.config();
        assert_eq!(config.matches("</mqtt>").count(), 1, "{values}");
        let (before, _) = config.split_once("</mqtt>").expect("the section");
        let (_, queues) = before.rsplit_once("<mqtt>").expect("the section");
        assert!(queues.contains(expected), "{values}");
        assert_eq!(queues.matches("<grace-period>").count(), 1, "{values}");
    }
}

#[test]
fn the_memory_mark_is_off_with_or_without_quotes() {
    let Some(tools) = tools("memory mark") else {
        return;
    };
    let _permit = acquire(Weight::Node);
    let cases = ["memoryMark: off", "memoryMark: 'off'"].map(|values| (&[][..], values));
    for manifest in upgrades(&tools, &cases) {
        let config = manifest.config();
        assert!(config.contains("<memory-mark>off</"), "{config}");
    }
    let refusal = tools.template("memoryMark: on", &[]).stderr;
    assert!(refusal.contains("at '/memoryMark'"), "{refusal}");
}

#[test]
fn the_threads_and_the_memory_mark_join_the_resources_of_the_extra_configuration() {
    let Some(tools) = tools("threads") else {
        return;
    };
    let _permit = acquire(Weight::Node);
    let cases = [
        "",
        "<!-- <resources> -->",
        "<resources/>",
        "<resources><disk-reserve>0</disk-reserve></resources>",
    ]
    .map(|extra| format!("{{threads: 4, memoryMark: 60%, extraConfig: '{extra}'}}"));
    let rendered = upgrades(
        &tools,
        &cases.each_ref().map(|values| (&[][..], values.as_str())),
    );
    for (values, manifest) in cases.iter().zip(&rendered) {
        let config = manifest.config();
        let counts = [
            "<resources><threads>4</threads><memory-mark>60%</memory-mark>",
            "</resources>",
            "<resources/>",
        ]
        .map(|text| config.matches(text).count());
        assert_eq!(counts, [1, 1, 0], "{values}");
        assert_eq!(
            config.contains("<disk-reserve>"),
            values.contains("<disk-reserve>")
        );
    }
}
