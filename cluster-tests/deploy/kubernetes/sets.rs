//! The sets of chart values under test, and their rendered manifests.

use std::fs;
use std::sync::OnceLock;

use serde_json::Value;

use super::manifest::Manifest;
use super::tools::{Tools, succeeded};

/// The default in values.yaml.
const CLIENTS_PER_NODE: u64 = 20_000;

pub(crate) struct Set {
    pub name: &'static str,
    pub values: &'static str,
    /// The value of `shutdown.clientsPerNode`.
    pub clients_per_node: u64,
    /// The expected warnings of `troupemq config check`.
    pub warns_of: &'static [&'static str],
}

const fn set(name: &'static str, values: &'static str) -> Set {
    Set {
        name,
        values,
        clients_per_node: CLIENTS_PER_NODE,
        warns_of: &[],
    }
}

pub(crate) const DEFAULTS: &str = "";
pub(crate) const ONE_NODE: &str = "replicas: 1";
pub(crate) const SMALL: &str = include_str!("../../../k8s/helm/troupemq/values-small.yaml");
pub(crate) const PRODUCTION: &str =
    include_str!("../../../k8s/helm/troupemq/values-production.yaml");
pub(crate) const CERT_MANAGER: &str =
    "tls: {enabled: true, certManager: {enabled: true, issuerRef: {name: troupemq-ca}}}";
pub(crate) const CLUSTER_TLS: &str = "cluster: {tls: {enabled: true, certManager: {enabled: true, issuerRef: {name: troupemq-peers-ca}}}}";
pub(crate) const MONITORING: &str = "
monitoring: {serviceMonitor: {enabled: true}, prometheusRule: {enabled: true}}
networkPolicy:
  metricsFrom:
    - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: monitoring}}
";

pub(crate) const SERVICES: &str = "
backups: {enabled: true, intervalSeconds: 1209600, offsetSeconds: 7260}
kafka:
  enabled: true
  filesSecret: kafka-stores
  egressPorts: [9096]
  config: |
    <kafka-configuration>
      <kafka-clusters><kafka-cluster><id>main</id><bootstrap-servers>kafka.example:9096</bootstrap-servers>
        <tls><enabled>true</enabled><truststore><path>/etc/troupemq/kafka/ca.crt</path></truststore></tls>
        <authentication><plain><username>u</username><password>${KAFKA_PASSWORD}</password></plain></authentication>
      </kafka-cluster></kafka-clusters>
      <kafka-to-mqtt-mappings><kafka-to-mqtt-mapping><id>commands</id><cluster-id>main</cluster-id>
        <kafka-topics><kafka-topic>commands</kafka-topic></kafka-topics>
        <mqtt-topics><mqtt-topic>devices/${KAFKA_KEY}</mqtt-topic></mqtt-topics>
      </kafka-to-mqtt-mapping></kafka-to-mqtt-mappings>
    </kafka-configuration>
extraEnv: [{name: KAFKA_PASSWORD, valueFrom: {secretKeyRef: {name: kafka-login, key: password}}}]
bridge: {enabled: true, configSecret: our-bridge}
mongodb:
  enabled: true
  existingSecret: our-mongodb
  sinks: [{topic: 'a&b/#', database: iot, collection: readings}]
  extraConfig: <id-strategy>auto</id-strategy>
webhooks:
  enabled: true
  endpoints:
    - {name: events, url: 'https://backend.example/in?a=1&b=2', topics: [$client-events/#], existingSecret: hook, signatureKey: signature}
    - {name: alarms, topics: [a, b], existingSecret: hook, urlKey: url, authorizationKey: header}
sse: {enabled: true, allowedOrigins: ['https://app.example'], extraConfig: <payload-envelope>true</payload-envelope>}
kubemq: {grpc: {enabled: true}, mqtt: {enabled: true}, extraConfig: <default-pattern>events</default-pattern>}
authentication: {extraConfig: '<http><url>https://login.example:8443/mqtt</url></http>'}
restApi: {enabled: true, allowedHosts: [mqtt.example]}
networkPolicy:
  apiFrom: [{ipBlock: {cidr: 192.0.2.0/24}}]
  connectorsTo: [{ipBlock: {cidr: 198.51.100.0/24}}]
  extraEgress: [{ports: [{port: 8443}]}]
loadBalancer: {enabled: true, allowPlaintext: true}
";

const POSTGRESQL: &str = "
postgresql:
  enabled: true
  existingSecret: our-database
  urlKey: database
  filesSecret: database-ca
  extraConfig: <tls><truststore><path>/etc/troupemq/postgresql/ca.crt</path></truststore></tls>
  sinks:
    - name: readings
      topics: [sensors/+/data, a&b]
      table: iot.readings
      columns: [{name: device, value: '${topic[1]}'}, {name: celsius, value: '${payload.x}'}]
    - {name: all, topics: ['#'], table: messages, extraConfig: <timeout-ms>4321</timeout-ms>}
authentication:
  postgresql:
    enabled: true
    url: postgresql://logins@users.example:6432/iot?sslmode=verify-full&connect_timeout=3
    existingSecret: our-logins
    passwordKey: word
    egressPorts: [6432]
    passwordQuery: |
      SELECT password_hash FROM devices
      WHERE name = $1 AND state <> 'retired'
    permissionsQuery: SELECT topic FROM device_topics WHERE name = $1
addons: {presence: true, sparkplug: true}
";

const TENANTS: &str = "
tls: {enabled: true, only: false, secretName: broker-tls}
tenants: {mountPoint: 't/${{attr.team}}/', usersWithoutPrefix: [backend], shareClientIds: true, maxConnections: 2000000}
sse: {enabled: true}
authentication:
  onDeniedPublish: refuse
  extraConfig: <http><url>https://app.example/login</url><authorize><url>https://app.example/acl</url></authorize></http>
extraConfig: <mqtt><shared-subscriptions><strategy>hash_topic</strategy></shared-subscriptions></mqtt>
restApi:
  enabled: true
  oidc:
    enabled: true
    issuer: https://login.example:8443/realms/ops
    clientId: troupemq
    existingSecret: our-oidc
    caSecret: our-ca
    consoleUrl: https://mqtt.example/console/
    rolesClaim: realm_access.roles
    operators: [R&D]
    viewers: [support]
    loginLifetimeSeconds: 3210
";

pub(crate) const SETS: &[Set] = &[
    set("defaults", DEFAULTS),
    set("one node", ONE_NODE),
    set("five nodes", "replicas: 5"),
    set("production", PRODUCTION),
    set(
        "TLS by a Secret",
        "tls: {enabled: true, secretName: broker-tls}",
    ),
    set(
        "TLS beside plain listeners, clients with certificates",
        "
tls: {enabled: true, only: false, secretName: broker-tls, clientAuthentication: REQUIRED}
authentication: {clientCertificate: {enabled: true, userName: SUBJECT_ALTERNATIVE_NAME, withoutPermissions: ALL}}
",
    ),
    set(
        "built-in users",
        "authentication: {builtIn: {enabled: true}, sessionOwnership: false}\nrestApi: {enabled: true}",
    ),
    set("cert-manager", CERT_MANAGER),
    set("TLS between nodes", CLUSTER_TLS),
    Set {
        warns_of: &["nodes without a certificate are accepted"],
        ..set(
            "TLS everywhere, in the middle of the change",
            "
tls: {enabled: true, secretName: broker-tls}
loadBalancer: {enabled: true}
cluster: {tls: {enabled: true, secretName: node-tls, optional: true, hostnameVerification: false}}
",
        )
    },
    set("memory mark", "memoryMark: 60%"),
    set("small cluster", SMALL),
    set("monitoring", MONITORING),
    set("services", SERVICES),
    set("PostgreSQL, presence and Sparkplug", POSTGRESQL),
    set("tenants and single sign-on", TENANTS),
    set(
        "services with TLS",
        "
tls: {enabled: true, certManager: {enabled: true, issuerRef: {name: troupemq-ca}}}
sse: {enabled: true, port: 18090}
kubemq: {grpc: {enabled: true, port: 15000}, mqtt: {enabled: true, port: 18885}}
restApi: {enabled: true, port: 18443, user: ops, existingSecret: our-api}
",
    ),
    set(
        "proxies, node ports and labels",
        "
tls: {enabled: true, only: false, certManager: {enabled: true, issuerRef: {name: troupemq-ca}}}
listeners:
  mqtt: {proxyProtocol: true, trustedProxies: [192.0.2.1]}
  websocket: {trustedProxies: [192.0.2.2, '2001:db8::/32'], allowedOrigins: ['https://app.example', loopback]}
kubemq: {mqtt: {enabled: true, proxyProtocol: true, trustedProxies: [192.0.2.3]}}
sse: {enabled: true, trustedProxies: [192.0.2.4]}
restApi: {enabled: true, port: 8890, trustedProxies: [192.0.2.5]}
service: {type: NodePort, nodePorts: {mqtt: 31883}}
loadBalancer: {enabled: true, allowPlaintext: true, nodePorts: {wss: 31884}}
commonLabels: {team: iot, tier: common}
podLabels: {tier: pod}
monitoring: {serviceMonitor: {enabled: true, labels: {tier: monitor}}, prometheusRule: {enabled: true}}
",
    ),
    set(
        "public certificate",
        "
tls:
  enabled: true
  clientAuthentication: REQUIRED
  clientCaSecret: devices-ca
  certManager: {enabled: true, issuerRef: {name: acme}, internalNames: false, dnsNames: [mqtt.example.com]}
restApi: {enabled: true}
",
    ),
    set(
        "Secrets of one's own",
        "
cluster: {existingSecret: our-cluster, secretKey: word}
authentication: {existingSecret: our-users}
serviceAccount: {create: false, name: brokers}
",
    ),
    set(
        "load balancer",
        "
loadBalancer:
  enabled: true
  allowPlaintext: true
  class: example.com/fast
  annotations: {example.com/kind: internal}
  sourceRanges: [192.0.2.0/24, 2001:db8::/32]
  externalTrafficPolicy: Cluster
",
    ),
    Set {
        clients_per_node: 100_001,
        ..set(
            "many clients that go slowly",
            "shutdown: {clientsPerNode: 100001, clientsPerSecond: 70, delaySeconds: 15, noticeSeconds: 0}",
        )
    },
    Set {
        clients_per_node: 0,
        ..set(
            "no clients",
            "shutdown: {clientsPerNode: 0, clientsPerSecond: 1000000, noticeSeconds: 1, majorityWaitSeconds: 0}",
        )
    },
    Set {
        warns_of: &["clients on other machines can connect without credentials"],
        ..set(
            "everybody may connect, nothing is guarded",
            "
authentication: {anonymous: true}
networkPolicy: {enabled: false}
prometheus: {enabled: false}
monitoring: {serviceMonitor: {enabled: true, port: http}}
podDisruptionBudget: {enabled: false}
listeners: {websocket: {enabled: false}, connectRate: {enabled: false}}
addons: {expired: false, dropped: false, dead: false, clientEvents: false}
",
        )
    },
    set(
        "all the rest",
        "
fullnameOverride: broker
replicas: 5
bindAddress: '::'
logLevel: warn,troupemq::cluster=debug
image: {repository: registry.example/mqtt/troupemq, tag: '0.2', pullPolicy: Always}
imagePullSecrets: [{name: registry}]
listeners: {mqtt: {port: 11883}, websocket: {port: 18000, path: /ws}}
cluster: {port: 17000, expectedNodes: 7, shards: 12, secret: sixteen-characters-or-more}
http: {port: 18080}
health: {port: 18889}
prometheus: {port: 19399, path: /broker}
authentication: {user: night.shift@plant-7}
declaredSharedSubscriptions:
  - {shareName: archive, topicFilter: $dropped/#}
  - {shareName: a&b, topicFilter: '<x>/+'}
extraConfig: |
  <mqtt>
      <queued-messages>
          <max-queue-size>${QUEUE_SIZE}</max-queue-size>
      </queued-messages>
  </mqtt>
extraEnv: [{name: QUEUE_SIZE, value: '5000'}]
extraVolumes: [{name: keys, emptyDir: {}}]
extraVolumeMounts: [{name: keys, mountPath: /etc/troupemq/keys, readOnly: true}]
probes: {startup: {withinSeconds: 1200}, liveness: {initialDelaySeconds: 5}, readiness: {periodSeconds: 1}}
minReadySeconds: 30
persistence: {size: 100Gi, storageClassName: fast, accessModes: [ReadWriteOncePod], annotations: {a: b}, whenDeleted: Delete}
resources: {requests: {cpu: 2}, limits: {memory: 4Gi, cpu: '4'}}
podDisruptionBudget: {maxUnavailable: 2}
topologySpread: {host: ScheduleAnyway, zone: DoNotSchedule}
maxSessionExpirySeconds: 4294967295
maxPacketSizeBytes: 1048576
service: {type: NodePort, annotations: {a: b}}
networkPolicy: {clientsFrom: [{ipBlock: {cidr: 192.0.2.0/24}}], restrictEgress: false}
serviceAccount: {annotations: {a: b}}
podLabels: {team: messaging}
podAnnotations: {a: b}
nodeSelector: {disk: fast}
tolerations: [{key: brokers, operator: Exists}]
affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: a, operator: Exists}]}]}}}
priorityClassName: high
monitoring: {serviceMonitor: {enabled: true, interval: 1m, labels: {prometheus: main}}, prometheusRule: {enabled: true, labels: {prometheus: main}}}
",
    ),
];

/// The kustomize folders in `k8s`.
pub(crate) const FOLDERS: [&str; 5] = [
    "base",
    "overlays/three-nodes",
    "overlays/tls",
    "overlays/cluster-tls",
    "overlays/monitoring",
];

/// One installation, rendered from a set of chart values or a kustomize folder.
pub(crate) struct Rendered {
    pub name: &'static str,
    /// The value set, if the chart rendered it.
    pub set: Option<&'static Set>,
    pub manifest: Manifest,
}

/// All installations, validated against their schemas. Rendered once for all tests.
pub(crate) fn rendered(tools: &Tools) -> &'static [Rendered] {
    static RENDERED: OnceLock<Vec<Rendered>> = OnceLock::new();
    RENDERED.get_or_init(|| {
        let charts = SETS.iter().map(|set| (set.name, Some(set)));
        let names: Vec<_> = charts
            .chain(FOLDERS.iter().map(|folder| (*folder, None)))
            .collect();
        let manifests = once_per_run(|| {
            let render = |&(name, set): &(&str, Option<&Set>)| {
                succeeded(
                    name,
                    set.map_or_else(
                        || tools.kustomize(name),
                        |set| tools.template(set.values, &[]),
                    ),
                )
            };
            tools.objects(&names.iter().map(render).collect::<Vec<_>>())
        });
        assert_eq!(manifests.len(), names.len());
        names
            .into_iter()
            .zip(manifests)
            .map(|((name, set), manifest)| Rendered {
                name,
                set,
                manifest,
            })
            .collect()
    })
}

/// nextest runs each test in its own process, so the tests of one run share the result through a
/// file.
fn once_per_run(render: impl FnOnce() -> Vec<Manifest>) -> Vec<Manifest> {
    let Ok(run) = std::env::var("NEXTEST_RUN_ID") else {
        return render();
    };
    let folder = crate::harness::repository().join("target/kubernetes");
    fs::create_dir_all(&folder).expect("a folder for the manifests");
    let lock = fs::File::create(folder.join("lock")).expect("a lock file");
    lock.lock().expect("the lock");
    let file = folder.join("manifests.json");
    let saved = fs::read(&file)
        .ok()
        .and_then(|bytes| serde_json::from_slice::<(String, Vec<Vec<Value>>)>(&bytes).ok());
    if let Some((_, lists)) = saved.filter(|(saved_run, _)| *saved_run == run) {
        return lists.into_iter().map(Manifest).collect();
    }
    let manifests = render();
    let lists: Vec<&Vec<Value>> = manifests.iter().map(|manifest| &manifest.0).collect();
    fs::write(file, serde_json::to_vec(&(run, lists)).expect("JSON"))
        .expect("the manifests are saved");
    manifests
}

/// The manifest of the installation with this name.
pub(crate) fn one<'a>(all: &'a [Rendered], name: &str) -> &'a Manifest {
    &all.iter()
        .find(|rendered| rendered.name == name)
        .unwrap_or_else(|| panic!("no {name}"))
        .manifest
}
