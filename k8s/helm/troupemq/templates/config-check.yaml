{{- /*
Checks the new configuration before an upgrade changes anything. A stopped rollout alone is not safe: Kubernetes may
recreate a deleted pod from the new revision, which would take out a second node.
*/}}
{{- $name := include "troupemq.fullname" . }}
{{- $namespace := .Release.Namespace }}
{{- if and .Release.IsUpgrade .Values.configCheck.enabled (include "troupemq.configAnnotations" .) }}
{{- $set := lookup "apps/v1" "StatefulSet" $namespace $name | default dict }}
{{- $run := and $set (ne (dig "metadata" "annotations" "checksum/checked" "" $set) (include "troupemq.checkedInputs" .)) }}
{{- /* The Job cannot use objects that this upgrade has yet to create. */}}
{{- $needed := list }}
{{- if not .Values.cluster.existingSecret }}
{{- $needed = append $needed (dig "data" .Values.cluster.secretKey "" (lookup "v1" "Secret" $namespace (include "troupemq.clusterSecret" .) | default dict)) }}
{{- end }}
{{- if include "troupemq.hasGeneratedUser" . }}
{{- $needed = append $needed (lookup "v1" "Secret" $namespace (include "troupemq.usersSecret" .)) }}
{{- end }}
{{- if and (include "troupemq.apiPort" .) (not .Values.restApi.existingSecret) }}
{{- $needed = append $needed (lookup "v1" "Secret" $namespace (include "troupemq.apiSecret" .)) }}
{{- end }}
{{- if .Values.tls.certManager.enabled }}
{{- $needed = append $needed (lookup "v1" "Secret" $namespace (include "troupemq.tlsSecret" .)) }}
{{- end }}
{{- if .Values.cluster.tls.certManager.enabled }}
{{- $needed = append $needed (lookup "v1" "Secret" $namespace (include "troupemq.clusterTlsSecret" .)) }}
{{- end }}
{{- if .Values.serviceAccount.create }}
{{- $needed = append $needed (lookup "v1" "ServiceAccount" $namespace (include "troupemq.serviceAccount" .)) }}
{{- end }}
{{- if and $run (eq (len $needed) (len (compact $needed))) }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-check
  namespace: {{ $namespace }}
  labels:
    {{- include "troupemq.hookLabels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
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
      serviceAccountName: {{ include "troupemq.serviceAccount" . }}
      {{- include "troupemq.hookPodBasics" . | nindent 6 }}
      containers:
        - name: troupemq
          {{- include "troupemq.containerBasics" . | nindent 10 }}
          args: ["config", "check", "/etc/troupemq/conf/config.xml"]
          env:
            - name: POD_NAME
              value: {{ $name }}-0
            {{- include "troupemq.env" . | nindent 12 }}
          resources:
            {{- include "troupemq.hookResources" . | nindent 12 }}
          volumeMounts:
            {{- include "troupemq.configMounts" . | nindent 12 }}
      volumes:
        {{- include "troupemq.configVolumes" . | nindent 8 }}
{{- end }}
{{- end }}
