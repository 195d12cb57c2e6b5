{{- if .Values.podDisruptionBudget.enabled }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "troupemq.metadata" . | nindent 2 }}
spec:
  {{- /* A group has at most five voters, so three evictions could take its majority. */}}
  maxUnavailable: {{ min 2 (int .Values.podDisruptionBudget.maxUnavailable) }}
  # A pod that is not ready serves no clients, so it may always be evicted.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "troupemq.selector" . | nindent 6 }}
{{- end }}
