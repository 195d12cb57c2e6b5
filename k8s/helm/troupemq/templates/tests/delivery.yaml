{{- $name := include "troupemq.fullname" . }}
{{- $settings := .Values.tests | default dict }}
{{- $pods := until (min 2 .Values.replicas | int) }}
{{- /* The first client listener, which is a plaintext one unless the client needs a certificate. */}}
{{- $ports := include "troupemq.clientPorts" . | fromYamlArray }}
{{- $listener := first $ports | default dict }}
{{- if and .Values.tls.enabled $settings.certificateSecret }}
{{- $listener = dict "name" "mqtts" "port" .Values.tls.mqttPort }}
{{- end }}
{{- $login := $settings.loginSecret | default (ternary (include "troupemq.usersSecret" .) "" (not (empty (include "troupemq.hasUsers" .)))) }}
{{- $servers := list }}
{{- range $pods }}
{{- $servers = append $servers (printf "%s-%d.%s-peers:%d" $name . $name ($listener.port | int)) }}
{{- end }}
# Waits until the pods are ready under their names. After a pod starts, DNS caches can lag by 30 s.
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-test-ready
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "troupemq.hookLabels" . | nindent 4 }}
  annotations:
    sidecar.istio.io/inject: "false"
    linkerd.io/inject: disabled
    helm.sh/hook: test
    helm.sh/hook-weight: "1"
spec:
  restartPolicy: OnFailure
  activeDeadlineSeconds: 180
  serviceAccountName: {{ include "troupemq.serviceAccount" . }}
  {{- include "troupemq.hookPodBasics" . | nindent 2 }}
  {{- range $pods }}
  {{ eq . (last $pods) | ternary "containers" "initContainers" }}:
    - name: pod-{{ . }}
      {{- include "troupemq.containerBasics" $ | nindent 6 }}
      args: ["health", "--url", "http://{{ $name }}-{{ . }}.{{ $name }}-peers:{{ $.Values.health.port }}"]
      resources:
        {{- include "troupemq.hookResources" $ | nindent 8 }}
  {{- end }}
{{- /* With built-in or external users alone, the chart knows no login. */}}
{{- $othersOnly := or (.Values.authentication.builtIn).enabled (eq (include "troupemq.generatedUserMode" .) "false") }}
{{- if or $login $settings.certificateSecret .Values.authentication.anonymous (not $othersOnly) }}
---
# Each publisher and its subscriber connect to different pods. A lost message fails the test.
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-test
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "troupemq.hookLabels" . | nindent 4 }}
  annotations:
    sidecar.istio.io/inject: "false"
    linkerd.io/inject: disabled
    helm.sh/hook: test
    helm.sh/hook-weight: "2"
spec:
  restartPolicy: Never
  activeDeadlineSeconds: 120
  serviceAccountName: {{ include "troupemq.serviceAccount" . }}
  {{- include "troupemq.hookPodBasics" . | nindent 2 }}
  containers:
    - name: delivery
      {{- include "troupemq.containerBasics" . | nindent 6 }}
      args:
        - bench
        - pubsub
        - {{ join "," $servers }}
        - --pairs=2
        - --qos=1
        - --session-expiry=60
        - --rate=10
        - --warm-up=0
        - --duration=2
        - --threads=1
        - --topic=troupemq-test
        - --quiet
        {{- if eq ($listener.name | default "") "websocket" }}
        - --ws={{ .Values.listeners.websocket.path }}
        {{- else if eq ($listener.name | default "") "mqtts" }}
        - --tls
        # The certificate need not name the pods.
        - --insecure
        {{- if $settings.certificateSecret }}
        - --cert=/etc/troupemq/client/tls.crt
        - --key=/etc/troupemq/client/tls.key
        {{- end }}
        {{- end }}
        {{- if $login }}
        - --user=$(MQTT_USER)
        - --password=$(MQTT_PASSWORD)
      env:
        {{- range list "user" "password" }}
        # Optional, so that a missing key fails the login at once and does not leave the pod waiting.
        - name: MQTT_{{ upper . }}
          valueFrom:
            secretKeyRef:
              name: {{ $login }}
              key: {{ . }}
              optional: true
        {{- end }}
        {{- end }}
      resources:
        {{- include "troupemq.hookResources" . | nindent 8 }}
      {{- with $settings.certificateSecret }}
      volumeMounts:
        - name: client
          mountPath: /etc/troupemq/client
          readOnly: true
  volumes:
    - name: client
      secret:
        secretName: {{ . }}
        defaultMode: 0440
      {{- end }}
{{- end }}
