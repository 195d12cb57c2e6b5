{{- $name := include "troupemq.fullname" . }}
{{- if not .Values.cluster.existingSecret }}
{{- $key := .Values.cluster.secretKey }}
{{- $old := dig "data" $key "" (lookup "v1" "Secret" .Release.Namespace (printf "%s-cluster" $name) | default dict) }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-cluster
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "troupemq.labels" . | nindent 4 }}
  annotations:
    # Volumes survive an uninstall, so the cluster secret is kept too.
    helm.sh/resource-policy: keep
type: Opaque
data:
  {{- if .Values.cluster.secret }}
  {{ $key }}: {{ .Values.cluster.secret | b64enc }}
  {{- else if $old }}
  {{ $key }}: {{ $old }}
  {{- else }}
  {{ $key }}: {{ randAlphaNum 48 | b64enc }}
  {{- end }}
{{- end }}
{{- if and (include "troupemq.hasUsers" .) (not .Values.authentication.existingSecret) }}
{{- $old := dig "data" "password" "" (lookup "v1" "Secret" .Release.Namespace (printf "%s-users" $name) | default dict) }}
{{- $password := $old | b64dec | default (randAlphaNum 32) }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-users
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "troupemq.labels" . | nindent 4 }}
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
                    {{- range list "$expired" "$dropped" "$dead" "$client-events" }}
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
