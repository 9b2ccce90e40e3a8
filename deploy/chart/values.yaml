# Required: the name of a Secret in the release's namespace, with the keys cluster-secret, password and http-token.
# The chart only mounts it, so no upgrade or rollback changes it.
secret: ""

# The name of the StatefulSet and of the Service for clients, with which all other names begin. By default it is the
# name of the release, and in a dependency RELEASE-annulus, or RELEASE-ALIAS. Under a new name, the nodes start empty.
fullnameOverride: ""

# A `ring` spreads the keys over its nodes. A `mirror` has all keys on each node, and behaves as one Redis server.
# The layout of a cluster never changes.
layout: ring

# A ring has 3 to 128 nodes, and a mirror 1, 3 or 5. Each needs a machine of its own.
# Before you lower the number, take the last nodes out with `annulus cluster leave`.
nodes: 3

# What acknowledged writes survive: nothing (`none`), the end of the process (`interval`), or a loss of power too
# (`always`). To weaken it later, also run `annulus cluster settings durability`.
durability: interval

# Whether each node also answers as a Redis Sentinel, on port 26379, with the password of the clients.
sentinel: true

# Whether the pods must be spread evenly over the zones, and each node gets the zone of its machine as `--zone`.
# This needs Kubernetes 1.35, and the label topology.kubernetes.io/zone on the machines. A ring takes a node's zone
# only when the node first joins. With `false`, the scheduler still prefers to spread the pods.
zones: false

# Further options of `annulus node`, without their dashes, such as {memory-policy: allkeys, log-format: json}.
# A flag has the value `true`.
options: {}

image:
  # Where you have pushed the image that deploy/image makes.
  repository: annulus
  # If it is empty, the tag is the version of the chart.
  tag: ""
  # The names of Secrets with which the image is pulled.
  pullSecrets: []

# The cores of each node, which starts a worker for each.
cpu: 2
# The memory of each node, which takes 60% of it for keys and values.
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

backup:
  # When a CronJob makes a backup, such as "0 3 * * *". If it is empty, there are no backups.
  schedule: ""
  # How many backups stay.
  keep: 7
  # The volume of the backups. It needs room for one more than `keep`, and stays when the release is uninstalled.
  size: 64Gi
  # If it is empty, that volume has the default class.
  storageClass: ""
