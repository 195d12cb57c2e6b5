{{- $name := include "troupemq.fullname" . }}
{{- if not .Values.cluster.existingSecret }}
{{- $key := .Values.cluster.secretKey }}
{{- $old := dig "data" dict (lookup "v1" "Secret" .Release.Namespace (printf "%s-cluster" $name) | default dict) }}
{{- /* If secretKey changes, the new key gets the same secret, and the old key stays for the pods that still use it. */}}
{{- $secret := .Values.cluster.secret | b64enc | default (get $old $key) | default (values $old | sortAlpha | first) | default (randAlphaNum 48 | b64enc) }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-cluster
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "troupemq.labels" . | nindent 4 }}
  annotations:
    {{- if not .Values.cluster.secret }}
    {{- include "troupemq.generatedWarning" "cluster.existingSecret" | nindent 4 }}
    {{- end }}
    # Volumes survive an uninstall, so the cluster secret is kept too.
    helm.sh/resource-policy: keep
type: Opaque
data:
  {{- range append (keys $old) $key | uniq | sortAlpha }}
  {{ . | quote }}: {{ $secret }}
  {{- end }}
{{- end }}
{{- $live := lookup "v1" "Secret" .Release.Namespace (printf "%s-users" $name) | default dict }}
{{- /* Once generated, the Secret stays in the release: older pods mount it, and a rollback needs it. */}}
{{- $generated := and (include "troupemq.ownsUsersSecret" .) (ne .Values.authentication.existingSecret (printf "%s-users" $name)) }}
{{- if or $generated (include "troupemq.hasGeneratedUser" .) }}
{{- $password := dig "data" "password" "" $live | b64dec | default (randAlphaNum 32) }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-users
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "troupemq.labels" . | nindent 4 }}
  annotations:
    {{- include "troupemq.generatedWarning" "authentication.existingSecret" | nindent 4 }}
    # Sessions survive an uninstall, so the password of their clients is kept too.
    helm.sh/resource-policy: keep
    secret/in-use: {{ include "troupemq.hasGeneratedUser" . | default "false" | quote }}
type: Opaque
stringData:
  # For operators. The broker reads only the files below.
  user: {{ .Values.authentication.user | quote }}
  password: {{ $password | quote }}
  config.xml: |
    <?xml version="1.0" encoding="UTF-8"?>
    <extension-configuration>
        <credentials-reload-interval>60</credentials-reload-interval>
        <password-type>PLAIN</password-type>
    </extension-configuration>
  credentials.xml: |
    <?xml version="1.0" encoding="UTF-8"?>
    <file-rbac>
        <users>
            <user>
                <name>{{ .Values.authentication.user | html }}</name>
                <password>{{ $password }}</password>
                <roles>
                    <id>operators</id>
                </roles>
            </user>
        </users>
        <roles>
            <role>
                <id>operators</id>
                <permissions>
                    <permission>
                        <topic>#</topic>
                    </permission>
                    <!-- A first-level wildcard does not cover $ topics. -->
                    {{- $namespaces := list "$expired" "$dropped" "$dead" "$client-events" }}
                    {{- if .Values.addons.clusterEvents }}{{ $namespaces = append $namespaces "$cluster-events" }}{{ end }}
                    {{- if .Values.addons.presence }}{{ $namespaces = concat $namespaces (list "$presence" "$presence-sync") }}{{ end }}
                    {{- if .Values.addons.sparkplug }}{{ $namespaces = append $namespaces "$sparkplug" }}{{ end }}
                    {{- range $namespaces }}
                    <permission>
                        <topic>{{ . }}/#</topic>
                        <activity>SUBSCRIBE</activity>
                    </permission>
                    {{- end }}
                </permissions>
            </role>
        </roles>
    </file-rbac>
{{- end }}
{{- if and (include "troupemq.apiPort" .) (not .Values.restApi.existingSecret) }}
{{- $api := lookup "v1" "Secret" .Release.Namespace (include "troupemq.apiSecret" .) | default dict }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "troupemq.apiSecret" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "troupemq.labels" . | nindent 4 }}
  annotations:
    {{- include "troupemq.generatedWarning" "restApi.existingSecret" | nindent 4 }}
    # Older pods still need it during a rollout that turns the API off.
    helm.sh/resource-policy: keep
type: Opaque
data:
  password: {{ dig "data" "password" "" $api | default (randAlphaNum 32 | b64enc) }}
{{- end }}
