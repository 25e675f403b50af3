{{- with .Values.rehearsalJob }}
{{- if .enabled }}
{{- $mounts := list (dict "name" "backups" "mountPath" "/backups" "readOnly" true) }}
{{- if .reportClaim }}
{{- $mounts = append $mounts (dict "name" "reports" "mountPath" "/reports") }}
{{- end }}
# Checks that this site could take over. By hand: kubectl create job --from=cronjob/{{ include "hotspare.name" $ }}-rehearsal NAME
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "hotspare.metadata" (dict "root" $ "suffix" "-rehearsal" "part" "rehearsal") | nindent 2 }}
spec:
  schedule: {{ .schedule | quote }}
  {{- with .timeZone }}
  timeZone: {{ . }}
  {{- end }}
  concurrencyPolicy: Forbid
  jobTemplate:
    metadata:
      labels:
        {{- include "hotspare.labels" (dict "root" $ "part" "rehearsal") | nindent 8 }}
    spec:
      backoffLimit: 0
      activeDeadlineSeconds: {{ .activeDeadlineSeconds }}
      template:
        metadata:
          {{- include "hotspare.jobPodMetadata" (dict "root" $ "part" "rehearsal") | nindent 10 }}
        spec:
          {{- include "hotspare.jobPod" (dict "root" $) | nindent 10 }}
          {{- with include "hotspare.sidecars" $ }}
          initContainers:
            {{- . | nindent 12 }}
          {{- end }}
          containers:
            - name: rehearsal
              args:
                {{- include "hotspare.importArgs" $ | nindent 16 }}
                - --dry-run
                {{- range $name, $limit := .limits }}
                {{- if toString $limit }}
                - --max-{{ kebabcase $name }}={{ kindIs "string" $limit | ternary $limit (int64 $limit) }}
                {{- end }}
                {{- end }}
                {{- if .reportClaim }}
                - --out=/reports
                - --archive
                {{- end }}
              {{- include "hotspare.command" (dict "root" $ "resources" $.Values.backupJob.resources "mounts" $mounts) | nindent 14 }}
          volumes:
            {{- include "hotspare.importVolume" $ | nindent 12 }}
            {{- with .reportClaim }}
            - name: reports
              persistentVolumeClaim:
                claimName: {{ . }}
            {{- end }}
            {{- include "hotspare.kafkaVolumes" (dict "root" $) | nindent 12 }}
{{- end }}
{{- end }}
