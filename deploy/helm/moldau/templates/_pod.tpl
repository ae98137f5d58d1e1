{{/* Files reach a pod as annotations, not in a ConfigMap. They then belong to a revision: a change
restarts the pods, and a pod that restarts during an update still has its own version. */}}
{{- define "moldau.podAnnotations" -}}
kubectl.kubernetes.io/default-container: moldau
moldau/client-properties: {{ include "moldau.clientProperties" . | quote }}
{{- with .Values.apply }}
{{- /* JSON is YAML, and has no exponents in its large numbers. */}}
moldau/apply: {{ toPrettyJson . | quote }}
{{- end }}
{{- with .Values.external }}
{{- if .type }}
{{- /* The pods read their Services only when they start, so a change must restart them. */}}
moldau/external: {{ printf "%s %d %d" .type (int .port) (int .bootstrapNodePort) | quote }}
{{- end }}
{{- end }}
{{- end }}

{{- define "moldau.affinity" -}}
{{- $affinity := deepCopy (.Values.affinity | default dict) }}
{{- if not .Values.allowSharedNodes }}
{{- $required := "requiredDuringSchedulingIgnoredDuringExecution" }}
{{- $selector := dict "matchLabels" (include "moldau.selector" . | fromYaml) }}
{{- $ownNode := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector }}
{{- $anti := $affinity.podAntiAffinity | default dict }}
{{- $_ := set $anti $required (append (get $anti $required | default list) $ownNode) }}
{{- $_ = set $affinity "podAntiAffinity" $anti }}
{{- end }}
{{- toYaml $affinity }}
{{- end }}

{{/* A constraint without a labelSelector would count no pod, so it gets that of the brokers. */}}
{{- define "moldau.topologySpread" -}}
{{- $overZones := dict "topologyKey" .Values.rack.nodeLabel "maxSkew" 1 "whenUnsatisfiable" "ScheduleAnyway" }}
{{- $constraints := deepCopy (.Values.topologySpreadConstraints | default (list $overZones)) }}
{{- range $constraints }}
{{- if not .labelSelector }}
{{- $_ := set . "labelSelector" (dict "matchLabels" (include "moldau.selector" $ | fromYaml)) }}
{{- end }}
{{- end }}
{{- toYaml $constraints }}
{{- end }}

{{/* The fields of a pod that the brokers and the Job have in common. */}}
{{- define "moldau.scheduling" -}}
{{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" "schedulerName" "runtimeClassName" "hostAliases" "dnsConfig" }}
{{- with get $.Values $key }}
{{ dict $key . | toYaml }}
{{- end }}
{{- end }}
{{- end }}

{{/* The fields that all containers of the chart have in common. */}}
{{- define "moldau.container" -}}
image: {{ include "moldau.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
command: [moldau]
securityContext: {{- toYaml (.Values.securityContext | default dict) | nindent 2 }}
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{- define "moldau.initContainer" -}}
- name: configure
  {{- include "moldau.container" . | nindent 2 }}
  args:
    - kubernetes
    - configure
    - /etc/moldau-pod/server.properties
    - --index=$(POD_INDEX)
    - --node=$(NODE_NAME)
    - {{ print "--advertise=" (get (include "moldau.config" . | fromJson) "advertised.listeners") | quote }}
    {{- if include "moldau.readsRack" . }}
    - --rack-label={{ .Values.rack.nodeLabel }}
    {{- end }}
    {{- if .Values.external.type }}
    - --external-service=$(POD_NAME)-external
    {{- with .Values.external.host }}
    - {{ print "--external-host=" (replace "{index}" "$(POD_INDEX)" .) | quote }}
    {{- end }}
    {{- end }}
    {{- if .Values.portForward.enabled }}
    - --first-forwarded-port={{ int .Values.portForward.firstLocalPort }}
    {{- end }}
  env:
    {{- include "moldau.podEnv" . | nindent 4 }}
    {{- with .Values.env }}{{ toYaml . | nindent 4 }}{{ end }}
  {{- with .Values.envFrom }}
  envFrom: {{- toYaml . | nindent 4 }}
  {{- end }}
  resources: {{- toYaml (.Values.helperResources | default dict) | nindent 4 }}
  volumeMounts:
    - {name: pod-config, mountPath: /etc/moldau-pod}
    - {name: api-access, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
{{- end }}

{{- define "moldau.brokerContainer" -}}
{{- $config := include "moldau.config" . | fromJson -}}
- name: moldau
  {{- include "moldau.container" . | nindent 2 }}
  args:
    - serve
    {{- if include "moldau.hasInitContainer" . }}
    {{- $_ := unset $config "advertised.listeners" }}
    - --config=/etc/moldau-pod/server.properties
    {{- end }}
    {{- range $key, $value := $config }}
    - {{ printf "--set=%s=%s" $key $value | quote }}
    {{- end }}
  env:
    {{- include "moldau.podEnv" . | nindent 4 }}
    - {name: MOLDAU_COMMAND_CONFIG, value: /etc/moldau-chart/client.properties}
    {{- with .Values.env }}{{ toYaml . | nindent 4 }}{{ end }}
  {{- with .Values.envFrom }}
  envFrom: {{- toYaml . | nindent 4 }}
  {{- end }}
  ports:
    - {name: client, containerPort: 9092}
    - {name: internal, containerPort: 9093}
    - {name: http, containerPort: 9644}
    {{- if .Values.external.type }}
    - {name: external, containerPort: 9094}
    {{- end }}
    {{- if .Values.schemaRegistry.enabled }}
    - {name: registry, containerPort: 8081}
    {{- end }}
    {{- if .Values.rest.enabled }}
    - {name: rest, containerPort: 8082}
    {{- end }}
  # The bootstrap Service sends new clients here for a moment after the pod has begun to terminate.
  lifecycle:
    preStop: {exec: {command: [sleep, "5"]}}
  readinessProbe:
    {{- $scheme := eq (get $config "moldau.http.security.protocol") "SSL" | ternary "HTTPS" "HTTP" }}
    httpGet: {path: /readyz, port: http, scheme: {{ $scheme }}}
    {{- with .Values.readinessProbe }}{{ toYaml . | nindent 4 }}{{ end }}
  # Not /healthz: it reports full disks and corrupt logs, which a restart does not fix.
  livenessProbe:
    tcpSocket: {port: http}
    {{- with .Values.livenessProbe }}{{ toYaml . | nindent 4 }}{{ end }}
  resources: {{- toYaml (.Values.resources | default dict) | nindent 4 }}
  volumeMounts:
    - {name: data, mountPath: /var/lib/moldau}
    - {name: tmp, mountPath: /tmp}
    - {name: chart-files, mountPath: /etc/moldau-chart, readOnly: true}
    {{- if include "moldau.hasInitContainer" . }}
    - {name: pod-config, mountPath: /etc/moldau-pod, readOnly: true}
    {{- end }}
    {{- if .Values.security.secretName }}
    - {name: certificates, mountPath: /etc/moldau, readOnly: true}
    {{- end }}
    {{- if .Values.applyConfigMap }}
    - {name: apply, mountPath: /etc/moldau-apply, readOnly: true}
    {{- end }}
    {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 4 }}{{ end }}
{{- end }}

{{- define "moldau.volumes" -}}
- {name: tmp, emptyDir: {}}
- name: chart-files
  downwardAPI:
    items:
      - {path: client.properties, fieldRef: {fieldPath: "metadata.annotations['moldau/client-properties']"}}
      {{- if .Values.apply }}
      - {path: apply.yaml, fieldRef: {fieldPath: "metadata.annotations['moldau/apply']"}}
      {{- end }}
{{- if include "moldau.hasInitContainer" . }}
- {name: pod-config, emptyDir: {}}
# Only the init container mounts the token.
- name: api-access
  projected:
    sources:
      - serviceAccountToken: {path: token, expirationSeconds: 600}
      - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
      - downwardAPI: {items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]}
{{- end }}
{{- with .Values.security.secretName }}
- name: certificates
  secret: {secretName: {{ quote . }}, defaultMode: 288} # 0440
{{- end }}
{{- with .Values.applyConfigMap }}
- {name: apply, configMap: {name: {{ quote . }}}}
{{- end }}
{{- end }}
