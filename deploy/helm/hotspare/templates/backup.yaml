{{- with .Values.backupJob }}
{{- if .enabled }}
{{- $name := include "hotspare.name" $ }}
{{- $folder := printf "/backups/%s" $name }}
{{- $mount := dict "name" "backups" "mountPath" "/backups" }}
{{- /* The image of hotspare has no shell, so another image handles the folders. */}}
{{- $shell := dict "image" .shellImage "imagePullPolicy" "IfNotPresent" "volumeMounts" (list $mount)
    "resources" (include "hotspare.resources" (dict "cpu" "50m" "memory" "64Mi") | fromYaml)
    "securityContext" (include "hotspare.context" $.Values.containerSecurityContext | fromYaml) }}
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
          labels:
            {{- include "hotspare.labels" (dict "root" $ "part" "backup") | nindent 12 }}
        spec:
          {{- include "hotspare.jobPod" (dict "root" $ "affinity" (dict "podAntiAffinity" (dict "requiredDuringSchedulingIgnoredDuringExecution" (list $alone)))) | nindent 10 }}
          initContainers:
            {{- with include "hotspare.sidecars" $ }}
            {{- . | nindent 12 }}
            {{- end }}
            - name: clean
              command: [sh, -ec, "rm -rf {{ $folder }}/incomplete; mkdir -p {{ $folder }}"]
              {{- toYaml $shell | nindent 14 }}
            - name: export
              image: {{ include "hotspare.image" $ | quote }}
              imagePullPolicy: {{ $.Values.image.pullPolicy }}
              args: [state, export, {{ $folder }}/incomplete, --config=/etc/hotspare/config/hotspare.toml]
              {{- with $.Values.extraEnv }}
              env:
                {{- toYaml . | nindent 16 }}
              {{- end }}
              resources:
                {{- include "hotspare.resources" .resources | nindent 16 }}
              securityContext:
                {{- include "hotspare.context" $.Values.containerSecurityContext | nindent 16 }}
              volumeMounts:
                {{- list $mount | toYaml | nindent 16 }}
                {{- include "hotspare.kafkaMounts" $ | nindent 16 }}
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
              {{- toYaml $shell | nindent 14 }}
          volumes:
            - name: backups
              persistentVolumeClaim:
                claimName: {{ required "backupJob.enabled is true, but backupJob.claim is empty. Repair: create a PersistentVolumeClaim, and name it in backupJob.claim" .claim }}
            {{- include "hotspare.kafkaVolumes" $ | nindent 12 }}
{{- end }}
{{- end }}
