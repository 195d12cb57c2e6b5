{{- /*
Checks the new configuration before the StatefulSet changes. A stopped rollout is not safe: Kubernetes recreates a
deleted pod from the new revision, which would take out a second node.

The Job is also rendered without an installed release. Helm then runs it before a rollback to that revision, and Argo CD
before each sync. It gets stand-ins for the objects that the chart has yet to create.
*/}}
{{- $name := include "troupemq.fullname" . }}
{{- $namespace := .Release.Namespace }}
{{- $set := lookup "apps/v1" "StatefulSet" $namespace $name | default dict }}
{{- if and .Values.configCheck.enabled (ne (dig "metadata" "annotations" "checksum/checked" "" $set) (include "troupemq.checkedInputs" .)) }}
{{- $check := printf "%s-check" $name }}

{{- /* The Secrets that the chart or cert-manager creates, each with a key that the Job needs. */}}
{{- $created := dict }}
{{- if not .Values.cluster.existingSecret }}{{ $_ := set $created (include "troupemq.clusterSecret" .) .Values.cluster.secretKey }}{{ end }}
{{- if include "troupemq.hasGeneratedUser" . }}{{ $_ := set $created (include "troupemq.usersSecret" .) "password" }}{{ end }}
{{- if not .Values.restApi.existingSecret }}{{ $_ := set $created (include "troupemq.apiSecret" .) "password" }}{{ end }}
{{- if .Values.tls.certManager.enabled }}{{ $_ := set $created (include "troupemq.tlsSecret" .) "tls.crt" }}{{ end }}
{{- if .Values.cluster.tls.certManager.enabled }}{{ $_ := set $created (include "troupemq.clusterTlsSecret" .) "tls.crt" }}{{ end }}
{{- $missing := list }}
{{- range $secret, $key := $created }}
{{- if not (dig "data" $key "" (lookup "v1" "Secret" $namespace $secret | default dict)) }}{{ $missing = append $missing $secret }}{{ end }}
{{- end }}

{{- $founding := dict "expected-nodes" (include "troupemq.expectedNodes" .) "bootstrap" (include "troupemq.bootstrap" .) }}
{{- $env := list (dict "name" "POD_NAME" "value" (printf "%s-0" $name)) }}
{{- range $variable := include "troupemq.env" . | fromYamlArray }}
{{- if has (dig "valueFrom" "secretKeyRef" "name" "" .) $missing }}
{{- $variable = dict "name" .name "value" "stand-in-for-the-check" }}
{{- else if eq (dig "valueFrom" "configMapKeyRef" "name" "" .) (printf "%s-founding" $name) }}
{{- $variable = dict "name" .name "value" (get $founding .valueFrom.configMapKeyRef.key) }}
{{- end }}
{{- $env = append $env $variable }}
{{- end }}

{{- $files := dict }}
{{- $volumes := list }}
{{- range $volume := include "troupemq.configVolumes" . | fromYamlArray }}
{{- $standIn := dict }}
{{- if and (eq .name "config") .configMap }}
{{- $standIn = include "troupemq.configFiles" $ | fromYaml }}
{{- else if not (has (dig "secret" "secretName" "" .) $missing) }}
{{- else if eq .name "users" }}
{{- $user := "<user><name>check</name><password>stand-in-for-the-check</password><roles><id>check</id></roles></user>" }}
{{- $role := "<role><id>check</id><permissions><permission><topic>check</topic></permission></permissions></role>" }}
{{- $_ := set $standIn "credentials.xml" (printf "<file-rbac><users>%s</users><roles>%s</roles></file-rbac>" $user $role) }}
{{- $_ := set $standIn "config.xml" "<extension-configuration><password-type>PLAIN</password-type></extension-configuration>" }}
{{- else }}
{{- $ca := genCAWithKey "check" 3650 (genPrivateKey "ecdsa") }}
{{- $leaf := genSignedCertWithKey $name nil (list (printf "*.%s-peers" $name)) 3650 $ca (genPrivateKey "ecdsa") }}
{{- $standIn = dict "ca.crt" $ca.Cert "tls.crt" $leaf.Cert "tls.key" $leaf.Key }}
{{- end }}
{{- if $standIn }}
{{- $items := list }}
{{- range $file, $text := $standIn }}
{{- $key := printf "%s.%s" $volume.name $file }}
{{- $_ := set $files $key $text }}
{{- $items = append $items (dict "key" $key "path" $file) }}
{{- end }}
{{- $volume = dict "name" .name "secret" (dict "secretName" $check "defaultMode" 0440 "items" $items) }}
{{- end }}
{{- $volumes = append $volumes $volume }}
{{- end }}

{{- with $files }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $check }}
  namespace: {{ $namespace }}
  labels:
    {{- include "troupemq.labels" $ | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
type: Opaque
stringData:
  {{- toYaml . | nindent 2 }}
---
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $check }}
  namespace: {{ $namespace }}
  labels:
    {{- include "troupemq.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  activeDeadlineSeconds: {{ .Values.configCheck.timeoutSeconds | int }}
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels:
        {{- include "troupemq.hookLabels" . | nindent 8 }}
      annotations:
        # A sidecar would keep the Job from finishing.
        sidecar.istio.io/inject: "false"
        linkerd.io/inject: disabled
        {{- include "troupemq.configAnnotations" . | nindent 8 }}
    spec:
      restartPolicy: Never
      {{- $account := include "troupemq.serviceAccount" . }}
      {{- if or (not .Values.serviceAccount.create) (lookup "v1" "ServiceAccount" $namespace $account) }}
      serviceAccountName: {{ $account }}
      {{- end }}
      {{- include "troupemq.hookPodBasics" . | nindent 6 }}
      containers:
        - name: troupemq
          {{- include "troupemq.containerBasics" . | nindent 10 }}
          args: ["config", "check", "/etc/troupemq/conf/config.xml"]
          env:
            {{- toYaml $env | nindent 12 }}
          resources:
            {{- include "troupemq.hookResources" . | nindent 12 }}
          volumeMounts:
            {{- include "troupemq.configMounts" . | nindent 12 }}
      volumes:
        {{- toYaml $volumes | nindent 8 }}
{{- end }}
