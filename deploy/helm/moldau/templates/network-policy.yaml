{{- with .Values.networkPolicy }}
{{- if .enabled }}
# Outgoing connections are not restricted. The kubelet's probes and port forwarding need no rule.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "moldau.metadata" (dict "root" $) | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "moldau.selector" $ | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- include "moldau.selector" $ | nindent 14 }}
    - ports: [{port: 9093}]
      from:
        - podSelector:
            matchLabels: {{- include "moldau.checkSelector" $ | nindent 14 }}
        {{- with .administrators }}{{ toYaml . | nindent 8 }}{{ end }}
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
{{- end }}
{{- end }}
