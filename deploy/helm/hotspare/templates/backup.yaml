{{- with .Values.backupJob }}
{{- if and .enabled (include "hotspare.hasNodes" $) }}
{{- $name := include "hotspare.name" $ }}
{{- $folder := printf "/backups/%s" $name }}
{{- $mount := dict "name" "backups" "mountPath" "/backups" }}
{{- $shell := include "hotspare.shell" (dict "root" $ "mounts" (list $mount)) }}
{{- /* concurrencyPolicy ignores Jobs that are started by hand. All machines have the same OS, so a second pod waits for the first. */}}
{{- $alone := dict "topologyKey" "kubernetes.io/os" "labelSelector" (dict "matchLabels" (include "hotspare.partSelector" (dict "root" $ "part" "backup") | fromYaml)) }}
# Exports the state. By hand: kubectl create job --from=cronjob/{{ $name }}-backup NAME
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "hotspare.metadata" (dict "root" $ "suffix" "-backup" "part" "backup") | nindent 2 }}
spec:
  schedule: {{ .schedule | quote }}
  {{- with .timeZone }}
  timeZone: {{ . }}
  {{- end }}
  concurrencyPolicy: Forbid
  jobTemplate:
    metadata:
      labels:
        {{- include "hotspare.labels" (dict "root" $ "part" "backup") | nindent 8 }}
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: {{ .activeDeadlineSeconds }}
      template:
        metadata:
          {{- include "hotspare.jobPodMetadata" (dict "root" $ "part" "backup") | nindent 10 }}
        spec:
          {{- include "hotspare.jobPod" (dict "root" $ "affinity" (dict "podAntiAffinity" (dict "requiredDuringSchedulingIgnoredDuringExecution" (list $alone)))) | nindent 10 }}
          initContainers:
            {{- with include "hotspare.sidecars" $ }}
            {{- . | nindent 12 }}
            {{- end }}
            - name: clean
              # The group keeps its permissions, for fsGroup. Some volumes refuse chmod.
              command:
                - sh
                - -ec
                - |
                  umask 007
                  rm -rf {{ $folder }}/incomplete
                  mkdir -p {{ $folder }}
                  chmod g+rwx,o-rwx {{ $folder }} || echo "others may be able to read {{ $folder }}"
              {{- $shell | nindent 14 }}
            - name: export
              args: [state, export, {{ $folder }}/incomplete, --config=/etc/hotspare/config/hotspare.toml]
              {{- include "hotspare.command" (dict "root" $ "resources" .resources "mounts" (list $mount)) | nindent 14 }}
          # Runs only after a complete export, so a failed backup deletes no older one.
          containers:
            - name: rotate
              command:
                - sh
                - -ec
                - |
                  cd {{ $folder }}
                  mv incomplete "$(date -u +%Y%m%dT%H%M%SZ)"
                  set -- 2???????T??????Z
                  while [ $# -gt {{ int .keep }} ]; do rm -r "$1"; shift; done
                  echo "backups in $PWD: $*"
              {{- $shell | nindent 14 }}
          volumes:
            - name: backups
              persistentVolumeClaim:
                claimName: {{ required "backupJob.enabled is true, but backupJob.claim is empty. Repair: create a PersistentVolumeClaim, and name it in backupJob.claim" .claim }}
            {{- include "hotspare.kafkaVolumes" (dict "root" $) | nindent 12 }}
{{- end }}
{{- end }}
