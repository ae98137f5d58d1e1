{{/* Fails for the mistakes that values.schema.json cannot express. */}}
{{- define "moldau.checks" -}}
{{- $name := include "moldau.name" . }}
{{- if not (regexMatch `^[a-z][a-z0-9-]*$` $name) }}
{{- fail (printf "set fullnameOverride: %s cannot name a Service, which starts with a letter and has no dot" $name) }}
{{- end }}
{{- if lt (int .Values.replicas) (int .Values.voters) }}
{{- fail "replicas must be at least voters; for a single node, set both to 1" }}
{{- end }}
{{- if and (eq (int .Values.voters) 1) (gt (int .Values.replicas) 1) }}
{{- fail "voters=1 needs replicas=1: after the loss of its volume, the only voter would found a second cluster" }}
{{- end }}
{{- if and .Values.apply .Values.applyConfigMap }}{{ fail "set either apply or applyConfigMap" }}{{ end }}
{{- $isSecured := .Values.security.secretName }}
{{- with .Values.external }}
{{- if and .type (not $isSecured) (not .allowUnauthenticated) }}
{{- fail "external.type would open the cluster to everybody: set security.secretName, or external.allowUnauthenticated=true" }}
{{- end }}
{{- $isOneHost := and .host (not (regexMatch `\{index\}|\$\(` .host)) }}
{{- if and (eq .type "LoadBalancer") $isOneHost (gt (int $.Values.replicas) 1) }}
{{- fail "external.host must contain {index}, because each pod has its own load balancer" }}
{{- end }}
{{- if and (eq .type "NodePort") .loadBalancerSourceRanges }}
{{- fail "external.loadBalancerSourceRanges does not protect node ports; use networkPolicy.external" }}
{{- end }}
{{- end }}
{{- if and .Values.serviceMonitor.enabled $isSecured (not .Values.serviceMonitor.secretName) }}
{{- fail "set serviceMonitor.secretName: the metrics of a secured cluster need a client certificate" }}
{{- end }}
{{- if and .Release.IsUpgrade (kindIs "invalid" .Values.networkPolicy.enabled) }}
{{- if not (lookup "networking.k8s.io/v1" "NetworkPolicy" .Release.Namespace $name) }}
{{- fail "set networkPolicy.enabled: true admits only the pods of this namespace, and those that you list in networkPolicy.clients and networkPolicy.monitoring; false goes on admitting every pod" }}
{{- end }}
{{- end }}
{{- with include "moldau.networkPolicy" . | fromJson }}
{{- if and .enabled $.Values.serviceMonitor.enabled (not .monitoring) }}
{{- fail "add Prometheus to networkPolicy.monitoring: the policy would block the scrapes of the ServiceMonitor" }}
{{- end }}
{{- end }}
{{- include "moldau.checkConfig" . }}
{{- include "moldau.checkSecrets" . }}
{{- include "moldau.checkStorageSize" . }}
{{- end }}

{{/*
Explains a change of storage.size, which Kubernetes would refuse without a remedy. It leaves out sizes such as
1024Mi, which the API server stores in another spelling. Without a cluster, as under Argo CD, lookup finds nothing.
*/}}
{{- define "moldau.checkStorageSize" -}}
{{- $name := include "moldau.name" . }}
{{- $size := toString .Values.storage.size }}
{{- range lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "volumeClaimTemplates" list }}
{{- $current := toString .spec.resources.requests.storage }}
{{- if and (ne $current $size) (regexMatch `^[1-9][0-9]{0,2}[MGT]i?$` $size) }}
{{- fail (printf "storage.size: a StatefulSet cannot change from %s to %s. To enlarge the volumes, raise the request of each claim data-%s-N, run 'kubectl -n %s delete statefulset %s --cascade=orphan', which keeps the pods, and upgrade again" $current $size $name $.Release.Namespace $name) }}
{{- end }}
{{- end }}
{{- end }}

{{- define "moldau.checkConfig" -}}
{{- $config := include "moldau.config" . | fromJson }}
{{- $chartConfig := include "moldau.chartConfig" . | fromYaml }}
{{- range list "node.id" "broker.id" "process.roles" "controller.quorum.voters" "controller.quorum.bootstrap.servers" }}
{{- if ne (get $config .) (get $chartConfig .) }}
{{- fail (printf "config: the chart derives %s from the pod's index and from voters" .) }}
{{- end }}
{{- end }}
{{- range list "moldau.http.listener" "moldau.schema.registry.listener" "moldau.rest.listener" }}
{{- if ne (get $config .) (get $chartConfig .) }}
{{- fail (printf "config: the Services and probes depend on the chart's %s; see schemaRegistry.enabled and rest.enabled" .) }}
{{- end }}
{{- end }}
{{- range splitList "," (get $config "log.dirs") | concat (compact (list (get $config "metadata.log.dir"))) }}
{{- if not (hasPrefix "/var/lib/moldau/" (clean (trim .))) }}
{{- fail "config: log.dirs and metadata.log.dir must be below /var/lib/moldau, where the persistent volume is" }}
{{- end }}
{{- end }}
{{- end }}

{{/* Fails for a password in the values, also if it comes through a variable of env with another name. */}}
{{- define "moldau.checkSecrets" -}}
{{- $literals := dict }}
{{- range .Values.env }}
{{- if .value }}{{ $_ := set $literals .name .value }}{{ end }}
{{- end }}
{{- range $key, $value := include "moldau.config" . | fromJson }}
{{- range $name, $literal := $literals }}
{{- $value = replace (printf "$(%s)" $name) $literal $value }}
{{- end }}
{{- if include "moldau.revealsSecret" (dict "key" $key "value" $value) }}
{{- $variable := trimPrefix "moldau." $key | replace "_" "__" | replace "-" "___" | replace "." "_" | upper }}
{{- fail (printf "config: %s would be readable in the StatefulSet; put it into a Secret as MOLDAU_%s, and name that in envFrom" $key $variable) }}
{{- end }}
{{- end }}
{{- range .Values.env }}
{{- if include "moldau.revealsSecret" (dict "key" (lower .name | replace "_" ".") "value" (.value | default "" | toString)) }}
{{- fail (printf "env: %s would be readable in the StatefulSet; use valueFrom.secretKeyRef or envFrom" .name) }}
{{- end }}
{{- end }}
{{- range get (.Values.apply | default dict) "users" | default list }}
{{- if and (hasKey . "password") (not (kindIs "map" .password)) }}
{{- fail (printf "apply: the password of %v would be readable in the StatefulSet; use {env: NAME} with envFrom" .name) }}
{{- end }}
{{- $variable := get (.password | default dict) "env" | toString }}
{{- if include "moldau.revealsSecret" (dict "key" "password" "value" (get $literals $variable)) }}
{{- fail (printf "env: %s would be readable in the StatefulSet; use valueFrom.secretKeyRef or envFrom" $variable) }}
{{- end }}
{{- end }}
{{- end }}

{{/* Prints "true" if the .value of a .key has a secret, other than through ${provider:...} or $(VARIABLE). */}}
{{- define "moldau.revealsSecret" -}}
{{- $literal := regexReplaceAll `\$\{[^}]*\}|\$\([^)]*\)` .value "" }}
{{- $isSecret := regexMatch `(password|passphrase|secret|secret\.key|secret\.access\.key|\.token|keystore\.key)$` .key }}
{{- $isUserList := regexMatch `(initial\.users|user\.info)$` .key }}
{{- $isJAAS := hasSuffix "jaas.config" .key }}
{{- if and $isSecret $literal }}true
{{- else if and $isUserList (regexMatch `:[^,]` $literal) }}true
{{- else if and $isJAAS (regexMatch `(?i)(password|secret|user_[^=\s]*)\s*=\s*["']?[^"'\s;]` $literal) }}true
{{- else if regexMatch `://[^/@\s:]*:[^/@\s]+@` $literal }}true
{{- else if regexMatch `(AccountKey|SharedAccessSignature|[?&]sig)=[^;&\s]` $literal }}true
{{- end }}
{{- end }}
