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

{{- /* `helm upgrade --reuse-values` passes no values for service if the installed chart had none. */}}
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

{{- /* The voters by their own names, for --server. The Service could choose a pod that is about to end. */}}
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
Takes root, and token: a Secret's name and key. */}}
{{- define "hotspare.client" -}}
{{- $env := list }}{{ $sources := list }}
{{- with .root.Values.secrets.http }}
{{- $env = append $env (dict "name" "HOTSPARE_CA" "value" "/etc/hotspare/client/ca.crt") }}
{{- $sources = append $sources (dict "secret" (dict "name" . "items" (list (dict "key" "ca.crt" "path" "ca.crt")))) }}
{{- end }}
{{- with .token }}{{ if .name }}
{{- $env = append $env (dict "name" "HOTSPARE_TOKEN_FILE" "value" "/etc/hotspare/client/token") }}
{{- $sources = append $sources (dict "secret" (dict "name" .name "items" (list (dict "key" .key "path" "token")))) }}
{{- end }}{{ end }}
{{- dict "env" $env "sources" $sources | toYaml }}
{{- end }}

{{- /* The Secret and the key of the token with the role admin. */}}
{{- define "hotspare.adminToken" -}}
{{ dict "name" ((.Values.secrets.admin).name | default .Values.secrets.tokens) "key" ((.Values.secrets.admin).key | default "admin.token") | toYaml }}
{{- end }}

{{- /* "http", or "https" if port 7401 has a certificate. */}}
{{- define "hotspare.scheme" -}}
{{ .Values.secrets.http | empty | ternary "http" "https" }}
{{- end }}

{{- /* A value as TOML. What toRawJson writes of texts, numbers and booleans is TOML as well. */}}
{{- define "hotspare.toml" -}}
{{- if kindIs "map" . -}}
{ {{- range $at, $key := keys . | sortAlpha }}{{ if $at }},{{ end }} {{ $key | toRawJson }} = {{ include "hotspare.toml" (get $ $key) }}{{ end }} }
{{- else if kindIs "slice" . -}}
[{{ range $at, $one := . }}{{ if $at }}, {{ end }}{{ include "hotspare.toml" $one }}{{ end }}]
{{- else if and (kindIs "float64" .) (or (gt . 9e18) (lt . -9e18)) -}}
{{ printf "%g" . }}
{{- else -}}
{{ . | toRawJson }}
{{- end -}}
{{- end }}

{{- /* How the nodes speak with each other: "secret" has their certificate (none: plaintext), "own" if the chart makes it, and "plaintext"
if nodes without TLS are let in. It depends on the release that runs, for pods are replaced one by one, and old and new ones must
understand each other: a release in plaintext changes in two upgrades, and only if the values ask for it. `helm template` sees no release
and no Secret, and would make other certificates each time: it makes none. */}}
{{- define "hotspare.peers" -}}
{{- $name := include "hotspare.name" . }}
{{- $space := .Release.Namespace }}
{{- $asked := dig "peers" "plaintext" "" .Values.config | toString }}
{{- $running := lookup "v1" "ConfigMap" $space (printf "%s-config" $name) | dig "data" "hotspare.toml" "" }}
{{- $certified := contains "peer_cert = " $running }}
{{- $secret := .Values.secrets.peers }}
{{- $own := and (not $secret) (or $certified (eq $asked "false") (and (not $running) (ne $asked "true"))) }}
{{- /* A list has a kind, also an empty one, if there is an API server to ask. */}}
{{- if and $own (not $running) (not (lookup "v1" "Secret" $space "")) }}
{{- if eq $asked "false" }}
{{- fail "config.peers.plaintext is false and secrets.peers is empty, but only helm install and helm upgrade can make certificates: helm template would make others each time. Repair: make a Secret with certificates, and name it in secrets.peers" }}
{{- end }}
{{- $own = false }}
{{- end }}
{{- if $own }}{{ $secret = printf "%s-peers-tls" $name }}{{ end }}
{{- $pods := lookup "apps/v1" "StatefulSet" $space $name | dig "status" dict }}
{{- $rolledOut := eq (dig "currentRevision" "" $pods) (dig "updateRevision" "" $pods) }}
{{- $some := and (regexMatch "(?m)^plaintext = true" $running) (gt (dig "replicas" 0 $pods | int) 0) (not (and $certified $rolledOut)) }}
{{- $plaintext := or (not $secret) $some (and $own (eq $asked "true")) }}
{{- dict "secret" $secret "own" $own "plaintext" $plaintext | toYaml }}
{{- end }}

{{- /* hotspare.toml: the values, and what follows from how the pods stand. */}}
{{- define "hotspare.config" -}}
{{- $name := include "hotspare.name" . }}
{{- $config := deepCopy .Values.config }}
{{- $slots := list }}{{ $seeds := list }}
{{- range $at := until (dig "cluster" "voters" 3 $config | int) }}
{{- $slots = append $slots (printf "%s-%d" $name $at) }}
{{- $seeds = append $seeds (printf "%s-%d.%s-peers:7400" $name $at $name) }}
{{- end }}
{{- $chart := dict
    "cluster" (dict "expected_slots" $slots "seeds" $seeds)
    "node" (dict "data_dir" "/var/lib/hotspare")
    "peers" (dict "listen" "0.0.0.0:7400")
    "http" (dict "listen" "0.0.0.0:7401" "metrics_listen" "0.0.0.0:7402") }}
{{- if .Values.secrets.tokens }}{{ $_ := set $chart "auth" (dict "tokens_file" "/etc/hotspare/auth/tokens") }}{{ end }}
{{- $tls := dict }}
{{- $peers := include "hotspare.peers" . | fromYaml }}
{{- $_ := set $chart.peers "plaintext" $peers.plaintext }}
{{- if $peers.secret }}
{{- $tls = dict "peer_cert" "/etc/hotspare/peers/tls.crt" "peer_key" "/etc/hotspare/peers/tls.key" "peer_ca" "/etc/hotspare/peers/ca.crt" }}
{{- end }}
{{- if .Values.secrets.http }}
{{- $tls = merge $tls (dict "http_cert" "/etc/hotspare/http/tls.crt" "http_key" "/etc/hotspare/http/tls.key") }}
{{- end }}
{{- with $tls }}{{ $_ := set $chart "tls" . }}{{ end }}
{{- $config = mergeOverwrite $config $chart }}
{{- /* Helm merges the default size into windows that have no size. */}}
{{- if and (kindIs "map" $config.window) (has $config.window.kind (list "session" "calendar")) }}
{{- $_ := unset $config.window "size" }}
{{- end }}
{{- /* Likewise the default topic, beside several topics. */}}
{{- if and (or $config.input.topics $config.input.topic_pattern) (eq (toString $config.input.topic) "readings") }}
{{- $_ := unset $config.input "topic" }}
{{- end }}
{{- range $section, $tables := $config }}
{{- $isList := kindIs "slice" $tables }}
{{- range $isList | ternary $tables (list $tables) }}
{{ printf ($isList | ternary "[[%s]]" "[%s]") $section }}
{{- range $key, $value := . }}{{ if not (kindIs "invalid" $value) }}
{{ $key }} = {{ include "hotspare.toml" $value }}
{{- end }}{{ end }}
{{ end }}
{{- end }}
{{- end }}

{{- /* The annotations that restart the pods when their configuration changes. With configApply, its Job changes the settings instead. */}}
{{- define "hotspare.checksums" -}}
{{- $values := deepCopy .Values }}
{{- if (.Values.configApply).enabled }}
{{- $_ := set $values "config" (omit $values.config "window" "output" "alarm" "devices") }}
{{- $_ := set $values.config "input" (pick $values.config.input "start" "adopt_automatically") }}
{{- $_ := unset $values "schemaFiles" }}
{{- end -}}
checksum/config: {{ include "hotspare.config" (dict "Values" $values "Chart" .Chart "Release" .Release) | sha256sum }}
{{- with $values.schemaFiles }}
checksum/schemas: {{ toJson . | sha256sum }}
{{- end }}
{{- end }}

{{- /* The files in /etc/hotspare/config, as the data of a ConfigMap. */}}
{{- define "hotspare.files" -}}
hotspare.toml: |
  {{- include "hotspare.config" . | trim | nindent 2 }}
{{- with .Values.schemaFiles }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- /* "25s" in milliseconds. */}}
{{- define "hotspare.ms" -}}
{{- $total := 0 }}
{{- range regexFindAll "[0-9]+[a-z]+" . -1 }}
{{- $unit := regexFind "[a-z]+$" . }}
{{- $total = add $total (mul (trimSuffix $unit . | atoi) (get (dict "ms" 1 "s" 1000 "m" 60000 "h" 3600000 "d" 86400000) $unit)) }}
{{- end }}
{{- $total }}
{{- end }}

{{- /* What no schema can say: refusals with the repair. */}}
{{- define "hotspare.check" -}}
{{- $config := .Values.config }}
{{- $voters := dig "cluster" "voters" 3 $config | int }}
{{- if and .Values.spread.minDomains (ne .Values.spread.host "DoNotSchedule") }}
{{- fail (printf "spread.minDomains is %d, which Kubernetes refuses with spread.host %s. Repair: spread.host: DoNotSchedule, or spread.minDomains: 0" (int .Values.spread.minDomains) .Values.spread.host) }}
{{- end }}
{{- if lt (int .Values.replicas) $voters }}
{{- fail (printf "replicas is %d, config.cluster.voters is %d: the cluster could never form. Repair: replicas of at least %d, or voters 1 (trial without failover)" (int .Values.replicas) $voters $voters) }}
{{- end }}
{{- $standbys := dig "replication" "standbys" 1 $config | int }}
{{- if and .Values.podDisruptionBudget.enabled (eq $standbys 0) }}
{{- fail "config.replication.standbys is 0 with a PodDisruptionBudget: a drain would wait for redundancy that never comes. Repair: standbys of at least 1, or podDisruptionBudget.enabled: false" }}
{{- end }}
{{- if ge $standbys (int .Values.replicas) }}
{{- fail (printf "config.replication.standbys is %d with %d replicas: there is no node for the last copy. Repair: replicas of at least %d, or fewer standbys" $standbys (int .Values.replicas) (add1 $standbys)) }}
{{- end }}
{{- $timeout := dig "node" "shutdown_timeout" "25s" $config }}
{{- $linger := dig "node" "shutdown_linger" "5s" $config }}
{{- $needed := add (include "hotspare.ms" $timeout) (include "hotspare.ms" $linger) }}
{{- if le (mul 1000 (int64 .Values.terminationGracePeriodSeconds)) $needed }}
{{- fail (printf "terminationGracePeriodSeconds is %d, which does not exceed config.node.shutdown_timeout (%s) + shutdown_linger (%s): pods would be killed in the middle of the handover. Repair: at least %d, or shorter times" (int .Values.terminationGracePeriodSeconds) $timeout $linger (add1 (div $needed 1000))) }}
{{- end }}
{{- range list "kafka" "registry" "delivery" }}
{{- $folder := printf "/etc/hotspare/%s" . }}
{{- if and (not (get $.Values.secrets .)) (contains (printf "%s/" $folder) (toJson $config)) (not (contains (printf "\"%s" $folder) (toJson $.Values.extraVolumeMounts))) }}
{{- fail (printf "config names files in %[1]s, but secrets.%[2]s is empty. Repair: kubectl create secret generic hotspare-%[2]s --from-file=..., and secrets.%[2]s: hotspare-%[2]s" $folder .) }}
{{- end }}
{{- end }}
{{- if and (not .Values.secrets.tokens) (or (eq (dig "auth" "read" "open" $config) "token") (eq (dig "auth" "metrics" "open" $config) "token")) }}
{{- fail "config.auth asks for tokens, but secrets.tokens is empty, so nobody could read. Repair: kubectl create secret generic hotspare-tokens --from-file=tokens, and secrets.tokens: hotspare-tokens" }}
{{- end }}
{{- if and .Values.podMonitor.enabled (eq (dig "auth" "metrics" "open" $config) "token") (not .Values.secrets.reader.name) }}
{{- fail "config.auth.metrics is token, but secrets.reader.name is empty, so Prometheus could not read the metrics. Repair: kubectl create secret generic hotspare-reader --from-file=token, with a token of the role read, and secrets.reader.name: hotspare-reader" }}
{{- end }}
{{- with .Values.drillJob }}{{ if .enabled }}
{{- if not (dig "drill" "enabled" false $config) }}
{{- fail "drillJob.enabled is true, but config.drill.enabled is not, so the nodes would refuse every drill. Repair: config.drill.enabled: true" }}
{{- end }}
{{- if not (and $.Values.secrets.tokens $.Values.secrets.operator.name) }}
{{- fail "drillJob.enabled is true, but secrets.tokens or secrets.operator.name is empty, so the nodes would refuse every drill. Repair: kubectl create secret generic hotspare-operator --from-file=token, with a token of the role operate that is in secrets.tokens too, and secrets.operator.name: hotspare-operator" }}
{{- end }}
{{- if or (eq $voters 1) (eq $standbys 0) }}
{{- fail (printf "drillJob.enabled is true, but no node may fail with config.cluster.voters %d and config.replication.standbys %d. Repair: at least 3 voters and 1 standby, or drillJob.enabled: false" $voters $standbys) }}
{{- end }}
{{- if and (has "kill-successor" .scenarios) (lt $standbys 2) }}
{{- fail "drillJob.scenarios has kill-successor, which lets two nodes fail, but config.replication.standbys is 1. Repair: config.replication.standbys: 2, or leave kill-successor out" }}
{{- end }}
{{- end }}{{ end }}
{{- if and (.Values.configApply).enabled (not .Values.secrets.tokens) }}
{{- fail "configApply.enabled is true, but secrets.tokens is empty, so the nodes would refuse every change. Repair: kubectl create secret generic hotspare-tokens --from-file=tokens --from-file=admin.token, and secrets.tokens: hotspare-tokens" }}
{{- end }}
{{- if and (.Values.devicesApply).enabled (not (and .Values.devicesApply.configMap .Values.secrets.tokens (dig "devices" "key" "" $config))) }}
{{- fail "devicesApply.enabled is true, but devicesApply.configMap, secrets.tokens or config.devices.key is empty. Repair: set all three, after kubectl create configmap devices --from-file=devices.csv" }}
{{- end }}
{{- if and .Values.secrets.http (dig "tls" "http_cert" "" $config) }}
{{- fail (printf "secrets.http is %s, and config.tls.http_cert is %s: port 7401 has one certificate. Repair: leave one of them out" .Values.secrets.http $config.tls.http_cert) }}
{{- end }}
{{- range .Values.extraEnv }}
{{- if has .name (list "HOTSPARE_NODE__SLOT" "HOTSPARE_NODE__ZONE" "HOTSPARE_PEERS__ADVERTISE") }}
{{- fail (printf "extraEnv sets %s, which the chart sets for each pod. Repair: leave it out" .name) }}
{{- end }}
{{- end }}
{{- end }}
