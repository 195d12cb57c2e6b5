apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: troupemq
  labels:
    app.kubernetes.io/name: troupemq
    app.kubernetes.io/instance: troupemq
spec:
  # Selects the headless Service, so that pods that are not ready are scraped too.
  selector:
    matchLabels:
      app.kubernetes.io/name: troupemq
      app.kubernetes.io/instance: troupemq
      app.kubernetes.io/component: peers
  endpoints:
    - port: metrics
      path: /metrics
      interval: 15s
