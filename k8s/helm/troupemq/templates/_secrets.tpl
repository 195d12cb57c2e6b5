{{/* Decides which Secrets the chart generates. */}}

{{/* Whether an earlier revision generated the Secret <name>-users. */}}
{{- define "troupemq.ownsUsersSecret" -}}
{{- $live := lookup "v1" "Secret" .Release.Namespace (printf "%s-users" (include "troupemq.fullname" .)) | default dict -}}
{{- if and (eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $live) .Release.Name) (dig "data" "password" "" $live) -}}true{{- end -}}
{{- end -}}

{{/*
Whether the installed release accepts the generated user. The Secret alone does not show that, because it stays after
the user is removed. After an uninstall there is no StatefulSet, so an annotation of the Secret decides.
*/}}
{{- define "troupemq.hadGeneratedUser" -}}
{{- if include "troupemq.ownsUsersSecret" . -}}
{{- $name := include "troupemq.fullname" . -}}
{{- $secret := printf "%s-users" $name -}}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
{{- if $set -}}
{{- range dig "spec" "template" "spec" "volumes" list $set -}}
{{- if and (eq .name "users") (eq (dig "secret" "secretName" "" .) $secret) -}}true{{- end -}}
{{- end -}}
{{- else if eq "true" (dig "metadata" "annotations" "secret/in-use" "" (lookup "v1" "Secret" .Release.Namespace $secret)) -}}
true
{{- end -}}
{{- end -}}
{{- end -}}

{{/* `auto`, `true` or `false`. */}}
{{- define "troupemq.generatedUserMode" -}}
{{- $mode := .Values.authentication.generatedUser -}}
{{- ternary $mode "auto" (kindIs "bool" $mode) -}}
{{- end -}}

{{- define "troupemq.hasGeneratedUser" -}}
{{- $values := .Values.authentication -}}
{{- $mode := include "troupemq.generatedUserMode" . -}}
{{- if eq $mode "true" -}}
true
{{- else if not (or (eq $mode "false") $values.anonymous $values.existingSecret $values.clientCertificate.enabled) -}}
{{- if ($values.builtIn).enabled }}{{ include "troupemq.hadGeneratedUser" . }}{{ else }}true{{ end -}}
{{- end -}}
{{- end -}}

{{/* Whether File RBAC is used. */}}
{{- define "troupemq.hasUsers" -}}
{{- if or .Values.authentication.existingSecret (include "troupemq.hasGeneratedUser" .) -}}true{{- end -}}
{{- end -}}

{{/*
The annotation of a Secret with random content. Takes the name of the value that replaces the Secret. A template cannot
print a warning, and Argo CD shows neither notes nor comments.
*/}}
{{- define "troupemq.generatedWarning" -}}
secret/warning: helm upgrade keeps this Secret, but helm template and Argo CD generate a new one each time. With those, set {{ . }}.
{{- end -}}

{{/* Checks that the values schema cannot express. */}}
{{- define "troupemq.checkSecrets" -}}
{{- if .Values.requireExistingSecrets -}}
{{- $missing := list -}}
{{- if not (or .Values.cluster.existingSecret .Values.cluster.secret) -}}
{{- $missing = append $missing (printf "cluster.existingSecret (with the key %s)" .Values.cluster.secretKey) -}}
{{- end -}}
{{- if include "troupemq.hasGeneratedUser" . -}}
{{- $missing = append $missing "authentication.existingSecret (with the key credentials.xml)" -}}
{{- end -}}
{{- if and (include "troupemq.apiPort" .) (not .Values.restApi.existingSecret) -}}
{{- $missing = append $missing "restApi.existingSecret (with the key password)" -}}
{{- end -}}
{{- if $missing -}}
{{- fail (printf "requireExistingSecrets is set, so the chart generates no secrets: name your own Secret in %s" (join ", " $missing)) -}}
{{- end -}}
{{- end -}}
{{- with .Values.authentication -}}
{{- if and (eq (include "troupemq.generatedUserMode" $) "true") (or .anonymous .existingSecret) -}}
{{- fail "authentication.generatedUser=true cannot be combined with authentication.anonymous or authentication.existingSecret: set it to auto" -}}
{{- end -}}
{{- if not (or .anonymous (.builtIn).enabled .clientCertificate.enabled (.postgresql).enabled .extraConfig (include "troupemq.hasUsers" $)) -}}
{{- fail "authentication.generatedUser is false and there are no other users, so no client could connect: set authentication.builtIn.enabled or authentication.existingSecret" -}}
{{- end -}}
{{- end -}}
{{- end -}}
