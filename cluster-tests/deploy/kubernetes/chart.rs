//! Tests of the Helm chart: its values, its validation, and upgrades of an existing release.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::harness::permit::{Weight, acquire};
use crate::harness::repository;

use super::manifest::{Manifest, element, text};
use super::pod::contents;
use super::sets::SETS;
use super::tools::{NAMESPACE, RELEASE, Tools, chart, succeeded, tools};

#[test]
fn helm_lint_passes_without_warnings() {
    let Some(tools) = tools("helm lint") else {
        return;
    };
    let _permit = acquire(Weight::Node);
    for set in SETS {
        let told = succeeded(set.name, tools.lint(set.values));
        assert!(
            told.contains("1 chart(s) linted, 0 chart(s) failed"),
            "{}: {told}",
            set.name
        );
        assert!(
            !told.contains("[WARNING]") && !told.contains("[ERROR]"),
            "{}: {told}",
            set.name
        );
    }
}

/// Each case gives part of the expected message: the path and the allowed values, or the fix.
#[test]
fn values_that_cannot_work_are_refused_with_a_message_that_helps() {
    let Some(tools) = tools("refused values") else {
        return;
    };
    let _permit = acquire(Weight::Node);
    let cases = [
        ("replica: 3", "additional properties 'replica' not allowed"),
        (
            "tls: {enable: true}",
            "at '/tls': additional properties 'enable' not allowed",
        ),
        (
            "image: {repository: x, tags: y}",
            "at '/image': additional properties 'tags' not allowed",
        ),
        ("replicas: 0", "at '/replicas': minimum: got 0, want 1"),
        (
            "replicas: three",
            "at '/replicas': got string, want integer",
        ),
        (
            "listeners: {mqtt: {port: 70000}}",
            "at '/listeners/mqtt/port': maximum: got 70,000, want 65,535",
        ),
        (
            "listeners: {websocket: {path: mqtt}}",
            "at '/listeners/websocket/path'",
        ),
        (
            "listeners: {connectRate: {perSecond: 0}}",
            "at '/listeners/connectRate/perSecond': minimum: got 0, want 1",
        ),
        ("cluster: {secret: short}", "at '/cluster/secret'"),
        (
            "cluster: {secret: 'sixteen-characters<or-more'}",
            "at '/cluster/secret'",
        ),
        (
            "tls: {clientAuthentication: MAYBE}",
            "'NONE', 'OPTIONAL', 'REQUIRED'",
        ),
        ("persistence: {size: big}", "at '/persistence/size'"),
        (
            "persistence: {accessModes: [ReadWriteMany]}",
            "'ReadWriteOnce', 'ReadWriteOncePod'",
        ),
        (
            "shutdown: {clientsPerSecond: 0}",
            "at '/shutdown/clientsPerSecond': minimum: got 0, want 1",
        ),
        ("bindAddress: 127.0.0.1", "'0.0.0.0', '::'"),
        (
            "loadBalancer: {sourceRanges: [192.0.2.1]}",
            "at '/loadBalancer/sourceRanges/0'",
        ),
        (
            "monitoring: {serviceMonitor: {interval: often}}",
            "at '/monitoring/serviceMonitor/interval'",
        ),
        (
            "monitoring: {serviceMonitor: {port: health}}",
            "at '/monitoring/serviceMonitor/port'",
        ),
        ("prometheus: {path: metrics}", "at '/prometheus/path'"),
        (
            "prometheus: {port: 8889}",
            "port 8889 is used by both health.port and prometheus.port",
        ),
        (
            "monitoring: {serviceMonitor: {enabled: true}}\nprometheus: {enabled: false}",
            "set prometheus.enabled=true or monitoring.serviceMonitor.port=http",
        ),
        (
            "{memoryMark: 60%, extraConfig: '<resources><memory-mark>1GB</memory-mark></resources>'}",
            "memoryMark and <resources><memory-mark> in extraConfig are mutually exclusive",
        ),
        (
            "{queueGracePeriodSeconds: 60, extraConfig: '<mqtt><queued-messages><grace-period>5</grace-period></queued-messages></mqtt>'}",
            "queueGracePeriodSeconds and <grace-period> in extraConfig are mutually exclusive",
        ),
        (
            "{maxQueueSize: 9, extraConfig: '<mqtt><queued-messages><max-queue-size>5</max-queue-size></queued-messages></mqtt>'}",
            "maxQueueSize and <max-queue-size> in extraConfig are mutually exclusive",
        ),
        ("maxQueueSize: 0", "at '/maxQueueSize': minimum"),
        ("logLevel: info,inof", "logLevel has \"inof\""),
        ("fullnameOverride: Broker", "at '/fullnameOverride'"),
        ("authentication: {user: 'a<b'}", "at '/authentication/user'"),
        (
            "declaredSharedSubscriptions: [{shareName: a/b, topicFilter: x}]",
            "at '/declaredSharedSubscriptions/0/shareName'",
        ),
        (
            "tls: {enabled: true, certManager: {enabled: true, issuerRef: {name: x}, internalNames: false}}",
            "list the public names in tls.certManager.dnsNames",
        ),
        (
            "tls: {enabled: true, secretName: x, clientCaSecret: ca}",
            "set tls.clientAuthentication to OPTIONAL or REQUIRED",
        ),
        (
            "tls: {enabled: true}",
            "name a Secret with tls.crt and tls.key in tls.secretName, or set tls.certManager.enabled",
        ),
        (
            "tls: {enabled: true, certManager: {enabled: true}}",
            "tls.certManager.issuerRef.name is empty",
        ),
        (
            "tls: {certManager: {enabled: true, issuerRef: {name: x}}}",
            "has no effect without tls.enabled",
        ),
        (
            "tls: {clientAuthentication: REQUIRED}",
            "tls.clientAuthentication has no effect without tls.enabled",
        ),
        (
            "podDisruptionBudget: {maxUnavailable: 2}",
            "the maximum for replicas=3 is 1",
        ),
        (
            "replicas: 1\npodDisruptionBudget: {maxUnavailable: 2}",
            "the maximum for replicas=1 is 1",
        ),
        (
            "cluster: {tls: {enabled: true}}",
            "name a Secret with tls.crt, tls.key and ca.crt in cluster.tls.secretName",
        ),
        (
            "cluster: {tls: {enabled: true, certManager: {enabled: true}}}",
            "cluster.tls.certManager.issuerRef.name is empty",
        ),
        (
            "cluster: {tls: {optional: true}}",
            "have no effect without cluster.tls.enabled",
        ),
        (
            "cluster: {tls: {enabled: true, verify: false}}",
            "at '/cluster/tls': additional properties 'verify' not allowed",
        ),
        (
            "authentication: {clientCertificate: {enabled: true}}",
            "needs tls.enabled, and tls.clientAuthentication",
        ),
        (
            "authentication: {anonymous: true, existingSecret: x}",
            "are mutually exclusive: set only one",
        ),
        (
            "authentication: {anonymous: true, clientCertificate: {enabled: true}}\ntls: {enabled: true, secretName: x, clientAuthentication: REQUIRED}",
            "are mutually exclusive: enable only one",
        ),
        (
            "cluster: {secret: sixteen-characters-or-more, existingSecret: x}",
            "are mutually exclusive: set only one",
        ),
        (
            "cluster: {expectedNodes: 2}",
            "cluster.expectedNodes is 2 but replicas is 3",
        ),
        (
            "cluster: {expectedNodes: 6}",
            "cluster.expectedNodes is 6 but replicas is 3",
        ),
        (
            "cluster: {bootstrap: never}",
            "'auto', 'all', 'majority', 'manual'",
        ),
        (
            "cluster: {bootstrap: all, expectedNodes: 5}",
            "cluster.expectedNodes exceeds replicas",
        ),
        (
            "kafka: {enabled: true}",
            "set exactly one of kafka.config and kafka.configSecret",
        ),
        (
            "bridge: {enabled: true, config: a, configSecret: b}",
            "set exactly one of bridge.config and bridge.configSecret",
        ),
        (
            "kafka: {enabled: true, config: '<password>hunter2</password>'}",
            "kafka.config contains a password",
        ),
        (
            "mongodb: {enabled: true, existingSecret: x}",
            "at least one entry in mongodb.sinks",
        ),
        (
            "postgresql: {enabled: true}",
            "postgresql.enabled needs postgresql.existingSecret",
        ),
        (
            "postgresql: {enabled: true, existingSecret: x}",
            "at least one entry in postgresql.sinks",
        ),
        (
            "postgresql: {url: 'postgresql://u:hunter2@db/iot'}",
            "at '/postgresql/url'",
        ),
        (
            "postgresql: {enabled: true, url: 'postgresql://u@db/iot?password=hunter2'}",
            "postgresql.url contains a password",
        ),
        (
            "authentication: {postgresql: {enabled: true, existingSecret: x}}",
            "needs authentication.postgresql.passwordQuery",
        ),
        (
            "authentication: {anonymous: true, postgresql: {enabled: true, existingSecret: x}}",
            "are mutually exclusive",
        ),
        (
            "webhooks: {enabled: true}",
            "at least one entry in webhooks.endpoints",
        ),
        (
            "webhooks: {enabled: true, endpoints: [{name: a, topics: [t], urlKey: url}]}",
            "set its existingSecret",
        ),
        (
            "sse: {enabled: true, port: 8888}\nrestApi: {enabled: true}",
            "port 8888 is used by both sse and restApi.port",
        ),
        (
            "queueGracePeriodSeconds: null",
            "missing property 'queueGracePeriodSeconds'",
        ),
        (
            "authentication: {generatedUser: false}",
            "no client could connect",
        ),
        (
            "authentication: {generatedUser: true, existingSecret: x}",
            "set it to auto",
        ),
        (
            "commonLabels: {app.kubernetes.io/name: x}",
            "which the chart sets itself",
        ),
        (
            "service: {nodePorts: {mqtt: 31883}}",
            "needs service.type=NodePort",
        ),
        (
            "service: {type: NodePort, nodePorts: {mqtts: 31883}}",
            "use one of mqtt, websocket",
        ),
        (
            "loadBalancer: {enabled: true}\nsse: {enabled: true}",
            "mqtt, websocket, sse without TLS: set tls.enabled=true, or loadBalancer.allowPlaintext=true",
        ),
        (
            "loadBalancer: {enabled: true}\ntls: {enabled: true, secretName: a, only: false}",
            "mqtt, websocket without TLS: set tls.only=true",
        ),
        (
            "loadBalancer: {enabled: true, allowPlaintext: true, nodePorts: {mqtt: 31883, websocket: 31883}}",
            "node port 31883 is used by both",
        ),
        (
            "listeners: {mqtt: {proxyProtocol: true}}",
            "needs listeners.mqtt.trustedProxies",
        ),
        (
            "kubemq: {mqtt: {trustedProxies: [192.0.2.1]}}",
            "set kubemq.mqtt.proxyProtocol=true",
        ),
        (
            "restApi: {trustedProxies: [ingress]}",
            "at '/restApi/trustedProxies/0'",
        ),
        (
            "listeners: {websocket: {allowedOrigins: [app.example]}}",
            "at '/listeners/websocket/allowedOrigins/0'",
        ),
        (
            "restApi: {enabled: true, localPort: 8888}\ntls: {enabled: true, secretName: x}",
            "restApi.port and restApi.localPort",
        ),
        (
            "restApi: {oidc: {enabled: true}}",
            "restApi.oidc.enabled needs restApi.enabled",
        ),
        (
            "restApi: {enabled: true, oidc: {enabled: true}}",
            "needs restApi.oidc.issuer",
        ),
        (
            "restApi: {enabled: true, oidc: {enabled: true, issuer: 'https://a.example', clientId: a}}",
            "gives nobody a role",
        ),
        (
            "tenants: {mountPoint: a/}\nkubemq: {grpc: {enabled: true}}",
            "cannot be combined with kubemq",
        ),
        ("tenants: {maxConnections: 5}", "need tenants.mountPoint"),
        (
            "tenants: {mountPoint: 't/${{attr.team}}/'}",
            "set tenants.usersWithoutPrefix",
        ),
        (
            "tls: {enabled: true, secretName: a, clientAuthentication: REQUIRED}\nauthentication: {clientCertificate: {enabled: true}}",
            "set authentication.clientCertificate.withoutPermissions",
        ),
        (
            "authentication: {postgresql: {enabled: true, existingSecret: a, passwordQuery: b}}",
            "set authentication.postgresql.withoutPermissions",
        ),
        (
            "http: {port: 1883}",
            "port 1883 is used by both mqtt and http.port",
        ),
        (
            "listeners: {mqtt: {enabled: false}, websocket: {enabled: false}}",
            "no client listener is enabled",
        ),
        (
            "shutdown: {clientsPerNode: 1000000, clientsPerSecond: 7}",
            "takes 142864 seconds, but the limit is 86400",
        ),
    ];
    for (values, message) in cases {
        let refused = tools.template(values, &[]);
        assert!(
            refused.code == Some(1) && refused.stderr.contains(message),
            "{values}: {refused:?}"
        );
    }
}

/// Every value is in the schema, and the schema has no value that `values.yaml` lacks.
#[test]
fn the_values_and_their_schema_have_the_same_keys() {
    let Some(tools) = tools("values and schema") else {
        return;
    };
    let _permit = acquire(Weight::Node);
    let mut command = tools.command("python");
    command.args([
        "-c",
        "import json, sys, yaml; print(json.dumps(yaml.safe_load(open(sys.argv[1]))))",
    ]);
    command.arg(chart().join("values.yaml"));
    let values: Value = serde_json::from_str(&succeeded(
        "values.yaml",
        crate::harness::script::run(&mut command, SOON),
    ))
    .expect("JSON");
    let schema: Value = serde_json::from_str(
        &fs::read_to_string(chart().join("values.schema.json")).expect("a file"),
    )
    .expect("JSON");
    let mut of_values = BTreeSet::new();
    let mut of_schema = BTreeSet::new();
    paths_of_values(&values, &schema, "", &mut of_values);
    paths_of_schema(&schema, "", &mut of_schema);
    // A subchart gets `global` and `enabled`, and probes accept an optional initial delay.
    // `minReadySeconds` is accepted and ignored.
    for extra in [
        "/global",
        "/enabled",
        "/minReadySeconds",
        "/probes/liveness/initialDelaySeconds",
        "/probes/readiness/initialDelaySeconds",
    ] {
        assert!(of_schema.remove(extra), "{extra}");
    }
    assert_eq!(of_values, of_schema);
}

fn paths_of_values(value: &Value, schema: &Value, path: &str, found: &mut BTreeSet<String>) {
    let known = schema["properties"].as_object();
    let (Some(map), Some(known)) = (value.as_object(), known) else {
        found.insert(path.to_owned());
        return;
    };
    // Free-form maps count as leaves.
    for (name, inside) in map {
        paths_of_values(
            inside,
            known.get(name).unwrap_or(&Value::Null),
            &format!("{path}/{name}"),
            found,
        );
    }
}

fn paths_of_schema(schema: &Value, path: &str, found: &mut BTreeSet<String>) {
    let Some(properties) = schema["properties"].as_object() else {
        found.insert(path.to_owned());
        return;
    };
    assert_eq!(
        schema["additionalProperties"], false,
        "{path} takes unknown names"
    );
    properties
        .iter()
        .for_each(|(name, inside)| paths_of_schema(inside, &format!("{path}/{name}"), found));
}

#[test]
fn every_value_has_a_comment() {
    let values = fs::read_to_string(chart().join("values.yaml")).expect("a file");
    let mut before = "";
    // Keys under these values are defined by Kubernetes.
    let mut foreign = false;
    let mut seen = 0;
    for line in values.lines() {
        let name = line.trim_start().split(':').next().unwrap_or_default();
        if !line.starts_with(' ') {
            foreign = [
                "resources",
                "accessModes",
                "podSecurityContext",
                "securityContext",
            ]
            .contains(&name);
        }
        let is_value = line.contains(':')
            && !line.trim_start().starts_with(['#', '-'])
            && !line.trim_end().ends_with(':');
        if is_value && !foreign {
            assert!(
                before.trim_start().starts_with('#'),
                "no comment above {line:?}"
            );
            seen += 1;
        }
        before = line;
    }
    assert!(seen > 70, "{seen}");
}

/// A mock API server (`api.py`) that serves the given objects. Stops on drop.
pub(crate) struct Api {
    child: Child,
    port: u16,
}

impl Api {
    pub(crate) fn start(tools: &Tools, objects: &Value) -> Self {
        let file = tools.path().join("installed.json");
        fs::write(&file, objects.to_string()).expect("a file");
        let mut command = tools.command("python");
        command
            .arg("-B")
            .arg(repository().join("cluster-tests/deploy/kubernetes/api.py"))
            .arg(file);
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("python starts");
        let mut line = String::new();
        BufReader::new(child.stdout.take().expect("piped"))
            .read_line(&mut line)
            .expect("its port");
        let port = line.trim().parse().expect("a port");
        Self { child, port }
    }

    /// Renders the manifests that an upgrade would apply.
    pub(crate) fn upgrade(&self, tools: &Tools, values: &str) -> crate::harness::script::Finished {
        self.upgrade_with(tools, values, &[])
    }

    pub(crate) fn upgrade_with(
        &self,
        tools: &Tools,
        values: &str,
        more: &[&str],
    ) -> crate::harness::script::Finished {
        let arguments = [
            "--is-upgrade",
            "--dry-run=server",
            "--disable-openapi-validation",
            "--kube-apiserver",
            &self.url(),
        ];
        tools.template(values, &[&arguments[..], more].concat())
    }

    /// The notes of an installation, which `helm template` does not print.
    pub(crate) fn notes(&self, tools: &Tools, values: &str) -> String {
        let mut command = tools.command("helm");
        command
            .args(["install", RELEASE])
            .arg(chart())
            .args(["-n", NAMESPACE, "-f"])
            .arg(tools.values(values));
        command.args([
            "--dry-run=client",
            "--disable-openapi-validation",
            "--kube-apiserver",
            &self.url(),
        ]);
        let printed = succeeded(values, crate::harness::script::run(&mut command, SOON));
        printed
            .split_once("\nNOTES:\n")
            .expect("notes")
            .1
            .to_owned()
    }

    fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }
}

impl Drop for Api {
    fn drop(&mut self) {
        _ = self.child.kill();
        _ = self.child.wait();
    }
}

pub(crate) fn installed(kind: &str, version: &str, name: &str, content: &Value) -> Value {
    let mut object = json!({
        "apiVersion": version,
        "kind": kind,
        "metadata": {
            "name": name,
            "namespace": NAMESPACE,
            "labels": { "app.kubernetes.io/managed-by": "Helm" },
            "annotations": { "meta.helm.sh/release-name": RELEASE, "meta.helm.sh/release-namespace": NAMESPACE },
        },
    });
    for (key, value) in content.as_object().expect("an object") {
        object[key] = value.clone();
    }
    object
}

/// The objects of these kinds, as the API server has them after Helm applied the manifest.
pub(crate) fn applied(manifest: &Manifest, kinds: &[&str]) -> Value {
    let apply = |object: &Value| {
        let mut object = object.clone();
        object["metadata"]["annotations"]["meta.helm.sh/release-name"] = RELEASE.into();
        object["metadata"]["annotations"]["meta.helm.sh/release-namespace"] = NAMESPACE.into();
        if object["kind"] == "Secret" {
            object["data"] = contents(&object)
                .into_iter()
                .map(|(key, value)| (key, STANDARD.encode(value)))
                .collect();
        }
        object
    };
    kinds
        .iter()
        .flat_map(|kind| manifest.of_kind(kind))
        .map(apply)
        .collect()
}

fn secrets(manifest: &Manifest) -> (String, String) {
    let of = |name: &str, key: &str| {
        contents(manifest.get("Secret", name))
            .remove(key)
            .expect("a key")
    };
    (
        of("troupemq-cluster", "secret"),
        of("troupemq-users", "password"),
    )
}

#[test]
fn secrets_are_drawn_once_and_kept_over_upgrades() {
    let Some(tools) = tools("kept secrets") else {
        return;
    };
    let _permit = acquire(Weight::Node);
    let drawn = tools.objects(&[0, 1].map(|_| succeeded("template", tools.template("", &[]))));
    let first = secrets(&drawn[0]);
    let second = secrets(&drawn[1]);
    assert!(first.0.len() >= 48 && first.1.len() >= 32, "{first:?}");
    assert!(
        first.0 != second.0 && first.1 != second.1,
        "each rendering generates new secrets"
    );

    let encode = |value: &str| STANDARD.encode(value);
    let old = [
        installed(
            "Secret",
            "v1",
            "troupemq-cluster",
            &json!({ "data": { "secret": encode("kept over upgrades") } }),
        ),
        installed(
            "Secret",
            "v1",
            "troupemq-users",
            &json!({ "data": { "password": encode("kept as well") } }),
        ),
    ];
    let api = Api::start(&tools, &json!(old));
    let upgraded = tools.objects(&[succeeded("upgrade", api.upgrade(&tools, "logLevel: debug"))]);
    assert_eq!(
        secrets(&upgraded[0]),
        ("kept over upgrades".to_owned(), "kept as well".to_owned())
    );
    let users = contents(upgraded[0].get("Secret", "troupemq-users"));
    assert!(
        users["credentials.xml"].contains("<password>kept as well</password>"),
        "{users:?}"
    );
    for name in ["troupemq-cluster", "troupemq-users"] {
        let annotations = &upgraded[0].get("Secret", name)["metadata"]["annotations"];
        assert_eq!(
            text(&annotations["helm.sh/resource-policy"]),
            "keep",
            "{name} must survive an uninstall"
        );
    }

    // Pods of the previous revision still use the old key and the generated user.
    let changed = "{cluster: {secretKey: word}, authentication: {anonymous: true}}";
    let changed = tools.objects(&[succeeded("upgrade", api.upgrade(&tools, changed))]);
    assert_eq!(secrets(&changed[0]), secrets(&upgraded[0]));
    assert_eq!(
        contents(changed[0].get("Secret", "troupemq-cluster"))["word"],
        "kept over upgrades"
    );
}

#[test]
fn an_upgrade_to_fewer_replicas_is_refused_without_allow_shrink() {
    let Some(tools) = tools("shrink") else { return };
    let _permit = acquire(Weight::Node);
    let five = installed(
        "StatefulSet",
        "apps/v1",
        "troupemq",
        &json!({ "spec": { "replicas": 5 } }),
    );
    let api = Api::start(&tools, &json!([five]));
    let refused = api.upgrade(&tools, "replicas: 3");
    assert_eq!(refused.code, Some(1), "{refused:?}");
    for words in [
        "from 5 to 3",
        "kubectl -n mqtt exec troupemq-4 -- troupemq cluster leave",
        "--set allowShrink=true",
        "--set replicas=5",
    ] {
        assert!(
            refused.stderr.contains(words),
            "{words}: {}",
            refused.stderr
        );
    }
    for allowed in [
        "replicas: 5",
        "replicas: 7",
        "{replicas: 3, allowShrink: true}",
    ] {
        succeeded(allowed, api.upgrade(&tools, allowed));
    }
}

#[test]
fn the_fleet_gets_its_options_and_the_listener_and_login_of_the_release() {
    let Some(tools) = tools("fleet") else {
        return;
    };
    let _permit = acquire(Weight::Node);
    let values = "tls: {enabled: true, secretName: x}\ntests: {fleet: [--devices, '30']}";
    let pod = succeeded(
        values,
        tools.template(values, &["--show-only", "templates/tests/fleet.yaml"]),
    );
    for line in [
        "- fleet",
        ":8883",
        "- --devices",
        "- \"30\"",
        "- --tls",
        "- --user=$(MQTT_USER)",
    ] {
        assert!(pod.lines().any(|it| it.ends_with(line)), "{line}: {pod}");
    }
}

/// Scaling does not restart pods, but a configuration change does.
#[test]
fn only_a_changed_configuration_changes_the_pods() {
    let Some(tools) = tools("checksum") else {
        return;
    };
    let _permit = acquire(Weight::Node);
    let values = [
        "",
        "replicas: 5",
        "listeners: {mqtt: {port: 11883}}",
        "declaredSharedSubscriptions: [{shareName: a, topicFilter: b}]",
    ];
    let texts = values.map(|values| succeeded(values, tools.template(values, &[])));
    let pods: Vec<Value> = tools
        .objects(&texts)
        .iter()
        .map(|manifest| manifest.pod().clone())
        .collect();
    assert_eq!(pods[0], pods[1]);
    assert!(pods[0] != pods[2] && pods[0] != pods[3]);
}

#[test]
fn listeners_have_a_connect_rate_only_if_the_values_set_one() {
    let Some(tools) = tools("connect rate") else {
        return;
    };
    let _permit = acquire(Weight::Node);
    let listeners =
        "tls: {enabled: true, only: false, secretName: x}\nkubemq: {mqtt: {enabled: true}}";
    // The values, an element of the protection, and its text in the listeners without and with TLS.
    let cases = [
        ("", "connect-rate", None),
        ("authentication: {existingSecret: x}", "connect-rate", None),
        (
            "listeners: {connectRate: {enabled: false}}",
            "enabled",
            Some(["false"; 2]),
        ),
        (
            "listeners: {connectRate: {perSecond: 1000000}}",
            "connect-rate",
            Some(["1000000"; 2]),
        ),
        (
            "listeners: {connectRate: {perSecond: 100}}",
            "connect-burst-size",
            Some(["1000"; 2]),
        ),
        (
            "listeners: {connectRate: {burst: 9}}",
            "connect-burst-size",
            Some(["9"; 2]),
        ),
        (
            "listeners: {connectRate: {burst: 1000}}",
            "connect-rate",
            Some(["500"; 2]),
        ),
        (
            "listeners: {connectRate: {burst: 9}}\nresources: {requests: {cpu: 2500m}}",
            "connect-rate",
            Some(["2500", "1250"]),
        ),
    ];
    for (values, name, expected) in cases {
        let rendered = tools.template(
            &format!("{listeners}\n{values}"),
            &["--show-only", "templates/configmap.yaml"],
        );
        let rendered = succeeded(values, rendered);
        let limits: Vec<&str> = rendered
            .split("<connect-overload-protection>")
            .skip(1)
            .collect();
        let texts: Vec<&str> = limits.iter().map(|limit| element(limit, name)).collect();
        // TCP and WebSocket, both again with TLS, and KubeMQ's MQTT listener.
        let expected =
            expected.map_or_else(Vec::new, |[plain, tls]| vec![plain, plain, tls, tls, tls]);
        assert_eq!(texts, expected, "{values}");
    }
}

const SOON: std::time::Duration = std::time::Duration::from_secs(30);
