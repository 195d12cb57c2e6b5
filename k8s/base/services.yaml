# Headless Service for peer discovery. It includes pods that are not ready, because pods must find
# each other to become ready.
apiVersion: v1
kind: Service
metadata:
  name: troupemq-peers
  labels:
    app.kubernetes.io/name: troupemq
    app.kubernetes.io/instance: troupemq
    app.kubernetes.io/component: peers
spec:
  type: ClusterIP
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: troupemq
    app.kubernetes.io/instance: troupemq
  ports:
    - name: cluster
      port: 7000
      targetPort: cluster
      protocol: TCP
    - name: http
      port: 8080
      targetPort: http
      protocol: TCP
    - name: metrics
      port: 9399
      targetPort: metrics
      protocol: TCP
---
# Forwards to any pod. DNS caches can serve outdated pod addresses for 30 s, but this address never
# changes, so pods that all start together find each other at once.
apiVersion: v1
kind: Service
metadata:
  name: troupemq-seed
  labels:
    app.kubernetes.io/name: troupemq
    app.kubernetes.io/instance: troupemq
    app.kubernetes.io/component: seed
spec:
  type: ClusterIP
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: troupemq
    app.kubernetes.io/instance: troupemq
  ports:
    - name: cluster
      port: 7000
      targetPort: cluster
      protocol: TCP
---
# For clients inside the cluster.
apiVersion: v1
kind: Service
metadata:
  name: troupemq
  labels:
    app.kubernetes.io/name: troupemq
    app.kubernetes.io/instance: troupemq
    app.kubernetes.io/component: clients
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: troupemq
    app.kubernetes.io/instance: troupemq
  ports:
    - name: mqtt
      port: 1883
      targetPort: mqtt
      protocol: TCP
    - name: websocket
      port: 8000
      targetPort: websocket
      protocol: TCP
