{{- /* The files are copies of deploy/prometheus and deploy/grafana. What looks like a template in them is for Prometheus and Grafana. */}}
{{- if .Values.prometheusRule.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "hotspare.metadata" (dict "root" . "labels" .Values.prometheusRule.labels "annotations" .Values.prometheusRule.annotations) | nindent 2 }}
spec:
  {{- $runbooks := .Values.prometheusRule.runbookUrl | default (printf "%s://localhost:7401/runbooks" (empty .Values.secrets.http | ternary "http" "https")) }}
  {{- .Files.Get "files/rules.yml" | replace "http://localhost:7401/runbooks" $runbooks | nindent 2 }}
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
