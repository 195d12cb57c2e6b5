{{/* The pod's CPU request in millicores. Without a request, Kubernetes uses the limit. 0 if there is neither. */}}
{{- define "troupemq.millicores" -}}
{{- $resources := .Values.resources | default dict -}}
{{- $cpu := ($resources.requests).cpu -}}
{{- if kindIs "invalid" $cpu -}}
{{- $cpu = ($resources.limits).cpu -}}
{{- end -}}
{{- $cpu = $cpu | default 0 | toString -}}
{{- mulf (trimSuffix "m" $cpu | float64) (ternary 1 1000 (hasSuffix "m" $cpu)) | int -}}
{{- end -}}

{{/*
A listener's connections per second. Takes the root and whether the listener has TLS. Values that set only `burst` get what
half of the CPU serves. These rates do not depend on `replicas`, so that scaling restarts no pods. The chart cannot see what a login costs
with your own users or authenticators, so those get the minimum.
*/}}
{{- define "troupemq.connectsPerSecond" -}}
{{- $root := index . 0 -}}
{{- $minimum := 500 -}}
{{- if $root.Values.listeners.connectRate.perSecond -}}
{{- $root.Values.listeners.connectRate.perSecond | int -}}
{{- else if or $root.Values.authentication.existingSecret $root.Values.authentication.extraConfig ($root.Values.authentication.builtIn).enabled ($root.Values.authentication.postgresql).enabled -}}
{{- $minimum -}}
{{- else -}}
{{- $perCore := ternary 500 1000 (index . 1) -}}
{{- $millicores := min 8000 (include "troupemq.millicores" $root | int) -}}
{{- max $minimum (div (mul $perCore $millicores) 1000) -}}
{{- end -}}
{{- end -}}

{{/* Takes the root and whether the listener has TLS. Renders nothing by default, so that a node follows its spare CPU. */}}
{{- define "troupemq.connectRate" -}}
{{- $settings := (index . 0).Values.listeners.connectRate -}}
{{- if or $settings.perSecond $settings.burst (not $settings.enabled) -}}
<connect-overload-protection>
    <enabled>{{ $settings.enabled }}</enabled>
    {{- if $settings.enabled }}
    <connect-rate>{{ include "troupemq.connectsPerSecond" . }}</connect-rate>
    <connect-burst-size>{{ $settings.burst | default 1000 | int }}</connect-burst-size>
    {{- end }}
</connect-overload-protection>
{{- end -}}
{{- end -}}

{{/* All listeners get the same mount point, because a tenant could reach the others through a listener without it. */}}
{{- define "troupemq.mountPoint" -}}
{{- if .Values.tenants.mountPoint -}}
<mount-point>{{ .Values.tenants.mountPoint | html }}</mount-point>
{{- if .Values.tenants.shareClientIds }}
<share-client-ids>true</share-client-ids>
{{- end }}
{{- with .Values.tenants.maxConnections }}
<max-connections-per-mount-point>{{ int . }}</max-connections-per-mount-point>
{{- end }}
{{- end -}}
{{- end -}}

{{- define "troupemq.listenerTls" -}}
<tls>
    <keystore>
        <path>/etc/troupemq/tls/tls.crt</path>
        <private-key-path>/etc/troupemq/tls/tls.key</private-key-path>
    </keystore>
    {{- if ne .Values.tls.clientAuthentication "NONE" }}
    <truststore>
        <path>/etc/troupemq/{{ if .Values.tls.clientCaSecret }}client-ca{{ else }}tls{{ end }}/ca.crt</path>
    </truststore>
    {{- end }}
    <client-authentication-mode>{{ .Values.tls.clientAuthentication }}</client-authentication-mode>
</tls>
{{- end -}}

{{- define "troupemq.clusterTls" -}}
<!-- Mutual TLS between pods. -->
<tls>
    <keystore>
        <path>/etc/troupemq/cluster-tls/tls.crt</path>
        <private-key-path>/etc/troupemq/cluster-tls/tls.key</private-key-path>
    </keystore>
    <truststore>
        <path>/etc/troupemq/cluster-tls/ca.crt</path>
    </truststore>
    <hostname-verification>{{ .Values.cluster.tls.hostnameVerification }}</hostname-verification>
    <optional>{{ .Values.cluster.tls.optional }}</optional>
</tls>
{{- end -}}

{{/* extraConfig without its comments. */}}
{{- define "troupemq.extraElements" -}}
{{- regexReplaceAll `(?s)<!--.*?-->` (.Values.extraConfig | default "") "" -}}
{{- end -}}

{{/* A file can have only one <resources>. So that of extraConfig gets the threads and the memory mark. */}}
{{- define "troupemq.extraWithResources" -}}
{{- $text := .Values.extraConfig | default "" -}}
{{- $resources := regexFind `(?s)<resources\s*(/>|>.*?</resources)` (include "troupemq.extraElements" .) -}}
{{- $start := "<resources>" -}}
{{- with .Values.threads }}{{ $start = printf "%s<threads>%d</threads>" $start (int .) }}{{ end -}}
{{- /* YAML reads a bare `off` as false. */ -}}
{{- $mark := kindIs "bool" .Values.memoryMark | ternary "off" .Values.memoryMark -}}
{{- with $mark }}{{ $start = printf "%s<memory-mark>%s</memory-mark>" $start . }}{{ end -}}
{{- if not (or .Values.threads $mark) -}}
{{- $text -}}
{{- else if and .Values.threads (contains "<threads" $resources) -}}
{{- fail "threads and <resources><threads> in extraConfig are mutually exclusive: set only one" -}}
{{- else if and $mark (contains "<memory-mark" $resources) -}}
{{- fail "memoryMark and <resources><memory-mark> in extraConfig are mutually exclusive: set only one" -}}
{{- else if hasSuffix "</resources" $resources -}}
{{- regexReplaceAll `<resources\s*>` $text $start -}}
{{- else -}}
{{- printf "%s</resources>\n%s" $start (regexReplaceAll `<resources\s*/>` $text "") -}}
{{- end -}}
{{- end -}}

{{/* The values that become elements of <mqtt>, as a YAML list. `number` is a string, so that it stays an integer. */}}
{{- define "troupemq.mqttSettings" -}}
{{- range list
  (list "maxSessionExpirySeconds" "session-expiry" "max-interval")
  (list "maxPacketSizeBytes" "packets" "max-packet-size")
  (list "maxQueueSize" "queued-messages" "max-queue-size")
  (list "queueGracePeriodSeconds" "queued-messages" "grace-period")
}}
{{- $number := index $.Values (first .) }}
{{- if not (kindIs "invalid" $number) }}
- {value: {{ index . 0 }}, section: {{ index . 1 }}, element: {{ index . 2 }}, number: "{{ int64 $number }}"}
{{- end }}
{{- end }}
{{- end -}}

{{/* The <mqtt> of a release whose extraConfig has none. */}}
{{- define "troupemq.mqtt" -}}
{{- $sections := dict -}}
{{- range include "troupemq.mqttSettings" . | fromYamlArray -}}
{{- $_ := set $sections .section (append (get $sections .section | default list) .) -}}
{{- end -}}
<mqtt>
    {{- range $section, $settings := $sections }}
    <{{ $section }}>
        {{- range $settings }}
        <{{ .element }}>{{ .number }}</{{ .element }}>
        {{- end }}
    </{{ $section }}>
    {{- end }}
</mqtt>
{{- end -}}

{{/* A file can have only one <mqtt>. So that of extraConfig gets these settings. Its own grace period replaces the default. */}}
{{- define "troupemq.extraConfig" -}}
{{- $text := include "troupemq.extraWithResources" . -}}
{{- range include "troupemq.mqttSettings" . | fromYamlArray -}}
{{- $text = regexReplaceAll (printf `<(mqtt|%s)\s*/>` .section) $text "<${1}></${1}>" -}}
{{- $section := regexFind (printf `(?s)<%s\s*>.*?</%s` .section .section) (regexReplaceAll `(?s)<!--.*?-->` $text "") -}}
{{- $element := printf "<%s>%s</%s>" .element .number .element -}}
{{- if regexMatch (printf `<%s\b` .element) $section -}}
{{- if ne $element "<grace-period>300</grace-period>" -}}
{{- fail (printf "%s and <%s> in extraConfig are mutually exclusive: set only one" .value .element) -}}
{{- end -}}
{{- else if $section -}}
{{- $text = regexReplaceAll (printf `<%s\s*>` .section) $text (printf "<%s>%s" .section $element) -}}
{{- else -}}
{{- $text = regexReplaceAll `<mqtt\s*>` $text (printf "<mqtt><%s>%s</%s>" .section $element .section) -}}
{{- end -}}
{{- end -}}
{{- $text -}}
{{- end -}}

{{/* With default values, this must equal k8s/base/config.xml. */}}
{{- define "troupemq.config" -}}
<?xml version="1.0" encoding="UTF-8"?>
<hivemq>
    <listeners>
        {{- if include "troupemq.hasPlain" . }}
        {{- if .Values.listeners.mqtt.enabled }}
        <tcp-listener>
            <port>{{ .Values.listeners.mqtt.port }}</port>
            <bind-address>{{ .Values.bindAddress }}</bind-address>
            {{- with include "troupemq.connectRate" (list . false) }}{{ . | nindent 12 }}{{ end }}
            {{- include "troupemq.proxies" (list .Values.listeners.mqtt 12) }}
            {{- with include "troupemq.mountPoint" . }}{{ . | nindent 12 }}{{ end }}
        </tcp-listener>
        {{- end }}
        {{- if .Values.listeners.websocket.enabled }}
        <websocket-listener>
            <port>{{ .Values.listeners.websocket.port }}</port>
            <bind-address>{{ .Values.bindAddress }}</bind-address>
            {{- include "troupemq.websocket" .Values.listeners.websocket | nindent 12 }}
            {{- with include "troupemq.connectRate" (list . false) }}{{ . | nindent 12 }}{{ end }}
            {{- with include "troupemq.mountPoint" . }}{{ . | nindent 12 }}{{ end }}
        </websocket-listener>
        {{- end }}
        {{- end }}
        {{- if .Values.tls.enabled }}
        <tls-tcp-listener>
            <port>{{ .Values.tls.mqttPort }}</port>
            <bind-address>{{ .Values.bindAddress }}</bind-address>
            {{- with include "troupemq.connectRate" (list . true) }}{{ . | nindent 12 }}{{ end }}
            {{- include "troupemq.listenerTls" . | nindent 12 }}
            {{- include "troupemq.proxies" (list .Values.listeners.mqtt 12) }}
            {{- with include "troupemq.mountPoint" . }}{{ . | nindent 12 }}{{ end }}
        </tls-tcp-listener>
        <tls-websocket-listener>
            <port>{{ .Values.tls.websocketPort }}</port>
            <bind-address>{{ .Values.bindAddress }}</bind-address>
            {{- include "troupemq.websocket" .Values.listeners.websocket | nindent 12 }}
            {{- with include "troupemq.connectRate" (list . true) }}{{ . | nindent 12 }}{{ end }}
            {{- include "troupemq.listenerTls" . | nindent 12 }}
            {{- with include "troupemq.mountPoint" . }}{{ . | nindent 12 }}{{ end }}
        </tls-websocket-listener>
        {{- end }}
        {{- if .Values.kubemq.mqtt.enabled }}
        {{- include "troupemq.kubemqListener" . | nindent 8 }}
        {{- end }}
    </listeners>

    <!-- Metrics and the status page. -->
    <http>
        <port>{{ .Values.http.port }}</port>
        <bind-address>{{ .Values.bindAddress }}</bind-address>
    </http>
    {{- if .Values.prometheus.enabled }}
    <!-- Metrics only, for Prometheus. -->
    <prometheus>
        <port>{{ .Values.prometheus.port }}</port>
        <bind-address>{{ .Values.bindAddress }}</bind-address>
        <metric-path>{{ .Values.prometheus.path }}</metric-path>
    </prometheus>
    {{- end }}
    <!-- Health API for the probes. -->
    <health-api>
        <enabled>true</enabled>
        <listeners>
            <http>
                <port>{{ .Values.health.port }}</port>
                <bind-address>{{ .Values.bindAddress }}</bind-address>
            </http>
        </listeners>
    </health-api>

    <security>
        {{- if .Values.authentication.anonymous }}
        <allow-anonymous>
            <enabled>true</enabled>
        </allow-anonymous>
        {{- else }}
        <authentication>
            {{- if .Values.authentication.builtIn.enabled }}
            <built-in>
                <enabled>true</enabled>
            </built-in>
            {{- end }}
            {{- if include "troupemq.hasUsers" . }}
            <!-- A mounted Secret with credentials.xml and an optional config.xml. -->
            <file-rbac>
                <folder>/etc/troupemq/users</folder>
            </file-rbac>
            {{- end }}
            {{- if .Values.authentication.clientCertificate.enabled }}
            <client-certificate>
                <user-name>{{ .Values.authentication.clientCertificate.userName }}</user-name>
                {{- with .Values.authentication.clientCertificate.withoutPermissions }}
                <without-permissions>{{ . }}</without-permissions>
                {{- end }}
            </client-certificate>
            {{- end }}
            {{- if .Values.authentication.postgresql.enabled }}
            <postgresql>
                {{- include "troupemq.databaseServer" (list "POSTGRESQL_AUTH" .Values.authentication.postgresql) | nindent 16 }}
                <password-query>{{ .Values.authentication.postgresql.passwordQuery | trim | html }}</password-query>
                {{- with .Values.authentication.postgresql.permissionsQuery }}
                <permissions-query>{{ . | trim | html }}</permissions-query>
                {{- end }}
                {{- with .Values.authentication.postgresql.withoutPermissions }}
                <without-permissions>{{ . }}</without-permissions>
                {{- end }}
            </postgresql>
            {{- end }}
            {{- with .Values.authentication.extraConfig }}{{ . | trim | nindent 12 }}{{ end }}
        </authentication>
        {{- if eq (toString .Values.authentication.sessionOwnership) "false" }}
        <session-ownership>
            <enabled>false</enabled>
        </session-ownership>
        {{- end }}
        {{- end }}
        {{- if eq .Values.authentication.onDeniedPublish "refuse" }}
        <on-denied-publish>refuse</on-denied-publish>
        {{- end }}
        {{- if kindIs "slice" .Values.tenants.usersWithoutPrefix }}
        {{- include "troupemq.xmlList" (list "users-without-prefix" "name" .Values.tenants.usersWithoutPrefix) | nindent 8 }}
        {{- end }}
    </security>

    <cluster>
        <enabled>true</enabled>
        <!-- The pod name is stable across restarts; its address is not. -->
        <node-name>${POD_NAME}</node-name>
        <secret>${TROUPEMQ_CLUSTER_SECRET}</secret>
        <transport>
            <tcp>
                <bind-address>{{ .Values.bindAddress }}</bind-address>
                <bind-port>{{ .Values.cluster.port }}</bind-port>
                <!-- Resolved on every connect, in the pod's namespace. -->
                <external-address>${POD_NAME}.{{ include "troupemq.fullname" . }}-peers</external-address>
                {{- if .Values.cluster.tls.enabled }}
                {{- include "troupemq.clusterTls" . | nindent 16 }}
                {{- end }}
            </tcp>
        </transport>
        <discovery>
            <extension>
                <address>{{ include "troupemq.fullname" . }}-peers</address>
            </extension>
        </discovery>
        <expected-nodes>${EXPECTED_NODES}</expected-nodes>
        {{- with .Values.cluster.shards }}
        <shards>{{ . }}</shards>
        {{- end }}
    </cluster>

    <!-- The timeout must be less than terminationGracePeriodSeconds. -->
    <shutdown>
        <delay>{{ .Values.shutdown.delaySeconds | int }}</delay>
        <clients-per-second>{{ .Values.shutdown.clientsPerSecond | int }}</clients-per-second>
        <timeout>{{ include "troupemq.stopSeconds" . }}</timeout>
    </shutdown>

    <persistence>
        <mode>file</mode>
    </persistence>
    {{- if .Values.backups.enabled }}
    {{- $interval := .Values.backups.intervalSeconds | int }}
    {{- $offset := .Values.backups.offsetSeconds | int }}
    {{- if ge $offset $interval }}
    {{- fail "backups.offsetSeconds must be less than backups.intervalSeconds" }}
    {{- end }}

    <scheduled-backups>
        <interval>{{ $interval }}</interval>
        <offset>{{ $offset }}</offset>
        <keep>{{ .Values.backups.keep | int }}</keep>
    </scheduled-backups>
    {{- end }}
    {{- if not (regexMatch `<mqtt[\s/>]` (include "troupemq.extraElements" .)) }}

    {{ include "troupemq.mqtt" . | indent 4 | trim }}
    {{- end }}

    <mqtt-addons>
        <expired-messages-topic>
            <enabled>{{ .Values.addons.expired }}</enabled>
        </expired-messages-topic>
        <dropped-messages-topic>
            <enabled>{{ .Values.addons.dropped }}</enabled>
        </dropped-messages-topic>
        <dead-messages-topic>
            <enabled>{{ .Values.addons.dead }}</enabled>
        </dead-messages-topic>
        <client-lifecycle-topic>
            <enabled>{{ .Values.addons.clientEvents }}</enabled>
        </client-lifecycle-topic>
        {{- if .Values.addons.clusterEvents }}
        <cluster-events-topic>
            <enabled>true</enabled>
        </cluster-events-topic>
        {{- end }}
        {{- if .Values.addons.presence }}
        <presence-topic>
            <enabled>true</enabled>
        </presence-topic>
        {{- end }}
        {{- if .Values.addons.sparkplug }}
        <sparkplug-aware>
            <enabled>true</enabled>
        </sparkplug-aware>
        {{- end }}
    </mqtt-addons>
    {{- with include "troupemq.serviceConfig" . | trim }}
    {{- . | nindent 4 }}
    {{- end }}
    {{- with include "troupemq.extraConfig" . }}

    {{- . | trim | nindent 4 }}
    {{- end }}
</hivemq>
{{- end -}}

{{- define "troupemq.declared" -}}
<?xml version="1.0" encoding="UTF-8"?>
<declared-shared-subscriptions>
    {{- range .Values.declaredSharedSubscriptions }}
    <subscription>
        <share-name>{{ .shareName | html }}</share-name>
        <topic-filter>{{ .topicFilter | html }}</topic-filter>
    </subscription>
    {{- end }}
</declared-shared-subscriptions>
{{- end -}}
