apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "hotspare.metadata" (dict "root" . "suffix" "-config") | nindent 2 }}
data:
  {{- include "hotspare.files" . | nindent 2 }}
