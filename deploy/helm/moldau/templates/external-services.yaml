{{- /* The type and the port of a Service. It takes external, and the offset from the first node port. */}}
{{- define "moldau.externalService" -}}
type: {{ .external.type }}
externalTrafficPolicy: {{ .external.externalTrafficPolicy }}
{{- if eq .external.type "LoadBalancer" }}
{{- with .external.loadBalancerClass }}
loadBalancerClass: {{ quote . }}
{{- end }}
{{- with .external.loadBalancerSourceRanges }}
loadBalancerSourceRanges: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}
ports:
  - name: external
    port: {{ int .external.port }}
    targetPort: external
    {{- if int .external.bootstrapNodePort }}
    nodePort: {{ add .external.bootstrapNodePort .offset }}
    {{- end }}
{{- end }}

{{- $external := .Values.external }}
{{- if $external.type }}
# The bootstrap address of clients outside Kubernetes.
apiVersion: v1
kind: Service
metadata:
  {{- $annotations := include "moldau.strings" (list $external.annotations $external.bootstrapAnnotations) | fromYaml }}
  {{- include "moldau.metadata" (dict "root" . "suffix" "-external" "annotations" $annotations) | nindent 2 }}
spec:
  selector: {{- include "moldau.selector" . | nindent 4 }}
  {{- /* A client may bootstrap through the node port of any machine, also of one without a broker. */}}
  {{- $bootstrap := deepCopy $external }}
  {{- if eq $external.type "NodePort" }}{{ $_ := set $bootstrap "externalTrafficPolicy" "Cluster" }}{{ end }}
  {{- include "moldau.externalService" (dict "external" $bootstrap "offset" 0) | nindent 2 }}
{{- range $index := until (int .Values.replicas) }}
---
# A pod can lead partitions before it is ready.
apiVersion: v1
kind: Service
metadata:
  {{- $annotations := include "moldau.strings" (list $external.annotations $external.podServiceAnnotations) | fromYaml }}
  {{- range $key, $value := $annotations }}
  {{- $_ := set $annotations $key (replace "{index}" (toString $index) $value) }}
  {{- end }}
  {{- $suffix := printf "-%d-external" $index }}
  {{- include "moldau.metadata" (dict "root" $ "suffix" $suffix "annotations" $annotations) | nindent 2 }}
spec:
  publishNotReadyAddresses: true
  selector:
    {{- include "moldau.selector" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ include "moldau.name" $ }}-{{ $index }}
  {{- include "moldau.externalService" (dict "external" $external "offset" (add1 $index)) | nindent 2 }}
{{- end }}
{{- end }}
