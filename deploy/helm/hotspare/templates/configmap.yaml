apiVersion: v1
kind: ConfigMap
metadata:
  {{- $annotations := include "hotspare.hasNodes" . | empty | ternary (dict "hotspare/rehearsal" "true") dict }}
  {{- include "hotspare.metadata" (dict "root" . "suffix" "-config" "annotations" $annotations) | nindent 2 }}
data:
  {{- include "hotspare.files" . | nindent 2 }}
