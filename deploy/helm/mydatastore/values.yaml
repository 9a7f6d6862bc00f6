# The values are the spec of a MyDataStore resource: see `kubectl explain mydatastore.spec`.
image: mydatastore:0.7.0

# Affinity of the pods.
# affinity:

# Scheduled backups, which the CronJob `NAME-backup` takes.
# backups:

# Additional node settings, named as in the configuration file, such as `request_timeout_ms:
# "1000"`. The operator validates them before it restarts any node.
# config:

# A continuous backup, which the nodes take themselves. All of them mount the volume of its
# `claimName`. A change causes a rolling restart.
# continuousBackup:

# Name of a Secret with the `username` and `password` of the operator's database user. The
# operator creates this user. To rotate the password, put the old one in `previous-password`.
# credentialsSecretName:

# Length of an epoch, the unit of anti-entropy. Examples: `15m`, `10s`, `500ms`.
# epochInterval: "15m"

# The unit of failure. Replicas of a key are placed in different failure domains if there are
# enough. Immutable.
# failureDomain: "Auto"

# When the write-ahead log is synced to disk: `always`, `interval:MS` or `os`.
# fsync: "always"

# Whether the user `default` gets a generated password, in the Secret `NAME-default-password`.
# Defaults to true for a new cluster, and leaves an existing one as it is. With false, clients
# need no password. Has no effect if `users` lists `default`.
# generatePassword:

# Image pull policy: Always, IfNotPresent or Never.
# imagePullPolicy:

# Names of the Secrets used to pull the image.
# imagePullSecrets:

# Name of a Secret with the `username` and `password` that the ServiceMonitor logs in with.
# List that user in `users`, with the rule `+mds.metrics`.
# metricsSecretName:

# Which pods may connect to the nodes. The peer port is only open to other nodes.
# network:

# Node selector of the pods: labels that a host must have.
# nodeSelector:

# Number of partitions, a power of two. Immutable.
# partitionCount: 256

# If true, the operator makes no changes but still updates the status.
# paused: false

# Additional pod settings. A change causes a rolling restart.
# pods:

# Priority class of the pods.
# priorityClassName:

# R: the default number of replicas that must answer a read. Defaults to a majority of N.
# r:

# Replicas and quorums by region, instead of `replicationFactor`, `r` and `w`. A node's region
# is its host's label `topology.kubernetes.io/region`. Adding or removing this field causes a
# rolling restart and a ring change.
# regions:

# N: the number of replicas of each key. Can be changed without downtime. Defaults to `n`.
# replicationFactor:

# CPU and memory of each node. A node sizes its caches and buffers by `limits.memory`, which
# should be at least 256Mi. A HorizontalPodAutoscaler based on utilization needs
# `requests.cpu`.
# resources:

# Any text, usually the current time. Changing it causes a rolling restart, and `Ready` is
# false until that has finished.
# restartedAt:

# A backup that a Job restores once, as soon as the cluster is ready. The cluster must have no
# keys yet.
# restoreFrom:

# The Service that clients connect to.
# service:

# The single-Redis port, 6379 by default. It behaves like a standalone Redis and answers
# Sentinel commands. Applications connect to `redis://NAME.NAMESPACE.svc:6379`.
# singleRedis:

# Number of nodes. Changing it starts a ring change, which moves data without downtime.
# size: 3

# The persistent volume of each node.
# storage: {"size":"10Gi"}

# TLS for clients and between nodes. Disabled by default. The operator enables or disables it
# on a running cluster through a series of rolling restarts.
# tls:

# Tolerations of the pods.
# tolerations:

# Topology spread constraints of the pods. By default, pods are spread over zones and hosts
# where possible.
# topologySpread:

# Database users that the operator creates and keeps up to date. Other users are not changed.
# users:

# Whether unused volumes are retained or deleted.
# volumeRetention: {"whenDeleted":"Retain","whenScaled":"Retain"}

# W: the number of replicas that must store a write before it is acknowledged. Defaults to a
# majority of N.
# w:
