{{- $name := include "troupemq.fullname" . }}
# Headless Service for peer discovery. It includes pods that are not ready, because pods must find
# each other to become ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-peers
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "troupemq.labels" . | nindent 4 }}
    app.kubernetes.io/component: peers
spec:
  type: ClusterIP
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "troupemq.selector" . | nindent 4 }}
  ports:
    - name: cluster
      port: {{ .Values.cluster.port }}
      targetPort: cluster
      protocol: TCP
    - name: http
      port: {{ .Values.http.port }}
      targetPort: http
      protocol: TCP
    {{- if .Values.prometheus.enabled }}
    - name: metrics
      port: {{ .Values.prometheus.port }}
      targetPort: metrics
      protocol: TCP
    {{- end }}
---
# Forwards to any pod. DNS caches can serve outdated pod addresses for 30 s, but this address never
# changes, so pods that all start together find each other at once.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-seed
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "troupemq.labels" . | nindent 4 }}
    app.kubernetes.io/component: seed
spec:
  type: ClusterIP
  publishNotReadyAddresses: true
  selector:
    {{- include "troupemq.selector" . | nindent 4 }}
  ports:
    - name: cluster
      port: {{ .Values.cluster.port }}
      targetPort: cluster
      protocol: TCP
---
# For clients inside the cluster.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "troupemq.labels" . | nindent 4 }}
    app.kubernetes.io/component: clients
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- with .Values.service.trafficDistribution }}
  trafficDistribution: {{ . }}
  {{- end }}
  selector:
    {{- include "troupemq.selector" . | nindent 4 }}
  {{- include "troupemq.clientServicePorts" (list . .Values.service.nodePorts) | nindent 2 }}
{{- if .Values.loadBalancer.enabled }}
{{- include "troupemq.checkLoadBalancer" . }}
---
# For clients outside.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-external
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "troupemq.labels" . | nindent 4 }}
    app.kubernetes.io/component: external
  {{- with .Values.loadBalancer.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: LoadBalancer
  {{- with .Values.loadBalancer.class }}
  loadBalancerClass: {{ . }}
  {{- end }}
  externalTrafficPolicy: {{ .Values.loadBalancer.externalTrafficPolicy }}
  {{- with .Values.loadBalancer.sourceRanges }}
  loadBalancerSourceRanges:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  selector:
    {{- include "troupemq.selector" . | nindent 4 }}
  {{- include "troupemq.clientServicePorts" (list . .Values.loadBalancer.nodePorts) | nindent 2 }}
{{- end }}
{{- with include "troupemq.apiPort" . }}
---
# The REST API and the web console. It is separate, so that exposing MQTT does not expose it.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-api
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "troupemq.labels" $ | nindent 4 }}
    app.kubernetes.io/component: api
spec:
  type: ClusterIP
  sessionAffinity: ClientIP
  selector:
    {{- include "troupemq.selector" $ | nindent 4 }}
  ports:
    - name: api
      port: {{ . }}
      targetPort: api
      protocol: TCP
{{- end }}
