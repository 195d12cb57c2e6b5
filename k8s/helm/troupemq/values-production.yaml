# A start for production. Pass this file to Helm with `-f`, and your own changes after it.
# It needs the Secret broker-tls with tls.crt and tls.key. No client can connect until you add a user.

tls:
  enabled: true
  secretName: broker-tls

authentication:
  builtIn:
    enabled: true
restApi:
  enabled: true

# The memory request equals the limit, so that a full pod is not among the first to be evicted.
resources:
  requests:
    cpu: "1"
    memory: 2Gi
  limits:
    memory: 2Gi
persistence:
  size: 50Gi
topologySpread:
  host: DoNotSchedule

# There is no queue limit, so a session keeps all its messages. It ends after 14 days without its
# client, so that retired devices do not fill the disks.
maxSessionExpirySeconds: 1209600
maxPacketSizeBytes: 4194304

backups:
  enabled: true
addons:
  clusterEvents: true
