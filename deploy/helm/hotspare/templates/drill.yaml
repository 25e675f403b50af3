{{- with .Values.drillJob }}
{{- if .enabled }}
{{- $name := include "hotspare.name" $ }}
{{- $client := include "hotspare.client" (dict "root" $ "token" $.Values.secrets.operator) | fromYaml }}
{{- /* Each pod by its own name: the Service could choose the one that dies. */}}
{{- $servers := list }}
{{- range $at := until (dig "cluster" "voters" 3 $.Values.config | int) }}
{{- $servers = append $servers (printf "%s://%s-%d.%s-peers:7401" (include "hotspare.scheme" $) $name $at $name) }}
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
  successfulJobsHistoryLimit: 3
  failedJobsHistoryLimit: 3
  jobTemplate:
    metadata:
      labels:
        {{- include "hotspare.labels" (dict "root" $ "part" "drill") | nindent 8 }}
    spec:
      backoffLimit: 0
      activeDeadlineSeconds: {{ .activeDeadlineSeconds }}
      template:
        metadata:
          labels:
            {{- include "hotspare.labels" (dict "root" $ "part" "drill") | nindent 12 }}
        spec:
          {{- include "hotspare.jobPod" (dict "root" $) | nindent 10 }}
          {{- with include "hotspare.sidecars" $ }}
          initContainers:
            {{- . | nindent 12 }}
          {{- end }}
          containers:
            - name: drill
              image: {{ include "hotspare.image" $ | quote }}
              imagePullPolicy: {{ $.Values.image.pullPolicy }}
              args:
                - drill
                - run
                {{- range .scenarios }}
                - {{ . }}
                {{- end }}
                - --repeat={{ .repeat }}
                - --reason=CronJob {{ $name }}-drill
                - --config=/etc/hotspare/config/hotspare.toml
                - --server={{ join "," $servers }}
                # Kubernetes waits longer before each further start of a container.
                - --back-within=5m
                {{- if .reportClaim }}
                - --out=/reports/$(POD)
                {{- end }}
              env:
                {{- toYaml $client.env | nindent 16 }}
                {{- if .reportClaim }}
                - name: POD
                  valueFrom:
                    fieldRef:
                      fieldPath: metadata.name
                {{- end }}
                {{- with $.Values.extraEnv }}
                {{- toYaml . | nindent 16 }}
                {{- end }}
              resources:
                {{- include "hotspare.resources" .resources | nindent 16 }}
              securityContext:
                {{- include "hotspare.context" $.Values.containerSecurityContext | nindent 16 }}
              volumeMounts:
                - name: work
                  mountPath: /tmp
                - name: client
                  mountPath: /etc/hotspare/client
                  readOnly: true
                {{- if .reportClaim }}
                - name: reports
                  mountPath: /reports
                {{- end }}
                {{- include "hotspare.kafkaMounts" $ | nindent 16 }}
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
            {{- include "hotspare.kafkaVolumes" $ | nindent 12 }}
{{- end }}
{{- end }}
