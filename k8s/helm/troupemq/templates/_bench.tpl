{{/* The pods that run `troupemq bench` against the release. */}}

{{/* The first client listener, which is a plaintext one unless the client needs a certificate. */}}
{{- define "troupemq.benchListener" -}}
{{- $settings := .Values.tests }}
{{- $ports := include "troupemq.clientPorts" . | fromYamlArray }}
{{- $listener := first $ports | default dict }}
{{- if and .Values.tls.enabled $settings.certificateSecret }}
{{- $listener = dict "name" "mqtts" "port" .Values.tls.mqttPort }}
{{- end }}
{{- toYaml $listener }}
{{- end -}}

{{/* The Secret with the login, if the chart knows one. */}}
{{- define "troupemq.benchLogin" -}}
{{- $settings := .Values.tests }}
{{- $settings.loginSecret | default (ternary (include "troupemq.usersSecret" .) "" (not (empty (include "troupemq.hasUsers" .)))) }}
{{- end -}}

{{/* The options for a listener, as a YAML list. Takes the root and the listener. */}}
{{- define "troupemq.benchOptions" -}}
{{- $listener := (index . 1).name | default "" }}
{{- with index . 0 }}
{{- if eq $listener "websocket" }}
- --ws={{ .Values.listeners.websocket.path }}
{{- else if eq $listener "mqtts" }}
- --tls
# The certificate need not name the pods.
- --insecure
{{- if .Values.tests.certificateSecret }}
- --cert=/etc/troupemq/client/tls.crt
- --key=/etc/troupemq/client/tls.key
{{- end }}
{{- end }}
{{- end }}
{{- end -}}

{{/*
Takes the root, and a dict with suffix, container, weight and optionally deadline and annotations. With args, the pod
runs `troupemq bench`. Without them, it waits for `kubectl exec`.
*/}}
{{- define "troupemq.benchPod" -}}
{{- $pod := index . 1 }}
{{- with index . 0 }}
{{- $settings := .Values.tests }}
{{- $listener := include "troupemq.benchListener" . | fromYaml }}
{{- $login := include "troupemq.benchLogin" . -}}
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "troupemq.fullname" . }}-{{ $pod.suffix }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "troupemq.hookLabels" . | nindent 4 }}
  annotations:
    sidecar.istio.io/inject: "false"
    linkerd.io/inject: disabled
    helm.sh/hook: test
    helm.sh/hook-weight: {{ quote $pod.weight }}
    {{- with $pod.annotations }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  restartPolicy: Never
  {{- with $pod.deadline }}
  activeDeadlineSeconds: {{ . }}
  {{- end }}
  serviceAccountName: {{ include "troupemq.serviceAccount" . }}
  {{- include "troupemq.hookPodBasics" . | nindent 2 }}
  containers:
    - name: {{ $pod.container }}
      {{- include "troupemq.containerBasics" . | nindent 6 }}
      {{- if $pod.args }}
      args:
        - bench
        {{- toYaml $pod.args | nindent 8 }}
        {{- include "troupemq.benchOptions" (list . $listener) | indent 8 }}
        {{- if $login }}
        - --user=$(MQTT_USER)
        {{- end }}
      {{- else }}
      # The image has no `sleep`, so the program waits for input.
      args: [password, hash]
      stdin: true
      {{- end }}
      {{- if $login }}
      env:
        {{- range $variable, $key := dict "MQTT_USER" "user" "TROUPEMQ_MQTT_PASSWORD" "password" }}
        # Optional, so that a missing key fails the login at once and does not leave the pod waiting.
        - name: {{ $variable }}
          valueFrom:
            secretKeyRef:
              name: {{ $login }}
              key: {{ $key }}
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
{{- end -}}
