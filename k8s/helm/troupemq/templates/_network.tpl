{{/* How clients reach the pods: Service ports, proxies and WebSocket origins. */}}

{{/* The ports of a Service for clients. Takes the root and the fixed node ports. */}}
{{- define "troupemq.clientServicePorts" -}}
{{- $root := index . 0 -}}
{{- $nodePorts := index . 1 | default dict -}}
ports:
  {{- range include "troupemq.clientPorts" $root | fromYamlArray }}
  - name: {{ .name }}
    port: {{ .port }}
    targetPort: {{ .name }}
    protocol: TCP
    {{- with get $nodePorts .name }}
    nodePort: {{ . }}
    {{- end }}
    {{- if and (eq .name "kubemq-grpc") (not $root.Values.tls.enabled) }}
    appProtocol: grpc
    {{- end }}
  {{- end }}
{{- end -}}

{{/* With tls.enabled, only the ports mqtt and websocket can lack TLS. */}}
{{- define "troupemq.checkLoadBalancer" -}}
{{- $plain := list -}}
{{- range include "troupemq.clientPorts" . | fromYamlArray -}}
{{- if or (not $.Values.tls.enabled) (has .name (list "mqtt" "websocket")) }}{{ $plain = append $plain .name }}{{ end -}}
{{- end -}}
{{- if and $plain (not .Values.loadBalancer.allowPlaintext) -}}
{{- fail (printf "loadBalancer.enabled would expose %s without TLS: set %s, or loadBalancer.allowPlaintext=true" (join ", " $plain) (ternary "tls.only=true" "tls.enabled=true" .Values.tls.enabled)) -}}
{{- end -}}
{{- end -}}

{{- define "troupemq.checkNodePorts" -}}
{{- $names := list -}}
{{- range include "troupemq.clientPorts" . | fromYamlArray }}{{ $names = append $names .name }}{{ end -}}
{{- $used := dict -}}
{{- range $service := ternary (list "service" "loadBalancer") (list "service") (not (empty .Values.loadBalancer.enabled)) -}}
{{- range $name, $port := (get $.Values $service).nodePorts -}}
{{- if $port -}}
{{- $path := printf "%s.nodePorts.%s" $service $name -}}
{{- if and (eq $service "service") (ne $.Values.service.type "NodePort") -}}
{{- fail (printf "%s needs service.type=NodePort" $path) -}}
{{- end -}}
{{- if not (has $name $names) -}}
{{- fail (printf "%s names no enabled port: use one of %s" $path (join ", " $names)) -}}
{{- end -}}
{{- with get $used (toString $port) -}}
{{- fail (printf "node port %v is used by both %s and %s: change one of them" $port . $path) -}}
{{- end -}}
{{- $_ := set $used (toString $port) $path -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* The proxy elements of a listener or an HTTP service. Takes its values and the indentation. */}}
{{- define "troupemq.proxies" -}}
{{- $values := index . 0 -}}
{{- $indent := index . 1 -}}
{{- if $values.proxyProtocol }}{{ "<proxy-protocol>true</proxy-protocol>" | nindent $indent }}{{ end -}}
{{- with $values.trustedProxies }}{{ include "troupemq.xmlList" (list "trusted-proxies" "proxy" .) | nindent $indent }}{{ end -}}
{{- end -}}

{{/* The elements that both WebSocket listeners have. Takes listeners.websocket. */}}
{{- define "troupemq.websocket" -}}
<path>{{ .path }}</path>
{{- with .allowedOrigins }}
{{ include "troupemq.xmlList" (list "allowed-origins" "origin" .) }}
{{- end }}
{{- include "troupemq.proxies" (list . 0) }}
{{- end -}}

{{/* Takes the names of the outer and the inner element, and the texts. */}}
{{- define "troupemq.xmlList" -}}
<{{ index . 0 }}>
    {{- range index . 2 }}
    <{{ index $ 1 }}>{{ . | html }}</{{ index $ 1 }}>
    {{- end }}
</{{ index . 0 }}>
{{- end -}}

{{- define "troupemq.checkProxies" -}}
{{- range $path, $values := dict "listeners.mqtt" .Values.listeners.mqtt "listeners.websocket" .Values.listeners.websocket "kubemq.mqtt" .Values.kubemq.mqtt -}}
{{- if and $values.proxyProtocol (not $values.trustedProxies) -}}
{{- fail (printf "%s.proxyProtocol needs %s.trustedProxies: list the load balancer's addresses, or any pod could claim any client address" $path $path) -}}
{{- end -}}
{{- if and $values.trustedProxies (not $values.proxyProtocol) (ne $path "listeners.websocket") -}}
{{- fail (printf "%s.trustedProxies has no effect without the PROXY protocol: set %s.proxyProtocol=true" $path $path) -}}
{{- end -}}
{{- end -}}
{{- end -}}
