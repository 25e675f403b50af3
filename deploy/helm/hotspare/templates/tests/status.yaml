{{- if include "hotspare.hasNodes" . }}
{{- $annotations := dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- $annotations = merge $annotations (.Values.jobPodAnnotations | default dict) }}
{{- /* Without its token, the test fails at once and says so, instead of waiting for the Secret. */}}
{{- $token := set (include "hotspare.readToken" . | fromYaml) "optional" true }}
{{- $client := include "hotspare.client" (dict "root" . "token" $token) | fromYaml }}
# helm test: a pod reaches the Service by its name and finds the cluster healthy.
apiVersion: v1
kind: Pod
metadata:
  {{- include "hotspare.metadata" (dict "root" . "suffix" "-test" "part" "test" "labels" .Values.jobPodLabels "annotations" $annotations) | nindent 2 }}
spec:
  restartPolicy: Never
  {{- include "hotspare.pod" . | nindent 2 }}
  containers:
    - name: status
      image: {{ include "hotspare.image" . | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args: ["status", "--check", "--server", "{{ include "hotspare.scheme" . }}://{{ include "hotspare.name" . }}:{{ include "hotspare.servicePort" . }}"]
      {{- with $client.env }}
      env:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      resources:
        requests:
          cpu: 50m
          memory: 64Mi
        limits:
          memory: 64Mi
      securityContext:
        {{- include "hotspare.context" .Values.containerSecurityContext | nindent 8 }}
      {{- if $client.sources }}
      volumeMounts:
        - name: client
          mountPath: /etc/hotspare/client
          readOnly: true
      {{- end }}
  {{- with $client.sources }}
  volumes:
    - name: client
      projected:
        defaultMode: 0440
        sources:
          {{- toYaml . | nindent 10 }}
  {{- end }}
{{- end }}
