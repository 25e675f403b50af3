{{- with include "hotspare.leavingPods" . | fromYamlArray }}
{{- /* The running nodes know only a token that exists already. */}}
{{- $token := include "hotspare.readToken" $ | fromYaml }}
{{- if and $token (not (lookup "v1" "Secret" $.Release.Namespace $token.name | dig "data" $token.key "")) }}{{ $token = dict }}{{ end }}
{{- $client := include "hotspare.client" (dict "root" $ "token" $token) | fromYaml }}
{{- $hook := dict
    "helm.sh/hook" "pre-upgrade"
    "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded"
    "helm.sh/hook-output-log-policy" "hook-failed" }}
# Votes can move to later pods. The upgrade fails if the pods that it would remove are needed for the quorum.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "hotspare.metadata" (dict "root" $ "suffix" "-scale" "part" "scale" "annotations" $hook) | nindent 2 }}
spec:
  # A refusal is final. Other failures are tried again, because a new NetworkPolicy takes effect with a delay.
  backoffLimit: 2
  podFailurePolicy:
    rules:
      - action: FailJob
        onExitCodes: {containerName: scale, operator: In, values: [2, 3]}
  activeDeadlineSeconds: 600
  ttlSecondsAfterFinished: 600
  template:
    metadata:
      {{- include "hotspare.jobPodMetadata" (dict "root" $ "part" "scale") | nindent 6 }}
    spec:
      {{- include "hotspare.earlyJobPod" $ | nindent 6 }}
      containers:
        - name: scale
          image: {{ include "hotspare.image" $ | quote }}
          imagePullPolicy: {{ $.Values.image.pullPolicy }}
          args:
            - can-stop
            - --quorum-only
            - --server={{ include "hotspare.servers" $ }}
            {{- toYaml . | nindent 12 }}
          resources:
            {{- include "hotspare.resources" (dict "cpu" "50m" "memory" "128Mi") | nindent 12 }}
          securityContext:
            {{- include "hotspare.context" $.Values.containerSecurityContext | nindent 12 }}
      {{- with $client.sources }}
          env:
            {{- toYaml $client.env | nindent 12 }}
          volumeMounts:
            - name: client
              mountPath: /etc/hotspare/client
              readOnly: true
      volumes:
        - name: client
          projected:
            defaultMode: 0440
            sources:
              {{- toYaml . | nindent 14 }}
      {{- end }}
{{- end }}
