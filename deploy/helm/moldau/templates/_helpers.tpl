{{- define "moldau.name" -}}
{{- if contains "moldau" .Release.Name }}{{ .Release.Name | trunc 50 | trimSuffix "-" }}{{ else }}{{ .Release.Name | trunc 43 | trimSuffix "-" }}-moldau{{ end }}
{{- end }}

{{- define "moldau.selector" -}}
app.kubernetes.io/name: moldau
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* The DNS domain of the pods. */}}
{{- define "moldau.domain" -}}
{{ include "moldau.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The broker configs that the chart sets, as a YAML map. They do not depend on replicas, so adding a
node restarts no other. */}}
{{- define "moldau.config" -}}
{{- $domain := include "moldau.domain" . }}
{{- $voters := list }}
{{- range until (int .Values.voters) }}
{{- $voters = append $voters (printf "%s-%d.%s:9093" (include "moldau.name" $) . $domain) }}
{{- end }}
node.id: $(POD_INDEX)
controller.quorum.bootstrap.servers: {{ join "," $voters }}
listeners: CLIENT://:9092,INTERNAL://:9093
advertised.listeners: CLIENT://$(POD_NAME).{{ $domain }}:9092,INTERNAL://$(POD_NAME).{{ $domain }}:9093
inter.broker.listener.name: INTERNAL
log.dirs: /var/lib/moldau/data
moldau.http.listener: ":9644"
{{- if .Values.schemaRegistry.enabled }}
moldau.schema.registry.listener: ":8081"
{{- end }}
{{- if .Values.rest.enabled }}
moldau.rest.listener: ":8082"
{{- end }}
{{- if ge (int .Values.voters) 3 }}
default.replication.factor: "3"
min.insync.replicas: "2"
{{- end }}
{{- with .Values.security }}
{{- if .secretName }}
listener.security.protocol.map: CLIENT:SASL_SSL,INTERNAL:SSL
listener.name.internal.ssl.client.auth: required
sasl.enabled.mechanisms: SCRAM-SHA-512,SCRAM-SHA-256
moldau.http.security.protocol: SSL
ssl.keystore.type: PEM
ssl.keystore.location: /etc/moldau/{{ .keystoreKey }}
ssl.truststore.type: PEM
ssl.truststore.location: /etc/moldau/{{ .caKey }}
ssl.principal.mapping.rules: 'RULE:^CN=([^,]+)$/$1/,DEFAULT'
authorizer.class.name: org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users: {{ join ";" .superUsers | quote }}
{{- else }}
listener.security.protocol.map: CLIENT:PLAINTEXT,INTERNAL:PLAINTEXT
{{- end }}
{{- end }}
{{- end }}
