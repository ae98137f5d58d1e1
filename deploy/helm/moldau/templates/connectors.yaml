{{- $isSecure := .Values.security.secretName }}
{{- $seen := dict }}
{{- range .Values.connectors }}
{{- $id := printf "%s-%s" .type (replace "_" "-" .name) }}
{{- $isPostgres := hasPrefix "pg-" .type }}
{{- if hasKey $seen $id }}
{{- fail (printf "connectors has the %s %s twice; for a standby, set replicas: 2" .type .name) }}
{{- end }}
{{- $_ := set $seen $id true }}
{{- if and $isPostgres (not .secretName) }}
{{- fail (printf "the connector %s needs secretName: a Secret with the key dsn" .name) }}
{{- end }}
{{- if and $isSecure (not (and .username .secretName)) }}
{{- fail (printf "the connector %s needs username, and secretName: a Secret with the key password" .name) }}
{{- end }}
{{- $selector := include "moldau.connectorSelector" $ | fromYaml }}
{{- $_ = set $selector "moldau/connector" $id }}
---
# A new pod stands by until the old one has stopped, so an update needs no other strategy.
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "moldau.metadata" (dict "root" $ "suffix" (print "-" $id)) | nindent 2 }}
spec:
  replicas: {{ $.Values.stopped | ternary 0 (dig "replicas" 1 . | int) }}
  minReadySeconds: 10 # a pod with a mistyped flag exits before it replaces a working one
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- include "moldau.strings" (list $.Values.commonLabels $.Values.podLabels $selector) | nindent 8 }}
      annotations: {{- include "moldau.strings" (list $.Values.commonAnnotations) | nindent 8 }}
    spec:
      {{- with .serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext: {{- include "moldau.podSecurityContext" $ | nindent 8 }}
      {{- include "moldau.scheduling" $ | nindent 6 }}
      containers:
        - name: connector
          {{- include "moldau.container" $ | nindent 10 }}
          args:
            {{- range append (splitList "-" .type) .name }}
            - {{ quote . }}
            {{- end }}
            - --bootstrap-server={{ include "moldau.voterAddresses" $ | replace ":9093" ":9092" }}
            - --metrics-address=:9645
            {{- if $isPostgres }}
            - --dsn-file=/etc/moldau/connector/dsn
            {{- end }}
            {{- if $isSecure }}
            - --tls-ca=/etc/moldau/ca/ca.pem
            - {{ print "--sasl-username=" .username | quote }}
            - --sasl-password-file=/etc/moldau/connector/password
            {{- end }}
            {{- range .args }}
            - {{ quote . }}
            {{- end }}
          ports: [{name: metrics, containerPort: 9645}]
          env: {{- toYaml (.env | default list) | nindent 12 }}
          envFrom: {{- toYaml (.envFrom | default list) | nindent 12 }}
          {{- $requests := dict "cpu" "100m" "memory" ($isPostgres | ternary "128Mi" "512Mi") }}
          resources: {{- toYaml (.resources | default (dict "requests" $requests)) | nindent 12 }}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            {{- if .secretName }}
            - {name: connector, mountPath: /etc/moldau/connector, readOnly: true}
            {{- end }}
            {{- if $isSecure }}
            - {name: ca, mountPath: /etc/moldau/ca, readOnly: true}
            {{- end }}
            {{- with .extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        {{- with .secretName }}
        - name: connector
          secret: {secretName: {{ quote . }}, defaultMode: 288} # 0440
        {{- end }}
        {{- with $.Values.security.secretName }}
        # Only the CA certificate, because the nodes' key is that of a super user.
        - name: ca
          secret:
            secretName: {{ quote . }}
            items: [{key: {{ (include "moldau.certificateFiles" $ | fromYaml).ca | quote }}, path: ca.pem}]
        {{- end }}
        {{- with .extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
{{- end }}
{{- if and .Values.connectors .Values.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "moldau.metadata" (dict "root" . "suffix" "-connectors" "labels" .Values.serviceMonitor.labels) | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "moldau.connectorSelector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      interval: {{ quote .Values.serviceMonitor.interval }}
      relabelings:
        # The alert rules take a job whose name starts with "moldau" for brokers.
        - {action: replace, targetLabel: job, replacement: connectors/{{ .Release.Namespace }}/{{ .Release.Name }}}
{{- end }}
