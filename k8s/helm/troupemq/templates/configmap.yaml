{{- include "troupemq.check" . }}
{{- $name := include "troupemq.fullname" . }}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | default dict }}
{{- $live := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-config" $name) | default dict }}
{{- $inPods := include "troupemq.configAnnotations" . }}
{{- /* Pods of chart 0.1.0 mount this ConfigMap, so it must not change until the rollout has replaced them. */}}
{{- $mounted := and (dig "metadata" "annotations" "config/frozen" "" $live) (ne (dig "status" "currentRevision" "" $set) (dig "status" "updateRevision" "" $set)) }}
{{- range dig "spec" "template" "spec" "volumes" list $set }}
{{- $mounted = or $mounted (eq (dig "configMap" "name" "" .) (printf "%s-config" $name)) }}
{{- end }}
{{- $frozen := and $inPods $mounted $live.data }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-config
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "troupemq.labels" . | nindent 4 }}
  {{- if $frozen }}
  annotations:
    config/frozen: The configuration of older pods that mount this ConfigMap. Newer pods have theirs in their annotations.
  {{- else if $inPods }}
  annotations:
    config/copy: A copy for reading. Each pod has its configuration in its annotations.
  {{- end }}
data:
  {{- if $frozen }}
  {{- toYaml $live.data | nindent 2 }}
  {{ else }}
  {{- include "troupemq.configFiles" . | nindent 2 }}
  {{- end }}
---
# Separate from config.xml so that a change restarts no pods. Only pods without data use it.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-founding
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "troupemq.labels" . | nindent 4 }}
data:
  expected-nodes: {{ include "troupemq.expectedNodes" . | quote }}
  bootstrap: {{ include "troupemq.bootstrap" . }}
