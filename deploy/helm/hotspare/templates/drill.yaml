{{- with .Values.drillJob }}
{{- if and .enabled (include "hotspare.hasNodes" $) }}
{{- $name := include "hotspare.name" $ }}
{{- $client := include "hotspare.client" (dict "root" $ "token" (include "hotspare.tokens" $ | fromYaml).operator) | fromYaml }}
{{- $env := $client.env }}
{{- $mounts := list (dict "name" "work" "mountPath" "/tmp") (dict "name" "client" "mountPath" "/etc/hotspare/client" "readOnly" true) }}
{{- if .reportClaim }}
{{- $env = append $env (dict "name" "POD" "valueFrom" (dict "fieldRef" (dict "fieldPath" "metadata.name"))) }}
{{- $mounts = append $mounts (dict "name" "reports" "mountPath" "/reports") }}
{{- end }}
# Fails nodes on purpose, and says whether the cluster kept its promises. By hand: kubectl create job --from=cronjob/{{ $name }}-drill NAME
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "hotspare.metadata" (dict "root" $ "suffix" "-drill" "part" "drill") | nindent 2 }}
spec:
  schedule: {{ .schedule | quote }}
  {{- with .timeZone }}
  timeZone: {{ . }}
  {{- end }}
  # No drill begins at a time that nobody expects, and none begins again.
  startingDeadlineSeconds: 600
  concurrencyPolicy: Forbid
  # Without reportClaim, the Jobs' logs are the reports.
  successfulJobsHistoryLimit: 24
  failedJobsHistoryLimit: 24
  jobTemplate:
    metadata:
      labels:
        {{- include "hotspare.labels" (dict "root" $ "part" "drill") | nindent 8 }}
    spec:
      backoffLimit: 0
      activeDeadlineSeconds: {{ .activeDeadlineSeconds }}
      template:
        metadata:
          {{- include "hotspare.jobPodMetadata" (dict "root" $ "part" "drill") | nindent 10 }}
        spec:
          {{- include "hotspare.jobPod" (dict "root" $) | nindent 10 }}
          {{- with include "hotspare.sidecars" $ }}
          initContainers:
            {{- . | nindent 12 }}
          {{- end }}
          containers:
            - name: drill
              args:
                - drill
                - run
                {{- range .scenarios }}
                - {{ . }}
                {{- end }}
                - --repeat={{ .repeat }}
                - --reason=CronJob {{ $name }}-drill
                - --config=/etc/hotspare/config/hotspare.toml
                - --server={{ include "hotspare.servers" $ }}
                # Kubernetes waits longer before each further start of a container.
                - --back-within=5m
                {{- if .reportClaim }}
                - --out=/reports/$(POD)
                {{- end }}
              {{- include "hotspare.command" (dict "root" $ "resources" .resources "env" $env "mounts" $mounts) | nindent 14 }}
          volumes:
            # The states of the beginning, with which the outputs are compared in the end.
            - name: work
              emptyDir: {}
            - name: client
              projected:
                defaultMode: 0440
                sources:
                  {{- toYaml $client.sources | nindent 18 }}
            {{- with .reportClaim }}
            - name: reports
              persistentVolumeClaim:
                claimName: {{ . }}
            {{- end }}
            {{- include "hotspare.kafkaVolumes" (dict "root" $) | nindent 12 }}
{{- end }}
{{- end }}
