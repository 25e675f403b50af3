{{- if and .Values.podDisruptionBudget.enabled (include "hotspare.hasNodes" $) }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "hotspare.metadata" (dict "root" .) | nindent 2 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: {{ .Values.podDisruptionBudget.unhealthyPodEvictionPolicy | default "IfHealthyBudget" }}
  selector:
    matchLabels:
      {{- include "hotspare.selector" . | nindent 6 }}
{{- end }}
