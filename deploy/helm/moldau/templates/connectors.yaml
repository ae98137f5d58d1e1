{{- $isSecure := .Values.security.secretName }}
{{- $seen := dict }}
{{- range .Values.connectors }}
{{- $id := printf "%s-%s" .type (replace "_" "-" .name) }}
{{- $isPostgres := hasPrefix "pg-" .type }}
{{- $isPipeline := eq .type "pipeline" }}
{{- if ne $isPipeline (hasKey . "file") }}
{{- fail (printf "the connector %s must have file if, and only if, its type is pipeline" .name) }}
{{- end }}
{{- if not (or $isPipeline (hasKey . "args")) }}
{{- fail (printf "the connector %s needs args" .name) }}
{{- end }}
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
{{- if $isPipeline }}
---
apiVersion: v1
kind: ConfigMap
metadata: {{- include "moldau.metadata" (dict "root" $ "suffix" (print "-" $id)) | nindent 2 }}
data:
  pipeline.yaml: {{ quote .file }}
{{- if regexMatch "(?m)^hooks:" .file }}
---
# An Ingress or a Gateway with TLS passes the webhooks to this Service.
apiVersion: v1
kind: Service
metadata: {{- include "moldau.metadata" (dict "root" $ "suffix" (print "-" $id)) | nindent 2 }}
spec:
  selector: {{- toYaml $selector | nindent 4 }}
  ports: [{name: hooks, port: 8090, targetPort: hooks}]
{{- end }}
{{- end }}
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
      {{- $version := $isPipeline | ternary (dict "moldau/file" (sha256sum (.file | default ""))) dict }}
      annotations: {{- include "moldau.strings" (list $.Values.commonAnnotations $version) | nindent 8 }}
    spec:
      {{- if $isPipeline }}
      terminationGracePeriodSeconds: 45
      {{- end }}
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
            {{- if $isPipeline }}
            - run
            - /etc/moldau/connector/pipeline.yaml
            - --address=:8090
            - --behind-proxy
            {{- else }}
            {{- range append (splitList "-" .type) .name }}
            - {{ quote . }}
            {{- end }}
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
          {{- if $isPipeline }}
          ports: [{name: metrics, containerPort: 9645}, {name: hooks, containerPort: 8090}]
          readinessProbe: {httpGet: {path: /readyz, port: metrics}, periodSeconds: 2}
          livenessProbe: {httpGet: {path: /healthz, port: metrics}, timeoutSeconds: 5}
          {{- if semverCompare ">=1.30.0-0" $.Capabilities.KubeVersion.Version }}
          # Proxies keep sending webhooks for a moment after the pod has left its Service.
          lifecycle: {preStop: {sleep: {seconds: 5}}}
          {{- end }}
          {{- else }}
          ports: [{name: metrics, containerPort: 9645}]
          {{- end }}
          env: {{- toYaml (.env | default list) | nindent 12 }}
          envFrom: {{- toYaml (.envFrom | default list) | nindent 12 }}
          {{- $requests := dict "cpu" "100m" "memory" (eq .type "iceberg-sink" | ternary "512Mi" ($isPipeline | ternary "256Mi" "128Mi")) }}
          resources: {{- toYaml (.resources | default (dict "requests" $requests)) | nindent 12 }}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            {{- if or .secretName $isPipeline }}
            - {name: connector, mountPath: /etc/moldau/connector, readOnly: true}
            {{- end }}
            {{- if $isSecure }}
            - {name: ca, mountPath: /etc/moldau/ca, readOnly: true}
            {{- end }}
            {{- with .extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        {{- if $isPipeline }}
        # The keys of the Secret are files beside the pipeline's.
        - name: connector
          projected:
            defaultMode: 288 # 0440
            sources:
              - configMap: {name: {{ printf "%s-%s" (include "moldau.name" $) $id | quote }}}
              {{- with .secretName }}
              - secret: {name: {{ quote . }}}
              {{- end }}
        {{- else if .secretName }}
        - name: connector
          secret: {secretName: {{ quote .secretName }}, defaultMode: 288} # 0440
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
