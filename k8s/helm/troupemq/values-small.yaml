# A small cluster, with 256 MiB for each of its three pods. Pass this file to Helm with `-f`.
# The memory request equals the limit, so that a full pod is not among the first to be evicted.
resources:
  requests:
    cpu: 100m
    memory: 256Mi
  limits:
    memory: 256Mi
