apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: troupemq
  labels:
    app.kubernetes.io/name: troupemq
    app.kubernetes.io/instance: troupemq
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: troupemq
      app.kubernetes.io/instance: troupemq
  policyTypes:
    - Ingress
    - Egress
  ingress:
    # Traffic between pods.
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: troupemq
              app.kubernetes.io/instance: troupemq
      ports:
        - port: cluster
          protocol: TCP
    # Clients.
    - ports:
        - port: mqtt
          protocol: TCP
        - port: websocket
          protocol: TCP
    # Metrics and health, from this namespace and any listed peers. Probes come from the pod's host,
    # which network policies do not block.
    - from:
        - podSelector: {}
      ports:
        - port: http
          protocol: TCP
        - port: health
          protocol: TCP
        - port: metrics
          protocol: TCP
  egress:
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: troupemq
              app.kubernetes.io/instance: troupemq
      ports:
        - port: 7000
          protocol: TCP
    # DNS, to any server.
    - ports:
        - port: 53
          protocol: UDP
        - port: 53
          protocol: TCP
