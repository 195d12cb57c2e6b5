{{/* Parts of a pod that the StatefulSet and the hooks share. */}}

{{/* Takes a security context. Null fields are left out, because Helm does not always remove them. */}}
{{- define "troupemq.securityContext" -}}
{{- $context := dict -}}
{{- range $field, $value := . -}}
{{- if not (kindIs "invalid" $value) }}{{ $_ := set $context $field $value }}{{ end -}}
{{- end -}}
securityContext:
  {{- toYaml $context | nindent 2 }}
{{- end -}}

{{- define "troupemq.podBasics" -}}
# The broker uses DNS and never calls the Kubernetes API.
automountServiceAccountToken: false
enableServiceLinks: false
{{ include "troupemq.securityContext" .Values.podSecurityContext }}
{{- with .Values.imagePullSecrets }}
imagePullSecrets:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{- define "troupemq.containerBasics" -}}
image: {{ printf "%s:%s" .Values.image.repository (default .Chart.AppVersion .Values.image.tag) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
command: ["troupemq"]
{{ include "troupemq.securityContext" .Values.securityContext }}
{{- end -}}

{{/* All variables but POD_NAME. */}}
{{- define "troupemq.env" -}}
{{- $name := include "troupemq.fullname" . -}}
- name: TROUPEMQ_CLUSTER_SECRET
  valueFrom:
    secretKeyRef:
      name: {{ include "troupemq.clusterSecret" . }}
      key: {{ .Values.cluster.secretKey }}
- name: EXPECTED_NODES
  valueFrom:
    configMapKeyRef:
      name: {{ $name }}-founding
      key: expected-nodes
- name: TROUPEMQ_BOOTSTRAP
  valueFrom:
    configMapKeyRef:
      name: {{ $name }}-founding
      key: bootstrap
      optional: true
- name: TROUPEMQ_SEED_SERVICE
  value: {{ $name }}-seed:{{ .Values.cluster.port }}
- name: TROUPEMQ_DEMOTE_DEAD_VOTERS_AFTER
  value: {{ .Values.cluster.demoteDeadVotersAfterSeconds | int | quote }}
- name: TROUPEMQ_MAJORITY_WAIT
  value: {{ int .Values.shutdown.majorityWaitSeconds | quote }}
{{- $hasOwnZone := false }}
{{- range .Values.extraEnv }}
{{- $hasOwnZone = or $hasOwnZone (eq .name "TROUPEMQ_ZONE") }}
{{- end }}
{{- if not $hasOwnZone }}
# Kubernetes copies this label from the machine, from version 1.35 on. Without it, the value is empty.
- name: TROUPEMQ_ZONE
  valueFrom:
    fieldRef:
      fieldPath: metadata.labels['topology.kubernetes.io/zone']
{{- end }}
{{- with .Values.cluster.podZones }}
{{- $pairs := list }}
{{- range $ordinal, $zone := . }}
{{- $pairs = append $pairs (printf "%s-%d=%s" $name $ordinal $zone) }}
{{- end }}
- name: TROUPEMQ_NODE_ZONES
  value: {{ join "," $pairs | quote }}
{{- end }}
{{- include "troupemq.serviceEnv" . }}
{{- with .Values.extraEnv }}
{{- toYaml . | nindent 0 }}
{{- end }}
{{- end -}}

{{/* The files of /etc/troupemq/conf, as a YAML map. */}}
{{- define "troupemq.configFiles" -}}
config.xml: |
  {{- include "troupemq.config" . | nindent 2 }}
{{- if .Values.declaredSharedSubscriptions }}
declared-shared-subscriptions.xml: |
  {{- include "troupemq.declared" . | nindent 2 }}
{{- end }}
{{- range $name, $values := include "troupemq.extensions" . | fromYaml }}
{{- with .config }}
{{ $name }}.xml: |
  {{- . | trim | nindent 2 }}
{{- end }}
{{- end }}
{{ end -}}

{{/*
The same files as pod annotations. They are part of the pod template, so each revision of the StatefulSet has its own.
One ConfigMap per revision would not do: Helm deletes it while old pods still need it, and if it is kept, Helm 3 cannot
roll back to it. Empty if the files come near the limit of 256 KiB for annotations; pods then mount the ConfigMap.
*/}}
{{- define "troupemq.configAnnotations" -}}
{{- $files := include "troupemq.configFiles" . -}}
{{- if le (len $files) 200000 -}}
{{- $annotations := dict -}}
{{- range $file, $text := fromYaml $files -}}
{{- $_ := set $annotations (printf "config/%s" $file) $text -}}
{{- end -}}
{{- toYaml $annotations }}
{{ end -}}
{{- end -}}

{{- define "troupemq.configMounts" -}}
- name: config
  mountPath: /etc/troupemq/conf
  readOnly: true
{{- if include "troupemq.hasUsers" . }}
- name: users
  mountPath: /etc/troupemq/users/conf
  readOnly: true
{{- end }}
{{- if .Values.tls.enabled }}
- name: tls
  mountPath: /etc/troupemq/tls
  readOnly: true
{{- end }}
{{- if .Values.tls.clientCaSecret }}
- name: client-ca
  mountPath: /etc/troupemq/client-ca
  readOnly: true
{{- end }}
{{- if .Values.cluster.tls.enabled }}
- name: cluster-tls
  mountPath: /etc/troupemq/cluster-tls
  readOnly: true
{{- end }}
{{- include "troupemq.serviceMounts" . }}
{{- with .Values.extraVolumeMounts }}
{{- toYaml . | nindent 0 }}
{{- end }}
{{- end -}}

{{- define "troupemq.configVolumes" -}}
- name: config
  {{- if include "troupemq.configAnnotations" . }}
  downwardAPI:
    items:
      {{- range $file, $_ := include "troupemq.configFiles" . | fromYaml }}
      - path: {{ $file }}
        fieldRef:
          fieldPath: metadata.annotations['config/{{ $file }}']
      {{- end }}
  {{- else }}
  configMap:
    name: {{ include "troupemq.fullname" . }}-config
  {{- end }}
{{- if include "troupemq.hasUsers" . }}
- name: users
  secret:
    secretName: {{ include "troupemq.usersSecret" . }}
    defaultMode: 0440
{{- end }}
{{- if .Values.tls.enabled }}
- name: tls
  secret:
    secretName: {{ include "troupemq.tlsSecret" . }}
    defaultMode: 0440
{{- end }}
{{- with .Values.tls.clientCaSecret }}
- name: client-ca
  secret:
    secretName: {{ quote . }}
    defaultMode: 0440
    {{- /* The Secret may also hold the CA's key. */}}
    items:
      - key: ca.crt
        path: ca.crt
{{- end }}
{{- if .Values.cluster.tls.enabled }}
- name: cluster-tls
  secret:
    secretName: {{ include "troupemq.clusterTlsSecret" . }}
    defaultMode: 0440
{{- end }}
{{- include "troupemq.serviceVolumes" . }}
{{- with .Values.extraVolumes }}
{{- toYaml . | nindent 0 }}
{{- end }}
{{- end -}}

{{/* A checksum of everything that the Job of the configuration check depends on. */}}
{{- define "troupemq.checkedInputs" -}}
{{- $parts := list -}}
{{- range list "configFiles" "hookPodBasics" "containerBasics" "env" "configMounts" "configVolumes" -}}
{{- $parts = append $parts (include (printf "troupemq.%s" .) $) -}}
{{- end -}}
{{- join "\n" $parts | sha256sum -}}
{{- end -}}

{{/*
The user's affinity, plus a preference for separate machines. The scheduler ignores all ScheduleAnyway constraints on a
machine that lacks the label of one of them, and many clusters have no zone labels.
*/}}
{{- define "troupemq.affinity" -}}
{{- $affinity := deepCopy (.Values.affinity | default dict) -}}
{{- if and (eq .Values.topologySpread.host "ScheduleAnyway") (not (hasKey $affinity "podAntiAffinity")) -}}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "troupemq.selector" . | fromYaml)) -}}
{{- $_ := set $affinity "podAntiAffinity" (dict "preferredDuringSchedulingIgnoredDuringExecution" (list (dict "weight" 100 "podAffinityTerm" $term))) -}}
{{- end -}}
{{- toYaml $affinity -}}
{{- end -}}

{{/* Selects hook pods. The name differs from the broker's, so that its Services and its budget leave them out. */}}
{{- define "troupemq.hookSelector" -}}
app.kubernetes.io/name: {{ include "troupemq.name" . }}-hook
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{- define "troupemq.hookLabels" -}}
{{- toYaml (merge (include "troupemq.hookSelector" . | fromYaml) (include "troupemq.extraLabels" (list . .Values.podLabels) | fromYaml)) -}}
{{- end -}}

{{/* Hook pods request little, so that they fit beside the brokers. */}}
{{- define "troupemq.hookResources" -}}
requests:
  cpu: 10m
  memory: 32Mi
{{- with (.Values.resources).limits }}
limits:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}
