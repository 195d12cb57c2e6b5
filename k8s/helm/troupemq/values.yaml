# Values of the TroupeMQ chart. values.schema.json checks their types and rejects unknown names.
# See docs/kubernetes.md for the deployment guide.

# -- Number of pods, each a cluster node. Use 1, 3 or 5: an even number tolerates no more failures
# than the odd number below it. Before lowering it, run `troupemq cluster leave` in each pod that
# will be removed.
replicas: 3
# -- Allows an upgrade to lower `replicas`. Set it for that one upgrade, after the nodes have left.
allowShrink: false

# -- Fails instead of generating a secret, and names the Secrets to supply. Set it with `helm
# template` and Argo CD, which cannot read the installed Secrets and so generate new ones each time.
requireExistingSecrets: false

# -- Replaces the chart name in object names.
nameOverride: ""
# -- Replaces both the release and chart name in object names.
fullnameOverride: ""

image:
  # -- The image needs only `troupemq` on its PATH.
  repository: troupemq
  # -- Defaults to the chart's appVersion.
  tag: ""
  # -- Always, IfNotPresent or Never.
  pullPolicy: IfNotPresent
# -- Image pull Secrets, each as `name: ...`.
imagePullSecrets: []

# -- error, warn, info, debug, trace, or a filter such as info,troupemq::cluster=debug.
logLevel: info

# -- Bind address of all listeners: 0.0.0.0, or :: for IPv6.
bindAddress: 0.0.0.0

listeners:
  mqtt:
    # -- MQTT over plain TCP. Omitted if tls.enabled and tls.only are set.
    enabled: true
    # -- Pod and Service port.
    port: 1883
    # -- Reads the client address from a PROXY header, with and without TLS. It needs trustedProxies.
    proxyProtocol: false
    # -- Addresses or ranges, such as 10.0.0.0/24, that may send a PROXY header.
    trustedProxies: []
  websocket:
    # -- MQTT over plain WebSocket. Omitted if tls.enabled and tls.only are set.
    enabled: true
    # -- Pod and Service port.
    port: 8000
    # -- URL path, also used for secure WebSocket.
    path: /mqtt
    # -- Origins of the web pages that may connect, with and without TLS, such as
    # https://app.example.com. Empty allows all if clients need a password or token, and otherwise
    # only the broker's own host. Clients that send no origin can always connect.
    allowedOrigins: []
    # -- Reads the client address from a PROXY header, with and without TLS. It needs trustedProxies.
    proxyProtocol: false
    # -- Addresses or ranges, such as 10.0.0.0/24, that may send a PROXY header or X-Forwarded-For.
    trustedProxies: []
  connectRate:
    # -- Delays new connections during a connect storm.
    enabled: true
    # -- Connections per second, per listener and pod. Null admits them as fast as spare CPU allows,
    # unless burst is set. It is then 1000 for each requested core up to eight, or 500 with TLS, and
    # at least 500. With your own users or login service, it is 500.
    perSecond: null
    # -- Connections allowed in a burst. Null means 1000 if perSecond is set.
    burst: null

# TLS for clients. The traffic between pods is always encrypted.
tls:
  # -- Adds listeners for MQTT over TLS and secure WebSocket.
  enabled: false
  # -- Port for MQTT over TLS.
  mqttPort: 8883
  # -- Port for MQTT over secure WebSocket.
  websocketPort: 8884
  # -- Removes the plaintext listeners when TLS is enabled.
  only: true
  # -- A Secret with tls.crt and tls.key, plus ca.crt for client certificates. If empty, certManager
  # provides it. Renewed certificates load within about two minutes, without a restart.
  secretName: ""
  # -- Client certificates: NONE, OPTIONAL or REQUIRED.
  clientAuthentication: NONE
  # -- A Secret whose ca.crt has the CAs of client certificates. If empty, ca.crt comes from the
  # Secret of the server's certificate.
  clientCaSecret: ""
  certManager:
    # -- Issues and renews the certificate with cert-manager 1.5 or later.
    enabled: false
    issuerRef:
      # -- Name of an existing issuer.
      name: ""
      # -- Issuer, ClusterIssuer, or the kind of an external issuer.
      kind: Issuer
      # -- API group of the issuer.
      group: cert-manager.io
    # -- DNS names for external clients.
    dnsNames: []
    # -- Adds the names of the Services and pods. A public CA such as Let's Encrypt refuses them.
    internalNames: true
    # -- Certificate lifetime.
    duration: 2160h
    # -- How long before expiry to renew the certificate.
    renewBefore: 720h

cluster:
  # -- Port for traffic between pods.
  port: 7000
  # -- Number of nodes that bootstrap the cluster; null means `replicas`. Only pods without data use
  # it, so a change restarts no pods. It must not be below `replicas`, or pods that lose their
  # volumes could bootstrap a second cluster.
  expectedNodes: null
  # -- When pods without data create a new cluster: `all` (once every expected node is present and
  # empty), `majority`, or `manual` (only by `troupemq cluster accept-loss`). `auto` is `all` at
  # install, and `manual` from the first upgrade that finds a ready pod. A change restarts no pods.
  bootstrap: auto
  # -- Seconds after which a dead node stops counting towards the quorum size, as long as three
  # voters remain. It votes again when it returns. 0 disables this.
  demoteDeadVotersAfterSeconds: 15
  # -- The zone of each pod, in the order of their ordinals. Only for Kubernetes before 1.35, which
  # does not label pods with their zone; see docs/kubernetes-values.md. It does not place the pods.
  podZones: []
  # -- Number of Raft groups that hold the sessions, fixed at bootstrap. Null means the number
  # of the running cluster, or 1 for a new one.
  shards: null
  # -- The secret with which pods authenticate each other, at least 16 characters. If empty, one is
  # generated at install and kept across upgrades. See also requireExistingSecrets.
  secret: ""
  # -- An existing Secret that holds the cluster secret.
  existingSecret: ""
  # -- The key of the cluster secret in the existing or generated Secret.
  secretKey: secret
  # Certificates for the links between pods, if a policy demands them. The links are encrypted
  # without them too. To add them to a running cluster, also set `optional`, wait for the rollout,
  # then unset `optional`.
  tls:
    # -- Requires a certificate of each pod.
    enabled: false
    # -- A Secret with tls.crt, tls.key and ca.crt, shared by all pods. The certificate needs server
    # and client auth, the DNS name *.<name>-peers, and a CA that signs nothing else. If empty,
    # certManager provides it. Renewed certificates load within about two minutes, without a
    # restart.
    secretName: ""
    # -- Requires a pod's certificate to match its name. If false, any certificate signed by ca.crt
    # is accepted.
    hostnameVerification: true
    # -- Also accepts pods without a certificate. For migration only.
    optional: false
    certManager:
      # -- Issues and renews the certificate with cert-manager 1.5 or later.
      enabled: false
      issuerRef:
        # -- Name of an existing issuer.
        name: ""
        # -- Issuer, ClusterIssuer, or the kind of an external issuer.
        kind: Issuer
        # -- API group of the issuer.
        group: cert-manager.io
      # -- Certificate lifetime.
      duration: 2160h
      # -- How long before expiry to renew the certificate.
      renewBefore: 720h

authentication:
  # -- Disables authentication. For test clusters only.
  anonymous: false
  # -- An existing Secret with File RBAC's credentials.xml and, optionally, its config.xml. If
  # empty, a Secret with one user is generated at install and kept across upgrades and
  # reinstalls. Changes take effect within about two minutes, without a restart.
  existingSecret: ""
  # -- Whether the generated user exists: true, false or auto. With `auto`, it exists unless you set
  # anonymous, existingSecret or clientCertificate. With builtIn, `auto` keeps the user of a release
  # that has one, and generates none otherwise. That needs cluster access, which Argo CD lacks.
  generatedUser: auto
  # -- Name of the generated user, who can publish, subscribe and read all add-on topics.
  user: operator
  # -- Refuses a client whose ID has a session of another user; see docs/access.md.
  sessionOwnership: true
  # -- What a PUBLISH without permission causes: `disconnect`, or `refuse`, which keeps the connection.
  onDeniedPublish: disconnect
  builtIn:
    # -- Users and roles that you manage in the console; see docs/users.md. It needs restApi.enabled.
    # In a new installation, no client can connect until you add a user.
    enabled: false
  clientCertificate:
    # -- Accepts clients with a certificate signed by a CA of tls.clientCaSecret, or else of the TLS Secret.
    enabled: false
    # -- Certificate field used as the user name: COMMON_NAME or SUBJECT_ALTERNATIVE_NAME.
    userName: COMMON_NAME
    # -- What a client may do if nothing else gives it permissions: NONE or ALL. It is required in
    # that case.
    withoutPermissions: ""
  # Logins from a table, beside the users above; see docs/postgresql-logins.md.
  postgresql:
    # -- Asks the database. It needs `passwordQuery`, and `existingSecret` or `url`.
    enabled: false
    # -- An existing Secret with the URL, the password, or both.
    existingSecret: ""
    # -- The key of the URL in that Secret.
    urlKey: url
    # -- A URL without a password, instead of that in the Secret. Either needs an sslmode, such as
    # ?sslmode=verify-full.
    url: ""
    # -- The key of the password in that Secret, if the URL has none.
    passwordKey: ""
    # -- An existing Secret with certificates, mounted at /etc/troupemq/postgresql-auth.
    filesSecret: ""
    # -- Returns the password hash of the user $1.
    passwordQuery: ""
    # -- Returns the permissions of the user $1. If empty, set withoutPermissions.
    permissionsQuery: ""
    # -- What a client may do if nothing else gives it permissions: NONE or ALL. It is required in
    # that case.
    withoutPermissions: ""
    # -- Extra elements inside <postgresql>.
    extraConfig: ""
    # -- TCP ports that the NetworkPolicy opens for outgoing connections.
    egressPorts: [5432]
  # -- Further authenticators inside <authentication>, such as <jwt> or <http>; see
  # docs/authentication.md.
  extraConfig: ""

# Separates tenants by a topic prefix, on all MQTT listeners and SSE; see docs/tenants.md.
# It cannot be combined with kubemq.
tenants:
  # -- The prefix, such as 't/${{attr.team}}/' or '${{username}}/'. A client without the attribute is
  # refused, and so is the generated user, so `helm test` then needs tests.loginSecret.
  mountPoint: ""
  # -- The only users that may have no prefix, and so can reach all tenants. An empty list allows none.
  # A mountPoint with a placeholder needs it.
  usersWithoutPrefix: null
  # -- Lets all tenants share one set of client IDs, as in EMQX and Mosquitto.
  shareClientIds: false
  # -- MQTT connections of one tenant in the cluster. Null means no limit.
  maxConnections: null

addons:
  # -- Publishes expired messages on $expired/<topic>.
  expired: true
  # -- Publishes dropped messages on $dropped/<topic>.
  dropped: true
  # -- Publishes messages without a subscriber on $dead/<topic>.
  dead: true
  # -- Publishes connects and disconnects under $client-events.
  clientEvents: true
  # -- Publishes lost nodes and failovers under $cluster-events; see docs/cluster-events.md.
  clusterEvents: false
  # -- Publishes each client's state under $presence; see docs/presence.md.
  presence: false
  # -- Retains Sparkplug births under $sparkplug/certificates; see docs/sparkplug.md.
  sparkplug: false

# -- Shared subscriptions that queue messages before any client subscribes, each as {shareName: ...,
# topicFilter: ...}.
declaredSharedSubscriptions: []

# The Kafka bridge; see docs/kafka.md.
kafka:
  # -- Runs the bridge. It needs `config` or `configSecret`.
  enabled: false
  # -- The XML of the extension's file. Write passwords as ${NAME}, with a variable from a Secret in
  # extraEnv. A change restarts the pods.
  config: ""
  # -- An existing Secret with the file as config.xml, and any key stores that it names by relative
  # paths. Changes take effect within about two minutes, without a restart.
  configSecret: ""
  # -- An existing Secret with key and trust stores, mounted at /etc/troupemq/kafka.
  filesSecret: ""
  # -- TCP ports that the NetworkPolicy opens for outgoing connections.
  egressPorts: [9092, 9093]

# Bridges to other MQTT brokers; see docs/bridge.md.
bridge:
  # -- Runs the bridge. It needs `config` or `configSecret`.
  enabled: false
  # -- The XML of the extension's file. Write passwords as ${NAME}, with a variable from a Secret in
  # extraEnv. A change restarts the pods.
  config: ""
  # -- An existing Secret with the file as config.xml, and any key stores that it names by relative
  # paths. Changes take effect within about two minutes, without a restart.
  configSecret: ""
  # -- An existing Secret with key and trust stores, mounted at /etc/troupemq/bridge.
  filesSecret: ""
  # -- TCP ports that the NetworkPolicy opens for outgoing connections.
  egressPorts: [1883, 8883]

# The MongoDB sink; see docs/mongodb.md.
mongodb:
  # -- Runs the sink. It needs `existingSecret` and `sinks`.
  enabled: false
  # -- An existing Secret with the connection string.
  existingSecret: ""
  # -- The key of the connection string in that Secret.
  secretKey: uri
  # -- Each as {topic: ..., database: ..., collection: ...}.
  sinks: []
  # -- Extra elements inside <mongodb>.
  extraConfig: ""
  # -- TCP ports that the NetworkPolicy opens for outgoing connections.
  egressPorts: [27017]

# The PostgreSQL sink; see docs/postgresql.md.
postgresql:
  # -- Runs the sinks. It needs `sinks`, and `existingSecret` or `url`.
  enabled: false
  # -- An existing Secret with the URL, the password, or both.
  existingSecret: ""
  # -- The key of the URL in that Secret.
  urlKey: url
  # -- A URL without a password, instead of that in the Secret. Either needs an sslmode, such as
  # ?sslmode=verify-full.
  url: ""
  # -- The key of the password in that Secret, if the URL has none.
  passwordKey: ""
  # -- An existing Secret with certificates, mounted at /etc/troupemq/postgresql.
  filesSecret: ""
  # -- Each has `name`, `topics` and `table`, and optionally `extraConfig` for elements inside <sink>
  # and `columns`, a list of {name: ..., value: ...} with values such as '${payload.temperature}'.
  sinks: []
  # -- Extra elements inside <postgresql>.
  extraConfig: ""
  # -- TCP ports that the NetworkPolicy opens for outgoing connections.
  egressPorts: [5432]

# See docs/webhook.md.
webhooks:
  # -- Runs the webhooks in `endpoints`.
  enabled: false
  # -- Each has `name`, `topics` and `url`, and optionally `extraConfig` for elements inside
  # <webhook>. `urlKey` (instead of `url`), `signatureKey` and `authorizationKey` name keys of its
  # `existingSecret` that hold the URL, the signing secret and an Authorization header.
  endpoints: []
  # -- TCP ports that the NetworkPolicy opens for outgoing connections.
  egressPorts: [443]

# Server-sent events; see docs/sse.md. Like the KubeMQ ports, the port is on the client Services,
# has the users of MQTT, and uses TLS if tls.enabled is set.
sse:
  # -- Opens the port.
  enabled: false
  # -- Pod and Service port.
  port: 8090
  # -- Origins of the web pages that may open streams, such as https://app.example.com.
  allowedOrigins: []
  # -- Addresses or ranges, such as 10.0.0.0/24, that may send X-Forwarded-For.
  trustedProxies: []
  # -- Extra elements inside <sse>.
  extraConfig: ""

# See docs/kubemq.md.
kubemq:
  grpc:
    # -- Opens the port for KubeMQ's SDKs.
    enabled: false
    # -- Pod and Service port.
    port: 50000
  mqtt:
    # -- Adds an MQTT listener with KubeMQ's topic grammar.
    enabled: false
    # -- Pod and Service port.
    port: 1884
    # -- Reads the client address from a PROXY header, with and without TLS. It needs trustedProxies.
    proxyProtocol: false
    # -- Addresses or ranges, such as 10.0.0.0/24, that may send a PROXY header.
    trustedProxies: []
  # -- Extra elements inside <kubemq>.
  extraConfig: ""

# The REST API and the web console; see docs/rest-api.md. They have their own Service, <name>-api,
# and use TLS if tls.enabled is set.
restApi:
  # -- Opens the port.
  enabled: false
  # -- Pod and Service port.
  port: 8888
  # -- With tls.enabled, commands in `kubectl exec` use this plaintext port on the pod's loopback
  # address. It requires a login too. Null means the first port from 8890 that the chart does not use.
  localPort: null
  # -- Name of the user, who has the role operator.
  user: admin
  # -- An existing Secret with the user's password in the key `password`. If empty, one is generated
  # and kept across upgrades. Pods read it when they start. With a newline at its end, commands in
  # `kubectl exec` cannot log in.
  existingSecret: ""
  # -- DNS names for the API in addition to those of its Service, such as that of an Ingress.
  allowedHosts: []
  # -- Addresses or ranges, such as 10.0.0.0/24, that may send X-Forwarded-For.
  trustedProxies: []
  # -- Extra elements inside <auth>, such as <tokens> with variables from extraEnv.
  extraAuth: ""
  # Single sign-on; see docs/single-sign-on.md. The user above keeps working.
  oidc:
    # -- Accepts the provider's users. It needs `issuer`, `clientId`, and `operators` or `viewers`.
    enabled: false
    # -- The provider's issuer, exactly as in its discovery document.
    issuer: ""
    # -- The broker's client ID at the provider.
    clientId: ""
    # -- An existing Secret with the client secret. If empty, the broker is a public client.
    existingSecret: ""
    # -- The key of the client secret in that Secret.
    secretKey: client-secret
    # -- The console's address in browsers, such as https://mqtt.example.com/console/. If empty,
    # there is no login button, and only tokens are accepted.
    consoleUrl: ""
    # -- The claim with the user's groups or roles, such as realm_access.roles.
    rolesClaim: groups
    # -- Values of that claim that give the role operator.
    operators: []
    # -- Values of that claim that give the role viewer.
    viewers: []
    # -- The claim with the user's name. Empty means preferred_username, email or sub.
    nameClaim: ""
    # -- Accepted values of `aud` in a bearer token. Empty means clientId.
    audiences: []
    # -- A header in which a proxy sends the token, besides Authorization.
    header: ""
    # -- The scopes that the login button requests.
    scopes: [openid, profile, email]
    # -- How long a login with the button lasts, at most 12 hours.
    loginLifetimeSeconds: 43200
    # -- An existing Secret with ca.crt, if a private CA has signed the provider's certificate.
    caSecret: ""
    # -- TCP ports that the NetworkPolicy opens for outgoing connections. A port in `issuer` is added.
    egressPorts: [443]

# Scheduled backups; see docs/backup.md. A pod writes them to its data volume.
backups:
  # -- Takes one backup of the cluster in each period.
  enabled: false
  # -- The length of a period.
  intervalSeconds: 86400
  # -- Delays the start of each period. With 7200, daily backups start at 02:00 UTC.
  offsetSeconds: 0
  # -- The number of scheduled backups to keep. All of them can be on one volume.
  keep: 7

# -- The longest time for which the session of an absent client is kept, with its queue. Null means
# as long as the client asks for, which can be forever.
maxSessionExpirySeconds: null
# -- The largest MQTT packet that a client may send. Null means the limit of MQTT, 256 MiB.
maxPacketSizeBytes: null
# -- The number of messages beyond which a queue drops new ones. With null, a stored queue drops
# nothing while its session lasts. See docs/queues.md.
maxQueueSize: null
# -- Seconds that a subscriber may be away while its queue grows beyond maxQueueSize. With 0, that
# limit always applies.
queueGracePeriodSeconds: 300

# -- Extra elements inside <hivemq> in config.xml; see docs/configuration.md. Do not repeat sections
# that the chart writes: listeners, http, prometheus, health-api, cluster, security/authentication,
# shutdown, persistence, mqtt-addons, and those of the services enabled above. ${NAME} expands to a
# variable from extraEnv.
extraConfig: ""
# -- Extra environment variables, in Kubernetes format.
extraEnv: []
# -- Extra volumes, for example for JWT keys.
extraVolumes: []
# -- Mounts for extraVolumes.
extraVolumeMounts: []

configCheck:
  # -- Before an upgrade, a rollback or a sync of Argo CD changes any pod, a Job checks the new
  # configuration with the new image. The Job needs your own Secrets and volumes that these values
  # name, so disable it if the same upgrade creates them.
  enabled: true
  # -- Seconds allowed for the Job, including the image pull.
  timeoutSeconds: 240

# `helm test` publishes through one pod and receives through another, on topics below troupemq-test/.
tests:
  # -- A Secret with the keys `user` and `password`. Defaults to the Secret that holds the users.
  loginSecret: ""
  # -- A Secret with tls.crt and tls.key, if clients need a certificate.
  certificateSecret: ""
  # -- Options of `troupemq bench fleet`, such as [--devices=300]. With any, the test also runs a fleet.
  fleet: []
  # -- Renders the pod of k8s/bench.sh, which sets this value itself.
  benchPod: false

http:
  # -- Port for metrics, the status page and health. It has no authentication; the NetworkPolicy
  # restricts access.
  port: 8080
health:
  # -- Port of the health API, used by the probes.
  port: 8889
prometheus:
  # -- Opens a metrics-only port, so that scrapers need no access to the status page.
  enabled: true
  # -- The default matches HiveMQ's Prometheus extension.
  port: 9399
  # -- Metrics path. `/metrics` and `/` also serve them.
  path: /metrics

# SIGTERM stops a node without removing it from the cluster. Its clients resume their sessions on
# the other pods. The chart computes:
#   timeout = max(10, delaySeconds + 2 + ceil(clientsPerNode / clientsPerSecond) + 4)
#   terminationGracePeriodSeconds = noticeSeconds + majorityWaitSeconds + timeout + 5
# The 2 s are for leadership handover; the 4 s for storing disconnects, notifying peers and
# flushing.
shutdown:
  # -- Seconds between removal from the Services and SIGTERM (preStop sleep), for kube-proxy and
  # load balancers to catch up. The pod keeps serving.
  noticeSeconds: 5
  # -- The longest time for which a deleted pod keeps serving because the majority needs it. A
  # rollout waits meanwhile. Pods that all stop together do not wait. 0 disables this.
  majorityWaitSeconds: 300
  # -- Seconds after SIGTERM during which the node reports not ready but keeps serving. For load
  # balancers that poll the health API.
  delaySeconds: 0
  # -- Clients disconnected per second during shutdown.
  clientsPerSecond: 1000
  # -- Most clients expected on one pod while another is down. A pod with more disconnects them
  # faster, to finish in time.
  clientsPerNode: 20000

# All probes use the health API. Liveness succeeds whenever the process responds, so a pod that
# waits for peers is not restarted.
probes:
  startup:
    # -- Seconds allowed for opening stored data. The probe runs once per second.
    withinSeconds: 600
  liveness:
    # -- Seconds between probes.
    periodSeconds: 10
    # -- Probe timeout in seconds.
    timeoutSeconds: 5
    # -- Consecutive failures before the container is restarted.
    failureThreshold: 6
  readiness:
    # -- Seconds between probes.
    periodSeconds: 2
    # -- Probe timeout in seconds.
    timeoutSeconds: 3
    # -- Consecutive failures before the pod is removed from the Services.
    failureThreshold: 2

persistence:
  # -- Size of each pod's volume. Volumes are mandatory: without them, restarting all pods would
  # lose all data.
  size: 8Gi
  # -- Null selects the default storage class.
  storageClassName: null
  # -- ReadWriteOnce or ReadWriteOncePod. Each pod has its own volume.
  accessModes:
    - ReadWriteOnce
  # -- Annotations for the volume claims.
  annotations: {}
  # -- Volume policy when the StatefulSet is deleted: Retain or Delete.
  whenDeleted: Retain
  # -- Volume policy when the StatefulSet is scaled down: Retain or Delete.
  whenScaled: Retain

# -- No CPU limit, because a throttled node misses heartbeats. A node derives its memory budget
# from the memory limit; see docs/limits.md. In production, set the memory request equal to the
# limit, because a machine that is short of memory first evicts the pods above their request.
resources:
  requests:
    cpu: 500m
    memory: 512Mi
  limits:
    memory: 1Gi
# -- The threads that serve clients, up to 64. With 0, a node has one for each core of its machine,
# as far as its memory limit allows: 8 with 1Gi. See docs/sizing.md.
threads: 0
# -- The memory at which the cluster refuses new sessions, retained topics and users: a size, or a
# percentage of the memory limit, such as 60%. Empty means 50%, and `off` turns all refusals for
# memory off. See docs/limits.md.
memoryMark: ""

podDisruptionBudget:
  # -- Stops evictions from removing more pods than the cluster can tolerate.
  enabled: true
  # -- Pods that may be evicted at the same time. A value above 2 counts as 2, because a Raft group
  # has at most five voters.
  maxUnavailable: 1

topologySpread:
  # -- Policy when pods cannot spread evenly across machines. ScheduleAnyway lets them share a
  # machine. DoNotSchedule leaves a pod Pending if the machine it belongs on has no capacity. Neither
  # counts tainted, cordoned or dead machines.
  host: ScheduleAnyway
  # -- The same policy for zones.
  zone: ScheduleAnyway

# The Service for clients inside the cluster.
service:
  # -- ClusterIP or NodePort.
  type: ClusterIP
  # -- PreferSameNode sends a client to the pod on its own machine, if that has one. The client then
  # never waits for a pod on a dead machine, but the load is uneven. It needs Kubernetes 1.34.
  trafficDistribution: ""
  # -- Fixed node ports by port name, such as {mqtt: 31883}. The names are mqtt, websocket, mqtts, wss,
  # sse, kubemq-mqtt and kubemq-grpc. Kubernetes chooses the ports that you leave out.
  nodePorts: {}
  # -- Annotations for the Service.
  annotations: {}

# A second Service, for external clients.
loadBalancer:
  # -- Creates the Service. It needs tls.enabled without plaintext listeners, or allowPlaintext.
  enabled: false
  # -- Also exposes ports without TLS, which carry passwords and messages unencrypted. For a load
  # balancer that ends TLS itself, or a private network.
  allowPlaintext: false
  # -- Annotations for your cloud provider.
  annotations: {}
  # -- spec.loadBalancerClass. Empty selects the default.
  class: ""
  # -- Networks allowed to connect, such as 192.0.2.0/24. Empty allows all.
  sourceRanges: []
  # -- Local preserves client addresses, which bans and logs rely on.
  externalTrafficPolicy: Local
  # -- Fixed node ports, as in service.nodePorts.
  nodePorts: {}

networkPolicy:
  # -- Creates a NetworkPolicy. Only pods of this release can reach the cluster port.
  enabled: true
  # -- NetworkPolicyPeers allowed on the MQTT, SSE and KubeMQ ports. Empty allows all.
  clientsFrom: []
  # -- NetworkPolicyPeers allowed on the HTTP, health and metrics ports, in addition to pods in the
  # same namespace.
  metricsFrom: []
  # -- NetworkPolicyPeers allowed on the REST API's port, in addition to pods in the same namespace.
  apiFrom: []
  # -- Limits outgoing traffic to peers, DNS and the `egressPorts` of the enabled connectors.
  restrictEgress: true
  # -- NetworkPolicyPeers that those `egressPorts` may lead to. Empty allows all.
  connectorsTo: []
  # -- More NetworkPolicyEgressRules, for example for an authentication service or a JWKS URL.
  extraEgress: []

monitoring:
  serviceMonitor:
    # -- Creates a ServiceMonitor. Requires the Prometheus Operator.
    enabled: false
    # -- Port to scrape: `metrics` (prometheus.port) or `http` (http.port).
    port: metrics
    # -- Scrape interval.
    interval: 15s
    # -- Labels by which your Prometheus selects it.
    labels: {}
  prometheusRule:
    # -- Creates the alert rules. Requires the Prometheus Operator.
    enabled: false
    # -- Labels by which your Prometheus selects it.
    labels: {}

serviceAccount:
  # -- If false, pods use the account in `name`, or the default account.
  create: true
  # -- Defaults to the name of the StatefulSet.
  name: ""
  # -- Annotations for the service account.
  annotations: {}

# -- Security context of all pods, including hooks. Set a field to null to remove it. On OpenShift,
# remove runAsUser, runAsGroup and fsGroup.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10000
  runAsGroup: 10000
  fsGroup: 10000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
# -- Security context of all containers. Set a field to null to remove it.
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]

# -- Extra labels for all objects and pods. Volume claims do not get them, because a StatefulSet's
# claim template cannot change.
commonLabels: {}
# -- Extra pod labels.
podLabels: {}
# -- Extra pod annotations.
podAnnotations: {}
# -- Node selector for the pods.
nodeSelector: {}
# -- Tolerations for the pods.
tolerations: []
# -- Affinity rules, applied in addition to topologySpread. A podAntiAffinity here replaces the
# chart's preference for separate machines.
affinity: {}
# -- Priority class of the pods.
priorityClassName: ""
