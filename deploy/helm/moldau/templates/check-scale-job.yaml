{{- if .Values.scaleDownGuard.check }}
{{- $name := include "moldau.name" . }}
# Stops an upgrade that would remove a pod with partitions. It asks the brokers instead of using Helm's
# lookup, which is empty under Argo CD. Argo CD also runs it before the first sync, so it must not need
# any other object of the release.
apiVersion: batch/v1
kind: Job
metadata:
  {{- $annotations := include "moldau.hookAnnotations" . | fromYaml }}
  {{- $_ := set $annotations "helm.sh/hook-output-log-policy" "hook-failed" }}
  {{- include "moldau.metadata" (dict "root" . "suffix" "-check-scale" "annotations" $annotations) | nindent 2 }}
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 240
  template:
    metadata:
      {{- /* The sidecar of a service mesh would keep the Job from ending. */}}
      {{- $own := include "moldau.checkSelector" . | fromYaml }}
      {{- $_ = set $own "sidecar.istio.io/inject" "false" }}
      labels: {{- include "moldau.strings" (list .Values.commonLabels .Values.podLabels $own) | nindent 8 }}
      annotations:
        {{- include "moldau.strings" (list .Values.commonAnnotations (dict "linkerd.io/inject" "disabled")) | nindent 8 }}
    spec:
      restartPolicy: Never
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext: {{- include "moldau.podSecurityContext" . | nindent 8 }}
      {{- include "moldau.scheduling" . | nindent 6 }}
      containers:
        - name: check-scale
          {{- include "moldau.container" . | nindent 10 }}
          args:
            - kubernetes
            - check-scale
            - {{ int .Values.replicas | quote }}
            - --pod-name={{ $name }}-{index}.{{ include "moldau.domain" . }}.
            - --bootstrap-server={{ include "moldau.voterAddresses" . }}
            {{- if .Values.security.secretName }}
            {{- $files := include "moldau.certificateFiles" . | fromYaml }}
            - --tls-ca=/etc/moldau/{{ $files.ca }}
            - --tls-cert=/etc/moldau/{{ $files.certificate }}
            - --tls-key=/etc/moldau/{{ $files.key }}
            {{- end }}
          resources: {{- toYaml (.Values.helperResources | default dict) | nindent 12 }}
      {{- with .Values.security.secretName }}
          volumeMounts:
            - {name: certificates, mountPath: /etc/moldau, readOnly: true}
      volumes:
        - name: certificates
          secret: {secretName: {{ quote . }}, defaultMode: 288, optional: true} # 0440
      {{- end }}
{{- end }}
