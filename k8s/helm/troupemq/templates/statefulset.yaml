{{- $name := include "troupemq.fullname" . }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "troupemq.metadata" . | nindent 2 }}
  annotations:
    # An upgrade that keeps this checksum skips the configuration check.
    checksum/checked: {{ include "troupemq.checkedInputs" . }}
    {{- with .Values.authentication }}
    {{- if and (.builtIn).enabled (eq (include "troupemq.generatedUserMode" $) "auto") (not (or .anonymous (include "troupemq.hasUsers" $))) }}
    secret/warning: There is no generated user. helm template and Argo CD cannot see whether there was one. If clients use it, set authentication.generatedUser=true.
    {{- end }}
    {{- end }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ $name }}-peers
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
    whenDeleted: {{ .Values.persistence.whenDeleted }}
    whenScaled: {{ .Values.persistence.whenScaled }}
  selector:
    matchLabels:
      {{- include "troupemq.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "troupemq.selector" . | nindent 8 }}
        {{- with include "troupemq.extraLabels" (list . .Values.podLabels) }}
        {{- . | nindent 8 }}
        {{- end }}
      annotations:
        # A configuration change triggers a rolling restart.
        checksum/config: {{ printf "%s%s" (include "troupemq.config" .) (include "troupemq.declared" .) | sha256sum }}
        {{- with include "troupemq.configAnnotations" . }}
        {{- . | nindent 8 }}
        {{- end }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ include "troupemq.serviceAccount" . }}
      {{- include "troupemq.podBasics" . | nindent 6 }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      # {{ .Values.shutdown.noticeSeconds }} (preStop) + {{ int .Values.shutdown.majorityWaitSeconds }} (TROUPEMQ_MAJORITY_WAIT) + {{ include "troupemq.stopSeconds" . }} (shutdown/timeout of config.xml) + 5.
      terminationGracePeriodSeconds: {{ add (include "troupemq.graceSeconds" .) (int .Values.shutdown.majorityWaitSeconds) }}
      # With `Honor`, tainted, cordoned and dead machines do not count as empty places.
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: {{ .Values.topologySpread.host }}
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels:
              {{- include "troupemq.selector" . | nindent 14 }}
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ .Values.topologySpread.zone }}
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels:
              {{- include "troupemq.selector" . | nindent 14 }}
      containers:
        - name: troupemq
          {{- include "troupemq.containerBasics" . | nindent 10 }}
          args: ["start", "--config", "/etc/troupemq/conf/config.xml", "--log", {{ .Values.logLevel | quote }}]
          # Commands default to ./data, so `kubectl exec POD -- troupemq cluster status` needs no
          # --data.
          workingDir: /var/lib/troupemq
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            {{- include "troupemq.env" . | nindent 12 }}
          ports:
            {{- range include "troupemq.clientPorts" . | fromYamlArray }}
            - name: {{ .name }}
              containerPort: {{ .port }}
              protocol: TCP
            {{- end }}
            {{- with include "troupemq.apiPort" . }}
            - name: api
              containerPort: {{ . }}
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
            terminationGracePeriodSeconds: {{ include "troupemq.graceSeconds" . }}
          # Succeeds whenever the process responds, even while it waits for peers.
          livenessProbe:
            httpGet:
              path: /api/v1/health/liveness
              port: health
            {{- toYaml .Values.probes.liveness | nindent 12 }}
            # A process that hangs is killed without the wait for the majority.
            terminationGracePeriodSeconds: {{ include "troupemq.graceSeconds" . }}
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
          volumeMounts:
            - name: data
              mountPath: /var/lib/troupemq
            {{- include "troupemq.configMounts" . | nindent 12 }}
      volumes:
        {{- include "troupemq.configVolumes" . | nindent 8 }}
      {{- with include "troupemq.affinity" . | fromYaml }}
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
