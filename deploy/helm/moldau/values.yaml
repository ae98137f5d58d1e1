image:
  # Required. Build it with the Dockerfile of this repository, and push it to your registry.
  repository: ""
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The number of nodes. Pod N has the node ID N. Run "moldau cluster balance" after raising it, and
# "moldau cluster decommission" for the last pods BEFORE lowering it.
replicas: 3
# The first pods are the voters of the metadata quorum: 1, 3 or 5. Do not change it after the
# installation. With 3 or more, topics get three replicas and min.insync.replicas=2. 1 is only
# for a single node, which cannot grow.
voters: 3
# The pause between the pods of an update. A restarted pod has a new address, so this should outlast
# the DNS caches of the other nodes and the clients.
minReadySeconds: 30

# Further broker configs with Kafka's keys. They override the chart's. A value may contain
# $(POD_NAME), $(POD_INDEX) and the variables of env.
config: {}
# Further environment variables, for example a MOLDAU_* config from a Secret.
env: []
# Sources of whole sets of variables, such as a Secret with the AWS_* credentials for tiered storage:
# [{secretRef: {name: s3-credentials}}]
envFrom: []
# An existing service account, such as one that is bound to an IAM role for tiered storage.
serviceAccountName: ""

# The schema registry on port 8081, and producing and consuming over HTTP on port 8082. With
# security.secretName they use TLS, the SCRAM users and the ACLs.
schemaRegistry:
  enabled: false
rest:
  enabled: false

security:
  # The name of a Secret with a PEM key store and CA certificate. If it is set, clients use SASL_SSL
  # with SCRAM on port 9092, nodes and administrators use mutual TLS on port 9093, the HTTP port uses
  # TLS, and ACLs are enforced. See docs/operate/deployment.md.
  secretName: ""
  keystoreKey: keystore.pem
  caKey: ca.pem
  # They must include the principal of the nodes' certificate, which is its common name.
  superUsers: ["User:node", "User:admin"]

# Kubernetes does not allow changing these after the installation; see docs/operate/deployment.md.
storage:
  size: 100Gi
  className: "" # the cluster's default if empty

# The page cache counts toward a memory limit, and the broker benefits from it.
resources:
  requests: {cpu: "1", memory: 1Gi}

# Whether two pods may share a Kubernetes node. Allow it only for tests.
allowSharedNodes: false
nodeSelector: {}
tolerations: []
podAnnotations: {}
clusterDomain: cluster.local
