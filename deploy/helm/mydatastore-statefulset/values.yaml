image: mydatastore:0.7.0
imagePullPolicy: IfNotPresent
imagePullSecrets: []

# A Secret of yours with the keys `password` and `token` (from `mydatastore token --new`).
# Without it, the chart generates the Secret NAME-default-password once. Set it if you use
# `helm template` or Argo CD, which cannot read that Secret and would replace it each time.
secretName: ""

# The volume of each node. Kubernetes does not let a StatefulSet change it later.
storage:
  size: 10Gi
  className: ""

# A node sizes its caches and buffers by `limits.memory`, which should be at least 256Mi.
resources:
  requests: {cpu: 500m, memory: 512Mi}
  limits: {memory: 512Mi}

# The master names that `SENTINEL MASTERS` lists.
masterNames: [mymaster]

# Further options of `mydatastore start`, such as [--new-cluster, never].
options: []

# Further variables, volumes and mounts of the nodes, such as the credentials of a backup.
env: []
volumes: []
volumeMounts: []

nodeSelector: {}
tolerations: []
affinity: {}
