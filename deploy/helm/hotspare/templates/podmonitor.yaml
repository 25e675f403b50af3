{{- if and .Values.podMonitor.enabled (include "hotspare.hasNodes" $) }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "hotspare.metadata" (dict "root" . "labels" .Values.podMonitor.labels) | nindent 2 }}
spec:
  selector:
    matchLabels:
      {{- include "hotspare.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      path: /metrics
      interval: 10s
      # Many a Prometheus has a label "cluster" of its own; the rules need ours.
      honorLabels: true
      {{- if eq (dig "auth" "metrics" "open" .Values.config) "token" }}
      authorization:
        credentials:
          {{- toYaml (include "hotspare.tokens" . | fromYaml).reader | nindent 10 }}
      {{- end }}
      relabelings:
        # As the rules want it.
        - targetLabel: job
          replacement: hotspare
        # The pod's name, so that series live through restarts.
        - sourceLabels: [__meta_kubernetes_pod_name]
          targetLabel: instance
{{- end }}
