imagePullSecrets: [{name: my-registry}]
storage: {size: 1Ti, className: my-class, labels: {a: my-claim-label}, annotations: {a: my-claim-annotation}}
env: [{name: A, value: my-variable}]
envFrom: [{secretRef: {name: my-variables}}]
applyConfigMap: my-topics
security: {secretName: my-certificates, format: cert-manager}
schemaRegistry: {enabled: true}
rest: {enabled: true}
service: {labels: {a: my-service-label}, annotations: {a: my-service-annotation}}
external:
  type: LoadBalancer
  annotations: {a: my-external-annotation}
  podServiceAnnotations: {b: my-pod-service-annotation}
  bootstrapAnnotations: {b: my-bootstrap-annotation}
  loadBalancerClass: my-load-balancer
  loadBalancerSourceRanges: [192.0.2.0/24]
portForward: {enabled: true}
rack: {nodeLabel: my-rack}
clusterDomain: my-domain
serviceMonitor:
  enabled: true
  labels: {release: my-prometheus}
  secretName: my-scraper
  relabelings: [{targetLabel: a, replacement: my-relabeling}]
  metricRelabelings: [{targetLabel: a, replacement: my-metric-relabeling}]
networkPolicy:
  enabled: true
  clients: [{podSelector: {matchLabels: {a: my-clients}}}]
  monitoring: [{namespaceSelector: {matchLabels: {a: my-monitoring}}}]
  administrators: [{podSelector: {matchLabels: {a: my-backups}}}]
  external: [{namespaceSelector: {matchLabels: {a: my-gateway}}}]
  restrictEgress: true
  apiServer: [{namespaceSelector: {matchLabels: {a: my-api-server}}}]
  extraEgress: [{to: [{podSelector: {matchLabels: {a: my-bucket}}}]}]
serviceAccountAnnotations: {a: my-role}
fullnameOverride: my-name
commonLabels: {common: my-common-label}
commonAnnotations: {common: my-common-annotation}
podLabels: {a: my-pod-label}
podAnnotations: {a: my-pod-annotation, prometheus.io/port: 9644}
affinity:
  podAntiAffinity:
    requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: my-affinity}]
topologySpreadConstraints: [{topologyKey: my-spread, maxSkew: 1, whenUnsatisfiable: DoNotSchedule}]
nodeSelector: {a: my-nodes}
tolerations: [{key: my-taint, operator: Exists}]
priorityClassName: my-priority
schedulerName: my-scheduler
runtimeClassName: my-runtime
hostAliases: [{ip: 192.0.2.1, hostnames: [my-alias]}]
dnsConfig: {searches: [my-search]}
updateStrategy: {type: OnDelete}
minReadySeconds: 10
extraVolumes: [{name: extra, secret: {secretName: my-volume}}]
extraVolumeMounts: [{name: extra, mountPath: /my-mount}]
extraInitContainers: [{name: my-init, image: busybox}]
extraContainers: [{name: my-sidecar, image: busybox}]
connectors:
  - {name: web_shop, type: pg-source, args: [--tables=my-tables, --partitions, 3], secretName: my-dsn, username: my-source}
  - {name: shop, type: pipeline, file: "hooks: [{name: my-hook, to: a, verify: none}]\n", secretName: my-secrets, username: my-shop}
  - name: lake
    type: iceberg-sink
    args: [--topics=my-topics]
    secretName: my-lake-login
    username: my-lake-user
    replicas: 2
    resources: {limits: {memory: 2Gi}}
    env: [{name: AWS_REGION, value: my-region}]
    envFrom: [{secretRef: {name: my-lake-keys}}]
    serviceAccountName: my-lake-account
    extraVolumes: [{name: lake, persistentVolumeClaim: {claimName: my-warehouse}}]
    extraVolumeMounts: [{name: lake, mountPath: /my-lake-path}]
