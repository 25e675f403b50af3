{{- with .Values.ingress }}
{{- if and .enabled (include "hotspare.hasNodes" $) }}
{{- $host := required "ingress.enabled is true, but ingress.host is empty. Repair: set the DNS name of the status page" .host }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  {{- include "hotspare.metadata" (dict "root" $ "labels" .labels "annotations" .annotations) | nindent 2 }}
spec:
  {{- with .className }}
  ingressClassName: {{ . }}
  {{- end }}
  {{- with .tlsSecret }}
  tls:
    - hosts: [{{ $host | quote }}]
      secretName: {{ . }}
  {{- end }}
  rules:
    - host: {{ $host | quote }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service:
                name: {{ include "hotspare.name" $ }}
                port:
                  name: http
{{- end }}
{{- end }}
