{{- with include "hotspare.restoreHook" . }}
{{- $mounts := list (dict "name" "backups" "mountPath" "/backups" "readOnly" true) }}
{{- $hook := dict "helm.sh/hook" . "helm.sh/hook-delete-policy" "before-hook-creation" }}
{{ include "hotspare.hookConfig" (dict "root" $ "part" "restore" "hook" $hook) }}
---
# Imports a backup before the first nodes of a release start. It runs after the check of the configuration, and stays for its log.
apiVersion: batch/v1
kind: Job
metadata:
  {{- $annotations := merge (dict "helm.sh/hook-weight" "1" "helm.sh/hook-output-log-policy" "hook-failed,hook-succeeded") $hook }}
  {{- include "hotspare.metadata" (dict "root" $ "suffix" "-restore" "part" "restore" "annotations" $annotations) | nindent 2 }}
spec:
  backoffLimit: 0
  activeDeadlineSeconds: {{ $.Values.backupJob.activeDeadlineSeconds }}
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      {{- include "hotspare.jobPodMetadata" (dict "root" $ "part" "restore") | nindent 6 }}
    spec:
      {{- eq . "pre-install" | ternary (include "hotspare.earlyJobPod" $) (include "hotspare.jobPod" (dict "root" $)) | nindent 6 }}
      {{- with include "hotspare.sidecars" $ }}
      initContainers:
        {{- . | nindent 8 }}
      {{- end }}
      containers:
        - name: import
          args:
            {{- include "hotspare.importArgs" $ | nindent 12 }}
            - --yes
            {{- with $.Values.restoreJob.lostAt }}
            - --lost-at={{ . }}
            {{- end }}
          {{- include "hotspare.command" (dict "root" $ "resources" $.Values.backupJob.resources "mounts" $mounts) | nindent 10 }}
      volumes:
        {{- include "hotspare.importVolume" $ | nindent 8 }}
        {{- include "hotspare.kafkaVolumes" (dict "root" $ "part" "restore") | nindent 8 }}
{{- end }}
