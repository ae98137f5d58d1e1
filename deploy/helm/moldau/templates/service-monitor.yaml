{{- with .Values.serviceMonitor }}
{{- if .enabled }}
# It selects the headless Service, so each pod is scraped once, also while it is not ready.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata: {{- include "moldau.metadata" (dict "root" $ "labels" .labels) | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "moldau.metricsLabel" $ | nindent 6 }}
  endpoints:
    - port: http
      interval: {{ quote .interval }}
      relabelings:
        # The alert rules and the dashboard expect one job for each cluster, whose name starts with "moldau".
        - {action: replace, targetLabel: job, replacement: moldau/{{ $.Release.Namespace }}/{{ $.Release.Name }}}
        # The address of a pod changes when it restarts.
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
        {{- with .relabelings }}{{ toYaml . | nindent 8 }}{{ end }}
      {{- with .metricRelabelings }}
      metricRelabelings: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- if $.Values.security.secretName }}
      {{- $files := include "moldau.certificateFiles" $ | fromYaml }}
      scheme: https
      tlsConfig:
        # All pods have the same certificate.
        serverName: {{ include "moldau.name" $ }}-0.{{ include "moldau.domain" $ }}
        ca: {secret: {name: {{ quote .secretName }}, key: {{ quote $files.ca }}}}
        cert: {secret: {name: {{ quote .secretName }}, key: {{ quote $files.certificate }}}}
        keySecret: {name: {{ quote .secretName }}, key: {{ quote $files.key }}}
      {{- end }}
{{- end }}
{{- end }}
