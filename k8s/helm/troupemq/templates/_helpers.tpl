{{/* The chart's name is its alias in a parent chart, which may have capitals and underscores. */}}
{{- define "troupemq.name" -}}
{{- default (lower .Chart.Name | replace "_" "-") .Values.nameOverride | trunc 40 | trimSuffix "-" -}}
{{- end -}}

{{/* Pod and node names derive from this name. Derived names add up to 10 characters. */}}
{{- define "troupemq.fullname" -}}
{{- if .Values.fullnameOverride -}}
{{- .Values.fullnameOverride | trunc 50 | trimSuffix "-" -}}
{{- else if contains (include "troupemq.name" .) .Release.Name -}}
{{- .Release.Name | trunc 50 | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-%s" .Release.Name (include "troupemq.name" .) | trunc 50 | trimSuffix "-" -}}
{{- end -}}
{{- end -}}

{{- define "troupemq.selector" -}}
app.kubernetes.io/name: {{ include "troupemq.name" . }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{- define "troupemq.ownLabels" -}}
{{ include "troupemq.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name (.Chart.Version | replace "+" "_") }}
{{- end -}}

{{/* Takes the root and an object's extra labels, which take precedence over commonLabels. */}}
{{- define "troupemq.extraLabels" -}}
{{- with mergeOverwrite (dict) ((index . 0).Values.commonLabels | default dict) (index . 1 | default dict) -}}
{{- toYaml . -}}
{{- end -}}
{{- end -}}

{{- define "troupemq.labels" -}}
{{ include "troupemq.ownLabels" . }}
{{- with .Values.commonLabels }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- define "troupemq.metadata" -}}
name: {{ include "troupemq.fullname" . }}
namespace: {{ .Release.Namespace }}
labels:
  {{- include "troupemq.labels" . | nindent 2 }}
{{- end -}}

{{- define "troupemq.serviceAccount" -}}
{{- if .Values.serviceAccount.create -}}
{{- default (include "troupemq.fullname" .) .Values.serviceAccount.name -}}
{{- else -}}
{{- default "default" .Values.serviceAccount.name -}}
{{- end -}}
{{- end -}}

{{- define "troupemq.clusterSecret" -}}
{{- default (printf "%s-cluster" (include "troupemq.fullname" .)) .Values.cluster.existingSecret -}}
{{- end -}}

{{- define "troupemq.usersSecret" -}}
{{- default (printf "%s-users" (include "troupemq.fullname" .)) .Values.authentication.existingSecret -}}
{{- end -}}

{{- define "troupemq.tlsSecret" -}}
{{- default (printf "%s-tls" (include "troupemq.fullname" .)) .Values.tls.secretName -}}
{{- end -}}

{{- define "troupemq.clusterTlsSecret" -}}
{{- default (printf "%s-peers-tls" (include "troupemq.fullname" .)) .Values.cluster.tls.secretName -}}
{{- end -}}

{{- define "troupemq.hasPlain" -}}
{{- if not (and .Values.tls.enabled .Values.tls.only) -}}true{{- end -}}
{{- end -}}

{{/* Client ports as a YAML list of name and port. */}}
{{- define "troupemq.clientPorts" -}}
{{- include "troupemq.mqttPorts" . }}
{{- include "troupemq.servicePorts" . }}
{{- end -}}

{{/* All ports on the pod's address, as a YAML list of name and port. */}}
{{- define "troupemq.podPorts" -}}
{{- include "troupemq.clientPorts" . }}
- {name: cluster.port, port: {{ .Values.cluster.port }}}
- {name: http.port, port: {{ .Values.http.port }}}
- {name: health.port, port: {{ .Values.health.port }}}
{{- if .Values.prometheus.enabled }}
- {name: prometheus.port, port: {{ .Values.prometheus.port }}}
{{- end }}
{{- with include "troupemq.apiPort" . }}
- {name: restApi.port, port: {{ . }}}
{{- end }}
{{- end -}}

{{- define "troupemq.mqttPorts" -}}
{{- if include "troupemq.hasPlain" . }}
{{- if .Values.listeners.mqtt.enabled }}
- name: mqtt
  port: {{ .Values.listeners.mqtt.port }}
{{- end }}
{{- if .Values.listeners.websocket.enabled }}
- name: websocket
  port: {{ .Values.listeners.websocket.port }}
{{- end }}
{{- end }}
{{- if .Values.tls.enabled }}
- name: mqtts
  port: {{ .Values.tls.mqttPort }}
- name: wss
  port: {{ .Values.tls.websocketPort }}
{{- end }}
{{- end -}}

{{- define "troupemq.expectedNodes" -}}
{{- if kindIs "invalid" .Values.cluster.expectedNodes -}}
{{- .Values.replicas | int -}}
{{- else -}}
{{- .Values.cluster.expectedNodes | int -}}
{{- end -}}
{{- end -}}

{{/*
When pods without data may create a cluster. A pod that is ready proves that a cluster exists, and `manual` then stays.
With more expected nodes than pods, `all` could never be met.
*/}}
{{- define "troupemq.bootstrap" -}}
{{- $name := include "troupemq.fullname" . -}}
{{- $mode := .Values.cluster.bootstrap -}}
{{- if ne $mode "auto" -}}
{{- $mode -}}
{{- else if dig "status" "readyReplicas" 0 (lookup "apps/v1" "StatefulSet" .Release.Namespace $name | default dict) -}}
manual
{{- else if eq "manual" (dig "data" "bootstrap" "" (lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-founding" $name) | default dict)) -}}
manual
{{- else if gt (include "troupemq.expectedNodes" . | int) (.Values.replicas | int) -}}
majority
{{- else -}}
all
{{- end -}}
{{- end -}}

{{/* The broker's shutdown timeout in seconds; values.yaml explains the formula. The broker reserves
2 s for leadership handover and 4 s for the steps after clients are disconnected. */}}
{{- define "troupemq.stopSeconds" -}}
{{- $rate := .Values.shutdown.clientsPerSecond | int -}}
{{- $clients := .Values.shutdown.clientsPerNode | int -}}
{{- $parting := div (sub (add $clients $rate) 1) $rate -}}
{{- max 10 (add (.Values.shutdown.delaySeconds | int) 2 $parting 4) -}}
{{- end -}}

{{/* The time for a stop that does not wait for the majority. */}}
{{- define "troupemq.graceSeconds" -}}
{{- add (.Values.shutdown.noticeSeconds | int) (include "troupemq.stopSeconds" . | int) 5 -}}
{{- end -}}

{{/* Checks that the values schema cannot express. */}}
{{- define "troupemq.check" -}}
{{- include "troupemq.checkServices" . -}}
{{- include "troupemq.checkSecrets" . -}}
{{- include "troupemq.checkNodePorts" . -}}
{{- include "troupemq.checkProxies" . -}}
{{- range splitList "," .Values.logLevel -}}
{{- if not (regexMatch `^(?i)([a-z0-9_:]+=)?(off|error|warn|info|debug|trace|[0-5])$` .) -}}
{{- fail (printf "logLevel has %q, with which no pod would start: use a level such as info, or a filter such as info,troupemq::cluster=debug" .) -}}
{{- end -}}
{{- end -}}
{{- range $label, $_ := .Values.commonLabels -}}
{{- if or (hasKey (include "troupemq.ownLabels" $ | fromYaml) $label) (eq $label "app.kubernetes.io/component") -}}
{{- fail (printf "commonLabels has %s, which the chart sets itself: remove it" $label) -}}
{{- end -}}
{{- end -}}
{{- if not (trim (include "troupemq.mqttPorts" .)) -}}
{{- fail "no client listener is enabled: set listeners.mqtt.enabled, listeners.websocket.enabled or tls.enabled" -}}
{{- end -}}
{{- if and .Values.tls.enabled (not .Values.tls.secretName) (not .Values.tls.certManager.enabled) -}}
{{- fail "tls.enabled needs a certificate: name a Secret with tls.crt and tls.key in tls.secretName, or set tls.certManager.enabled" -}}
{{- end -}}
{{- if and .Values.tls.certManager.enabled (not .Values.tls.enabled) -}}
{{- fail "tls.certManager.enabled has no effect without tls.enabled: set tls.enabled=true" -}}
{{- end -}}
{{- if and .Values.tls.certManager.enabled (not .Values.tls.certManager.issuerRef.name) -}}
{{- fail "tls.certManager.issuerRef.name is empty: name the Issuer or ClusterIssuer that signs the certificate" -}}
{{- end -}}
{{- if and .Values.tls.certManager.enabled (not .Values.tls.certManager.internalNames) (not .Values.tls.certManager.dnsNames) -}}
{{- fail "tls.certManager.internalNames is false, so the certificate has no name: list the public names in tls.certManager.dnsNames" -}}
{{- end -}}
{{- if and .Values.tls.clientCaSecret (eq .Values.tls.clientAuthentication "NONE") -}}
{{- fail "tls.clientCaSecret has no effect, because clients are not asked for a certificate: set tls.clientAuthentication to OPTIONAL or REQUIRED" -}}
{{- end -}}
{{- if and (ne .Values.tls.clientAuthentication "NONE") (not .Values.tls.enabled) -}}
{{- fail "tls.clientAuthentication has no effect without tls.enabled: set tls.enabled=true" -}}
{{- end -}}
{{- $away := max 1 (div (sub (int .Values.replicas) 1) 2) -}}
{{- if and .Values.podDisruptionBudget.enabled (gt (int .Values.podDisruptionBudget.maxUnavailable) (int $away)) -}}
{{- fail (printf "podDisruptionBudget.maxUnavailable is %d, but the maximum for replicas=%d is %d: lower it, or evictions could remove a majority of the nodes" (int .Values.podDisruptionBudget.maxUnavailable) (int .Values.replicas) $away) -}}
{{- end -}}
{{- with .Values.cluster.tls -}}
{{- if and .enabled (not .secretName) (not .certManager.enabled) -}}
{{- fail "cluster.tls.enabled needs a certificate: name a Secret with tls.crt, tls.key and ca.crt in cluster.tls.secretName, or set cluster.tls.certManager.enabled" -}}
{{- end -}}
{{- if and (or .certManager.enabled .optional) (not .enabled) -}}
{{- fail "cluster.tls.certManager.enabled and cluster.tls.optional have no effect without cluster.tls.enabled: set cluster.tls.enabled=true" -}}
{{- end -}}
{{- if and .certManager.enabled (not .certManager.issuerRef.name) -}}
{{- fail "cluster.tls.certManager.issuerRef.name is empty: name an Issuer or ClusterIssuer that signs only the pods' certificate" -}}
{{- end -}}
{{- end -}}
{{- if .Values.authentication.clientCertificate.enabled -}}
{{- if or (not .Values.tls.enabled) (eq .Values.tls.clientAuthentication "NONE") -}}
{{- fail "authentication.clientCertificate.enabled needs tls.enabled, and tls.clientAuthentication set to OPTIONAL or REQUIRED: otherwise clients are not asked for a certificate" -}}
{{- end -}}
{{- end -}}
{{- if gt (include "troupemq.stopSeconds" . | int) 86400 -}}
{{- fail (printf "shutdown: disconnecting %d clients at %d per second takes %s seconds, but the limit is 86400 including delaySeconds: raise shutdown.clientsPerSecond" (.Values.shutdown.clientsPerNode | int) (.Values.shutdown.clientsPerSecond | int) (include "troupemq.stopSeconds" .)) -}}
{{- end -}}
{{- if and .Values.authentication.anonymous .Values.authentication.existingSecret -}}
{{- fail "authentication.anonymous and authentication.existingSecret are mutually exclusive: set only one" -}}
{{- end -}}
{{- if and .Values.authentication.anonymous .Values.authentication.clientCertificate.enabled -}}
{{- fail "authentication.anonymous and authentication.clientCertificate.enabled are mutually exclusive: enable only one" -}}
{{- end -}}
{{- if .Values.authentication.builtIn.enabled -}}
{{- if .Values.authentication.anonymous -}}
{{- fail "authentication.anonymous and authentication.builtIn.enabled are mutually exclusive: enable only one" -}}
{{- end -}}
{{- if not (include "troupemq.apiPort" .) -}}
{{- fail "authentication.builtIn.enabled needs restApi.enabled: users are added in the console or through the REST API" -}}
{{- end -}}
{{- end -}}
{{- if and .Values.authentication.anonymous .Values.authentication.extraConfig -}}
{{- fail "authentication.anonymous and authentication.extraConfig are mutually exclusive: set only one" -}}
{{- end -}}
{{- if and .Values.cluster.secret .Values.cluster.existingSecret -}}
{{- fail "cluster.secret and cluster.existingSecret are mutually exclusive: set only one" -}}
{{- end -}}
{{- if lt (include "troupemq.expectedNodes" . | int) (.Values.replicas | int) -}}
{{- fail (printf "cluster.expectedNodes is %s but replicas is %d: pods that lose their volumes could bootstrap a second cluster; raise cluster.expectedNodes, or leave it null" (include "troupemq.expectedNodes" .) (.Values.replicas | int)) -}}
{{- end -}}
{{- if and (eq .Values.cluster.bootstrap "all") (gt (include "troupemq.expectedNodes" . | int) (.Values.replicas | int)) -}}
{{- fail "cluster.bootstrap is all, but cluster.expectedNodes exceeds replicas, so the pods would wait forever: leave cluster.expectedNodes null" -}}
{{- end -}}
{{- $running := dig "spec" "replicas" 0 (lookup "apps/v1" "StatefulSet" .Release.Namespace (include "troupemq.fullname" .) | default dict) | int -}}
{{- if and (eq $running 0) (le (mul 2 (.Values.replicas | int)) (include "troupemq.expectedNodes" . | int)) -}}
{{- fail (printf "cluster.expectedNodes is %s but replicas is %d: bootstrap needs more than half of the expected nodes, so the pods would wait forever; lower cluster.expectedNodes, or leave it null" (include "troupemq.expectedNodes" .) (.Values.replicas | int)) -}}
{{- end -}}
{{- if and (gt $running (.Values.replicas | int)) (not .Values.allowShrink) -}}
{{- $pod := printf "%s-%d" (include "troupemq.fullname" .) (sub $running 1) -}}
{{- fail (printf "replicas would go from %d to %d, but deleted pods remain members and count towards the quorum size: make each node leave first, starting with %s (kubectl -n %s exec %s -- troupemq cluster leave), then upgrade with --set allowShrink=true; to keep the pods, for example after kubectl scale, use --set replicas=%d" $running (.Values.replicas | int) $pod .Release.Namespace $pod $running) -}}
{{- end -}}
{{- with .Values.monitoring.serviceMonitor -}}
{{- if and .enabled (eq .port "metrics") (not $.Values.prometheus.enabled) -}}
{{- fail "monitoring.serviceMonitor.port is metrics, but prometheus.enabled is false: set prometheus.enabled=true or monitoring.serviceMonitor.port=http" -}}
{{- end -}}
{{- end -}}
{{- $login := .Values.authentication -}}
{{- if not (or $login.anonymous (contains "<authorize" ($login.extraConfig | default ""))) -}}
{{- if and $login.clientCertificate.enabled (not (or $login.clientCertificate.withoutPermissions ($login.builtIn).enabled (include "troupemq.hasUsers" .))) -}}
{{- fail "nothing gives a certificate its permissions: enable authentication.builtIn, or set authentication.clientCertificate.withoutPermissions to ALL" -}}
{{- end -}}
{{- if and ($login.postgresql).enabled ($login.postgresql).passwordQuery (not (or ($login.postgresql).permissionsQuery ($login.postgresql).withoutPermissions)) -}}
{{- fail "nothing gives a PostgreSQL login its permissions: set authentication.postgresql.permissionsQuery, or set authentication.postgresql.withoutPermissions to ALL" -}}
{{- end -}}
{{- end -}}
{{- $ports := dict -}}
{{- $all := include "troupemq.podPorts" . | fromYamlArray -}}
{{- with include "troupemq.localApiPort" . }}{{ $all = append $all (dict "name" "restApi.localPort" "port" .) }}{{ end -}}
{{- range $all -}}
{{- $port := .port | int | toString -}}
{{- if hasKey $ports $port -}}
{{- fail (printf "port %s is used by both %s and %s: change one of them" $port (get $ports $port) .name) -}}
{{- end -}}
{{- $_ := set $ports $port .name -}}
{{- end -}}
{{- end -}}

{{/* The pod settings of the configuration check and the tests. They run the broker's image, so they need its machines. */}}
{{- define "troupemq.hookPodBasics" -}}
{{ include "troupemq.podBasics" . }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ . }}
{{- end }}
{{- with (.Values.affinity | default dict).nodeAffinity }}
affinity:
  nodeAffinity:
    {{- toYaml . | nindent 4 }}
{{- end }}
{{- end }}
