# One certificate for all pods, used as both server and client certificate.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: troupemq-peers
  labels:
    app.kubernetes.io/name: troupemq
    app.kubernetes.io/instance: troupemq
spec:
  secretName: troupemq-peers-tls
  issuerRef:
    name: troupemq-peers-ca
    kind: Issuer
    group: cert-manager.io
  duration: 2160h
  renewBefore: 720h
  usages:
    - server auth
    - client auth
  privateKey:
    algorithm: ECDSA
    size: 256
    encoding: PKCS8
    rotationPolicy: Always
  dnsNames:
    # Pods address each other by the first name.
    - "*.troupemq-peers"
    - "*.troupemq-peers.mqtt.svc"
    - "*.troupemq-peers.mqtt.svc.cluster.local"
