{{- with .Values.restoreJob }}
{{- if .enabled }}
{{- $mounts := list (dict "name" "backups" "mountPath" "/backups" "readOnly" true) (dict "name" "chosen" "mountPath" "/chosen") }}
{{- $hook := dict "helm.sh/hook" "pre-install" "helm.sh/hook-delete-policy" "before-hook-creation" }}
{{ include "hotspare.hookConfig" (dict "root" $ "part" "restore" "hook" $hook) }}
---
# Imports a backup before the nodes of a new release start. It runs after the check of the configuration, and stays for its log.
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
      {{- include "hotspare.earlyJobPod" $ | nindent 6 }}
      initContainers:
        {{- with include "hotspare.sidecars" $ }}
        {{- . | nindent 8 }}
        {{- end }}
        - name: choose
          command:
            - sh
            - -ec
            - |
              set -- /backups/{{ .folder | default (include "hotspare.name" $) }}/{{ .time | default "2???????T??????Z" }}
              shift $(($# - 1))
              [ -d "$1" ] || { echo "there is no backup $1. Repair: set restoreJob.folder and restoreJob.time to one of:" /backups/*/2*Z; exit 1; }
              echo "restoring $1"
              ln -s "$1" /chosen/backup
          {{- include "hotspare.shell" (dict "root" $ "mounts" $mounts) | nindent 10 }}
      containers:
        - name: import
          args:
            {{- concat (list "state" "import" "/chosen/backup" "--yes" "--config=/etc/hotspare/config/hotspare.toml") (.extraArgs | default list) | toYaml | nindent 12 }}
          {{- include "hotspare.command" (dict "root" $ "resources" $.Values.backupJob.resources "mounts" $mounts) | nindent 10 }}
      volumes:
        - name: backups
          persistentVolumeClaim:
            claimName: {{ required "restoreJob.enabled is true, but restoreJob.claim and backupJob.claim are empty. Repair: name the PersistentVolumeClaim with the backups in restoreJob.claim" (.claim | default $.Values.backupJob.claim) }}
        - name: chosen
          emptyDir: {}
        {{- include "hotspare.kafkaVolumes" (dict "root" $ "part" "restore") | nindent 8 }}
{{- end }}
{{- end }}
