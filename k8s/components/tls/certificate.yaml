apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: troupemq
  labels:
    app.kubernetes.io/name: troupemq
    app.kubernetes.io/instance: troupemq
spec:
  secretName: troupemq-tls
  issuerRef:
    name: troupemq-ca
    kind: Issuer
    group: cert-manager.io
  duration: 2160h
  renewBefore: 720h
  usages:
    - server auth
  privateKey:
    algorithm: ECDSA
    size: 256
    encoding: PKCS8
    rotationPolicy: Always
  dnsNames:
    - troupemq
    - troupemq.mqtt
    - troupemq.mqtt.svc
    - troupemq.mqtt.svc.cluster.local
    # Individual pods.
    - "*.troupemq-peers"
    - "*.troupemq-peers.mqtt.svc"
    - "*.troupemq-peers.mqtt.svc.cluster.local"
