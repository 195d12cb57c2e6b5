{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "troupemq.metadata" . | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "troupemq.selector" . | nindent 6 }}
  policyTypes:
    - Ingress
    {{- if .Values.networkPolicy.restrictEgress }}
    - Egress
    {{- end }}
  ingress:
    # Traffic between pods.
    - from:
        - podSelector:
            matchLabels:
              {{- include "troupemq.selector" . | nindent 14 }}
      ports:
        - port: cluster
          protocol: TCP
    # Clients.
    - ports:
        {{- range include "troupemq.clientPorts" . | fromYamlArray }}
        - port: {{ .name }}
          protocol: TCP
        {{- end }}
      {{- with .Values.networkPolicy.clientsFrom }}
      from:
        {{- toYaml . | nindent 8 }}
        # `helm test`.
        - podSelector:
            matchLabels:
              {{- include "troupemq.hookSelector" $ | nindent 14 }}
      {{- end }}
    # Metrics and health, from this namespace and any listed peers. Probes come from the pod's host,
    # which network policies do not block.
    - from:
        - podSelector: {}
        {{- with .Values.networkPolicy.metricsFrom }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      ports:
        - port: http
          protocol: TCP
        - port: health
          protocol: TCP
        {{- if .Values.prometheus.enabled }}
        - port: metrics
          protocol: TCP
        {{- end }}
    {{- if include "troupemq.apiPort" . }}
    # The REST API, from this namespace and any listed peers.
    - from:
        - podSelector: {}
        {{- with .Values.networkPolicy.apiFrom }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      ports:
        - port: api
          protocol: TCP
    {{- end }}
  {{- if .Values.networkPolicy.restrictEgress }}
  egress:
    - to:
        - podSelector:
            matchLabels:
              {{- include "troupemq.selector" . | nindent 14 }}
      ports:
        - port: {{ .Values.cluster.port }}
          protocol: TCP
    # DNS, to any server.
    - ports:
        - port: 53
          protocol: UDP
        - port: 53
          protocol: TCP
    {{- with include "troupemq.egressPorts" . | fromYamlArray }}
    # Connectors.
    - ports:
        {{- range . }}
        - port: {{ . }}
          protocol: TCP
        {{- end }}
      {{- with $.Values.networkPolicy.connectorsTo }}
      to:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- end }}
    {{- with .Values.networkPolicy.extraEgress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- end }}
{{- end }}
