{{- /* "25s" in milliseconds. */}}
{{- define "hotspare.ms" -}}
{{- $total := 0 }}
{{- range regexFindAll "[0-9]+[a-z]+" . -1 }}
{{- $unit := regexFind "[a-z]+$" . }}
{{- $total = add $total (mul (trimSuffix $unit . | atoi) (get (dict "ms" 1 "s" 1000 "m" 60000 "h" 3600000 "d" 86400000) $unit)) }}
{{- end }}
{{- $total }}
{{- end }}

{{- /* Where the chart can make no Secret, the user chooses. One refusal names all that is missing. */}}
{{- define "hotspare.checkChoices" -}}
{{- $missing := list }}
{{- if not (or (include "hotspare.peers" . | fromYaml).secret (include "hotspare.isHelm" .) (dig "peers" "plaintext" false .Values.config)) }}
{{- $missing = append $missing `Between the nodes, choose one:
  secrets.peers: NAME            your Secret with tls.crt, tls.key and ca.crt
  peerTls.certManager: true      cert-manager issues the certificate
  config.peers.plaintext: true   whoever reaches port 7400 can join the cluster
If this release already runs without secrets.peers, and Helm did not install it, it runs in plaintext: write config.peers.plaintext: true
first. Then switch to TLS in two steps, with peerTls.acceptPlaintext.` }}
{{- end }}
{{- if not (or (include "hotspare.tokens" . | fromYaml).secret (include "hotspare.hasOwnTokensFile" .) (eq (dig "auth" "read" "" .Values.config) "open")) }}
{{- $missing = append $missing `For reads, choose one:
  secrets.tokens: NAME           your Secret with the keys tokens and reader.token. configApply, devicesApply and drillJob need it
  config.auth.read: open         whoever reaches port 7401 can read the devices' data` }}
{{- end }}
{{- with $missing }}
{{- fail (printf `the chart makes no certificates and no tokens under helm template, Argo CD or a client's dry run, because they would change each time.

%s

Or, if Helm installs this release and you only preview it, as helm diff and helmfile do:
  installedByHelm: true          helm install and helm upgrade make the Secrets

See docs/operate/kubernetes.md#argo-cd-and-helm-template` (join "\n\n" .)) }}
{{- end }}
{{- end }}

{{- define "hotspare.checkPeers" -}}
{{- $peers := include "hotspare.peers" . | fromYaml }}
{{- with .Values.peerTls }}
{{- if and .certManager $.Values.secrets.peers }}
{{- fail (printf "peerTls.certManager is true, and secrets.peers is %s: the nodes have one certificate. Repair: leave one of them out" $.Values.secrets.peers) }}
{{- end }}
{{- if and .certManager (dig "peers" "plaintext" false $.Values.config) }}
{{- fail "peerTls.certManager and config.peers.plaintext are both true. Repair: remove config.peers.plaintext. If the release runs in plaintext, set peerTls.acceptPlaintext: true until all pods have the certificate" }}
{{- end }}
{{- if and .bypassMesh $peers.plaintext }}
{{- fail "peerTls.bypassMesh is true, but the nodes accept plaintext, so nothing would protect port 7400. Repair: finish the switch to TLS first, see docs/operate/kubernetes.md#switch-from-plaintext-to-tls" }}
{{- end }}
{{- end }}
{{- end }}

{{- /* A restart does not put new settings in force, so an upgrade with new settings must know whether to apply them. */}}
{{- define "hotspare.checkSettings" -}}
{{- if and (kindIs "invalid" (.Values.configApply).enabled) (not (include "hotspare.wasRehearsal" .)) }}
{{- $name := include "hotspare.name" . }}
{{- with (lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-config" $name)).data }}
{{- $env := $.Values.extraEnv }}
{{- range lookup "apps/v1" "StatefulSet" $.Release.Namespace $name | dig "spec" "template" "spec" "containers" list }}
{{- if eq .name "hotspare" }}{{ $env = .env }}{{ end }}
{{- end }}
{{- $old := include "hotspare.settings" (dict "files" . "env" $env) | fromJson }}
{{- $new := include "hotspare.settings" (dict "files" (include "hotspare.files" $ | fromYaml) "env" $.Values.extraEnv) | fromJson }}
{{- $changed := list }}
{{- range keys $old $new | uniq | sortAlpha }}{{ if ne (get $old .) (get $new .) }}{{ $changed = append $changed . }}{{ end }}{{ end }}
{{- with $changed }}
{{- fail (printf "this upgrade changes %s, but the cluster keeps its settings until `hotspare config apply` runs, and configApply.enabled is not set. Nothing was changed. Repair: configApply.enabled: true, so that a Job applies the settings, or configApply.enabled: false, if you apply them yourself" (join ", " .)) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- define "hotspare.checkRehearsal" -}}
{{- if (.Values.rehearsalJob).enabled }}
{{- if lookup "apps/v1" "StatefulSet" .Release.Namespace (include "hotspare.name" .) }}
{{- fail "rehearsalJob.enabled is true, which would remove the nodes of this release. Nothing was changed. Repair: rehearsalJob.enabled: false. The rehearsal belongs into a release of its own, at the second site" }}
{{- end }}
{{- if not .Values.restoreJob.enabled }}
{{- fail "rehearsalJob.enabled is true, but restoreJob.enabled is not, so the nodes could later start without the backup. Repair: restoreJob.enabled: true" }}
{{- end }}
{{- end }}
{{- end }}

{{- /* What no schema can say: refusals with the repair. */}}
{{- define "hotspare.check" -}}
{{- include "hotspare.checkChoices" . }}
{{- include "hotspare.checkPeers" . }}
{{- include "hotspare.checkRehearsal" . }}
{{- include "hotspare.checkSettings" . }}
{{- $config := .Values.config }}
{{- $tokens := include "hotspare.tokens" . | fromYaml }}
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
{{- if and (not $tokens.secret) (eq (dig "auth" "metrics" "open" $config) "token") }}
{{- fail "config.auth.metrics is token, but secrets.tokens is empty, so nobody could read the metrics. Repair: kubectl create secret generic hotspare-tokens --from-file=tokens, and secrets.tokens: hotspare-tokens" }}
{{- end }}
{{- if and .Values.podMonitor.enabled (eq (dig "auth" "metrics" "open" $config) "token") (not $tokens.own) (not .Values.secrets.reader.name) }}
{{- fail "config.auth.metrics is token, but secrets.reader.name is empty, so Prometheus could not read the metrics. Repair: kubectl create secret generic hotspare-reader --from-file=token, with a token of the role read, and secrets.reader.name: hotspare-reader" }}
{{- end }}
{{- with .Values.drillJob }}{{ if .enabled }}
{{- if not (dig "drill" "enabled" false $config) }}
{{- fail "drillJob.enabled is true, but config.drill.enabled is not, so the nodes would refuse every drill. Repair: config.drill.enabled: true" }}
{{- end }}
{{- if not (and $tokens.secret $tokens.operator.name) }}
{{- fail "drillJob.enabled is true, but secrets.tokens or secrets.operator.name is empty, so the nodes would refuse every drill. Repair: kubectl create secret generic hotspare-operator --from-file=token, with a token of the role operate that is in secrets.tokens too, and secrets.operator.name: hotspare-operator" }}
{{- end }}
{{- if or (eq $voters 1) (eq $standbys 0) }}
{{- fail (printf "drillJob.enabled is true, but no node may fail with config.cluster.voters %d and config.replication.standbys %d. Repair: at least 3 voters and 1 standby, or drillJob.enabled: false" $voters $standbys) }}
{{- end }}
{{- if and (has "kill-successor" .scenarios) (lt $standbys 2) }}
{{- fail "drillJob.scenarios has kill-successor, which lets two nodes fail, but config.replication.standbys is 1. Repair: config.replication.standbys: 2, or leave kill-successor out" }}
{{- end }}
{{- end }}{{ end }}
{{- if and (.Values.configApply).enabled (not $tokens.secret) }}
{{- fail "configApply.enabled is true, but secrets.tokens is empty, so the nodes would refuse every change. Repair: kubectl create secret generic hotspare-tokens --from-file=tokens --from-file=admin.token, and secrets.tokens: hotspare-tokens" }}
{{- end }}
{{- if and (.Values.devicesApply).enabled (not (and .Values.devicesApply.configMap $tokens.secret (dig "devices" "key" "" $config))) }}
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
