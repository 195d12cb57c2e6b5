{{/* Single sign-on for the REST API and the console. */}}

{{/* restApi.oidc as YAML, or nothing if it is off. */}}
{{- define "troupemq.oidc" -}}
{{- if .Values.restApi.oidc.enabled }}{{ toYaml .Values.restApi.oidc }}{{ end -}}
{{- end -}}

{{/* Takes restApi.oidc. */}}
{{- define "troupemq.oidcConfig" -}}
<oidc>
    <issuer>{{ .issuer | html }}</issuer>
    <client-id>{{ .clientId | html }}</client-id>
    {{- if .existingSecret }}
    <client-secret>{{ include "troupemq.secretText" "OIDC_CLIENT_SECRET" }}</client-secret>
    {{- end }}
    {{- range $element, $text := dict "console-url" .consoleUrl "roles-claim" .rolesClaim "name-claim" .nameClaim "header" .header "scopes" (join " " .scopes) }}
    {{- with $text }}
    <{{ $element }}>{{ . | html }}</{{ $element }}>
    {{- end }}
    {{- end }}
    {{- range $element, $texts := dict "operator" .operators "viewer" .viewers "audience" .audiences }}
    {{- range $texts }}
    <{{ $element }}>{{ . | html }}</{{ $element }}>
    {{- end }}
    {{- end }}
    {{- with .loginLifetimeSeconds }}
    <login-lifetime>{{ int . }}</login-lifetime>
    {{- end }}
    {{- if .caSecret }}
    <tls>
        <truststore>
            <path>/etc/troupemq/oidc/ca.crt</path>
        </truststore>
    </tls>
    {{- end }}
</oidc>
{{- end -}}

{{- define "troupemq.checkOidc" -}}
{{- with include "troupemq.oidc" . | fromYaml -}}
{{- if not $.Values.restApi.enabled -}}
{{- fail "restApi.oidc.enabled needs restApi.enabled" -}}
{{- end -}}
{{- if not (and .issuer .clientId) -}}
{{- fail "restApi.oidc.enabled needs restApi.oidc.issuer and restApi.oidc.clientId" -}}
{{- end -}}
{{- if not (or .operators .viewers) -}}
{{- fail "restApi.oidc gives nobody a role: list the provider's groups in restApi.oidc.operators or restApi.oidc.viewers" -}}
{{- end -}}
{{- end -}}
{{- end -}}
