{{- if .Values.tests.benchPod }}
{{- $listener := include "troupemq.benchListener" . | fromYaml }}
{{- if and .Values.tls.enabled (ne .Values.tls.clientAuthentication "REQUIRED") }}
{{- $listener = dict "name" "mqtts" "port" .Values.tls.mqttPort }}
{{- end }}
{{- $server := printf "%s:%d" (include "troupemq.fullname" .) ($listener.port | int) }}
{{- $options := include "troupemq.benchOptions" (list . $listener) | fromYamlArray | default list }}
{{- $annotations := dict "bench/arguments" (prepend $options $server | join " ") }}
{{- $logins := .Values.authentication }}
{{- if and $logins.builtIn.enabled (not .Values.tests.loginSecret) (not (and $logins.clientCertificate.enabled .Values.tests.certificateSecret)) }}
{{- $_ := set $annotations "bench/brokers" (include "troupemq.selector" . | replace ": " "=" | replace "\n" ",") }}
{{- else }}
{{- $_ := set $annotations "bench/login" (include "troupemq.benchLogin" .) }}
{{- end }}
# The pod of k8s/bench.sh. Its annotations say how to connect, and which Secret has the login or which pods can add one.
{{ include "troupemq.benchPod" (list . (dict "suffix" (printf "bench-%s" (randAlphaNum 5 | lower)) "container" "bench" "weight" 4 "annotations" $annotations)) }}
{{- end }}
