{{- if .Values.networkPolicy.enabled }}
{{- $jobs := dict "drill" .Values.drillJob "apply" .Values.configApply "devices" .Values.devicesApply "backup" .Values.backupJob }}
{{- if not (include "hotspare.hasNodes" .) }}{{ $jobs = dict "rehearsal" .Values.rehearsalJob }}{{ end }}
{{- $_ := set $jobs "restore" (dict "enabled" (include "hotspare.restoreHook" .)) }}
{{- $_ := set $jobs "scale" (dict "enabled" (include "hotspare.leavingPods" .)) }}
{{- /* The Jobs that send requests to the nodes. */}}
{{- $clients := list "drill" "apply" "devices" "scale" }}
{{- /* The Jobs that run before the objects of a revision exist. */}}
{{- $hooks := dict "restore" (include "hotspare.restoreHook" .) "scale" "pre-upgrade" }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "hotspare.metadata" (dict "root" .) | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "hotspare.selector" . | nindent 6 }}
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              {{- include "hotspare.selector" . | nindent 14 }}
      ports:
        - protocol: TCP
          port: 7400
    {{- with .Values.networkPolicy.clients }}
    - from:
        {{- toYaml . | nindent 8 }}
        # helm test
        - podSelector:
            matchLabels:
              {{- include "hotspare.partSelector" (dict "root" $ "part" "test") | nindent 14 }}
      ports:
        - protocol: TCP
          port: 7401
    {{- end }}
    {{- range $clients }}
    {{- /* This policy is the one that the next upgrade's hook meets. */}}
    {{- if or (get $jobs . | default dict).enabled (and (eq . "scale") (include "hotspare.isHelm" $)) }}
    - from:
        - podSelector:
            matchLabels:
              {{- include "hotspare.partSelector" (dict "root" $ "part" .) | nindent 14 }}
      ports:
        - protocol: TCP
          port: 7401
    {{- end }}
    {{- end }}
    {{- if and (.Values.ingress).enabled .Values.ingress.controller }}
    - from:
        {{- toYaml .Values.ingress.controller | nindent 8 }}
      ports:
        - protocol: TCP
          port: 7401
    {{- end }}
    {{- with .Values.networkPolicy.monitoring }}
    - from:
        {{- toYaml . | nindent 8 }}
      ports:
        - protocol: TCP
          port: 7402
    {{- end }}
  egress:
    - to:
        - podSelector:
            matchLabels:
              {{- include "hotspare.selector" . | nindent 14 }}
      ports:
        - protocol: TCP
          port: 7400
    {{- include "hotspare.kafkaAndNames" . | nindent 4 }}
    {{- $webhook := dig "delivery" "webhook" "url" "" .Values.config | splitList "," | first }}
    {{- if dig "delivery" "webhook" "url_file" "" .Values.config }}
    {{- $webhook = printf "https://webhook:%v" (.Values.networkPolicy.webhookPort | default 443) }}
    {{- end }}
    {{- $receivers := printf "%s,%s" (dig "delivery" "alertmanager" "url" "" .Values.config) $webhook }}
    {{- range $server, $urls := dict "delivery" $receivers "traces" (dig "traces" "endpoint" "" .Values.config) "registry" (dig "schema_registry" "url" "" .Values.config) }}
    {{- range nospace $urls | splitList "," | compact }}
    - ports:
        - protocol: TCP
          port: {{ include "hotspare.urlPort" . }}
      {{- with get $.Values.networkPolicy $server }}
      to:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- end }}
    {{- end }}
{{- range $part, $job := $jobs }}
{{- if ($job).enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- $hook := hasKey $hooks $part | ternary (dict "helm.sh/hook" (get $hooks $part) "helm.sh/hook-weight" "-1") dict }}
  {{- include "hotspare.metadata" (dict "root" $ "suffix" (printf "-%s" $part) "part" $part "annotations" $hook) | nindent 2 }}
spec:
  podSelector:
    matchLabels:
      {{- include "hotspare.partSelector" (dict "root" $ "part" $part) | nindent 6 }}
  policyTypes: [Ingress, Egress]
  egress:
    {{- if has $part $clients }}
    - to:
        - podSelector:
            matchLabels:
              {{- include "hotspare.selector" $ | nindent 14 }}
      ports:
        - protocol: TCP
          port: 7401
    {{- end }}
    {{- include "hotspare.kafkaAndNames" $ | nindent 4 }}
{{- end }}
{{- end }}
{{- end }}
