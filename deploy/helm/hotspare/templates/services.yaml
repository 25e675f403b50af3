{{- if include "hotspare.hasNodes" . }}
# Names of the pods, for each other: also before they are ready, for readiness needs a leader.
apiVersion: v1
kind: Service
metadata:
  {{- include "hotspare.metadata" (dict "root" . "suffix" "-peers") | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "hotspare.selector" . | nindent 4 }}
  ports:
    - name: peers
      port: 7400
      targetPort: peers
    # The Jobs address single pods. A service mesh routes only declared ports, and takes the name for the protocol.
    - name: {{ include "hotspare.scheme" . }}
      port: 7401
      targetPort: http
---
{{- $service := .Values.service | default dict }}
# HTTP for clients: any ready pod answers for the whole cluster.
apiVersion: v1
kind: Service
metadata:
  {{- include "hotspare.metadata" (dict "root" . "labels" $service.labels "annotations" $service.annotations) | nindent 2 }}
spec:
  {{- with omit $service "port" "nodePort" "labels" "annotations" }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
  selector:
    {{- include "hotspare.selector" . | nindent 4 }}
  ports:
    - name: http
      port: {{ include "hotspare.servicePort" . }}
      targetPort: http
      {{- with $service.nodePort }}
      nodePort: {{ . }}
      {{- end }}
{{- end }}
