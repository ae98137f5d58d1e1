{{- $account := dict "kind" "ServiceAccount" "name" (include "moldau.serviceAccountName" .) "namespace" .Release.Namespace }}
{{- if not .Values.serviceAccountName }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "moldau.metadata" (dict "root" . "annotations" .Values.serviceAccountAnnotations) | nindent 2 }}
automountServiceAccountToken: false
{{- end }}
{{- if and .Values.rbac.create (include "moldau.readsNode" .) }}
---
# The init container reads the zone and the address of its node.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {{- include "moldau.metadata" (dict "root" . "clusterWide" true) | nindent 2 }}
rules:
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {{- include "moldau.metadata" (dict "root" . "clusterWide" true) | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ include "moldau.clusterWideName" . }}}
subjects: {{- list $account | toYaml | nindent 2 }}
{{- end }}
{{- if and .Values.rbac.create .Values.external.type }}
---
# The init container reads the address of its pod's Service.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "moldau.metadata" (dict "root" .) | nindent 2 }}
rules:
  - {apiGroups: [""], resources: [services], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- include "moldau.metadata" (dict "root" .) | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ include "moldau.name" . }}}
subjects: {{- list $account | toYaml | nindent 2 }}
{{- end }}
