{{- if not (has (int .Values.voters) (list 1 3 5)) }}{{ fail "voters must be 1, 3 or 5" }}{{ end }}
{{- if lt (int .Values.replicas) (int .Values.voters) }}{{ fail "replicas must be at least voters" }}{{ end }}
{{- if and (eq (int .Values.voters) 1) (gt (int .Values.replicas) 1) }}
{{- fail "voters=1 needs replicas=1: after the loss of its volume, the only voter would found a second cluster" }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "moldau.name" . }}
  labels: {{- include "moldau.selector" . | nindent 4 }}
spec:
  serviceName: {{ include "moldau.name" . }}-nodes
  replicas: {{ .Values.replicas }}
  # No pod becomes ready before a majority runs, so they must start together. An update still
  # restarts one pod at a time, and waits until its replicas are in sync again.
  podManagementPolicy: Parallel
  minReadySeconds: {{ .Values.minReadySeconds }}
  selector:
    matchLabels: {{- include "moldau.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "moldau.selector" . | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 120
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      {{- if not .Values.allowSharedNodes }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "moldau.selector" . | nindent 18 }}
      {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "moldau.selector" . | nindent 14 }}
      {{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" }}
      {{- with get $.Values $key }}
      {{ $key }}: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- end }}
      containers:
        - name: moldau
          image: "{{ required "set image.repository" .Values.image.repository }}:{{ required "set image.tag" .Values.image.tag }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - serve
            {{- range $key, $value := mergeOverwrite (include "moldau.config" . | fromYaml) .Values.config }}
            {{- /* YAML numbers are floats here; toJson prints them without an exponent. */}}
            - {{ printf "--set=%s=%s" $key (kindIs "string" $value | ternary $value (toJson $value)) | quote }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_INDEX
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            {{- with .Values.env }}{{ toYaml . | nindent 12 }}{{ end }}
          {{- with .Values.envFrom }}
          envFrom: {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            - {name: client, containerPort: 9092}
            - {name: internal, containerPort: 9093}
            - {name: http, containerPort: 9644}
            {{- if .Values.schemaRegistry.enabled }}
            - {name: registry, containerPort: 8081}
            {{- end }}
            {{- if .Values.rest.enabled }}
            - {name: rest, containerPort: 8082}
            {{- end }}
          readinessProbe:
            httpGet: {path: /readyz, port: http, scheme: {{ .Values.security.secretName | empty | ternary "HTTP" "HTTPS" }}}
            periodSeconds: 2
            timeoutSeconds: 5
          # Not /healthz: it reports full disks and corrupt logs, which a restart does not fix.
          livenessProbe:
            tcpSocket: {port: http}
            failureThreshold: 6
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/moldau}
      {{- with .Values.security.secretName }}
            - {name: certificates, mountPath: /etc/moldau, readOnly: true}
      volumes:
        - name: certificates
          secret: {secretName: {{ quote . }}, defaultMode: 288} # 0440
      {{- end }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ quote .Values.storage.size }}}
