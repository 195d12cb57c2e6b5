{{- $name := include "troupemq.fullname" . }}
{{- $settings := .Values.tests }}
{{- $pods := until (min 2 .Values.replicas | int) }}
{{- $listener := include "troupemq.benchListener" . | fromYaml }}
{{- $login := include "troupemq.benchLogin" . }}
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
{{- $othersOnly := or .Values.authentication.builtIn.enabled (eq (include "troupemq.generatedUserMode" .) "false") }}
{{- if or $login $settings.certificateSecret .Values.authentication.anonymous (not $othersOnly) }}
---
# Each publisher and its subscriber connect to different pods. A lost message fails the test.
{{- $options := "--pairs=2 --qos=1 --session-expiry=60 --rate=10 --warm-up=0 --duration=2 --threads=1 --topic=troupemq-test --quiet" }}
{{- $args := concat (list "pubsub" (join "," $servers)) (splitList " " $options) }}
{{ include "troupemq.benchPod" (list . (dict "suffix" "test" "container" "delivery" "weight" 2 "deadline" 120 "args" $args)) }}
{{- end }}
