apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: troupemq
  labels:
    app.kubernetes.io/name: troupemq
    app.kubernetes.io/instance: troupemq
spec:
  maxUnavailable: 1
  # A pod that is not ready serves no clients, so it may always be evicted.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: troupemq
      app.kubernetes.io/instance: troupemq
