{{- $name := include "troupemq.fullname" . }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "troupemq.metadata" . | nindent 2 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-peers
  # Pods must start in parallel, because they wait for a majority to become ready. Rolling updates
  # still restart one pod at a time.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  minReadySeconds: {{ .Values.minReadySeconds }}
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: {{ .Values.persistence.whenDeleted }}
    whenScaled: {{ .Values.persistence.whenScaled }}
  selector:
    matchLabels:
      {{- include "troupemq.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "troupemq.selector" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        # A configuration change triggers a rolling restart.
        checksum/config: {{ printf "%s%s" (include "troupemq.config" .) (include "troupemq.declared" .) | sha256sum }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ include "troupemq.serviceAccount" . }}
      # The broker uses DNS and never calls the Kubernetes API.
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      # {{ .Values.shutdown.noticeSeconds }} (preStop) + {{ include "troupemq.stopSeconds" . }} (shutdown/timeout of config.xml) + 5.
      terminationGracePeriodSeconds: {{ include "troupemq.graceSeconds" . }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 10000
        runAsGroup: 10000
        fsGroup: 10000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: {{ .Values.topologySpread.host }}
          labelSelector:
            matchLabels:
              {{- include "troupemq.selector" . | nindent 14 }}
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ .Values.topologySpread.zone }}
          labelSelector:
            matchLabels:
              {{- include "troupemq.selector" . | nindent 14 }}
      containers:
        - name: troupemq
          image: {{ printf "%s:%s" .Values.image.repository (default .Chart.AppVersion .Values.image.tag) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: ["troupemq"]
          args: ["start", "--config", "/etc/troupemq/conf/config.xml", "--log", {{ .Values.logLevel | quote }}]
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
                  name: {{ include "troupemq.clusterSecret" . }}
                  key: {{ .Values.cluster.secretKey }}
            - name: EXPECTED_NODES
              valueFrom:
                configMapKeyRef:
                  name: {{ $name }}-founding
                  key: expected-nodes
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            {{- range include "troupemq.clientPorts" . | fromYamlArray }}
            - name: {{ .name }}
              containerPort: {{ .port }}
              protocol: TCP
            {{- end }}
            - name: cluster
              containerPort: {{ .Values.cluster.port }}
              protocol: TCP
            - name: http
              containerPort: {{ .Values.http.port }}
              protocol: TCP
            - name: health
              containerPort: {{ .Values.health.port }}
              protocol: TCP
            {{- if .Values.prometheus.enabled }}
            - name: metrics
              containerPort: {{ .Values.prometheus.port }}
              protocol: TCP
            {{- end }}
          # The health API starts after the data is opened, which can be slow after a crash.
          startupProbe:
            httpGet:
              path: /api/v1/health/liveness
              port: health
            periodSeconds: 1
            timeoutSeconds: 3
            failureThreshold: {{ .Values.probes.startup.withinSeconds }}
          # Succeeds whenever the process responds, even while it waits for peers.
          livenessProbe:
            httpGet:
              path: /api/v1/health/liveness
              port: health
            {{- toYaml .Values.probes.liveness | nindent 12 }}
          # Ready: a member, caught up, a majority reachable, listeners bound, not draining.
          readinessProbe:
            httpGet:
              path: /api/v1/health/readiness
              port: health
            {{- toYaml .Values.probes.readiness | nindent 12 }}
          {{- if .Values.shutdown.noticeSeconds }}
          lifecycle:
            preStop:
              # The pod keeps serving until the Services have removed it. SIGTERM then disconnects
              # its clients.
              sleep:
                seconds: {{ .Values.shutdown.noticeSeconds }}
          {{- end }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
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
            {{- if include "troupemq.hasUsers" . }}
            - name: users
              mountPath: /etc/troupemq/users/conf
              readOnly: true
            {{- end }}
            {{- if .Values.tls.enabled }}
            - name: tls
              mountPath: /etc/troupemq/tls
              readOnly: true
            {{- end }}
            {{- if .Values.cluster.tls.enabled }}
            - name: cluster-tls
              mountPath: /etc/troupemq/cluster-tls
              readOnly: true
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: config
          configMap:
            name: {{ $name }}-config
        {{- if include "troupemq.hasUsers" . }}
        - name: users
          secret:
            secretName: {{ include "troupemq.usersSecret" . }}
            defaultMode: 0440
        {{- end }}
        {{- if .Values.tls.enabled }}
        - name: tls
          secret:
            secretName: {{ include "troupemq.tlsSecret" . }}
            defaultMode: 0440
        {{- end }}
        {{- if .Values.cluster.tls.enabled }}
        - name: cluster-tls
          secret:
            secretName: {{ include "troupemq.clusterTlsSecret" . }}
            defaultMode: 0440
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        labels:
          {{- include "troupemq.selector" . | nindent 10 }}
        {{- with .Values.persistence.annotations }}
        annotations:
          {{- toYaml . | nindent 10 }}
        {{- end }}
      spec:
        accessModes:
          {{- toYaml .Values.persistence.accessModes | nindent 10 }}
        {{- if not (kindIs "invalid" .Values.persistence.storageClassName) }}
        storageClassName: {{ .Values.persistence.storageClassName | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
