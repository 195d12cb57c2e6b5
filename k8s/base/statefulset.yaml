apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: troupemq
  labels:
    app.kubernetes.io/name: troupemq
    app.kubernetes.io/instance: troupemq
spec:
  replicas: 1
  serviceName: troupemq-peers
  # Pods must start in parallel, because they wait for a majority to become ready. Before Kubernetes
  # 1.37, a rolling update then deletes the next pod even if another is down, so that pod delays its
  # stop while the majority needs it (TROUPEMQ_MAJORITY_WAIT).
  podManagementPolicy: Parallel
  # Kubernetes 1.37 deletes all old pods that are not available at once. So there must be no
  # minReadySeconds, during which a serving pod is not available. And without a partition, a deleted
  # pod can return with the old revision and be deleted again forever.
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      partition: 0
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: troupemq
      app.kubernetes.io/instance: troupemq
  template:
    metadata:
      labels:
        app.kubernetes.io/name: troupemq
        app.kubernetes.io/instance: troupemq
    spec:
      serviceAccountName: troupemq
      # The broker uses DNS and never calls the Kubernetes API.
      automountServiceAccountToken: false
      enableServiceLinks: false
      # 5 (preStop) + 300 (TROUPEMQ_MAJORITY_WAIT) + 26 (shutdown/timeout of config.xml) + 5.
      terminationGracePeriodSeconds: 336
      securityContext:
        runAsNonRoot: true
        runAsUser: 10000
        runAsGroup: 10000
        fsGroup: 10000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      # The scheduler ignores the constraints below on machines without a zone label.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: troupemq
                    app.kubernetes.io/instance: troupemq
      # With `Honor`, tainted, cordoned and dead machines do not count as empty places.
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: troupemq
              app.kubernetes.io/instance: troupemq
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: troupemq
              app.kubernetes.io/instance: troupemq
      containers:
        - name: troupemq
          image: "troupemq:0.6.0"
          imagePullPolicy: IfNotPresent
          command: ["troupemq"]
          args: ["start", "--config", "/etc/troupemq/conf/config.xml", "--log", "info"]
          # Commands default to ./data, so `kubectl exec POD -- troupemq cluster status` needs no
          # --data.
          workingDir: /var/lib/troupemq
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: TROUPEMQ_CLUSTER_SECRET
              valueFrom:
                secretKeyRef:
                  name: troupemq-cluster
                  key: secret
            - name: EXPECTED_NODES
              valueFrom:
                configMapKeyRef:
                  name: troupemq-founding
                  key: expected-nodes
            - name: TROUPEMQ_BOOTSTRAP
              valueFrom:
                configMapKeyRef:
                  name: troupemq-founding
                  key: bootstrap
                  optional: true
            - name: TROUPEMQ_SEED_SERVICE
              value: troupemq-seed:7000
            - name: TROUPEMQ_DEMOTE_DEAD_VOTERS_AFTER
              value: "15"
            - name: TROUPEMQ_MAJORITY_WAIT
              value: "300"
            # Kubernetes copies this label from the machine, from version 1.35 on. Without it, the
            # value is empty.
            - name: TROUPEMQ_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
          ports:
            - name: mqtt
              containerPort: 1883
              protocol: TCP
            - name: websocket
              containerPort: 8000
              protocol: TCP
            - name: cluster
              containerPort: 7000
              protocol: TCP
            - name: http
              containerPort: 8080
              protocol: TCP
            - name: health
              containerPort: 8889
              protocol: TCP
            - name: metrics
              containerPort: 9399
              protocol: TCP
          # The health API starts after the data is opened, which can be slow after a crash.
          startupProbe:
            httpGet:
              path: /api/v1/health/liveness
              port: health
            periodSeconds: 1
            timeoutSeconds: 3
            failureThreshold: 600
            terminationGracePeriodSeconds: 36
          # Succeeds whenever the process responds, even while it waits for peers.
          livenessProbe:
            httpGet:
              path: /api/v1/health/liveness
              port: health
            failureThreshold: 6
            periodSeconds: 10
            timeoutSeconds: 5
            # A process that hangs is killed without the wait for the majority.
            terminationGracePeriodSeconds: 36
          # Ready: a member, caught up, a majority reachable, listeners bound, not draining.
          readinessProbe:
            httpGet:
              path: /api/v1/health/readiness
              port: health
            failureThreshold: 2
            periodSeconds: 2
            timeoutSeconds: 3
          lifecycle:
            preStop:
              # The pod keeps serving until the Services have removed it. SIGTERM then disconnects
              # its clients.
              sleep:
                seconds: 5
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 500m
              memory: 512Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: ["ALL"]
          volumeMounts:
            - name: data
              mountPath: /var/lib/troupemq
            - name: config
              mountPath: /etc/troupemq/conf
              readOnly: true
            - name: users
              mountPath: /etc/troupemq/users/conf
              readOnly: true
      volumes:
        - name: config
          configMap:
            name: troupemq-config
        - name: users
          secret:
            secretName: troupemq-users
            defaultMode: 0440
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        labels:
          app.kubernetes.io/name: troupemq
          app.kubernetes.io/instance: troupemq
      spec:
        accessModes:
          - ReadWriteOnce
        resources:
          requests:
            storage: 8Gi
