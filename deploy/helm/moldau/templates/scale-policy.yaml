{{- if and .Values.scaleDownGuard.admissionPolicy (semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version) }}
# Leaves the number of pods to Helm, whose upgrades are checked. Stopping all pods loses nothing.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {{- include "moldau.metadata" (dict "root" . "clusterWide" true) | nindent 2 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: {{ quote .Release.Namespace }}}
    resourceRules:
      - apiGroups: [apps]
        apiVersions: [v1]
        operations: [UPDATE]
        resources: [statefulsets, statefulsets/scale]
        resourceNames: [{{ include "moldau.name" . }}]
  variables:
    - name: replicas
      expression: int(object.spec.?replicas.orValue(0))
    - name: oldReplicas
      expression: int(oldObject.spec.?replicas.orValue(0))
    # Helm changes the annotation together with the number. The scale subresource has no annotations.
    - name: chartReplicas
      expression: int(object.metadata.?annotations[?'moldau/replicas'].orValue('{{ int .Values.replicas }}'))
    - name: oldChartReplicas
      expression: int(oldObject.metadata.?annotations[?'moldau/replicas'].orValue('0'))
  validations:
    # The Job cannot ask a stopped cluster, and cannot tell it from one that is not installed yet.
    - expression: variables.oldReplicas > 0 || variables.chartReplicas >= variables.oldChartReplicas
      reason: Forbidden
      message: >-
        the pods are stopped, so nothing can check that the removed ones have no partitions;
        first upgrade with the previous value of replicas, and lower it when they run
    - expression: variables.replicas in [0, variables.chartReplicas, variables.oldReplicas]
      reason: Forbidden
      message: >-
        change the value replicas of the Helm chart instead, which checks that no removed pod has partitions;
        only scaling to 0 and back to {{ int .Values.replicas }} is allowed here
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {{- include "moldau.metadata" (dict "root" . "clusterWide" true) | nindent 2 }}
spec:
  policyName: {{ include "moldau.clusterWideName" . }}
  validationActions: [Deny]
{{- end }}
