{{- /* app.kubernetes.io/name: "hotspare", or the alias of a dependency. With the release's name it tells the pods of two aliases apart. */}}
{{- define "hotspare.app" -}}
{{ .Values.nameOverride | default .Chart.Name }}
{{- end }}

{{- define "hotspare.name" -}}
{{- $app := include "hotspare.app" . }}
{{- $full := printf "%s-%s" .Release.Name $app }}
{{- if .Values.fullnameOverride }}{{ .Values.fullnameOverride }}
{{- else if ne $app "hotspare" }}
{{- if gt (len $full) 40 }}
{{- fail (printf "the name %q has %d characters; names of pods and Services leave room for 40. Repair: a shorter fullnameOverride" $full (len $full)) }}
{{- end }}{{ $full }}
{{- else }}{{ contains "hotspare" .Release.Name | ternary .Release.Name $full | trunc 40 | trimSuffix "-" }}{{ end }}
{{- end }}

{{- define "hotspare.selector" -}}
{{ include "hotspare.partSelector" (dict "root" .) }}
{{- end }}

{{- /* Takes root, and part for pods that are no nodes, such as "test" or "drill". No selector selects the pods of two parts. */}}
{{- define "hotspare.partSelector" -}}
{{- $app := include "hotspare.app" .root }}
{{- with .part }}{{ $app = printf "%s-%s" $app . }}{{ end }}
{{- dict "app.kubernetes.io/name" $app "app.kubernetes.io/instance" .root.Release.Name | toYaml }}
{{- end }}

{{- /* Labels of an object or a pod. Takes what hotspare.partSelector takes, and labels of its own. */}}
{{- define "hotspare.labels" -}}
{{- $root := .root }}
{{- $selected := include "hotspare.partSelector" . | fromYaml }}
{{- $standard := dict
    "app.kubernetes.io/component" (.part | default "node")
    "app.kubernetes.io/part-of" "hotspare"
    "app.kubernetes.io/version" ($root.Values.image.tag | default $root.Chart.AppVersion | regexFind "^[0-9A-Za-z]([-_.0-9A-Za-z]{0,61}[0-9A-Za-z])?")
    "app.kubernetes.io/managed-by" $root.Release.Service
    "helm.sh/chart" (printf "%s-%s" $root.Chart.Name $root.Chart.Version | replace "+" "_" | trunc 63 | trimSuffix "-") }}
{{- merge $selected (.labels | default dict) $root.Values.commonLabels $standard | toYaml }}
{{- end }}

{{- /* Metadata of an object. Takes what hotspare.labels takes, and name or its suffix, annotations and namespace. */}}
{{- define "hotspare.metadata" -}}
name: {{ .name | default (printf "%s%s" (include "hotspare.name" .root) (.suffix | default "")) }}
{{- with .namespace }}
namespace: {{ . }}
{{- end }}
labels:
  {{- include "hotspare.labels" . | nindent 2 }}
{{- with merge dict (.annotations | default dict) .root.Values.commonAnnotations }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- define "hotspare.serviceAccount" -}}
{{ .Values.serviceAccount.name | default (.Values.serviceAccount.create | ternary (include "hotspare.name" .) "") }}
{{- end }}

{{- /* A security context without its empty values. They are "", for null does not get from a chart to its dependencies. */}}
{{- define "hotspare.context" -}}
{{- $context := dict }}
{{- range $key, $value := . }}{{ if ne (toString $value) "" }}{{ $_ := set $context $key $value }}{{ end }}{{ end }}
{{- toYaml $context }}
{{- end }}

{{- /* The port of an HTTP or HTTPS URL. */}}
{{- define "hotspare.urlPort" -}}
{{ regexFind ":[0-9]+$" (urlParse .).host | trimPrefix ":" | default (eq (urlParse .).scheme "https" | ternary "443" "80") }}
{{- end }}

{{- /* A container's resources. As in Kubernetes, a limit without a request is also the request. */}}
{{- define "hotspare.resources" -}}
{{- $limits := .limits | default dict }}
{{- $requests := merge dict (.requests | default dict) (pick $limits "cpu" "memory") (pick . "cpu" "memory") }}
{{- dict "requests" $requests "limits" (merge dict $limits (pick $requests "memory")) | toYaml }}
{{- end }}

{{- /* Rules of a NetworkPolicy: the way to Kafka and to names, and the user's own. */}}
{{- define "hotspare.kafkaAndNames" -}}
{{- $ports := toStrings .Values.networkPolicy.kafka.ports }}
{{- $properties := dig "kafka" "properties" dict .Values.config }}
{{- range get $properties "bootstrap.servers" | toString | nospace | splitList "," | compact }}
{{- $ports = append $ports (regexFind ":[0-9]+$" . | trimPrefix ":" | default "9092") }}
{{- end }}
{{- with get $properties "sasl.oauthbearer.token.endpoint.url" | toString | regexFind "^https?://.*" }}
{{- $ports = append $ports (include "hotspare.urlPort" .) }}
{{- end -}}
- ports:
    {{- range uniq $ports }}
    - protocol: TCP
      port: {{ . }}
    {{- end }}
  {{- with .Values.networkPolicy.kafka.to }}
  to:
    {{- toYaml . | nindent 4 }}
  {{- end }}
# Names.
- ports:
    {{- range .Values.networkPolicy.dnsPorts }}
    - protocol: UDP
      port: {{ . }}
    - protocol: TCP
      port: {{ . }}
    {{- end }}
{{- with .Values.networkPolicy.extraEgress }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- /* `helm upgrade --reuse-values` keeps the defaults of the chart that was first installed, which may have no service. */}}
{{- define "hotspare.servicePort" -}}
{{ (.Values.service).port | default 7401 }}
{{- end }}

{{- define "hotspare.image" -}}
{{ with .Values.image.registry }}{{ trimSuffix "/" . }}/{{ end }}{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- with .Values.image.digest }}@{{ . }}{{ end }}
{{- end }}

{{- /* What all pods have in common: nodes, the test and Jobs. */}}
{{- define "hotspare.pod" -}}
enableServiceLinks: false
automountServiceAccountToken: false
{{- with include "hotspare.serviceAccount" . }}
serviceAccountName: {{ . }}
{{- end }}
{{- with concat (.Values.imagePullSecrets | default list) (.Values.image.pullSecrets | default list) | uniq }}
imagePullSecrets:
  {{- toYaml . | nindent 2 }}
{{- end }}
securityContext:
  {{- include "hotspare.context" .Values.podSecurityContext | nindent 2 }}
{{- end }}

{{- /* The metadata of a Job's pod. Takes root and part, and labels and annotations of its own, which the user's override. */}}
{{- define "hotspare.jobPodMetadata" -}}
labels:
  {{- $labels := merge dict (.root.Values.jobPodLabels | default dict) (.labels | default dict) }}
  {{- include "hotspare.labels" (dict "root" .root "part" .part "labels" $labels) | nindent 2 }}
{{- with merge dict (.root.Values.jobPodAnnotations | default dict) (.annotations | default dict) }}
annotations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- /* A hook's own copy of the configuration. Takes root, part, and hook: the annotations of its Job. */}}
{{- define "hotspare.hookConfig" -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- $annotations := merge (dict "helm.sh/hook-weight" "-1") .hook }}
  {{- include "hotspare.metadata" (dict "root" .root "suffix" (printf "-%s" .part) "part" .part "annotations" $annotations) | nindent 2 }}
data:
  {{- include "hotspare.files" .root | nindent 2 }}
{{- end }}

{{- /* hotspare.jobPod for a hook that runs before the release's objects exist, so without an account that this chart creates. */}}
{{- define "hotspare.earlyJobPod" -}}
{{- $values := deepCopy .Values }}
{{- if .Values.serviceAccount.create }}{{ $_ := set $values "serviceAccount" (dict "create" false) }}{{ end }}
{{- include "hotspare.jobPod" (dict "root" (dict "Values" $values "Chart" .Chart "Release" .Release)) }}
{{- end }}

{{- /* A container that handles the folders of backups. The image of hotspare has no shell. Takes root and mounts. */}}
{{- define "hotspare.shell" -}}
image: {{ .root.Values.backupJob.shellImage }}
imagePullPolicy: IfNotPresent
resources:
  {{- include "hotspare.resources" (dict "cpu" "50m" "memory" "64Mi") | nindent 2 }}
securityContext:
  {{- include "hotspare.context" .root.Values.containerSecurityContext | nindent 2 }}
volumeMounts:
  {{- toYaml .mounts | nindent 2 }}
{{- end }}

{{- /* A container that runs a command with the nodes' configuration and credentials. Takes root, resources, env and mounts. */}}
{{- define "hotspare.command" -}}
image: {{ include "hotspare.image" .root | quote }}
imagePullPolicy: {{ .root.Values.image.pullPolicy }}
{{- with concat (.env | default list) .root.Values.extraEnv }}
env:
  {{- toYaml . | nindent 2 }}
{{- end }}
resources:
  {{- include "hotspare.resources" .resources | nindent 2 }}
securityContext:
  {{- include "hotspare.context" .root.Values.containerSecurityContext | nindent 2 }}
volumeMounts:
  {{- toYaml .mounts | nindent 2 }}
  {{- include "hotspare.kafkaMounts" .root | nindent 2 }}
{{- end }}

{{- /* Not empty unless the release only rehearses an import. */}}
{{- define "hotspare.hasNodes" -}}
{{ if not (.Values.rehearsalJob).enabled }}true{{ end }}
{{- end }}

{{- /* Not empty if the running release only rehearses an import. */}}
{{- define "hotspare.wasRehearsal" -}}
{{ lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-config" (include "hotspare.name" .)) | dig "metadata" "annotations" "hotspare/rehearsal" "" }}
{{- end }}

{{- /* The hook in which this revision imports a backup. Empty: it imports none. */}}
{{- define "hotspare.restoreHook" -}}
{{ if include "hotspare.hasNodes" . }}{{ if include "hotspare.wasRehearsal" . }}pre-upgrade{{ else if (.Values.restoreJob).enabled }}pre-install{{ end }}{{ end }}
{{- end }}

{{- /* The arguments that the import and its rehearsal share. */}}
{{- define "hotspare.importArgs" -}}
{{- $restore := .Values.restoreJob }}
{{- $folder := list "/backups" ($restore.folder | default (include "hotspare.name" .)) $restore.time | compact | join "/" }}
{{- concat (list "state" "import" $folder "--config=/etc/hotspare/config/hotspare.toml") ($restore.extraArgs | default list) | toYaml }}
{{- end }}

{{- /* The volume with the backups to import. */}}
{{- define "hotspare.importVolume" -}}
- name: backups
  persistentVolumeClaim:
    claimName: {{ required "restoreJob.claim and backupJob.claim are empty, so there is nothing to import. Repair: name the PersistentVolumeClaim with the backups in restoreJob.claim" (.Values.restoreJob.claim | default .Values.backupJob.claim) }}
{{- end }}

{{- /* The pods of the running release that a lower replicas removes. */}}
{{- define "hotspare.leavingPods" -}}
{{- $name := include "hotspare.name" . }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "replicas" 0 }}
{{- range untilStep (int .Values.replicas) (int $running) 1 }}
- {{ $name }}-{{ . }}
{{- end }}
{{- end }}

{{- /* The first pods by their own names, for --server. The Service could choose a pod that is about to end. */}}
{{- define "hotspare.servers" -}}
{{- $name := include "hotspare.name" . }}
{{- range $at := until (dig "cluster" "voters" 3 .Values.config | int) }}
{{- if $at }},{{ end }}{{ printf "%s://%s-%d.%s-peers:7401" (include "hotspare.scheme" $) $name $at $name }}
{{- end }}
{{- end }}

{{- /* What the pods of all Jobs have in common. Takes root, and affinity of their own. */}}
{{- define "hotspare.jobPod" -}}
restartPolicy: Never
{{ include "hotspare.pod" .root }}
{{- with .root.Values.nodeSelector }}
nodeSelector:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .root.Values.tolerations }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- /* Not what keeps nodes apart: it might keep the Job away from every machine. */}}
{{- with merge (pick .root.Values.affinity "nodeAffinity") (.affinity | default dict) }}
affinity:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- /* The user's containers, with containerSecurityContext unless they have their own. Takes root and containers. */}}
{{- define "hotspare.containers" -}}
{{- range .containers }}
{{ list (merge (dict "securityContext" (.securityContext | default (include "hotspare.context" $.root.Values.containerSecurityContext | fromYaml))) .) | toYaml }}
{{- end }}
{{- end }}

{{- /* The native sidecars. A Job ends although they run, and may need them for its Kafka token. */}}
{{- define "hotspare.sidecars" -}}
{{- $native := list }}
{{- range .Values.extraInitContainers }}{{ if .restartPolicy }}{{ $native = append $native . }}{{ end }}{{ end }}
{{- include "hotspare.containers" (dict "root" . "containers" $native) | trim }}
{{- end }}

{{- /* The files with which a Job connects to Kafka, at the same paths as in the nodes. */}}
{{- define "hotspare.kafkaMounts" -}}
- name: config
  mountPath: /etc/hotspare/config
  readOnly: true
{{- if .Values.secrets.kafka }}
- name: kafka
  mountPath: /etc/hotspare/kafka
  readOnly: true
{{- end }}
{{- with .Values.extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- /* Takes root, and part for a hook with its own ConfigMap. */}}
{{- define "hotspare.kafkaVolumes" -}}
- name: config
  configMap:
    name: {{ include "hotspare.name" .root }}-{{ .part | default "config" }}
    defaultMode: 0440
{{- with .root.Values.secrets.kafka }}
- name: kafka
  secret:
    secretName: {{ . }}
    defaultMode: 0440
{{- end }}
{{- with .root.Values.extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- /* What a command needs to ask the nodes: variables (env), and the files that they name (sources, mounted in /etc/hotspare/client).
Takes root, and token: a Secret's name and key, and whether it is optional. */}}
{{- define "hotspare.client" -}}
{{- $env := list }}{{ $sources := list }}
{{- with .root.Values.secrets.http }}
{{- $env = append $env (dict "name" "HOTSPARE_CA" "value" "/etc/hotspare/client/ca.crt") }}
{{- $sources = append $sources (dict "secret" (dict "name" . "items" (list (dict "key" "ca.crt" "path" "ca.crt")))) }}
{{- end }}
{{- with .token }}{{ if .name }}
{{- $env = append $env (dict "name" "HOTSPARE_TOKEN_FILE" "value" "/etc/hotspare/client/token") }}
{{- $sources = append $sources (dict "secret" (merge (pick . "name" "optional") (dict "items" (list (dict "key" .key "path" "token"))))) }}
{{- end }}{{ end }}
{{- dict "env" $env "sources" $sources | toYaml }}
{{- end }}

{{- /* "http", or "https" if port 7401 has a certificate. */}}
{{- define "hotspare.scheme" -}}
{{ .Values.secrets.http | empty | ternary "http" "https" }}
{{- end }}
