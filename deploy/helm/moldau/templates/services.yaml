# The bootstrap address of clients. It lacks the port 9644, because metrics and console sessions belong
# to one pod, and a pod that is scraped through both Services would be counted twice.
apiVersion: v1
kind: Service
metadata:
  {{- with .Values.service }}
  {{- include "moldau.metadata" (dict "root" $ "labels" .labels "annotations" .annotations) | nindent 2 }}
  {{- end }}
spec:
  selector: {{- include "moldau.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 9092, targetPort: client}
    {{- if .Values.schemaRegistry.enabled }}
    - {name: registry, port: 8081, targetPort: registry}
    {{- end }}
    {{- if .Values.rest.enabled }}
    - {name: rest, port: 8082, targetPort: rest}
    {{- end }}
---
# The DNS names of the pods. Nodes must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  {{- $labels := include "moldau.metricsLabel" . | fromYaml }}
  {{- include "moldau.metadata" (dict "root" . "suffix" "-nodes" "labels" $labels) | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "moldau.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 9092, targetPort: client}
    - {name: internal, port: 9093, targetPort: internal}
    - {name: http, port: 9644, targetPort: http}
