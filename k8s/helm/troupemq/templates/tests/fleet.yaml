{{- with .Values.tests.fleet }}
{{- $listener := include "troupemq.benchListener" $ | fromYaml }}
{{- $args := concat (list "fleet" (printf "%s:%d" (include "troupemq.fullname" $) ($listener.port | int))) . }}
{{- if not (regexMatch "(^| )--topic[ =]" (join " " .)) }}
{{- $args = append $args "--topic=troupemq-test/fleet" }}
{{- end }}
# It connects to the Service, because a pod that is replaced gets a new address.
{{ include "troupemq.benchPod" (list $ (dict "suffix" "fleet" "container" "fleet" "weight" 3 "args" $args)) }}
{{- end }}
