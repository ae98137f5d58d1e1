{{- define "moldau.egressToBrokersAndDNS" -}}
- to:
    - podSelector:
        matchLabels: {{- include "moldau.selector" . | nindent 10 }}
# The DNS server may be a pod or a cache on the node. OpenShift's listens on port 5353.
- ports:
    - {port: 53, protocol: UDP}
    - {port: 53, protocol: TCP}
    - {port: 5353, protocol: UDP}
    - {port: 5353, protocol: TCP}
{{- end }}

{{/*
The values of networkPolicy with their defaults, as JSON. Scrapes are admitted by default only while the
port gives no more than metrics without a login.
*/}}
{{- define "moldau.networkPolicy" -}}
{{- $policy := deepCopy .Values.networkPolicy }}
{{- if kindIs "invalid" $policy.enabled }}
{{- $_ := set $policy "enabled" true }}
{{- $opensConsole := hasKey (include "moldau.config" . | fromJson) "moldau.console.listener.name" }}
{{- range .Values.env }}
{{- $opensConsole = or $opensConsole (eq .name "MOLDAU_CONSOLE_LISTENER_NAME") }}
{{- end }}
{{- if and (kindIs "invalid" $policy.monitoring) (or .Values.security.secretName (not $opensConsole)) }}
{{- $_ := set $policy "monitoring" (list (dict "namespaceSelector" dict)) }}
{{- end }}
{{- end }}
{{- toJson $policy }}
{{- end }}

{{- with include "moldau.networkPolicy" . | fromJson }}
{{- if .enabled }}
# The kubelet's probes and port forwarding need no rule.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "moldau.metadata" (dict "root" $) | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "moldau.selector" $ | nindent 6 }}
  policyTypes: [Ingress{{ if .restrictEgress }}, Egress{{ end }}]
  {{- if .restrictEgress }}
  egress:
    {{- include "moldau.egressToBrokersAndDNS" $ | nindent 4 }}
    {{- if or (include "moldau.readsRack" $) $.Values.external.type }}
    # The init container reads the Kubernetes API. A policy sees the port behind that Service.
    - ports: [{port: 443}, {port: 6443}]
      {{- with .apiServer }}
      to: {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- end }}
    {{- with .extraEgress }}{{ toYaml . | nindent 4 }}{{ end }}
  {{- end }}
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- include "moldau.selector" $ | nindent 14 }}
    - ports: [{port: 9093}]
      from:
        - podSelector:
            matchLabels: {{- include "moldau.checkSelector" $ | nindent 14 }}
        {{- with .administrators }}{{ toYaml . | nindent 8 }}{{ end }}
    {{- if $.Values.connectors }}
    - ports: [{port: 9092}, {port: 8081}]
      from:
        - podSelector:
            matchLabels: {{- include "moldau.connectorSelector" $ | nindent 14 }}
    {{- end }}
    {{- /* A rule with an empty list of peers would admit everybody. */}}
    {{- with .clients }}
    - ports:
        - {port: 9092}
        {{- if $.Values.schemaRegistry.enabled }}
        - {port: 8081}
        {{- end }}
        {{- if $.Values.rest.enabled }}
        - {port: 8082}
        {{- end }}
      from: {{- toYaml . | nindent 8 }}
    {{- end }}
    {{- with .monitoring }}
    - ports: [{port: 9644}]
      from: {{- toYaml . | nindent 8 }}
    {{- end }}
    {{- if $.Values.external.type }}
    - ports: [{port: 9094}]
      {{- with .external }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- end }}
{{- if and .restrictEgress $.Values.scaleDownGuard.check }}
---
# The policy of the Job is a hook too, because the Job runs before the other objects are applied.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- $annotations := include "moldau.hookAnnotations" $ | fromYaml }}
  {{- $_ := set $annotations "helm.sh/hook-weight" "-1" }}
  {{- include "moldau.metadata" (dict "root" $ "suffix" "-check-scale" "annotations" $annotations) | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "moldau.checkSelector" $ | nindent 6 }}
  policyTypes: [Egress]
  egress: {{- include "moldau.egressToBrokersAndDNS" $ | nindent 4 }}
{{- end }}
{{- end }}
{{- end }}
