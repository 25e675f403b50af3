{{- include "hotspare.check" . }}
{{- if include "hotspare.hasNodes" . }}
{{- /* Each Secret's folder in /etc/hotspare. */}}
{{- $folders := dict "tokens" "auth" "kafka" "kafka" "registry" "registry" "delivery" "delivery" "peers" "peers" "http" "http" }}
{{- $peers := include "hotspare.peers" . | fromYaml }}
{{- $tokens := include "hotspare.tokens" . | fromYaml }}
{{- $secrets := mergeOverwrite (deepCopy .Values.secrets) (dict "peers" $peers.secret "tokens" $tokens.secret) }}
{{- /* A release without secrets.tokens may have an extra volume called tokens. */}}
{{- $volumes := dict "tokens" ($tokens.own | ternary "helm-tokens" "tokens") }}
{{- $env := include "hotspare.networkEnv" . | fromYaml }}
{{- $reader := include "hotspare.readToken" . | fromYaml }}
{{- if and $reader (eq $reader.name $tokens.secret) }}
{{- $_ := set $env "HOTSPARE_TOKEN_FILE" (printf "/etc/hotspare/auth/%s" $reader.key) }}
{{- $reader = dict }}
{{- else if $reader }}
{{- $_ := set $env "HOTSPARE_TOKEN_FILE" "/etc/hotspare/reader/token" }}
{{- end }}
{{- range .Values.extraEnv }}{{ $_ := unset $env .name }}{{ end }}
{{- $annotations := deepCopy (.Values.podAnnotations | default dict) }}
{{- if (.Values.peerTls).bypassMesh }}
{{- range list "traffic.sidecar.istio.io/excludeInboundPorts" "traffic.sidecar.istio.io/excludeOutboundPorts" "config.linkerd.io/skip-inbound-ports" "config.linkerd.io/skip-outbound-ports" }}
{{- $_ := set $annotations . (append (get $annotations . | nospace | splitList ",") "7400" | compact | uniq | join ",") }}
{{- end }}
{{- end }}
{{- $probes := dict
    "startupProbe" (dict "httpGet" (dict "path" "/startupz" "port" "metrics") "periodSeconds" 2 "failureThreshold" 30)
    "readinessProbe" (dict "httpGet" (dict "path" "/readyz" "port" "metrics") "periodSeconds" 2 "failureThreshold" 2)
    "livenessProbe" (dict "httpGet" (dict "path" "/livez" "port" "metrics") "periodSeconds" 10 "failureThreshold" 6) }}
{{- /* An annotation survives Kustomize and Argo CD, unlike a comment. It is not on the pods, so it restarts none. */}}
{{- $warning := dict }}
{{- if $peers.plaintext }}
{{- $warning = dict "hotspare/plaintext-peers" "Port 7400 accepts unencrypted, unauthenticated peers. See docs/operate/kubernetes.md#tls-between-the-nodes" }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "hotspare.metadata" (dict "root" . "annotations" $warning) | nindent 2 }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ include "hotspare.name" . }}-peers
  # One after the other would never start: the first is not ready without a leader, which needs the second.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  updateStrategy:
    type: RollingUpdate
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      {{- include "hotspare.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "hotspare.labels" (dict "root" . "labels" .Values.podLabels) | nindent 8 }}
      annotations:
        {{- include "hotspare.checksums" . | nindent 8 }}
        {{- with $annotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      # SIGTERM hands over, lingers and exits; there is no preStop.
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      {{- include "hotspare.pod" . | nindent 6 }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: {{ .Values.spread.host }}
          {{- with .Values.spread.minDomains }}
          minDomains: {{ . }}
          {{- end }}
          nodeTaintsPolicy: {{ .Values.spread.nodeTaintsPolicy | default "Honor" }}
          labelSelector:
            matchLabels:
              {{- include "hotspare.selector" . | nindent 14 }}
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: {{ .Values.spread.zone }}
          nodeTaintsPolicy: {{ .Values.spread.nodeTaintsPolicy | default "Honor" }}
          labelSelector:
            matchLabels:
              {{- include "hotspare.selector" . | nindent 14 }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.extraInitContainers }}
      initContainers:
        {{- include "hotspare.containers" (dict "root" $ "containers" .) | trim | nindent 8 }}
      {{- end }}
      containers:
        - name: hotspare
          image: {{ include "hotspare.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: ["node", "--config", "/etc/hotspare/config/hotspare.toml"]
          env:
            - name: HOTSPARE_NODE__SLOT
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: HOTSPARE_PEERS__ADVERTISE
              value: $(HOTSPARE_NODE__SLOT).{{ include "hotspare.name" . }}-peers:7400
            # Copied from the node by Kubernetes 1.35 and newer; empty where it is not, then config.node.zones counts.
            - name: HOTSPARE_NODE__ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            - name: HOTSPARE_MACHINE
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            # For the commands of `kubectl exec`.
            - name: HOTSPARE_CONFIG
              value: /etc/hotspare/config/hotspare.toml
            {{- if .Values.secrets.http }}
            - name: HOTSPARE_SERVER
              value: https://localhost:7401
            - name: HOTSPARE_CA
              value: /etc/hotspare/http/ca.crt
            {{- end }}
            {{- range $name, $value := $env }}
            - name: {{ $name }}
              value: {{ $value | quote }}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - name: peers
              containerPort: 7400
            - name: http
              containerPort: 7401
            - name: metrics
              containerPort: 7402
          {{- range $name, $probe := $probes }}
          {{ $name }}:
            {{- mergeOverwrite $probe (get $.Values $name | default dict) | toYaml | nindent 12 }}
          {{- end }}
          resources:
            {{- include "hotspare.resources" .Values.resources | nindent 12 }}
          securityContext:
            {{- include "hotspare.context" .Values.containerSecurityContext | nindent 12 }}
          volumeMounts:
            - name: data
              mountPath: /var/lib/hotspare
            - name: config
              mountPath: /etc/hotspare/config
              readOnly: true
            {{- range $secret, $folder := $folders }}
            {{- if get $secrets $secret }}
            - name: {{ get $volumes $secret | default $secret }}
              mountPath: /etc/hotspare/{{ $folder }}
              readOnly: true
            {{- end }}
            {{- end }}
            {{- if $reader }}
            - name: reader-token
              mountPath: /etc/hotspare/reader
              readOnly: true
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
        {{- with .Values.extraContainers }}
        {{- include "hotspare.containers" (dict "root" $ "containers" .) | trim | nindent 8 }}
        {{- end }}
      volumes:
        - name: config
          configMap:
            name: {{ include "hotspare.name" . }}-config
            defaultMode: 0440
        {{- range $secret, $folder := $folders }}
        {{- with get $secrets $secret }}
        - name: {{ get $volumes $secret | default $secret }}
          secret:
            secretName: {{ . }}
            defaultMode: 0440
            {{- /* A rollback can delete the chart's tokens while this pod must still start. */}}
            {{- if and (eq $secret "tokens") $tokens.own }}
            optional: true
            {{- end }}
        {{- end }}
        {{- end }}
        {{- with $reader }}
        - name: reader-token
          secret:
            secretName: {{ .name }}
            items: [{key: {{ .key | quote }}, path: token}]
            defaultMode: 0440
            optional: true
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [{{ .Values.persistence.accessMode }}]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
{{- end }}
