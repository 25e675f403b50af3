{{- /* deploy/prometheus and deploy/grafana link to these files. What looks like a template in them is for Prometheus and Grafana. */}}
{{- $runbooks := .Values.prometheusRule.runbookUrl | default (printf "%s://localhost:7401/runbooks" (include "hotspare.scheme" .)) }}
{{- if and .Values.prometheusRule.enabled (include "hotspare.hasNodes" $) }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "hotspare.metadata" (dict "root" . "labels" .Values.prometheusRule.labels "annotations" .Values.prometheusRule.annotations) | nindent 2 }}
spec:
  {{- .Files.Get "files/rules.yml" | replace "http://localhost:7401/runbooks" $runbooks | nindent 2 }}
{{- end }}
{{- /* Unlike the other rules, this one belongs to a release. Either switch shows that the Prometheus operator is there. */}}
{{- $part := include "hotspare.hasNodes" . | empty | ternary "rehearsal" "backup" }}
{{- $alert := get (dict "backup" "HotspareBackupMissing" "rehearsal" "HotspareRehearsalFailing") $part }}
{{- $values := get .Values (printf "%sJob" $part) | default dict }}
{{- if and $values.enabled (ne (toString $values.alert) "false") (or .Values.prometheusRule.enabled .Values.podMonitor.enabled) }}
{{- $job := printf "{namespace=%q,cronjob=\"%s-%s\"}" .Release.Namespace (include "hotspare.name" .) $part }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "hotspare.metadata" (dict "root" . "suffix" (printf "-%s" $part) "part" $part "labels" (.Values.prometheusRule.labels | default .Values.podMonitor.labels) "annotations" .Values.prometheusRule.annotations) | nindent 2 }}
spec:
  groups:
    - name: hotspare-{{ $part }}
      rules:
        - alert: {{ $alert }}
          expr: |
            max(kube_cronjob_status_last_schedule_time{{ $job }})
              > (max(kube_cronjob_status_last_successful_time{{ $job }}) or vector(0))
            or vector(1) unless max(kube_cronjob_spec_suspend{{ $job }}) == 0
          for: {{ add $values.activeDeadlineSeconds 300 }}s
          labels: {severity: warning, cluster: {{ .Values.config.cluster.name | quote }}, namespace: {{ .Release.Namespace | quote }}}
          annotations:
            summary: The last {{ $part }} of {{ .Values.config.cluster.name }} is not known to have succeeded.
            runbook_url: {{ $runbooks }}#{{ lower $alert }}
{{- end }}
{{- with .Values.dashboards }}
{{- if .enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "hotspare.metadata" (dict "root" $ "suffix" "-dashboards" "labels" .labels "annotations" .annotations "namespace" .namespace) | nindent 2 }}
data:
  {{- ($.Files.Glob "files/*.json").AsConfig | nindent 2 }}
{{- end }}
{{- end }}
