{{- if and (.Values.configApply).enabled (include "hotspare.hasNodes" $) }}
{{- $token := (include "hotspare.tokens" . | fromYaml).admin }}
{{- $client := include "hotspare.client" (dict "root" . "token" $token) | fromYaml }}
{{- $mount := dict "name" "client" "mountPath" "/etc/hotspare/client" "readOnly" true }}
{{- /* Not before the upgrade: a cluster that is down must not block the upgrade that repairs it. */}}
{{- $hook := dict "helm.sh/hook" "post-upgrade,post-rollback" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
# A new pod could still get the old contents of the nodes' ConfigMap from its kubelet's cache.
{{ include "hotspare.hookConfig" (dict "root" . "part" "apply" "hook" $hook) }}
---
# Applies input, window, output, alarm and devices to the running cluster. If the cluster refuses them, the upgrade fails.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "hotspare.metadata" (dict "root" . "suffix" "-apply" "part" "apply" "annotations" (merge (dict "helm.sh/hook-output-log-policy" "hook-failed") $hook)) | nindent 2 }}
spec:
  # The nodes may be restarting, and only new pods may know the token. Wrong settings and refusals are final.
  backoffLimit: 6
  podFailurePolicy:
    rules:
      - action: FailJob
        onExitCodes: {containerName: apply, operator: In, values: [2, 3]}
  activeDeadlineSeconds: 600
  template:
    metadata:
      {{- include "hotspare.jobPodMetadata" (dict "root" . "part" "apply") | nindent 6 }}
    spec:
      {{- include "hotspare.jobPod" (dict "root" .) | nindent 6 }}
      {{- with include "hotspare.sidecars" . }}
      initContainers:
        {{- . | nindent 8 }}
      {{- end }}
      containers:
        - name: apply
          args:
            - config
            - apply
            - --reason=Helm release {{ .Release.Name }}
            - --config=/etc/hotspare/config/hotspare.toml
            - --server={{ include "hotspare.servers" . }}
          {{- include "hotspare.command" (dict "root" . "resources" (dict "cpu" "50m" "memory" "256Mi") "env" $client.env "mounts" (list $mount)) | nindent 10 }}
      volumes:
        - name: client
          projected:
            defaultMode: 0440
            sources:
              {{- toYaml $client.sources | nindent 14 }}
        {{- include "hotspare.kafkaVolumes" (dict "root" . "part" "apply") | nindent 8 }}
{{- end }}
