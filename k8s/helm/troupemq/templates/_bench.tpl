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

{{/* Takes the root, and a dict with suffix, container, weight, args and optionally deadline. */}}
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
      args:
        - bench
        {{- toYaml $pod.args | nindent 8 }}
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
{{- end -}}
