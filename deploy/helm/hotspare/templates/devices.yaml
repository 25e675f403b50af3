{{- if and (.Values.devicesApply).enabled (include "hotspare.hasNodes" $) }}
{{- $table := .Values.devicesApply }}
{{- $tokens := include "hotspare.tokens" . | fromYaml }}
{{- $token := $tokens.operator.name | empty | ternary $tokens.admin $tokens.operator }}
{{- $client := include "hotspare.client" (dict "root" . "token" $token) | fromYaml }}
{{- $file := dict "configMap" (dict "name" $table.configMap "items" (list (dict "key" ($table.key | default "devices.csv") "path" "devices.csv"))) }}
{{- $mount := dict "name" "client" "mountPath" "/etc/hotspare/client" "readOnly" true }}
{{- $hook := dict "helm.sh/hook" "post-install,post-upgrade" "helm.sh/hook-weight" "1" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" "helm.sh/hook-output-log-policy" "hook-failed" }}
# Applies a CSV file to the device table, after the settings. If the cluster refuses the file, the upgrade fails.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "hotspare.metadata" (dict "root" . "suffix" "-devices" "part" "devices" "annotations" $hook) | nindent 2 }}
spec:
  # The nodes may still be starting.
  backoffLimit: 6
  podFailurePolicy:
    rules:
      - action: FailJob
        onExitCodes: {containerName: devices, operator: In, values: [2, 3]}
  activeDeadlineSeconds: 900
  template:
    metadata:
      {{- include "hotspare.jobPodMetadata" (dict "root" . "part" "devices") | nindent 6 }}
    spec:
      {{- include "hotspare.jobPod" (dict "root" .) | nindent 6 }}
      containers:
        - name: devices
          args:
            - devices
            - apply
            - /etc/hotspare/client/devices.csv
            {{- with $table.remove }}
            - --remove={{ int . }}
            {{- end }}
            - --reason=Helm release {{ .Release.Name }}
            - --server={{ include "hotspare.servers" . }}
            - --timeout=1m
          {{- include "hotspare.command" (dict "root" . "resources" (dict "cpu" "50m" "memory" "128Mi") "env" $client.env "mounts" (list $mount)) | nindent 10 }}
      volumes:
        - name: client
          projected:
            defaultMode: 0440
            sources:
              {{- append $client.sources $file | toYaml | nindent 14 }}
        {{- include "hotspare.kafkaVolumes" (dict "root" .) | nindent 8 }}
{{- end }}
