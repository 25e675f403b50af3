apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "hotspare.metadata" (dict "root" . "suffix" "-config") | nindent 2 }}
data:
  hotspare.toml: |
    {{- include "hotspare.config" . | trim | nindent 4 }}
  {{- with .Values.schemaFiles }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
