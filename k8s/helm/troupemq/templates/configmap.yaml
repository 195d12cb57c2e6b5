{{- include "troupemq.check" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "troupemq.fullname" . }}-config
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "troupemq.labels" . | nindent 4 }}
data:
  config.xml: |
    {{- include "troupemq.config" . | nindent 4 }}
  {{- if .Values.declaredSharedSubscriptions }}
  declared-shared-subscriptions.xml: |
    {{- include "troupemq.declared" . | nindent 4 }}
  {{- end }}
---
# Separate from config.xml so that a change restarts no pods. Only pods without data use it.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "troupemq.fullname" . }}-founding
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "troupemq.labels" . | nindent 4 }}
data:
  expected-nodes: {{ include "troupemq.expectedNodes" . | quote }}
