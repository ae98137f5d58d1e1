# A restarted pod is ready only when its replicas are in sync, so evictions wait for each other's recovery.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "moldau.name" . }}
  labels: {{- include "moldau.selector" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "moldau.selector" . | nindent 6 }}
