# docs/operate/kubernetes explains these values. values.schema.json rejects any other key.

image:
  # The chart of a release names its image. In a clone, build the Dockerfile and push the image to your registry.
  repository: ""
  tag: ""
  digest: "" # sha256:...; it can replace the tag
  pullPolicy: IfNotPresent
imagePullSecrets: [] # [{name: registry}]

# The number of nodes. Pod N has the node ID N. Run "moldau cluster balance" after raising it, and
# "moldau cluster decommission" for the last pods before lowering it.
replicas: 3
# The first pods are the voters of the metadata quorum: 1, 3 or 5. Do not change it after the
# installation. With 3 or more, topics get three replicas and min.insync.replicas=2. 1 is only
# for a single node, which cannot grow.
voters: 3
# Stops all pods and keeps their volumes. replicas cannot be lowered meanwhile.
stopped: false

# Kubernetes does not allow changing these after the installation; the guide says how to enlarge volumes.
storage:
  size: 100Gi
  className: "" # the cluster's default if empty; "-" for volumes without a class
  labels: {}
  annotations: {}

# The broker sizes its caches for a memory limit, and leaves a quarter of it to the page cache.
# The smallest tested limits are {cpu: 250m, memory: 256Mi}; see docs/operate/sizing.md.
resources:
  requests: {cpu: "1", memory: 1Gi}
# For the init container and the Job of scaleDownGuard.
helperResources:
  requests: {cpu: 50m, memory: 64Mi}

# Broker configs with Kafka's keys, flat or nested. They override the chart's, and null removes one.
# A value may contain $(POD_NAME), $(POD_INDEX) and the variables of env. Passwords are refused:
# put them into a Secret as MOLDAU_* variables, and name it in envFrom.
config: {}
env: []
envFrom: [] # [{secretRef: {name: s3-credentials}}]

# Topics, users, ACLs, quotas and schemas in the format of "moldau apply". Each pod applies them when
# it starts, and deletes nothing. A change restarts the pods.
apply: {}
# Instead, an existing ConfigMap with such files. The pods do not restart when it changes.
applyConfigMap: ""

security:
  # The name of a Secret with the nodes' PEM certificate, its key and the CA certificate. If it is set,
  # clients use SASL_SSL with SCRAM, nodes and administrators use mutual TLS on port 9093, the HTTP
  # ports use TLS, and ACLs are enforced.
  secretName: ""
  # "moldau" for keystoreKey and caKey, as "moldau security issue" writes them, or "cert-manager" for
  # tls.crt, tls.key and ca.crt.
  format: moldau
  keystoreKey: keystore.pem
  caKey: ca.pem
  # They must include the principal of the nodes' certificate, which is its common name.
  superUsers: ["User:node", "User:admin"]

# The schema registry on port 8081, and producing and consuming over HTTP on port 8082. With
# security.secretName they use TLS, the SCRAM users and the ACLs.
schemaRegistry:
  enabled: false
rest:
  enabled: false

# Pipelines and connectors, each as a Deployment; see docs/develop/postgres/deployment.md.
# - name: shop
#   type: pg-source # or pg-sink, iceberg-sink or pipeline
#   args: [--tables=public.*]
#   file: "" # instead, for a pipeline: the text of the file that "moldau run" gets
#   secretName: shop # with the key dsn for PostgreSQL, and password for username
#   username: source # the SCRAM user, if security.secretName is set
#   replicas: 1 # more stand by
#   # Also: resources, env, envFrom, serviceAccountName, extraVolumes and extraVolumeMounts.
connectors: []

# The Service through which clients in Kubernetes bootstrap.
service:
  labels: {}
  annotations: {}

# Access from outside Kubernetes, through one Service for each pod and one for the bootstrap.
external:
  type: "" # NodePort or LoadBalancer; empty for none
  # The host that pod {index} advertises, such as kafka-{index}.example.com or $(HOST_IP). By default it
  # is that of the load balancer, or the external IP address of the pod's node, or else its internal one.
  host: ""
  port: 9094 # of the load balancers
  # The node port of the bootstrap Service. Pod N gets that plus 1 + N. With 0, Kubernetes chooses.
  bootstrapNodePort: 0
  annotations: {} # of all these Services
  podServiceAnnotations: {} # {index} is replaced in the values
  bootstrapAnnotations: {}
  externalTrafficPolicy: Local # keeps the clients' addresses, for ACLs and the audit log
  loadBalancerClass: ""
  loadBalancerSourceRanges: []
  allowUnauthenticated: false # must be true for external access without security.secretName

# A listener on port 9095 of each pod's loopback interface, for "kubectl port-forward".
portForward:
  enabled: false
  firstLocalPort: 19092 # pod N advertises localhost and this port plus N

# broker.rack is this label of the pod's node. It needs a ClusterRole that may get nodes.
rack:
  enabled: true
  nodeLabel: topology.kubernetes.io/zone

scaleDownGuard:
  # Before each upgrade and rollback, a Job checks that no removed pod has partitions or is a voter.
  check: true
  # A ValidatingAdmissionPolicy (Kubernetes 1.30 or later) refuses "kubectl scale", except to 0 and back,
  # and lowering replicas while the pods are stopped.
  admissionPolicy: true

# A restarted pod has a new address. It is ready only this long after DNS has published it, which
# should outlast the DNS caches of the other pods and the clients. A single node does not wait.
dnsCacheSeconds: 40
clusterDomain: cluster.local

serviceMonitor:
  enabled: false
  labels: {} # those that your Prometheus selects
  interval: 30s
  # With security.secretName: a Secret in the same format, for a principal that may describe the cluster.
  secretName: ""
  relabelings: []
  metricRelabelings: []

# Admits only the release's own pods to port 9093. The lists hold NetworkPolicy peers.
networkPolicy:
  # If this is not set, a new release gets the policy, and the upgrade of one without it fails.
  enabled: null
  clients: [{podSelector: {}}] # ports 9092, 8081 and 8082; by default the pods of this namespace
  # Port 9644: metrics and the web console. If neither this nor enabled is set, all pods may scrape.
  monitoring: null
  administrators: [] # port 9093
  external: [] # port 9094; everybody if empty
  # Admits outgoing connections only to the release's pods, DNS, the Kubernetes API and extraEgress.
  # Set it if another policy of the namespace denies all outgoing connections.
  restrictEgress: false
  apiServer: [] # the peers on ports 443 and 6443, for rack and external; every address if empty
  extraEgress: [] # NetworkPolicy egress rules, such as for S3 or an identity provider

podDisruptionBudget:
  enabled: true

# An existing service account. If it is empty, the chart creates one with these annotations, such
# as that of an IAM role for tiered storage.
serviceAccountName: ""
serviceAccountAnnotations: {}
rbac:
  create: true # lets that account get nodes and Services, as far as rack and external need it

# true leaves the user and group IDs to OpenShift's restricted policy. "auto" looks for OpenShift's API.
openShift: auto
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}

fullnameOverride: "" # the name of the StatefulSet and the Service; it cannot be changed later
commonLabels: {}
commonAnnotations: {}
podLabels: {} # a workload identity of Azure needs azure.workload.identity/use: "true"
podAnnotations: {}

# Whether two pods may share a Kubernetes node. Allow it only for tests.
allowSharedNodes: false
affinity: {} # in addition to the rule of allowSharedNodes
topologySpreadConstraints: [] # by default, an even spread over zones is preferred
nodeSelector: {}
tolerations: []
priorityClassName: ""
schedulerName: ""
runtimeClassName: ""
hostAliases: []
dnsConfig: {}

updateStrategy: {type: RollingUpdate}
minReadySeconds: 0 # a further pause between the pods of an update
terminationGracePeriodSeconds: 120
readinessProbe: {periodSeconds: 2, timeoutSeconds: 5}
livenessProbe: {failureThreshold: 6}

extraVolumes: []
extraVolumeMounts: []
extraInitContainers: []
extraContainers: []
