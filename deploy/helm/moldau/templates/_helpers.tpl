{{- define "moldau.name" -}}
{{- if .Values.fullnameOverride }}{{ .Values.fullnameOverride }}
{{- else if contains "moldau" .Release.Name }}{{ .Release.Name | trunc 50 | trimSuffix "-" }}
{{- else }}{{ .Release.Name | trunc 43 | trimSuffix "-" }}-moldau
{{- end }}
{{- end }}

{{/* The name of the objects that belong to no namespace. A namespace has no dot, so it is unique. */}}
{{- define "moldau.clusterWideName" -}}
{{ include "moldau.name" . }}.{{ .Release.Namespace }}
{{- end }}

{{/* The DNS domain of the pods. */}}
{{- define "moldau.domain" -}}
{{ include "moldau.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The addresses of the voters' INTERNAL listeners, separated by commas. */}}
{{- define "moldau.voterAddresses" -}}
{{- $addresses := list }}
{{- range until (int .Values.voters) }}
{{- $addresses = append $addresses (printf "%s-%d.%s:9093" (include "moldau.name" $) . (include "moldau.domain" $)) }}
{{- end }}
{{- join "," $addresses }}
{{- end }}

{{- define "moldau.selector" -}}
app.kubernetes.io/name: moldau
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* The labels of the Job's pod. They differ from the selector, which would make it a broker. */}}
{{- define "moldau.checkSelector" -}}
app.kubernetes.io/name: moldau-check-scale
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* The labels of all connectors' pods. */}}
{{- define "moldau.connectorSelector" -}}
app.kubernetes.io/name: moldau-connector
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "moldau.hookAnnotations" -}}
helm.sh/hook: pre-upgrade,pre-rollback
helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}

{{/* The label by which the ServiceMonitor finds the headless Service. The selector would not do, because
Argo CD may replace a Service's app.kubernetes.io/instance with the name of its application. */}}
{{- define "moldau.metricsLabel" -}}
moldau/metrics-of: {{ include "moldau.name" . | quote }}
{{- end }}

{{/* Merges a list of maps into a YAML map of strings, as labels and annotations need it. A later map wins. */}}
{{- define "moldau.strings" -}}
{{- $merged := dict }}
{{- range . }}
{{- range $key, $value := . }}
{{- $_ := set $merged $key (kindIs "string" $value | ternary $value (toJson $value)) }}
{{- end }}
{{- end }}
{{- toYaml $merged }}
{{- end }}

{{/* The metadata of an object. It takes root, and optionally suffix, labels, annotations and clusterWide. */}}
{{- define "moldau.metadata" -}}
{{- $values := .root.Values }}
{{- if .clusterWide -}}
name: {{ include "moldau.clusterWideName" .root }}
{{- else -}}
name: {{ include "moldau.name" .root }}{{ .suffix }}
namespace: {{ .root.Release.Namespace | quote }}
{{- end }}
{{- $own := include "moldau.selector" .root | fromYaml }}
{{- $_ := set $own "app.kubernetes.io/managed-by" .root.Release.Service }}
labels: {{- include "moldau.strings" (list $values.commonLabels .labels $own) | nindent 2 }}
{{- if or $values.commonAnnotations .annotations }}
annotations: {{- include "moldau.strings" (list $values.commonAnnotations .annotations) | nindent 2 }}
{{- end }}
{{- end }}

{{- define "moldau.image" -}}
{{- with .Values.image }}
{{- required "set image.repository" .repository }}
{{- if not (or .tag .digest) }}{{ fail "set image.tag" }}{{ end }}
{{- with .tag }}:{{ include "moldau.scalar" (dict "key" "image.tag" "value" .) }}{{ end }}
{{- with .digest }}@{{ . }}{{ end }}
{{- end }}
{{- end }}

{{- define "moldau.serviceAccountName" -}}
{{ .Values.serviceAccountName | default (include "moldau.name" .) }}
{{- end }}

{{- define "moldau.podSecurityContext" -}}
{{- $isOpenShift := .Capabilities.APIVersions.Has "security.openshift.io/v1" }}
{{- if kindIs "bool" .Values.openShift }}{{ $isOpenShift = .Values.openShift }}{{ end }}
{{- $context := .Values.podSecurityContext | default dict }}
{{- if $isOpenShift }}{{ $context = omit $context "runAsUser" "runAsGroup" "fsGroup" }}{{ end }}
{{- toYaml $context }}
{{- end }}

{{/* The names of the files in the Secret of security.secretName, as a YAML map. */}}
{{- define "moldau.certificateFiles" -}}
{{- with .Values.security }}
{{- if eq .format "cert-manager" -}}
{certificate: tls.crt, key: tls.key, ca: ca.crt}
{{- else -}}
{certificate: {{ quote .keystoreKey }}, key: {{ quote .keystoreKey }}, ca: {{ quote .caKey }}}
{{- end }}
{{- end }}
{{- end }}

{{/* The next three are "true" or empty. */}}
{{- define "moldau.readsRack" -}}
{{- $hasOwnRack := hasKey (include "moldau.config" . | fromJson) "broker.rack" }}
{{- if and .Values.rack.enabled (not $hasOwnRack) }}true{{ end }}
{{- end }}

{{- define "moldau.readsNode" -}}
{{- $readsAddress := and (eq .Values.external.type "NodePort") (not .Values.external.host) }}
{{- if or (include "moldau.readsRack" .) $readsAddress }}true{{ end }}
{{- end }}

{{- define "moldau.hasInitContainer" -}}
{{- if or (include "moldau.readsRack" .) .Values.external.type .Values.portForward.enabled }}true{{ end }}
{{- end }}

{{/* The variables that arguments and configs may refer to. */}}
{{- define "moldau.podEnv" -}}
- name: POD_NAME
  valueFrom: {fieldRef: {fieldPath: metadata.name}}
- name: POD_INDEX
  valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
- name: NODE_NAME
  valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
- name: HOST_IP
  valueFrom: {fieldRef: {fieldPath: status.hostIP}}
{{- end }}
