# Required: the name of a Secret in the release's namespace, with the keys cluster-secret, password and http-token.
# The chart only mounts it, so no upgrade or rollback changes it.
secret: ""

# The name of the StatefulSet and of the Service for clients, with which all other names begin. By default it is the
# name of the release, and in a dependency RELEASE-annulus, or RELEASE-ALIAS. Under a new name, the nodes start empty.
fullnameOverride: ""

# A `mirror` has all keys on each node, and behaves as one Redis server. A `ring` spreads the keys over its nodes.
# If it is empty, a new cluster is a mirror. The layout of a cluster never changes.
layout: ""

# A mirror has 1, 3 or 5 nodes, and a ring 3 to 128.
# Before you lower the number, take the last nodes out with `annulus cluster leave`.
nodes: 3

# Whether nodes may share a machine, as they must in kind or minikube. The scheduler still prefers to keep them apart.
# A machine that fails can then take a majority with it.
shareMachines: false

# What acknowledged writes survive: nothing (`none`), the end of the process (`interval`), or a loss of power too
# (`always`). If it is empty, an installed release keeps its value, and a new one has `interval`.
# To weaken it later, also run `annulus cluster settings durability`.
durability: ""

# Whether each node also answers as a Redis Sentinel, on port 26379, with the password of the clients.
sentinel: true

# Whether the Secret also has the key console-token. The console shows keys only with that token, not with http-token.
consoleToken: false

# Whether the pods must be spread evenly over the zones, and each node gets the zone of its machine as `--zone`.
# This needs Kubernetes 1.35, and the label topology.kubernetes.io/zone on the machines. A ring takes a node's zone
# only when the node first joins. With `false`, the scheduler still prefers to spread the pods.
zones: false

# Further options of `annulus node`, without their dashes, such as {memory-policy: allkeys, log-format: json}.
# A flag has the value `true`. Put a number with a leading zero in quotes.
options: {}

image:
  # Where you have pushed the image that deploy/image makes.
  repository: annulus
  # If it is empty, the tag is the version of the chart.
  tag: ""
  # The names of Secrets with which the image is pulled.
  pullSecrets: []

# The cores of each node, which starts a worker for each. With the option `low-latency`, give a whole number, and see
# docs/guide/low-latency.md.
cpu: 2
# The memory of each node, which takes up to 60% of it for keys and values.
memory: 4Gi

volume:
  # The volume of each node; make it four times as large as `memory`. Kubernetes lets no upgrade change size or class.
  size: 16Gi
  # If it is empty, the volumes have the default class.
  storageClass: ""

# The labels that a machine must have to run a node or a backup.
nodeSelector: {}
# The taints of machines that these pods tolerate.
tolerations: []
# The affinity of the nodes, in addition to the rule that keeps them apart. A backup gets only `nodeAffinity`.
affinity: {}

# Labels and annotations of all objects and pods, except the claims of the nodes.
commonLabels: {}
commonAnnotations: {}
# Further ones for the pods of the nodes and of backups.
podLabels: {}
podAnnotations: {}

# Fields that replace those of the chart, which fit the Pod Security Standard `restricted` and use the id 65532.
# An empty text removes a field: OpenShift chooses the ids itself with {runAsUser: "", runAsGroup: "", fsGroup: ""}.
podSecurityContext: {}
# The same for the containers, whose root file system is read-only. They can write to /tmp.
securityContext: {}

# Further volumes and their mounts, for the nodes and for backups.
extraVolumes: []
extraVolumeMounts: []

# The Service for clients.
service:
  # ClusterIP, NodePort or LoadBalancer. Sentinel and Redis Cluster name addresses that work only within Kubernetes, so
  # clients outside must connect as to one Redis server.
  type: ClusterIP
  annotations: {}

tls:
  # The name of a Secret with tls.crt, tls.key and ca.crt, as cert-manager makes it. Clients then connect to port 7443
  # and to Sentinel with TLS, and the nodes use the certificate in place of cluster-secret. It needs the usage
  # `serverAuth`, and as DNS names those that clients use and the name of each pod, such as annulus-0. Whoever gets such
  # a certificate can join as a node, so use an authority of its own.
  # Nodes with and without TLS cannot talk: if an upgrade switches it on or off, delete all pods at once afterwards.
  # With `durability: none`, that loses all keys.
  secret: ""

# A ServiceMonitor, with which the Prometheus Operator scrapes each node for the job annulus/NAMESPACE/NAME.
serviceMonitor:
  enabled: false
  # The labels by which your Prometheus selects it, such as {release: kube-prometheus-stack}.
  labels: {}
  # Such as 15s. If it is empty, the interval is that of Prometheus.
  interval: ""

backup:
  # When a CronJob makes a backup, such as "0 3 * * *". If it is empty, there are no backups.
  schedule: ""
  # How many backups stay.
  keep: 7
  # The volume of the backups. It needs room for one more than `keep`, and stays when the release is uninstalled.
  size: 64Gi
  # If it is empty, that volume has the default class.
  storageClass: ""
