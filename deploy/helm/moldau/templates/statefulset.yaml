{{- include "moldau.checks" . }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- /* The admission policy compares spec.replicas with this annotation. */}}
  {{- $annotations := dict "moldau/replicas" (int .Values.replicas) }}
  {{- include "moldau.metadata" (dict "root" . "annotations" $annotations) | nindent 2 }}
spec:
  serviceName: {{ include "moldau.name" . }}-nodes
  replicas: {{ .Values.stopped | ternary 0 (int .Values.replicas) }}
  # No pod becomes ready before a majority runs, so they must start together. An update still
  # restarts one pod at a time, and waits until its replicas are in sync again.
  podManagementPolicy: Parallel
  updateStrategy: {{- toYaml .Values.updateStrategy | nindent 4 }}
  {{- with .Values.minReadySeconds }}
  minReadySeconds: {{ int . }}
  {{- end }}
  selector:
    matchLabels: {{- include "moldau.selector" . | nindent 6 }}
  template:
    metadata:
      {{- $selector := include "moldau.selector" . | fromYaml }}
      labels: {{- include "moldau.strings" (list .Values.commonLabels .Values.podLabels $selector) | nindent 8 }}
      annotations:
        {{- $own := include "moldau.podAnnotations" . | fromYaml }}
        {{- include "moldau.strings" (list .Values.commonAnnotations .Values.podAnnotations $own) | nindent 8 }}
    spec:
      serviceAccountName: {{ include "moldau.serviceAccountName" . | quote }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ int .Values.terminationGracePeriodSeconds }}
      securityContext: {{- include "moldau.podSecurityContext" . | nindent 8 }}
      affinity: {{- include "moldau.affinity" . | nindent 8 }}
      topologySpreadConstraints: {{- include "moldau.topologySpread" . | nindent 8 }}
      {{- include "moldau.scheduling" . | nindent 6 }}
      {{- if or (include "moldau.hasInitContainer" .) .Values.extraInitContainers }}
      initContainers:
        {{- if include "moldau.hasInitContainer" . }}
        {{- include "moldau.initContainer" . | nindent 8 }}
        {{- end }}
        {{- with .Values.extraInitContainers }}{{ toYaml . | nindent 8 }}{{ end }}
      {{- end }}
      containers:
        {{- include "moldau.brokerContainer" . | nindent 8 }}
        {{- with .Values.extraContainers }}{{ toYaml . | nindent 8 }}{{ end }}
      volumes:
        {{- include "moldau.volumes" . | nindent 8 }}
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
  volumeClaimTemplates:
    {{- with .Values.storage }}
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        {{- with .labels }}
        labels: {{- include "moldau.strings" (list .) | nindent 10 }}
        {{- end }}
        {{- with .annotations }}
        annotations: {{- include "moldau.strings" (list .) | nindent 10 }}
        {{- end }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .className }}
        storageClassName: {{ eq . "-" | ternary "" . | quote }}
        {{- end }}
        resources:
          requests: {storage: {{ quote .size }}}
    {{- end }}
