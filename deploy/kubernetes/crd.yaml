apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: mydatastores.mydatastore.dev
spec:
  group: mydatastore.dev
  names:
    kind: MyDataStore
    plural: mydatastores
    shortNames:
    - mds
    singular: mydatastore
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Desired number of nodes
      jsonPath: .spec.size
      name: Size
      type: integer
    - description: Number of ready nodes
      jsonPath: .status.readyReplicas
      name: Serving
      type: integer
    - description: Whether the cluster matches the spec and all nodes are ready
      jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - description: The Secret with the generated password of the user default
      jsonPath: .status.passwordSecretName
      name: Password
      type: string
    - description: The current action, the reason for waiting, or the error
      jsonPath: .status.conditions[?(@.type=="Ready")].message
      name: Status
      type: string
    - description: Number of nodes that store data
      jsonPath: .status.ringMembers
      name: Ring
      priority: 1
      type: integer
    - description: Stage of the ring change in progress, or stable
      jsonPath: .status.stage
      name: Stage
      priority: 1
      type: string
    - description: The current epoch
      jsonPath: .status.epoch
      name: Epoch
      priority: 1
      type: integer
    - description: Closed epochs that some node has not verified
      jsonPath: .status.watermarkLagEpochs
      name: Lag
      priority: 1
      type: integer
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: 'A MyDataStore cluster: a leaderless, replicated key-value database.'
        properties:
          spec:
            description: The desired state of the cluster.
            properties:
              affinity:
                description: Affinity of the pods.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              backups:
                description: Scheduled backups, which the CronJob `NAME-backup` takes.
                nullable: true
                properties:
                  claimName:
                    description: Name of a PersistentVolumeClaim that holds the backups.
                    nullable: true
                    type: string
                  instanceCredentials:
                    description: If true, the credentials for S3 may come from the cloud's instance metadata service.
                    type: boolean
                  keep:
                    default: 7
                    description: The number of backups that are kept.
                    format: uint32
                    minimum: 1.0
                    type: integer
                  keySecretName:
                    description: Name of a Secret with the encryption key in `key`, as 64 hexadecimal digits.
                    nullable: true
                    type: string
                  location:
                    description: '`s3://BUCKET/PATH`, or a directory in the volume of `claimName`.'
                    type: string
                  resources:
                    description: CPU and memory of the pods.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  schedule:
                    default: 0 3 * * *
                    description: When a backup is taken, in the format of cron. Defaults to 03:00 each day.
                    type: string
                  secretName:
                    description: |-
                      Name of a Secret whose entries become environment variables, such as `AWS_ACCESS_KEY_ID`,
                      `AWS_SECRET_ACCESS_KEY`, `AWS_REGION` and `AWS_ENDPOINT_URL`.
                    nullable: true
                    type: string
                  serviceAccountName:
                    description: The service account of the pods, for workload identity. Defaults to that of the nodes.
                    nullable: true
                    type: string
                  suspend:
                    default: false
                    description: If true, no backup is started.
                    type: boolean
                  timeZone:
                    description: The time zone of the schedule, such as `Europe/Paris`. Defaults to that of Kubernetes.
                    nullable: true
                    type: string
                  user:
                    description: The entry of `users` to log in as, with its first password. Defaults to `default`.
                    nullable: true
                    type: string
                required:
                - location
                type: object
              config:
                additionalProperties:
                  type: string
                description: |-
                  Additional node settings, named as in the configuration file, such as `request_timeout_ms:
                  "1000"`. The operator validates them before it restarts any node.
                type: object
              continuousBackup:
                description: |-
                  A continuous backup, which the nodes take themselves. All of them mount the volume of its
                  `claimName`. A change causes a rolling restart.
                nullable: true
                properties:
                  claimName:
                    description: Name of a PersistentVolumeClaim that holds the backups.
                    nullable: true
                    type: string
                  instanceCredentials:
                    description: If true, the credentials for S3 may come from the cloud's instance metadata service.
                    type: boolean
                  keySecretName:
                    description: Name of a Secret with the encryption key in `key`, as 64 hexadecimal digits.
                    nullable: true
                    type: string
                  location:
                    description: '`s3://BUCKET/PATH`, or a directory in the volume of `claimName`.'
                    type: string
                  secretName:
                    description: |-
                      Name of a Secret whose entries become environment variables, such as `AWS_ACCESS_KEY_ID`,
                      `AWS_SECRET_ACCESS_KEY`, `AWS_REGION` and `AWS_ENDPOINT_URL`.
                    nullable: true
                    type: string
                required:
                - location
                type: object
              credentialsSecretName:
                description: |-
                  Name of a Secret with the `username` and `password` of the operator's database user. The
                  operator creates this user. To rotate the password, put the old one in `previous-password`.
                nullable: true
                type: string
              epochInterval:
                default: 15m
                description: 'Length of an epoch, the unit of anti-entropy. Examples: `15m`, `10s`, `500ms`.'
                pattern: ^[1-9][0-9]{0,8}(ms|s|m|h)$
                type: string
              failureDomain:
                default: Auto
                description: |-
                  The unit of failure. Replicas of a key are placed in different failure domains if there are
                  enough. Immutable.
                enum:
                - Auto
                - Zone
                - Host
                type: string
              fsync:
                default: always
                description: 'When the write-ahead log is synced to disk: `always`, `interval:MS` or `os`.'
                pattern: ^(always|os|interval:[0-9]{1,5})$
                type: string
              generatePassword:
                description: |-
                  Whether the user `default` gets a generated password, in the Secret `NAME-default-password`.
                  Defaults to true for a new cluster, and leaves an existing one as it is. With false, clients
                  need no password. Has no effect if `users` lists `default`.
                nullable: true
                type: boolean
              image:
                description: Container image of the database, including its tag.
                minLength: 1
                type: string
              imagePullPolicy:
                description: 'Image pull policy: Always, IfNotPresent or Never.'
                nullable: true
                type: string
              imagePullSecrets:
                description: Names of the Secrets used to pull the image.
                items:
                  type: string
                type: array
              metricsSecretName:
                description: |-
                  Name of a Secret with the `username` and `password` that the ServiceMonitor logs in with.
                  List that user in `users`, with the rule `+mds.metrics`.
                nullable: true
                type: string
              'n':
                default: 3
                description: An alias of `replicationFactor`. Quote the key in YAML, where a bare `n` means `false`.
                format: uint32
                maximum: 9.0
                minimum: 1.0
                type: integer
              network:
                description: Which pods may connect to the nodes. The peer port is only open to other nodes.
                properties:
                  httpFrom:
                    description: |-
                      Sources allowed on the HTTP port, which also serves administration and metrics. Defaults to
                      all. The operator is always allowed.
                    items:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                  redisFrom:
                    description: Sources allowed on the Redis ports. Defaults to all.
                    items:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                type: object
              nodeSelector:
                additionalProperties:
                  type: string
                description: 'Node selector of the pods: labels that a host must have.'
                type: object
              partitionCount:
                default: 256
                description: Number of partitions, a power of two. Immutable.
                format: uint32
                maximum: 16384.0
                minimum: 1.0
                type: integer
              paused:
                default: false
                description: If true, the operator makes no changes but still updates the status.
                type: boolean
              pods:
                description: Additional pod settings. A change causes a rolling restart.
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: Pod annotations.
                    type: object
                  env:
                    description: |-
                      Environment variables of the node's container, in the format of a container's `env`. Node
                      settings belong in `config`.
                    items:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                  labels:
                    additionalProperties:
                      type: string
                    description: Additional pod labels.
                    type: object
                  sidecars:
                    description: Additional containers.
                    items:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                  stopDelaySeconds:
                    description: |-
                      How long a deleted pod keeps accepting connections, while Services and load balancers stop
                      sending it new ones. Defaults to 5, or to 0 in a cluster created by an operator without this
                      field.
                    format: uint32
                    maximum: 600.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  terminationGracePeriodSeconds:
                    description: How long a pod may take to stop. The operator raises it to the time that the node needs.
                    format: uint32
                    maximum: 3600.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  volumes:
                    description: Additional volumes for the sidecars.
                    items:
                      type: object
                      x-kubernetes-preserve-unknown-fields: true
                    type: array
                type: object
              priorityClassName:
                description: Priority class of the pods.
                nullable: true
                type: string
              r:
                description: 'R: the default number of replicas that must answer a read. Defaults to a majority of N.'
                format: uint32
                maximum: 9.0
                minimum: 1.0
                nullable: true
                type: integer
              regions:
                description: |-
                  Replicas and quorums by region, instead of `replicationFactor`, `r` and `w`. A node's region
                  is its host's label `topology.kubernetes.io/region`. Adding or removing this field causes a
                  rolling restart and a ring change.
                nullable: true
                properties:
                  r:
                    default: majority
                    description: The replicas that must answer a plain read by default.
                    enum:
                    - majority
                    - local
                    - each
                    type: string
                  replicas:
                    additionalProperties:
                      format: uint32
                      minimum: 0.0
                      type: integer
                    description: |-
                      The number of replicas of each key in each region, such as `{us: 3, eu: 3}`. Can be changed
                      without downtime.
                    type: object
                  w:
                    default: majority
                    description: The replicas that must store a plain write by default.
                    enum:
                    - majority
                    - local
                    - each
                    type: string
                required:
                - replicas
                type: object
              replicationFactor:
                description: 'N: the number of replicas of each key. Can be changed without downtime. Defaults to `n`.'
                format: uint32
                maximum: 9.0
                minimum: 1.0
                nullable: true
                type: integer
              resources:
                description: |-
                  CPU and memory of each node. A node sizes its caches and buffers by `limits.memory`, which
                  should be at least 256Mi. A HorizontalPodAutoscaler based on utilization needs
                  `requests.cpu`.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              restartedAt:
                description: |-
                  Any text, usually the current time. Changing it causes a rolling restart, and `Ready` is
                  false until that has finished.
                nullable: true
                type: string
              restoreFrom:
                description: |-
                  A backup that a Job restores once, as soon as the cluster is ready. The cluster must have no
                  keys yet.
                nullable: true
                properties:
                  at:
                    description: The instant of a continuous backup to restore, such as `2026-12-26T11:03:00Z`.
                    format: date-time
                    nullable: true
                    type: string
                  backup:
                    description: The ID of the backup. Defaults to the newest.
                    nullable: true
                    type: string
                  claimName:
                    description: Name of a PersistentVolumeClaim that holds the backups.
                    nullable: true
                    type: string
                  instanceCredentials:
                    description: If true, the credentials for S3 may come from the cloud's instance metadata service.
                    type: boolean
                  keySecretName:
                    description: Name of a Secret with the encryption key in `key`, as 64 hexadecimal digits.
                    nullable: true
                    type: string
                  location:
                    description: '`s3://BUCKET/PATH`, or a directory in the volume of `claimName`.'
                    type: string
                  resources:
                    description: CPU and memory of the pods.
                    type: object
                    x-kubernetes-preserve-unknown-fields: true
                  secretName:
                    description: |-
                      Name of a Secret whose entries become environment variables, such as `AWS_ACCESS_KEY_ID`,
                      `AWS_SECRET_ACCESS_KEY`, `AWS_REGION` and `AWS_ENDPOINT_URL`.
                    nullable: true
                    type: string
                  serviceAccountName:
                    description: The service account of the pods, for workload identity. Defaults to that of the nodes.
                    nullable: true
                    type: string
                  user:
                    description: The entry of `users` to log in as, with its first password. Defaults to `default`.
                    nullable: true
                    type: string
                required:
                - location
                type: object
              service:
                description: The Service that clients connect to.
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: Annotations of the Service, for example to configure a cloud load balancer.
                    type: object
                  http:
                    description: |-
                      Whether the Service has the HTTP port 8101, which also serves administration. Defaults to
                      true for ClusterIP, and to false for NodePort and LoadBalancer. A Service created by an
                      operator without this field keeps the port until the field is set.
                    nullable: true
                    type: boolean
                  type:
                    description: The type of a Service.
                    enum:
                    - ClusterIP
                    - NodePort
                    - LoadBalancer
                    nullable: true
                    type: string
                type: object
              singleRedis:
                description: |-
                  The single-Redis port, 6379 by default. It behaves like a standalone Redis and answers
                  Sentinel commands. Applications connect to `redis://NAME.NAMESPACE.svc:6379`.
                properties:
                  enabled:
                    description: |-
                      Whether the port is open. Defaults to true, except in a cluster created by an operator
                      without this field. A change causes a rolling restart.
                    nullable: true
                    type: boolean
                  port:
                    description: The port of the pods and of the Service. Defaults to 6379.
                    format: uint16
                    maximum: 65535.0
                    minimum: 1024.0
                    nullable: true
                    type: integer
                type: object
              size:
                default: 3
                description: Number of nodes. Changing it starts a ring change, which moves data without downtime.
                format: uint32
                maximum: 256.0
                minimum: 1.0
                type: integer
              storage:
                default:
                  size: 10Gi
                description: The persistent volume of each node.
                properties:
                  className:
                    description: Name of the storage class. Defaults to the cluster's default class.
                    nullable: true
                    type: string
                  size:
                    default: 10Gi
                    description: |-
                      Size of the volume, such as `10Gi`. It can be increased if the storage class allows
                      expansion.
                    type: string
                type: object
              tls:
                description: |-
                  TLS for clients and between nodes. Disabled by default. The operator enables or disables it
                  on a running cluster through a series of rolling restarts.
                nullable: true
                properties:
                  clients:
                    default: Required
                    description: TLS mode for Redis and HTTP clients.
                    enum:
                    - Disabled
                    - Optional
                    - Required
                    type: string
                  gossipSecretName:
                    description: |-
                      Name of the Secret that holds the gossip key in `gossip.key`. Defaults to the Secret with
                      the certificates.
                    nullable: true
                    type: string
                  nodes:
                    default: Required
                    description: TLS mode between nodes. It has no effect on a cluster with a generated join token.
                    enum:
                    - Disabled
                    - Optional
                    - Required
                    type: string
                  secretName:
                    description: |-
                      Name of a Secret with `tls.crt`, `tls.key` and the CA certificate `ca.crt`, as cert-manager
                      creates it. The certificate must be valid for `node.mydatastore` and for the names that
                      clients use. If omitted, the operator generates the certificates and the gossip key in the
                      Secret `NAME-tls`, which is kept when the cluster is deleted.
                    nullable: true
                    type: string
                type: object
              tolerations:
                description: Tolerations of the pods.
                items:
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                type: array
              topologySpread:
                description: |-
                  Topology spread constraints of the pods. By default, pods are spread over zones and hosts
                  where possible.
                items:
                  type: object
                  x-kubernetes-preserve-unknown-fields: true
                type: array
              users:
                description: Database users that the operator creates and keeps up to date. Other users are not changed.
                items:
                  description: A user of the database.
                  properties:
                    enabled:
                      default: true
                      description: Whether the user may log in.
                      type: boolean
                    name:
                      description: The user name. Clients that do not log in are the user `default`.
                      pattern: ^[A-Za-z0-9._@-]{1,64}$
                      type: string
                    passwords:
                      description: Secret keys that hold the user's passwords. Any of the passwords is accepted.
                      items:
                        description: A reference to one key of a Secret.
                        properties:
                          key:
                            default: password
                            description: The key within the Secret.
                            type: string
                          name:
                            description: The Secret's name.
                            type: string
                        required:
                        - name
                        type: object
                      type: array
                    rules:
                      description: |-
                        Permissions as Redis ACL rules, such as `~shop:*` and `+@read`. A user without rules has no
                        permissions.
                      items:
                        type: string
                      type: array
                  required:
                  - name
                  type: object
                type: array
              volumeRetention:
                default:
                  whenDeleted: Retain
                  whenScaled: Retain
                description: Whether unused volumes are retained or deleted.
                properties:
                  whenDeleted:
                    default: Retain
                    description: Applies to all volumes when the resource is deleted.
                    enum:
                    - Retain
                    - Delete
                    type: string
                  whenScaled:
                    default: Retain
                    description: |-
                      Applies to the volume of a node that has left the ring. Such a volume cannot be reused: a
                      retained one is deleted when its pod ordinal is needed again.
                    enum:
                    - Retain
                    - Delete
                    type: string
                type: object
              w:
                description: |-
                  W: the number of replicas that must store a write before it is acknowledged. Defaults to a
                  majority of N.
                format: uint32
                maximum: 9.0
                minimum: 1.0
                nullable: true
                type: integer
            required:
            - image
            type: object
            x-kubernetes-validations:
            - message: size must be at least replicationFactor, because each replica needs its own node
              rule: 'self.size >= (has(self.replicationFactor) ? self.replicationFactor : self.n)'
            - message: r must not exceed replicationFactor
              rule: '!has(self.r) || self.r <= (has(self.replicationFactor) ? self.replicationFactor : self.n)'
            - message: w must not exceed replicationFactor
              rule: '!has(self.w) || self.w <= (has(self.replicationFactor) ? self.replicationFactor : self.n)'
            - message: partitionCount is immutable
              rule: self.partitionCount == oldSelf.partitionCount
            - message: failureDomain is immutable
              rule: self.failureDomain == oldSelf.failureDomain || self.failureDomain == 'Auto'
            - message: storage.className is immutable
              rule: '(has(self.storage.className) ? self.storage.className : '''') == (has(oldSelf.storage.className) ? oldSelf.storage.className : '''')'
            - message: partitionCount must be a power of two
              rule: '[1,2,4,8,16,32,64,128,256,512,1024,2048,4096,8192,16384].exists(p, p == self.partitionCount)'
          status:
            description: The state that the operator last observed, and its current action.
            nullable: true
            properties:
              backups:
                description: The results of the scheduled backups.
                nullable: true
                properties:
                  failure:
                    description: Why a later Job has failed, or makes no progress.
                    nullable: true
                    type: string
                  lastSuccessTime:
                    description: When the last successful Job ended, in RFC 3339 format.
                    nullable: true
                    type: string
                type: object
              blockedBy:
                default: []
                description: Nodes that block a ring change or anti-entropy.
                items:
                  type: string
                type: array
              clusterId:
                description: |-
                  The cluster ID, set after initialization. While it is set, the operator does not initialize
                  another cluster.
                nullable: true
                type: string
              conditions:
                default: []
                description: '`Ready`, `Available`, `Progressing`, `Degraded`.'
                items:
                  description: A standard Kubernetes condition.
                  properties:
                    lastTransitionTime:
                      description: When `status` last changed, in RFC 3339 format.
                      type: string
                    message:
                      description: A human-readable explanation.
                      type: string
                    observedGeneration:
                      default: 0
                      description: The generation of the resource that this condition describes.
                      format: int64
                      type: integer
                    reason:
                      description: A machine-readable reason.
                      type: string
                    status:
                      description: '`True`, `False` or `Unknown`.'
                      type: string
                    type:
                      description: The type of the condition.
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
              epoch:
                default: 0
                description: The current epoch.
                format: uint64
                minimum: 0.0
                type: integer
              members:
                default: []
                description: The members of the cluster.
                items:
                  description: One member of the cluster.
                  properties:
                    alive:
                      description: Whether the failure detector considers the node alive.
                      type: boolean
                    id:
                      description: The node ID.
                      type: string
                    name:
                      description: The name of the pod.
                      type: string
                    stage:
                      description: '`active`, `waiting`, `joining`, `leaving` or `left`.'
                      type: string
                  required:
                  - alive
                  - id
                  - name
                  - stage
                  type: object
                type: array
              message:
                default: ''
                description: The operator's current action, or the reason why it is waiting.
                type: string
              observedGeneration:
                default: 0
                description: The generation of the resource that this status describes.
                format: int64
                type: integer
              passwordSecretName:
                description: The Secret whose entry `password` has the generated password of the user `default`.
                nullable: true
                type: string
              readyReplicas:
                default: 0
                description: Number of ready pods.
                format: uint32
                minimum: 0.0
                type: integer
              replicas:
                default: 0
                description: Number of pods.
                format: uint32
                minimum: 0.0
                type: integer
              restore:
                description: The restore of `restoreFrom`, once it has begun.
                nullable: true
                properties:
                  job:
                    description: The name of its Job.
                    type: string
                  state:
                    description: How far it is.
                    enum:
                    - Running
                    - Complete
                    - Failed
                    type: string
                required:
                - job
                - state
                type: object
              ringMembers:
                default: 0
                description: Number of nodes on the ring.
                format: uint32
                minimum: 0.0
                type: integer
              selector:
                default: ''
                description: Label selector of the pods, for autoscalers.
                type: string
              stage:
                default: ''
                description: The stage of the ring change in progress, or `stable`.
                type: string
              topologyVersion:
                default: 0
                description: Version of the ring.
                format: uint64
                minimum: 0.0
                type: integer
              users:
                description: The users that the operator manages.
                items:
                  description: A user that the operator has created or changed.
                  properties:
                    name:
                      description: The user name.
                      type: string
                    version:
                      description: A hash that changes when the user's spec, Secrets or state in the database change.
                      type: string
                  required:
                  - name
                  - version
                  type: object
                type: array
              watermarkLagEpochs:
                default: 0
                description: Number of closed epochs that some node has not verified.
                format: uint64
                minimum: 0.0
                type: integer
            type: object
        required:
        - spec
        title: MyDataStore
        type: object
        x-kubernetes-validations:
        - message: 'the name is also that of a Service: it must start with a letter, and have at most 40 lowercase letters, digits and hyphens'
          rule: has(self.status) || self.metadata.name.matches('^[a-z]([-a-z0-9]{0,38}[a-z0-9])?$')
    served: true
    storage: true
    subresources:
      scale:
        labelSelectorPath: .status.selector
        specReplicasPath: .spec.size
        statusReplicasPath: .status.replicas
      status: {}
