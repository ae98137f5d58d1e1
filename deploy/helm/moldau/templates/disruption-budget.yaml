{{- if .Values.podDisruptionBudget.enabled }}
# A restarted pod is ready only when its replicas are in sync and others can resolve its name, so evictions
# wait for each other's recovery.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "moldau.metadata" (dict "root" .) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "moldau.selector" . | nindent 6 }}
{{- end }}
