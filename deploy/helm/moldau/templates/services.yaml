# The bootstrap address of clients.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "moldau.name" . }}
  labels: {{- include "moldau.selector" . | nindent 4 }}
spec:
  selector: {{- include "moldau.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 9092, targetPort: client}
    - {name: http, port: 9644, targetPort: http}
---
# The DNS names of the pods. Nodes must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "moldau.name" . }}-nodes
  labels: {{- include "moldau.selector" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "moldau.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 9092, targetPort: client}
    - {name: internal, port: 9093, targetPort: internal}
    - {name: http, port: 9644, targetPort: http}
