{{- if .Values.tls.certManager.enabled }}
{{- $name := include "troupemq.fullname" . }}
{{- $namespace := .Release.Namespace }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  {{- include "troupemq.metadata" . | nindent 2 }}
spec:
  secretName: {{ include "troupemq.tlsSecret" . }}
  issuerRef:
    name: {{ .Values.tls.certManager.issuerRef.name }}
    kind: {{ .Values.tls.certManager.issuerRef.kind }}
    group: {{ .Values.tls.certManager.issuerRef.group }}
  duration: {{ .Values.tls.certManager.duration }}
  renewBefore: {{ .Values.tls.certManager.renewBefore }}
  usages:
    - server auth
  privateKey:
    algorithm: ECDSA
    size: 256
    encoding: PKCS8
    rotationPolicy: Always
  dnsNames:
    {{- if .Values.tls.certManager.internalNames }}
    - {{ $name }}
    - {{ $name }}.{{ $namespace }}
    - {{ $name }}.{{ $namespace }}.svc
    - {{ $name }}.{{ $namespace }}.svc.cluster.local
    {{- if include "troupemq.apiPort" . }}
    - {{ $name }}-api
    - {{ $name }}-api.{{ $namespace }}
    - {{ $name }}-api.{{ $namespace }}.svc
    - {{ $name }}-api.{{ $namespace }}.svc.cluster.local
    {{- end }}
    # Individual pods.
    - "*.{{ $name }}-peers"
    - "*.{{ $name }}-peers.{{ $namespace }}.svc"
    - "*.{{ $name }}-peers.{{ $namespace }}.svc.cluster.local"
    {{- end }}
    {{- with .Values.tls.certManager.dnsNames }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
{{- if .Values.cluster.tls.certManager.enabled }}
{{- $name := include "troupemq.fullname" . }}
{{- $namespace := .Release.Namespace }}
---
# One certificate for all pods, used as both server and client certificate.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-peers
  namespace: {{ $namespace }}
  labels:
    {{- include "troupemq.labels" . | nindent 4 }}
spec:
  secretName: {{ include "troupemq.clusterTlsSecret" . }}
  issuerRef:
    name: {{ .Values.cluster.tls.certManager.issuerRef.name }}
    kind: {{ .Values.cluster.tls.certManager.issuerRef.kind }}
    group: {{ .Values.cluster.tls.certManager.issuerRef.group }}
  duration: {{ .Values.cluster.tls.certManager.duration }}
  renewBefore: {{ .Values.cluster.tls.certManager.renewBefore }}
  usages:
    - server auth
    - client auth
  privateKey:
    algorithm: ECDSA
    size: 256
    encoding: PKCS8
    rotationPolicy: Always
  dnsNames:
    # Pods address each other by the first name.
    - "*.{{ $name }}-peers"
    - "*.{{ $name }}-peers.{{ $namespace }}.svc"
    - "*.{{ $name }}-peers.{{ $namespace }}.svc.cluster.local"
{{- end }}
