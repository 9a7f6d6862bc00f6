//! The custom resource `MyDataStore`, version v1alpha1: what a person asks for, and what the
//! operator answers.
//!
//! The API server checks the rules that can be checked by looking at the resource alone (bounds,
//! quorums not above N, size not below N, what may never change). What depends on the cluster's
//! state is the operator's to judge ([`crate::decide`]), and it says so in `status.conditions`.

// The derive repeats the struct in a private module.
#![allow(unreachable_pub)]
#![allow(
    clippy::duplicated_attributes,
    reason = "each column of `kubectl get` has attributes of the same names"
)]

use std::collections::BTreeMap;

use kube::{CustomResource, KubeSchema, ResourceExt as _};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::users::DEFAULT;

/// The desired state of the cluster.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, Default, PartialEq)]
#[kube(
    group = "mydatastore.dev",
    version = "v1alpha1",
    kind = "MyDataStore",
    plural = "mydatastores",
    shortname = "mds",
    namespaced,
    status = "MyDataStoreStatus",
    doc = "A MyDataStore cluster: a leaderless, replicated key-value database.",
    // An existing resource has a status, and must remain deletable whatever its name is.
    validation = ("has(self.status) || \
        self.metadata.name.matches('^[a-z]([-a-z0-9]{0,38}[a-z0-9])?$')",
        "the name is also that of a Service: it must start with a letter, and have at most 40 \
        lowercase letters, digits and hyphens"),
    scale(
        spec_replicas_path = ".spec.size",
        status_replicas_path = ".status.replicas",
        label_selector_path = ".status.selector"
    ),
    printcolumn(
        name = "Size",
        type_ = "integer",
        json_path = ".spec.size",
        description = "Desired number of nodes"
    ),
    printcolumn(
        name = "Serving",
        type_ = "integer",
        json_path = ".status.readyReplicas",
        description = "Number of ready nodes"
    ),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status",
        description = "Whether the cluster matches the spec and all nodes are ready"
    ),
    printcolumn(
        name = "Password",
        type_ = "string",
        json_path = ".status.passwordSecretName",
        description = "The Secret with the generated password of the user default"
    ),
    printcolumn(
        name = "Status",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].message",
        description = "The current action, the reason for waiting, or the error"
    ),
    printcolumn(
        name = "Ring",
        type_ = "integer",
        json_path = ".status.ringMembers",
        priority = 1,
        description = "Number of nodes that store data"
    ),
    printcolumn(
        name = "Stage",
        type_ = "string",
        json_path = ".status.stage",
        priority = 1,
        description = "Stage of the ring change in progress, or stable"
    ),
    printcolumn(
        name = "Epoch",
        type_ = "integer",
        json_path = ".status.epoch",
        priority = 1,
        description = "The current epoch"
    ),
    printcolumn(
        name = "Lag",
        type_ = "integer",
        json_path = ".status.watermarkLagEpochs",
        priority = 1,
        description = "Closed epochs that some node has not verified"
    ),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp"
    )
)]
#[x_kube(
    validation = ("self.size >= (has(self.replicationFactor) ? self.replicationFactor : self.n)",
        "size must be at least replicationFactor, because each replica needs its own node"),
    validation = ("!has(self.r) || self.r <= \
        (has(self.replicationFactor) ? self.replicationFactor : self.n)",
        "r must not exceed replicationFactor"),
    validation = ("!has(self.w) || self.w <= \
        (has(self.replicationFactor) ? self.replicationFactor : self.n)",
        "w must not exceed replicationFactor"),
    validation = ("self.partitionCount == oldSelf.partitionCount",
        "partitionCount is immutable"),
    validation = ("self.failureDomain == oldSelf.failureDomain || self.failureDomain == 'Auto'",
        "failureDomain is immutable"),
    validation = ("(has(self.storage.className) ? self.storage.className : '') == \
        (has(oldSelf.storage.className) ? oldSelf.storage.className : '')",
        "storage.className is immutable"),
    validation = ("[1,2,4,8,16,32,64,128,256,512,1024,2048,4096,8192,16384].exists(p, p == \
        self.partitionCount)", "partitionCount must be a power of two")
)]
#[serde(rename_all = "camelCase")]
pub struct MyDataStoreSpec {
    /// Number of nodes. Changing it starts a ring change, which moves data without downtime.
    #[schemars(range(min = 1, max = 256))]
    #[serde(default = "three")]
    pub size: u32,

    /// Container image of the database, including its tag.
    #[schemars(length(min = 1))]
    pub image: String,

    /// The single-Redis port, 6379 by default. It behaves like a standalone Redis and answers
    /// Sentinel commands. Applications connect to `redis://NAME.NAMESPACE.svc:6379`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub single_redis: SingleRedis,

    /// Any text, usually the current time. Changing it causes a rolling restart, and `Ready` is
    /// false until that has finished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restarted_at: Option<String>,

    /// Image pull policy: Always, IfNotPresent or Never.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub image_pull_policy: Option<String>,

    /// Names of the Secrets used to pull the image.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub image_pull_secrets: Vec<String>,

    /// N: the number of replicas of each key. Can be changed without downtime. Defaults to `n`.
    #[schemars(range(min = 1, max = 9))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replication_factor: Option<u32>,

    /// An alias of `replicationFactor`. Quote the key in YAML, where a bare `n` means `false`.
    #[schemars(range(min = 1, max = 9))]
    #[serde(default = "three")]
    pub n: u32,

    /// R: the default number of replicas that must answer a read. Defaults to a majority of N.
    #[schemars(range(min = 1, max = 9))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub r: Option<u32>,

    /// W: the number of replicas that must store a write before it is acknowledged. Defaults to a
    /// majority of N.
    #[schemars(range(min = 1, max = 9))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub w: Option<u32>,

    /// Replicas and quorums by region, instead of `replicationFactor`, `r` and `w`. A node's region
    /// is its host's label `topology.kubernetes.io/region`. Adding or removing this field causes a
    /// rolling restart and a ring change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub regions: Option<Regions>,

    /// Number of partitions, a power of two. Immutable.
    #[schemars(range(min = 1, max = 16384))]
    #[serde(default = "partitions")]
    pub partition_count: u32,

    /// The unit of failure. Replicas of a key are placed in different failure domains if there are
    /// enough. Immutable.
    #[serde(default)]
    pub failure_domain: FailureDomain,

    /// The persistent volume of each node.
    #[serde(default)]
    pub storage: Storage,

    /// Whether unused volumes are retained or deleted.
    #[serde(default)]
    pub volume_retention: VolumeRetention,

    /// When the write-ahead log is synced to disk: `always`, `interval:MS` or `os`.
    #[schemars(regex(pattern = r"^(always|os|interval:[0-9]{1,5})$"))]
    #[serde(default = "always")]
    pub fsync: String,

    /// Length of an epoch, the unit of anti-entropy. Examples: `15m`, `10s`, `500ms`.
    #[schemars(regex(pattern = r"^[1-9][0-9]{0,8}(ms|s|m|h)$"))]
    #[serde(default = "quarter_hour")]
    pub epoch_interval: String,

    /// Additional node settings, named as in the configuration file, such as `request_timeout_ms:
    /// "1000"`. The operator validates them before it restarts any node.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub config: BTreeMap<String, String>,

    /// TLS for clients and between nodes. Disabled by default. The operator enables or disables it
    /// on a running cluster through a series of rolling restarts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<Tls>,

    /// Whether the user `default` gets a generated password, in the Secret `NAME-default-password`.
    /// Defaults to true for a new cluster, and leaves an existing one as it is. With false, clients
    /// need no password. Has no effect if `users` lists `default`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub generate_password: Option<bool>,

    /// Name of a Secret with the `username` and `password` of the operator's database user. The
    /// operator creates this user. To rotate the password, put the old one in `previous-password`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credentials_secret_name: Option<String>,

    /// Name of a Secret with the `username` and `password` that the ServiceMonitor logs in with.
    /// List that user in `users`, with the rule `+mds.metrics`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metrics_secret_name: Option<String>,

    /// Database users that the operator creates and keeps up to date. Other users are not changed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub users: Vec<User>,

    /// Which pods may connect to the nodes. The peer port is only open to other nodes.
    #[serde(default, skip_serializing_if = "is_default")]
    pub network: Network,

    /// If true, the operator makes no changes but still updates the status.
    #[serde(default)]
    pub paused: bool,

    /// CPU and memory of each node. A node sizes its caches and buffers by `limits.memory`, which
    /// should be at least 256Mi. A HorizontalPodAutoscaler based on utilization needs
    /// `requests.cpu`.
    #[schemars(schema_with = "free_form")]
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub resources: Value,

    /// Topology spread constraints of the pods. By default, pods are spread over zones and hosts
    /// where possible.
    #[schemars(schema_with = "free_form_list")]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub topology_spread: Vec<Value>,

    /// Node selector of the pods: labels that a host must have.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub node_selector: BTreeMap<String, String>,

    /// Tolerations of the pods.
    #[schemars(schema_with = "free_form_list")]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tolerations: Vec<Value>,

    /// Affinity of the pods.
    #[schemars(schema_with = "free_form")]
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub affinity: Value,

    /// Priority class of the pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub priority_class_name: Option<String>,

    /// Additional pod settings. A change causes a rolling restart.
    #[serde(default, skip_serializing_if = "is_default")]
    pub pods: Pods,

    /// The Service that clients connect to.
    #[serde(default, skip_serializing_if = "is_default")]
    pub service: Service,

    /// Scheduled backups, which the CronJob `NAME-backup` takes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backups: Option<Backups>,

    /// A continuous backup, which the nodes take themselves. All of them mount the volume of its
    /// `claimName`. A change causes a rolling restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub continuous_backup: Option<BackupPlace>,

    /// A backup that a Job restores once, as soon as the cluster is ready. The cluster must have no
    /// keys yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_from: Option<RestoreFrom>,
}

/// Scheduled backups.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Backups {
    /// When a backup is taken, in the format of cron. Defaults to 03:00 each day.
    #[serde(default = "nightly")]
    pub schedule: String,
    /// The time zone of the schedule, such as `Europe/Paris`. Defaults to that of Kubernetes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
    /// The number of backups that are kept.
    #[schemars(range(min = 1))]
    #[serde(default = "seven")]
    pub keep: u32,
    /// If true, no backup is started.
    #[serde(default)]
    pub suspend: bool,
    /// Where they are stored.
    #[serde(flatten)]
    pub access: BackupAccess,
}

/// A backup to restore.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
pub struct RestoreFrom {
    /// The ID of the backup. Defaults to the newest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<String>,
    /// The instant of a continuous backup to restore, such as `2026-12-26T11:03:00Z`.
    #[schemars(extend("format" = "date-time"))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<String>,
    /// Where it is stored.
    #[serde(flatten)]
    pub access: BackupAccess,
}

/// Where backups are stored, and how a pod gets at them and at the database.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupAccess {
    /// Where they are stored.
    #[serde(flatten)]
    pub place: BackupPlace,
    /// The entry of `users` to log in as, with its first password. Defaults to `default`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The service account of the pods, for workload identity. Defaults to that of the nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service_account_name: Option<String>,
    /// CPU and memory of the pods.
    #[schemars(schema_with = "free_form")]
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub resources: Value,
}

/// Where backups are stored, and the Secrets for that.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupPlace {
    /// `s3://BUCKET/PATH`, or a directory in the volume of `claimName`.
    pub location: String,
    /// Name of a PersistentVolumeClaim that holds the backups.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claim_name: Option<String>,
    /// Name of a Secret whose entries become environment variables, such as `AWS_ACCESS_KEY_ID`,
    /// `AWS_SECRET_ACCESS_KEY`, `AWS_REGION` and `AWS_ENDPOINT_URL`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_name: Option<String>,
    /// Name of a Secret with the encryption key in `key`, as 64 hexadecimal digits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_secret_name: Option<String>,
    /// If true, the credentials for S3 may come from the cloud's instance metadata service.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub instance_credentials: bool,
}

/// The results of the scheduled backups.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupStatus {
    /// When the last successful Job ended, in RFC 3339 format.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_success_time: Option<String>,
    /// Why a later Job has failed, or makes no progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
}

/// The restore of `restoreFrom`.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq, JsonSchema)]
pub struct RestoreStatus {
    /// The name of its Job.
    pub job: String,
    /// How far it is.
    pub state: RestoreState,
}

/// How far a restore is.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, JsonSchema)]
pub enum RestoreState {
    /// Its Job has not ended.
    Running,
    /// The cluster has the data of the backup.
    Complete,
    /// Its Job has given up.
    Failed,
}

/// The single-Redis port.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq, JsonSchema)]
pub struct SingleRedis {
    /// Whether the port is open. Defaults to true, except in a cluster created by an operator
    /// without this field. A change causes a rolling restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub enabled: Option<bool>,
    /// The port of the pods and of the Service. Defaults to 6379.
    #[schemars(range(min = 1024, max = 65535))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
}

/// Additional pod settings.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Pods {
    /// Additional pod labels.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Pod annotations.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// Environment variables of the node's container, in the format of a container's `env`. Node
    /// settings belong in `config`.
    #[schemars(schema_with = "free_form_list")]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub env: Vec<Value>,
    /// Additional containers.
    #[schemars(schema_with = "free_form_list")]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sidecars: Vec<Value>,
    /// Additional volumes for the sidecars.
    #[schemars(schema_with = "free_form_list")]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<Value>,
    /// How long a pod may take to stop. The operator raises it to the time that the node needs.
    #[schemars(range(min = 1, max = 3600))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub termination_grace_period_seconds: Option<u32>,
    /// How long a deleted pod keeps accepting connections, while Services and load balancers stop
    /// sending it new ones. Defaults to 5, or to 0 in a cluster created by an operator without this
    /// field.
    #[schemars(range(min = 0, max = 600))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop_delay_seconds: Option<u32>,
}

/// The Service that clients connect to.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Service {
    /// The type of the Service. Defaults to ClusterIP.
    #[serde(default, rename = "type", skip_serializing_if = "Option::is_none")]
    pub type_: Option<ServiceType>,
    /// Annotations of the Service, for example to configure a cloud load balancer.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// Whether the Service has the HTTP port 8101, which also serves administration. Defaults to
    /// true for ClusterIP, and to false for NodePort and LoadBalancer. A Service created by an
    /// operator without this field keeps the port until the field is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub http: Option<bool>,
}

impl Service {
    /// Whether it can be reached from outside the Kubernetes cluster.
    pub fn is_external(&self) -> bool {
        self.type_.is_some_and(|it| it != ServiceType::ClusterIP)
    }
}

/// The type of a Service.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq, JsonSchema)]
pub enum ServiceType {
    /// Reachable inside the Kubernetes cluster.
    ClusterIP,
    /// Also reachable on a port of each host.
    NodePort,
    /// Also reachable through a cloud load balancer.
    LoadBalancer,
}

/// The persistent volume of each node.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Storage {
    /// Name of the storage class. Defaults to the cluster's default class.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub class_name: Option<String>,
    /// Size of the volume, such as `10Gi`. It can be increased if the storage class allows
    /// expansion.
    #[serde(default = "ten_gib")]
    pub size: String,
}

impl Default for Storage {
    fn default() -> Storage {
        Storage {
            class_name: None,
            size: ten_gib(),
        }
    }
}

/// Replicas and quorums by region.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq, JsonSchema)]
pub struct Regions {
    /// The number of replicas of each key in each region, such as `{us: 3, eu: 3}`. Can be changed
    /// without downtime.
    pub replicas: BTreeMap<String, u32>,
    /// The replicas that must answer a plain read by default.
    #[serde(default)]
    pub r: RegionQuorum,
    /// The replicas that must store a plain write by default.
    #[serde(default)]
    pub w: RegionQuorum,
}

/// R or W in a cluster with regions.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RegionQuorum {
    /// A majority of all replicas.
    #[default]
    Majority,
    /// A majority of the replicas in the region of the node that is asked.
    Local,
    /// A majority of the replicas in every region.
    Each,
}

/// The unit of failure.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq, JsonSchema)]
pub enum FailureDomain {
    /// Zone if there are at least as many zones as replicas when the cluster is created, otherwise
    /// Host.
    #[default]
    Auto,
    /// A zone, taken from the host's label `topology.kubernetes.io/zone`. Replicas in different
    /// zones are also on different hosts.
    Zone,
    /// A host.
    Host,
}

/// TLS, with certificates from a Secret.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Tls {
    /// Name of a Secret with `tls.crt`, `tls.key` and the CA certificate `ca.crt`, as cert-manager
    /// creates it. The certificate must be valid for `node.mydatastore` and for the names that
    /// clients use. If omitted, the operator generates the certificates and the gossip key in the
    /// Secret `NAME-tls`, which is kept when the cluster is deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_name: Option<String>,
    /// Name of the Secret that holds the gossip key in `gossip.key`. Defaults to the Secret with
    /// the certificates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gossip_secret_name: Option<String>,
    /// TLS mode for Redis and HTTP clients.
    #[serde(default = "required")]
    pub clients: TlsMode,
    /// TLS mode between nodes. It has no effect on a cluster with a generated join token.
    #[serde(default = "required")]
    pub nodes: TlsMode,
}

/// Whether connections use TLS.
#[derive(
    Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, JsonSchema,
)]
pub enum TlsMode {
    /// Connections do not use TLS.
    #[default]
    Disabled,
    /// Connections may use TLS.
    Optional,
    /// Connections must use TLS.
    Required,
}

/// A user of the database.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct User {
    /// The user name. Clients that do not log in are the user `default`.
    #[schemars(regex(pattern = r"^[A-Za-z0-9._@-]{1,64}$"))]
    pub name: String,
    /// Whether the user may log in.
    #[serde(default = "yes")]
    pub enabled: bool,
    /// Permissions as Redis ACL rules, such as `~shop:*` and `+@read`. A user without rules has no
    /// permissions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rules: Vec<String>,
    /// Secret keys that hold the user's passwords. Any of the passwords is accepted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub passwords: Vec<SecretKey>,
}

/// A reference to one key of a Secret.
#[derive(Serialize, Deserialize, Clone, Debug, PartialEq, Eq, JsonSchema)]
pub struct SecretKey {
    /// The Secret's name.
    pub name: String,
    /// The key within the Secret.
    #[serde(default = "password")]
    pub key: String,
}

/// Which pods may connect to the nodes, in the format of a NetworkPolicy's `from`. Nodes can always
/// connect to each other.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Network {
    /// Sources allowed on the Redis ports. Defaults to all.
    #[schemars(schema_with = "free_form_list")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub redis_from: Option<Vec<Value>>,
    /// Sources allowed on the HTTP port, which also serves administration and metrics. Defaults to
    /// all. The operator is always allowed.
    #[schemars(schema_with = "free_form_list")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub http_from: Option<Vec<Value>>,
}

/// Whether an unused volume is retained.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq, JsonSchema)]
pub enum Retention {
    /// The volume is kept.
    #[default]
    Retain,
    /// The volume is deleted.
    Delete,
}

/// Whether unused volumes are retained or deleted.
#[derive(Serialize, Deserialize, Clone, Copy, Debug, Default, PartialEq, Eq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct VolumeRetention {
    /// Applies to the volume of a node that has left the ring. Such a volume cannot be reused: a
    /// retained one is deleted when its pod ordinal is needed again.
    #[serde(default)]
    pub when_scaled: Retention,
    /// Applies to all volumes when the resource is deleted.
    #[serde(default)]
    pub when_deleted: Retention,
}

/// The state that the operator last observed, and its current action.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct MyDataStoreStatus {
    /// The generation of the resource that this status describes.
    pub observed_generation: i64,
    /// Number of pods.
    pub replicas: u32,
    /// Number of ready pods.
    pub ready_replicas: u32,
    /// Number of nodes on the ring.
    pub ring_members: u32,
    /// Label selector of the pods, for autoscalers.
    pub selector: String,
    /// The cluster ID, set after initialization. While it is set, the operator does not initialize
    /// another cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
    /// Version of the ring.
    pub topology_version: u64,
    /// The stage of the ring change in progress, or `stable`.
    pub stage: String,
    /// The current epoch.
    pub epoch: u64,
    /// Number of closed epochs that some node has not verified.
    pub watermark_lag_epochs: u64,
    /// Nodes that block a ring change or anti-entropy.
    pub blocked_by: Vec<String>,
    /// The operator's current action, or the reason why it is waiting.
    pub message: String,
    /// The members of the cluster.
    pub members: Vec<MemberStatus>,
    /// The Secret whose entry `password` has the generated password of the user `default`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password_secret_name: Option<String>,
    /// The users that the operator manages.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub users: Vec<UserStatus>,
    /// The restore of `restoreFrom`, once it has begun.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub restore: Option<RestoreStatus>,
    /// The results of the scheduled backups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backups: Option<BackupStatus>,
    /// `Ready`, `Available`, `Progressing`, `Degraded`.
    pub conditions: Vec<Condition>,
}

/// One member of the cluster.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MemberStatus {
    /// The name of the pod.
    pub name: String,
    /// The node ID.
    pub id: String,
    /// `active`, `waiting`, `joining`, `leaving` or `left`.
    pub stage: String,
    /// Whether the failure detector considers the node alive.
    pub alive: bool,
}

/// A user that the operator has created or changed.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UserStatus {
    /// The user name.
    pub name: String,
    /// A hash that changes when the user's spec, Secrets or state in the database change.
    pub version: String,
}

/// A standard Kubernetes condition.
#[derive(Serialize, Deserialize, Clone, Debug, Default, PartialEq, Eq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Condition {
    /// The type of the condition.
    #[serde(rename = "type")]
    pub type_: String,
    /// `True`, `False` or `Unknown`.
    pub status: String,
    /// A machine-readable reason.
    pub reason: String,
    /// A human-readable explanation.
    pub message: String,
    /// The generation of the resource that this condition describes.
    #[serde(default)]
    pub observed_generation: i64,
    /// When `status` last changed, in RFC 3339 format.
    pub last_transition_time: String,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

fn three() -> u32 {
    3
}

fn seven() -> u32 {
    7
}

fn nightly() -> String {
    "0 3 * * *".to_owned()
}

fn required() -> TlsMode {
    TlsMode::Required
}

fn yes() -> bool {
    true
}

fn password() -> String {
    "password".to_owned()
}

fn partitions() -> u32 {
    256
}

fn always() -> String {
    "always".to_owned()
}

fn quarter_hour() -> String {
    "15m".to_owned()
}

fn ten_gib() -> String {
    "10Gi".to_owned()
}

/// An object whose shape is Kubernetes' own: it is checked when the pods are made.
fn free_form(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
    schemars::json_schema!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})
}

fn free_form_list(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
    schemars::json_schema!({"type": "array", "items": free_form(generator)})
}

impl MyDataStore {
    /// The Secret that has the certificates, if there are any.
    pub fn tls_secret_name(&self) -> Option<String> {
        let tls = self.spec.tls.as_ref()?;
        let own = || format!("{}-tls", self.name_any());
        Some(tls.secret_name.clone().unwrap_or_else(own))
    }
}

impl MyDataStoreSpec {
    /// Whether `users` lists the user of clients that give no name.
    pub fn declares_default_user(&self) -> bool {
        self.users.iter().any(|user| user.name == DEFAULT)
    }

    /// N, by whichever name, in all regions together.
    pub fn replicas(&self) -> u32 {
        match &self.regions {
            Some(regions) => regions
                .replicas
                .values()
                .copied()
                .fold(0, u32::saturating_add),
            None => self.replication_factor.unwrap_or(self.n),
        }
    }

    /// R, the majority of N unless said otherwise.
    pub fn read_quorum(&self) -> u32 {
        self.r.unwrap_or(self.replicas() / 2 + 1)
    }

    /// W, the majority of N unless said otherwise.
    pub fn write_quorum(&self) -> u32 {
        self.w.unwrap_or(self.replicas() / 2 + 1)
    }

    /// `epochInterval` in milliseconds; None if it is no duration or does not fit.
    pub fn epoch_interval_ms(&self) -> Option<u64> {
        let text = self.epoch_interval.as_str();
        let units = [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000)];
        units.iter().find_map(|(unit, unit_ms)| {
            let number = text.strip_suffix(unit)?.parse::<u64>().ok()?;
            number.checked_mul(*unit_ms)
        })
    }
}
