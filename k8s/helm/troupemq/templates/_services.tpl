{{/* The optional services: connectors, SSE, KubeMQ and the REST API. */}}

{{/* The ports that clients use beside the MQTT listeners, as a YAML list of name and port. */}}
{{- define "troupemq.servicePorts" -}}
{{- if .Values.sse.enabled }}
- name: sse
  port: {{ .Values.sse.port }}
{{- end }}
{{- if .Values.kubemq.mqtt.enabled }}
- name: kubemq-mqtt
  port: {{ .Values.kubemq.mqtt.port }}
{{- end }}
{{- if .Values.kubemq.grpc.enabled }}
- name: kubemq-grpc
  port: {{ .Values.kubemq.grpc.port }}
{{- end }}
{{- end -}}

{{/* The REST API's port, or nothing if it is off. */}}
{{- define "troupemq.apiPort" -}}
{{- if .Values.restApi.enabled }}{{ .Values.restApi.port }}{{ end -}}
{{- end -}}

{{/*
The port of the API's plaintext listener on loopback, or nothing if the API has no TLS. Commands in the pod cannot use
HTTPS, because the certificate need not name localhost, and its Secret need not contain the CA.
*/}}
{{- define "troupemq.localApiPort" -}}
{{- if and (include "troupemq.apiPort" .) .Values.tls.enabled -}}
{{- $free := untilStep 8890 8990 1 -}}
{{- range include "troupemq.podPorts" . | fromYamlArray }}{{ $free = without $free (int .port) }}{{ end -}}
{{- .Values.restApi.localPort | default (first $free) -}}
{{- end -}}
{{- end -}}

{{/* The API login for commands in `kubectl exec`, unless extraEnv has a part of one. */}}
{{- define "troupemq.commandEnv" -}}
{{- $hasOwn := false }}
{{- range .Values.extraEnv }}
{{- $hasOwn = or $hasOwn (has .name (list "TROUPEMQ_URL" "TROUPEMQ_USER" "TROUPEMQ_PASSWORD")) }}
{{- end }}
{{- if not $hasOwn }}
- name: TROUPEMQ_URL
  value: http://127.0.0.1:{{ include "troupemq.localApiPort" . | default (include "troupemq.apiPort" .) }}
- name: TROUPEMQ_USER
  value: {{ .Values.restApi.user | quote }}
{{- include "troupemq.secretVariable" (list "TROUPEMQ_PASSWORD" (include "troupemq.apiSecret" .) "password") }}
{{- end }}
{{- end -}}

{{- define "troupemq.apiSecret" -}}
{{- default (printf "%s-api" (include "troupemq.fullname" .)) .Values.restApi.existingSecret -}}
{{- end -}}

{{/* The enabled bridges, as a YAML map from `kafka` or `bridge` to its values. */}}
{{- define "troupemq.extensions" -}}
{{- $enabled := dict -}}
{{- range $name, $values := pick .Values "kafka" "bridge" -}}
{{- if $values.enabled }}{{ $_ := set $enabled $name $values }}{{ end -}}
{{- end -}}
{{- toYaml $enabled -}}
{{- end -}}

{{/* The enabled uses of PostgreSQL, as a YAML map from `postgresql` or `postgresql-auth` to its values. */}}
{{- define "troupemq.databases" -}}
{{- $enabled := dict -}}
{{- range $name, $values := dict "postgresql" .Values.postgresql "postgresql-auth" .Values.authentication.postgresql -}}
{{- if $values.enabled }}{{ $_ := set $enabled $name $values }}{{ end -}}
{{- end -}}
{{- toYaml $enabled -}}
{{- end -}}

{{/* The elements that name a PostgreSQL server. Takes the prefix of the variables and the values. */}}
{{- define "troupemq.databaseServer" -}}
{{- $prefix := index . 0 -}}
{{- $values := index . 1 -}}
<url>{{ if $values.url }}{{ $values.url | html }}{{ else }}{{ include "troupemq.secretText" (printf "%s_URL" $prefix) }}{{ end }}</url>
{{- if $values.passwordKey }}
<password>{{ include "troupemq.secretText" (printf "%s_PASSWORD" $prefix) }}</password>
{{- end }}
{{- with $values.extraConfig }}{{ . | trim | nindent 0 }}{{ end }}
{{- end -}}

{{/* The TCP ports that the enabled connectors connect to, as a YAML list. */}}
{{- define "troupemq.egressPorts" -}}
{{- $ports := list -}}
{{- range pick .Values "kafka" "bridge" "mongodb" "webhooks" -}}
{{- if .enabled -}}
{{- range .egressPorts }}{{ $ports = append $ports (int .) }}{{ end -}}
{{- end -}}
{{- end -}}
{{- range include "troupemq.databases" . | fromYaml -}}
{{- range .egressPorts }}{{ $ports = append $ports (int .) }}{{ end -}}
{{- end -}}
{{- with include "troupemq.oidc" . | fromYaml -}}
{{- range .egressPorts }}{{ $ports = append $ports (int .) }}{{ end -}}
{{- with regexFind ":[0-9]+$" (urlParse (.issuer | default "")).host }}{{ $ports = append $ports (trimPrefix ":" . | int) }}{{ end -}}
{{- end -}}
{{- toYaml (uniq $ports) -}}
{{- end -}}

{{/* A variable from a Secret, as XML text. Variables are inserted verbatim, and a URI may contain `&`. */}}
{{- define "troupemq.secretText" -}}
<![CDATA[{{ printf "${%s}" . }}]]>
{{- end -}}

{{- define "troupemq.secretVariable" }}
- name: {{ index . 0 }}
  valueFrom:
    secretKeyRef:
      name: {{ index . 1 }}
      key: {{ index . 2 | quote }}
{{- end -}}

{{- define "troupemq.serviceEnv" -}}
{{- if .Values.mongodb.enabled }}
{{- include "troupemq.secretVariable" (list "MONGODB_URI" .Values.mongodb.existingSecret .Values.mongodb.secretKey) }}
{{- end }}
{{- range $name, $values := include "troupemq.databases" . | fromYaml }}
{{- $prefix := $name | upper | replace "-" "_" }}
{{- if not .url }}
{{- include "troupemq.secretVariable" (list (printf "%s_URL" $prefix) .existingSecret .urlKey) }}
{{- end }}
{{- if .passwordKey }}
{{- include "troupemq.secretVariable" (list (printf "%s_PASSWORD" $prefix) .existingSecret .passwordKey) }}
{{- end }}
{{- end }}
{{- if .Values.webhooks.enabled }}
{{- range $index, $webhook := .Values.webhooks.endpoints }}
{{- range $kind, $key := dict "URL" .urlKey "SIGNATURE" .signatureKey "AUTHORIZATION" .authorizationKey }}
{{- if $key }}
{{- include "troupemq.secretVariable" (list (printf "WEBHOOK_%d_%s" $index $kind) $webhook.existingSecret $key) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- if include "troupemq.apiPort" . }}
{{- include "troupemq.secretVariable" (list "REST_API_PASSWORD" (include "troupemq.apiSecret" .) "password") }}
{{- include "troupemq.commandEnv" . }}
{{- end }}
{{- with (include "troupemq.oidc" . | fromYaml).existingSecret }}
{{- include "troupemq.secretVariable" (list "OIDC_CLIENT_SECRET" . $.Values.restApi.oidc.secretKey) }}
{{- end }}
{{- end -}}

{{- define "troupemq.serviceMounts" -}}
{{- if (include "troupemq.oidc" . | fromYaml).caSecret }}
- name: oidc-files
  mountPath: /etc/troupemq/oidc
  readOnly: true
{{- end }}
{{- range $name, $values := include "troupemq.extensions" . | fromYaml }}
- name: {{ $name }}-config
  mountPath: /etc/troupemq/extensions/hivemq-{{ $name }}-extension/conf
  readOnly: true
{{- end }}
{{- range $name, $values := merge (include "troupemq.extensions" . | fromYaml) (include "troupemq.databases" . | fromYaml) }}
{{- if .filesSecret }}
- name: {{ $name }}-files
  mountPath: /etc/troupemq/{{ $name }}
  readOnly: true
{{- end }}
{{- end }}
{{- end -}}

{{- define "troupemq.serviceVolumes" -}}
{{- with (include "troupemq.oidc" . | fromYaml).caSecret }}
- name: oidc-files
  secret:
    secretName: {{ . }}
    defaultMode: 0440
{{- end }}
{{- range $name, $values := include "troupemq.extensions" . | fromYaml }}
- name: {{ $name }}-config
  {{- if .configSecret }}
  secret:
    secretName: {{ .configSecret }}
    defaultMode: 0440
  {{- else if include "troupemq.configAnnotations" $ }}
  downwardAPI:
    items:
      - path: config.xml
        fieldRef:
          fieldPath: metadata.annotations['config/{{ $name }}.xml']
  {{- else }}
  configMap:
    name: {{ include "troupemq.fullname" $ }}-config
    items:
      - key: {{ $name }}.xml
        path: config.xml
  {{- end }}
{{- end }}
{{- range $name, $values := merge (include "troupemq.extensions" . | fromYaml) (include "troupemq.databases" . | fromYaml) }}
{{- with .filesSecret }}
- name: {{ $name }}-files
  secret:
    secretName: {{ . }}
    defaultMode: 0440
{{- end }}
{{- end }}
{{- end -}}

{{/* The port and address of a listener for clients, with TLS if the MQTT listeners have it. Takes the root and the port's name. */}}
{{- define "troupemq.serviceListener" -}}
{{- $root := index . 0 -}}
{{- range include "troupemq.servicePorts" $root | fromYamlArray -}}
{{- if eq .name (index $ 1) -}}
<port>{{ .port }}</port>
<bind-address>{{ $root.Values.bindAddress }}</bind-address>
{{- end -}}
{{- end -}}
{{- if $root.Values.tls.enabled }}
{{ include "troupemq.listenerTls" $root }}
{{- end -}}
{{- end -}}

{{- define "troupemq.kubemqListener" -}}
{{- $element := ternary "tls-tcp-listener" "tcp-listener" .Values.tls.enabled -}}
<{{ $element }}>
    {{- include "troupemq.serviceListener" (list . "kubemq-mqtt") | nindent 4 }}
    {{- with include "troupemq.connectRate" (list . .Values.tls.enabled) }}{{ . | nindent 4 }}{{ end }}
    {{- include "troupemq.proxies" (list .Values.kubemq.mqtt 4) }}
    <topic-grammar>kubemq</topic-grammar>
</{{ $element }}>
{{- end -}}

{{/* The sections of config.xml for the enabled services. */}}
{{- define "troupemq.serviceConfig" -}}
{{- if .Values.sse.enabled }}
<sse>
    {{- include "troupemq.serviceListener" (list . "sse") | nindent 4 }}
    {{- with .Values.sse.allowedOrigins }}
    {{- include "troupemq.xmlList" (list "cors" "allowed-origin" .) | nindent 4 }}
    {{- end }}
    {{- include "troupemq.proxies" (list .Values.sse 4) }}
    {{- with .Values.tenants.mountPoint }}
    <mount-point>{{ . | html }}</mount-point>
    {{- end }}
    {{- with .Values.sse.extraConfig }}{{ . | trim | nindent 4 }}{{ end }}
</sse>
{{- end }}
{{- if or .Values.kubemq.grpc.enabled .Values.kubemq.extraConfig }}
<kubemq>
    {{- if .Values.kubemq.grpc.enabled }}
    <grpc>
        {{- include "troupemq.serviceListener" (list . "kubemq-grpc") | nindent 8 }}
    </grpc>
    {{- end }}
    {{- with .Values.kubemq.extraConfig }}{{ . | trim | nindent 4 }}{{ end }}
</kubemq>
{{- end }}
{{- if .Values.mongodb.enabled }}
<mongodb>
    <uri>{{ include "troupemq.secretText" "MONGODB_URI" }}</uri>
    {{- range .Values.mongodb.sinks }}
    <mongo-sink>
        <topic>{{ .topic | html }}</topic>
        <database>{{ .database | html }}</database>
        <collection>{{ .collection | html }}</collection>
    </mongo-sink>
    {{- end }}
    {{- with .Values.mongodb.extraConfig }}{{ . | trim | nindent 4 }}{{ end }}
</mongodb>
{{- end }}
{{- if .Values.postgresql.enabled }}
<postgresql>
    {{- include "troupemq.databaseServer" (list "POSTGRESQL" .Values.postgresql) | nindent 4 }}
    {{- range .Values.postgresql.sinks }}
    <sink>
        <name>{{ .name }}</name>
        {{- range .topics }}
        <topic>{{ . | html }}</topic>
        {{- end }}
        <table>{{ .table | html }}</table>
        {{- range .columns }}
        <column><name>{{ .name | html }}</name><value>{{ .value | html }}</value></column>
        {{- end }}
        {{- with .extraConfig }}{{ . | trim | nindent 8 }}{{ end }}
    </sink>
    {{- end }}
</postgresql>
{{- end }}
{{- if .Values.webhooks.enabled }}
<webhooks>
    {{- range $index, $_ := .Values.webhooks.endpoints }}
    <webhook>
        <name>{{ .name }}</name>
        <url>{{ if .urlKey }}{{ include "troupemq.secretText" (printf "WEBHOOK_%d_URL" $index) }}{{ else }}{{ .url | html }}{{ end }}</url>
        {{- range .topics }}
        <topic>{{ . | html }}</topic>
        {{- end }}
        {{- if .signatureKey }}
        <secret>{{ include "troupemq.secretText" (printf "WEBHOOK_%d_SIGNATURE" $index) }}</secret>
        {{- end }}
        {{- if .authorizationKey }}
        <header>
            <name>Authorization</name>
            <value>{{ include "troupemq.secretText" (printf "WEBHOOK_%d_AUTHORIZATION" $index) }}</value>
        </header>
        {{- end }}
        {{- with .extraConfig }}{{ . | trim | nindent 8 }}{{ end }}
    </webhook>
    {{- end }}
</webhooks>
{{- end }}
{{- if include "troupemq.apiPort" . }}
{{- $service := printf "%s-api" (include "troupemq.fullname" .) }}
{{- $scheme := ternary "https" "http" .Values.tls.enabled }}
<rest-api>
    <enabled>true</enabled>
    <listeners>
        <{{ $scheme }}>
            <port>{{ include "troupemq.apiPort" . }}</port>
            <bind-address>{{ .Values.bindAddress }}</bind-address>
            {{- if .Values.tls.enabled }}
            <tls>
                <keystore>
                    <path>/etc/troupemq/tls/tls.crt</path>
                    <private-key-path>/etc/troupemq/tls/tls.key</private-key-path>
                </keystore>
            </tls>
            {{- end }}
        </{{ $scheme }}>
        {{- with include "troupemq.localApiPort" . }}
        <!-- For commands inside the pod. -->
        <http>
            <port>{{ . }}</port>
            <bind-address>127.0.0.1</bind-address>
        </http>
        {{- end }}
    </listeners>
    <auth>
        <users>
            <user>
                <name>{{ .Values.restApi.user }}</name>
                <password>{{ include "troupemq.secretText" "REST_API_PASSWORD" }}</password>
                <role>operator</role>
            </user>
        </users>
        {{- with include "troupemq.oidc" . | fromYaml }}{{ include "troupemq.oidcConfig" . | nindent 8 }}{{ end }}
        {{- with .Values.restApi.extraAuth }}{{ . | trim | nindent 8 }}{{ end }}
    </auth>
    <allowed-hosts>
        {{- $namespaced := printf "%s.%s" $service .Release.Namespace }}
        {{- range concat (list $service $namespaced (printf "%s.svc" $namespaced) (printf "%s.svc.cluster.local" $namespaced)) (.Values.restApi.allowedHosts | default list) }}
        <host>{{ . }}</host>
        {{- end }}
    </allowed-hosts>
    {{- include "troupemq.proxies" (list .Values.restApi 4) }}
</rest-api>
{{- end }}
{{- end -}}

{{/* Checks that the values schema cannot express. */}}
{{- define "troupemq.checkServices" -}}
{{- include "troupemq.checkOidc" . -}}
{{- with .Values.tenants -}}
{{- if and .mountPoint (or $.Values.kubemq.grpc.enabled $.Values.kubemq.mqtt.enabled) -}}
{{- fail "tenants.mountPoint cannot be combined with kubemq, whose channels all tenants would share: set only one" -}}
{{- end -}}
{{- if and (contains "${{" (.mountPoint | default "")) (not (kindIs "slice" .usersWithoutPrefix)) -}}
{{- fail "tenants.mountPoint has a placeholder: set tenants.usersWithoutPrefix to the users that may reach all tenants, or to []" -}}
{{- end -}}
{{- if and (or .shareClientIds .maxConnections) (not .mountPoint) -}}
{{- fail "tenants.shareClientIds and tenants.maxConnections need tenants.mountPoint" -}}
{{- end -}}
{{- end -}}
{{- range $name, $_ := include "troupemq.extensions" . | fromYaml -}}
{{- if eq (empty .config) (empty .configSecret) -}}
{{- fail (printf "%s.enabled needs the extension's file: set exactly one of %s.config and %s.configSecret" $name $name $name) -}}
{{- end -}}
{{- if regexMatch "password>[^<]*[^}<\\s][\\s]*</[a-z-]*password>" (.config | default "") -}}
{{- fail (printf "%s.config contains a password, which anyone who can read the pods would see: write ${NAME} and add that variable from a Secret to extraEnv, or use %s.configSecret" $name $name) -}}
{{- end -}}
{{- end -}}
{{- if and .Values.mongodb.enabled (not (and .Values.mongodb.existingSecret .Values.mongodb.sinks)) -}}
{{- fail "mongodb.enabled needs mongodb.existingSecret, a Secret with the connection string, and at least one entry in mongodb.sinks" -}}
{{- end -}}
{{- range $name, $_ := include "troupemq.databases" . | fromYaml -}}
{{- $path := ternary "postgresql" "authentication.postgresql" (eq $name "postgresql") -}}
{{- if and (or .passwordKey (not .url)) (not .existingSecret) -}}
{{- fail (printf "%s.enabled needs %s.existingSecret, a Secret with the URL or the password" $path $path) -}}
{{- end -}}
{{- if regexMatch "[?&]password=" (.url | default "") -}}
{{- fail (printf "%s.url contains a password, which anyone who can read the pods would see: use %s.passwordKey" $path $path) -}}
{{- end -}}
{{- end -}}
{{- if and .Values.postgresql.enabled (not .Values.postgresql.sinks) -}}
{{- fail "postgresql.enabled needs at least one entry in postgresql.sinks" -}}
{{- end -}}
{{- if .Values.authentication.postgresql.enabled -}}
{{- if .Values.authentication.anonymous -}}
{{- fail "authentication.anonymous and authentication.postgresql.enabled are mutually exclusive: enable only one" -}}
{{- end -}}
{{- if not .Values.authentication.postgresql.passwordQuery -}}
{{- fail "authentication.postgresql.enabled needs authentication.postgresql.passwordQuery" -}}
{{- end -}}
{{- end -}}
{{- if .Values.webhooks.enabled -}}
{{- range .Values.webhooks.endpoints -}}
{{- if eq (empty .url) (empty .urlKey) -}}
{{- fail (printf "the webhook %s needs exactly one of url and urlKey" .name) -}}
{{- end -}}
{{- if and (or .urlKey .signatureKey .authorizationKey) (not .existingSecret) -}}
{{- fail (printf "the webhook %s names the key of a Secret: set its existingSecret" .name) -}}
{{- end -}}
{{- else -}}
{{- fail "webhooks.enabled needs at least one entry in webhooks.endpoints" -}}
{{- end -}}
{{- end -}}
{{- end -}}
