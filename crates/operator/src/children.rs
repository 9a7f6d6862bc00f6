//! The objects that a `MyDataStore` consists of, as plain documents.
//!
//! All are applied by server-side apply, with the operator as the manager of the fields that it
//! sets: others may set further ones. All but the volumes are owned by the resource and go with it.
//!
//! The StatefulSet's update strategy is `OnDelete`: Kubernetes restarts no pod by itself, because
//! it knows pods to be ready, not data to be safe. The headless Service also publishes nodes that
//! are not ready, since they have to find each other before they can be.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::{ConfigMap, Pod, PodSpec, Service as KubeService, ServiceAccount};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{ApiResource, GroupVersionKind};
use kube::{Resource, ResourceExt};
use mds_tls::NODE_NAME;
use serde_json::{Value, json};

use crate::backups;
use crate::crd::{FailureDomain, MyDataStore, MyDataStoreSpec, Pods, Service, TlsMode};
use crate::defaults::{Inherited, MARK};
use crate::hosts::REGION;
use crate::settings;
use crate::tls::Speech;

/// Where Redis clients connect.
pub const RESP_PORT: u16 = 7101;
/// Where HTTP clients and the operator connect.
pub const HTTP_PORT: u16 = 8101;
/// Where nodes connect to each other.
pub const PEER_PORT: u16 = 9101;

/// Nodes that others look for first. The ones with the lowest numbers are there as long as the
/// cluster is.
const SEEDS: u32 = 5;

/// Longest name: names and addresses of pods are made from it, and are bounded themselves.
const NAME_BYTES_MAX: usize = 40;
/// Longest address of a node that the database takes, bytes.
const ADDRESS_BYTES_MAX: usize = 128;

/// Epochs may take so long, milliseconds.
const EPOCH_MS: std::ops::RangeInclusive<u64> = 100..=7 * 24 * 60 * 60 * 1_000;
/// Writes may wait so long for the disk, milliseconds.
const FSYNC_MS: std::ops::RangeInclusive<u64> = 1..=60_000;

/// Pods have so long to stop, at least, seconds; and so much more than their nodes need to tell
/// their clients.
const STOP_S: (u64, u64) = (30, 10);

/// A node has so long to start, seconds.
pub(crate) const START_S_MAX: u32 = 300;

/// The pod annotation that holds `restartedAt`.
const RESTARTED_AT: &str = "mydatastore.dev/restarted-at";

/// What the Service has by which metrics are asked for.
const METRICS_LABEL: &str = "mydatastore.dev/metrics";

/// A label and its value that no pod has. The Service selects it while clients have to wait.
const NO_POD: (&str, &str) = ("app.kubernetes.io/name", "mydatastore-awaiting-password");

/// The container that a pod's node runs in.
pub(crate) const NODE_CONTAINER: &str = "mydatastore";

/// Volumes of the node.
const OWN_VOLUMES: [&str; 3] = ["data", "hosts", "tls"];

/// Where pods have what comes from the Secrets of `tls`.
const TLS_DIRECTORY: &str = "/etc/mydatastore-tls";

/// The entry of the Secret with the join token, and its file beside those of `tls`.
pub(crate) const TOKEN_KEY: &str = "token";

/// Where a node has its volume, and stores everything.
const DATA_DIRECTORY: &str = "/data";

/// Where pods have a file for each host, with what holds for nodes there.
const HOSTS_DIRECTORY: &str = "/etc/mydatastore-hosts";

/// What children are made from besides the resource.
#[derive(Clone, Copy, Debug, Default)]
pub struct Setting<'a> {
    /// How many pods are to be kept. None leaves the StatefulSet out.
    pub replicas: Option<u32>,
    /// What the StatefulSet makes volumes of, if there is one: that cannot be changed.
    pub first_size: Option<&'a str>,
    /// The last `restartedAt`. It stays when the field is removed, so that no pod is restarted.
    pub restarted_at: Option<&'a str>,
    /// How nodes speak, by the present template.
    pub speech: Speech,
    /// Whether a join token protects the traffic between nodes, instead of `speech.nodes`.
    pub has_token: bool,
    /// Which objects keep the defaults of an earlier operator.
    pub inherited: Inherited,
    /// Where the operator runs.
    pub operator_namespace: &'a str,
    /// The failure domain of each host. None: it is not known what hosts there are.
    pub domains: Option<&'a BTreeMap<String, String>>,
    /// The region of each host, if the cluster uses regions.
    pub regions: Option<&'a BTreeMap<String, String>>,
    /// Pods that Kubernetes may take away at the same time. At least one.
    pub evictable: u32,
    /// Whether the Service and the network policy keep clients away.
    pub holds_clients: bool,
}

/// A child object.
#[derive(Clone, Debug)]
pub struct Child {
    /// Its kind.
    pub resource: ApiResource,
    /// Its name.
    pub name: String,
    /// The document.
    pub body: Value,
}

/// Why no objects can be made from a resource.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Invalid {
    /// Too long for what is made from it.
    #[error(
        "the name `{0}` and its namespace are too long together: use a name of at most 20 \
         characters"
    )]
    Name(String),
    /// No duration that fits.
    #[error("epochInterval is `{0}`: it must be a duration such as 15m, between 100ms and 7 days")]
    EpochInterval(String),
    /// No interval that nodes take.
    #[error("fsync is `{0}`: the interval must be between 1 and 60000 milliseconds")]
    Fsync(String),
    /// Settings that nodes would not start with.
    #[error("{0}")]
    Config(String),
    /// What pods have besides would be taken for something of the node's.
    #[error("pods.{0}")]
    Pods(String),
    /// Nodes cannot back up to that location.
    #[error("continuousBackup: {0}")]
    ContinuousBackup(String),
    /// Nodes still speak it.
    #[error(
        "tls cannot be removed while nodes use it: set tls.clients and tls.nodes to Disabled, and \
         remove it after all nodes have restarted"
    )]
    TlsInUse,
}

/// The kind of a built-in object.
pub(crate) fn kind<K: Resource<DynamicType = ()>>() -> ApiResource {
    ApiResource::erase::<K>(&())
}

/// The kind of Prometheus' ServiceMonitor.
fn monitors() -> ApiResource {
    let kind = GroupVersionKind::gvk("monitoring.coreos.com", "v1", "ServiceMonitor");
    ApiResource::from_gvk_with_plural(&kind, "servicemonitors")
}

/// Labels that select the pods of a resource.
pub fn selector(name: &str) -> Value {
    json!({"app.kubernetes.io/name": "mydatastore", "app.kubernetes.io/instance": name})
}

/// Labels that select the pods of a resource, as the text that `/scale` wants.
pub fn selector_text(name: &str) -> String {
    format!("app.kubernetes.io/name=mydatastore,app.kubernetes.io/instance={name}")
}

/// The labels of all children.
pub(crate) fn labels(name: &str) -> Value {
    let mut labels = selector(name);
    labels["app.kubernetes.io/managed-by"] = json!("mds-operator");
    labels
}

/// Whether an existing object is a child of this resource, or was one of an earlier resource of the
/// same name.
pub fn belongs_to(object: &ObjectMeta, store: &MyDataStore) -> bool {
    let mut owners = object.owner_references.iter().flatten();
    let (wanted, found) = (labels(&store.name_any()), json!(object.labels));
    let mut wanted = wanted.as_object().into_iter().flatten();
    owners.any(|owner| Some(&owner.uid) == store.metadata.uid.as_ref())
        || wanted.all(|(label, value)| found[label] == *value)
}

/// All children.
///
/// # Errors
/// [`Invalid`], in words for the person who made the resource.
pub fn children(store: &MyDataStore, setting: &Setting<'_>) -> Result<Vec<Child>, Invalid> {
    let name = store.name_any();
    let namespace = store.namespace().unwrap_or_default();
    let address = address(&format!("{name}-999"), &name, &namespace, PEER_PORT);
    if name.len() > NAME_BYTES_MAX || address.len() > ADDRESS_BYTES_MAX {
        return Err(Invalid::Name(name));
    }
    if setting.speech.has_certificate() && store.spec.tls.is_none() {
        return Err(Invalid::TlsInUse);
    }
    if let Some(problem) = crate::quorums::problem(&store.spec) {
        return Err(Invalid::Config(problem));
    }
    let mut settings = settings(&store.spec)?;
    check(&store.spec.pods)?;
    let single = setting.inherited.single_port(&store.spec);
    let single = single.map_err(Invalid::Config)?;
    if let Some(port) = single.filter(|_| !store.spec.config.contains_key("single_listen")) {
        settings.push(variable("single_listen", &format!("0.0.0.0:{port}")));
    }
    let redis = [("resp", RESP_PORT)].into_iter();
    let redis: Vec<_> = redis.chain(single.map(|port| ("single", port))).collect();
    let mut all = vec![
        account(&name),
        peers_service(&name),
        client_service(&name, &redis, &store.spec.service, setting),
        disruption_budget(&name, setting.evictable),
        network_policy(&name, &store.spec, &redis, setting),
        monitor(&name, store, setting.speech),
    ];
    all.extend(
        setting
            .domains
            .map(|domains| hosts(&name, domains, setting.regions)),
    );
    if let Some(replicas) = setting.replicas {
        let node = container(store, setting, settings, single);
        let mut set = stateful_set(store, replicas, setting, node);
        let pod = &mut set.body["spec"]["template"]["spec"];
        backups::add_continuous(store, pod).map_err(Invalid::ContinuousBackup)?;
        all.push(set);
    }
    let own = |it: Child| {
        let mut child = owned(store, it.resource, it.name, it.body);
        // Both Services have all nodes: metrics are asked for by way of one.
        if child.resource.kind == "Service" && child.name != name {
            child.body["metadata"]["labels"][METRICS_LABEL] = json!("true");
        }
        child
    };
    Ok(all.into_iter().map(own).collect())
}

/// A child with its kind, name, labels and owner in its document.
pub(crate) fn owned(
    store: &MyDataStore,
    resource: ApiResource,
    name: String,
    mut body: Value,
) -> Child {
    let metadata = &mut body["metadata"];
    metadata["name"] = json!(name);
    metadata["namespace"] = json!(store.namespace().unwrap_or_default());
    metadata["labels"] = labels(&store.name_any());
    metadata["ownerReferences"] = json!([{
        "apiVersion": "mydatastore.dev/v1alpha1", "kind": "MyDataStore", "name": store.name_any(),
        "uid": store.uid().unwrap_or_default(), "controller": true, "blockOwnerDeletion": true,
    }]);
    body["apiVersion"] = json!(resource.api_version);
    body["kind"] = json!(resource.kind);
    child(resource, name, body)
}

/// With [`container_security`], it meets the `restricted` Pod Security Standard.
pub(crate) fn pod_security() -> Value {
    json!({
        "runAsNonRoot": true, "runAsUser": 65532, "runAsGroup": 65532, "fsGroup": 65532,
        "seccompProfile": {"type": "RuntimeDefault"},
    })
}

pub(crate) fn container_security() -> Value {
    json!({
        "allowPrivilegeEscalation": false, "readOnlyRootFilesystem": true,
        "capabilities": {"drop": ["ALL"]},
    })
}

fn child(resource: ApiResource, name: String, body: Value) -> Child {
    Child {
        resource,
        name,
        body,
    }
}

/// A pod's address: a name, since its IP changes with each start.
pub(crate) fn address(pod: &str, name: &str, namespace: &str, port: u16) -> String {
    format!("{pod}.{name}-peers.{namespace}.svc:{port}")
}

/// Settings that are the same for all nodes and never change. Like all others they are in the
/// environment of each pod, so that one that is started again has what it was made with.
fn base(name: &str, namespace: &str) -> Vec<Value> {
    let seeds = (0..SEEDS).map(|ordinal| {
        let pod = format!("{name}-{ordinal}");
        address(&pod, name, namespace, PEER_PORT)
    });
    let seeds: Vec<String> = seeds.collect();
    let listen = |port: u16| format!("0.0.0.0:{port}");
    vec![
        // Where the images have always put it: an older version left this to them.
        variable("data_dir", DATA_DIRECTORY),
        variable("ring_mode", "operator"),
        variable("seeds", &seeds.join(",")),
        variable("resp_listen", &listen(RESP_PORT)),
        variable("http_listen", &listen(HTTP_PORT)),
        variable("peer_listen", &listen(PEER_PORT)),
    ]
}

/// The settings that a resource chooses, once they are found to be right.
fn settings(spec: &MyDataStoreSpec) -> Result<Vec<Value>, Invalid> {
    let epoch_interval_ms = spec.epoch_interval_ms().filter(|ms| EPOCH_MS.contains(ms));
    let epoch_interval_ms =
        epoch_interval_ms.ok_or_else(|| Invalid::EpochInterval(spec.epoch_interval.clone()))?;
    let interval = spec.fsync.strip_prefix("interval:");
    if interval.is_some_and(|ms| !ms.parse().is_ok_and(|ms: u64| FSYNC_MS.contains(&ms))) {
        return Err(Invalid::Fsync(spec.fsync.clone()));
    }
    let problems = settings::problems(&spec.config);
    if !problems.is_empty() {
        return Err(Invalid::Config(problems.join("; ")));
    }
    let mut variables = vec![
        variable("fsync", &spec.fsync),
        variable("epoch_interval_ms", &epoch_interval_ms.to_string()),
    ];
    for (name, value) in &spec.config {
        variables.push(variable(name, &settings::plain(name, value)));
    }
    Ok(variables)
}

/// Whether what pods have besides leaves alone what is the node's.
fn check(pods: &Pods) -> Result<(), Invalid> {
    let names = |list: &[Value], reserved: &dyn Fn(&str) -> bool| {
        let mut names = list.iter().map(|one| one["name"].as_str().unwrap_or(""));
        names
            .find(|name| name.is_empty() || reserved(name))
            .map(str::to_owned)
    };
    let refuse = |what: String| Err(Invalid::Pods(what));
    let is_setting = |name: &str| name.starts_with("MYDATASTORE_") || name == "HOST";
    if let Some(name) = names(&pods.env, &is_setting) {
        return refuse(format!(
            "env contains `{name}`: each variable needs a name, and node settings belong in \
             `config`"
        ));
    }
    if let Some(name) = names(&pods.sidecars, &|name| name == NODE_CONTAINER) {
        return refuse(format!(
            "sidecars contains `{name}`: each sidecar needs a name that the operator does not use"
        ));
    }
    if let Some(name) = names(&pods.volumes, &|name| OWN_VOLUMES.contains(&name)) {
        return refuse(format!(
            "volumes contains `{name}`: each volume needs a name that the operator does not use"
        ));
    }
    let own = selector("");
    match pods
        .labels
        .keys()
        .find(|label| !own[label.as_str()].is_null())
    {
        Some(label) => refuse(format!(
            "labels contains `{label}`, which is reserved for the pod selector"
        )),
        None => Ok(()),
    }
}

fn account(name: &str) -> Child {
    // The nodes ask nothing of Kubernetes.
    let body = json!({"automountServiceAccountToken": false});
    child(kind::<ServiceAccount>(), name.to_owned(), body)
}

/// A file for each host. Pods of earlier versions have their settings from other ConfigMaps, which
/// stay as they are and go with the resource.
fn hosts(
    name: &str,
    domains: &BTreeMap<String, String>,
    regions: Option<&BTreeMap<String, String>>,
) -> Child {
    let files = domains.iter().map(|(host, domain)| {
        let mut file = format!("zone = {}\n", json!(domain));
        if let Some(region) = regions.and_then(|regions| regions.get(host)) {
            file += &format!("region = {}\n", json!(region));
        }
        (host.clone(), json!(file))
    });
    child(
        kind::<ConfigMap>(),
        format!("{name}-hosts"),
        json!({"data": files.collect::<serde_json::Map<String, Value>>()}),
    )
}

fn port(name: &str, number: u16) -> Value {
    json!({"name": name, "port": number, "targetPort": name, "protocol": "TCP"})
}

fn peers_service(name: &str) -> Child {
    let body = json!({"spec": {
        "clusterIP": "None", "publishNotReadyAddresses": true, "selector": selector(name),
        "ports": [port("peer", PEER_PORT), port("http", HTTP_PORT), port("resp", RESP_PORT)],
    }});
    child(kind::<KubeService>(), format!("{name}-peers"), body)
}

fn client_service(
    name: &str,
    redis: &[(&str, u16)],
    service: &Service,
    setting: &Setting<'_>,
) -> Child {
    let inherited = setting.inherited;
    let http = inherited.has_http(service).then_some(("http", HTTP_PORT));
    let ports = redis.iter().chain(&http);
    let ports: Vec<Value> = ports.map(|(name, number)| port(name, *number)).collect();
    let mut body = json!({"spec": {"selector": selector(name), "ports": ports}});
    if setting.holds_clients {
        body["spec"]["selector"][NO_POD.0] = json!(NO_POD.1);
    }
    if let Some(type_) = service.type_ {
        body["spec"]["type"] = json!(type_);
    }
    if !service.annotations.is_empty() {
        body["metadata"]["annotations"] = json!(service.annotations);
    }
    if service.is_external() && !inherited.keeps_http(service) {
        body["metadata"]["annotations"][MARK.0] = json!(MARK.1);
    }
    child(kind::<KubeService>(), name.to_owned(), body)
}

/// Whether a Service was made with [`Setting::holds_clients`].
pub(crate) fn holds_clients(service: &KubeService) -> bool {
    let spec = service.spec.as_ref();
    let selected = spec.and_then(|spec| spec.selector.as_ref()?.get(NO_POD.0));
    selected.is_some_and(|value| value == NO_POD.1)
}

fn disruption_budget(name: &str, evictable: u32) -> Child {
    let selector = json!({"matchLabels": selector(name)});
    let body = json!({"spec": {"maxUnavailable": evictable.max(1), "selector": selector}});
    child(kind::<PodDisruptionBudget>(), name.to_owned(), body)
}

/// Clients may come from where the resource says, peers only from among the nodes.
fn network_policy(
    name: &str,
    spec: &MyDataStoreSpec,
    redis: &[(&str, u16)],
    setting: &Setting<'_>,
) -> Child {
    let operator_namespace = setting.operator_namespace;
    let own = json!({"podSelector": {"matchLabels": selector(name)}});
    let operator = json!({
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": operator_namespace}},
        "podSelector": {"matchLabels": {"app.kubernetes.io/name": "mds-operator"}},
    });
    let rule = |ports: &[&str], from: &Option<Vec<Value>>, always: &[&Value]| {
        let ports = ports
            .iter()
            .map(|port| json!({"port": port, "protocol": "TCP"}));
        let mut rule = json!({"ports": ports.collect::<Vec<Value>>()});
        if let Some(from) = from {
            rule["from"] = always.iter().copied().chain(from).cloned().collect();
        }
        rule
    };
    let redis: Vec<&str> = redis.iter().map(|(name, _)| *name).collect();
    let backups = json!({"podSelector": {"matchLabels": backups::pod_labels(name)}});
    let mut on_http = vec![&own, &operator];
    on_http.extend((spec.backups.is_some() || spec.restore_from.is_some()).then_some(&backups));
    let nobody = Some(Vec::new());
    let sources = if setting.holds_clients {
        (&nobody, &nobody)
    } else {
        (&spec.network.redis_from, &spec.network.http_from)
    };
    let clients = match sources {
        (None, None) => vec![rule(&[&redis[..], &["http"]].concat(), &None, &[])],
        (from, http) => vec![rule(&redis, from, &[&own]), rule(&["http"], http, &on_http)],
    };
    let peers = json!({"from": [own],
        "ports": [{"port": "peer", "protocol": "TCP"}, {"port": "gossip", "protocol": "UDP"}]});
    let ingress: Vec<Value> = clients.into_iter().chain([peers]).collect();
    let body = json!({"spec": {
        "podSelector": {"matchLabels": selector(name)}, "policyTypes": ["Ingress"],
        "ingress": ingress,
    }});
    child(kind::<NetworkPolicy>(), name.to_owned(), body)
}

fn monitor(name: &str, store: &MyDataStore, speech: Speech) -> Child {
    let mut endpoint = json!({"port": "http", "path": "/metrics"});
    if let Some(secret) = &store.spec.metrics_secret_name {
        let key = |key| json!({"name": secret, "key": key});
        endpoint["basicAuth"] = json!({"username": key("username"), "password": key("password")});
    }
    let secret = store.tls_secret_name();
    if let Some(secret) = secret.filter(|_| speech.clients != TlsMode::Disabled) {
        endpoint["scheme"] = json!("https");
        endpoint["tlsConfig"] = json!({"serverName": NODE_NAME,
            "ca": {"secret": {"name": secret, "key": "ca.crt"}}});
    }
    let mut labels = selector(name);
    labels[METRICS_LABEL] = json!("true");
    let body = json!({"spec": {"selector": {"matchLabels": labels}, "endpoints": [endpoint]}});
    child(monitors(), name.to_owned(), body)
}

/// All kinds of children.
pub fn kinds() -> Vec<ApiResource> {
    vec![
        kind::<KubeService>(),
        kind::<ConfigMap>(),
        kind::<ServiceAccount>(),
        kind::<StatefulSet>(),
        kind::<CronJob>(),
        kind::<Job>(),
        kind::<PodDisruptionBudget>(),
        kind::<NetworkPolicy>(),
        monitors(),
    ]
}

fn stateful_set(store: &MyDataStore, replicas: u32, setting: &Setting<'_>, node: Value) -> Child {
    let (name, spec) = (store.name_any(), &store.spec);
    let retention = spec.volume_retention.when_deleted;
    let size = setting.first_size.unwrap_or(&spec.storage.size);
    let mut claim = json!({
        "metadata": {"name": "data"},
        "spec": {"accessModes": ["ReadWriteOnce"],
            "resources": {"requests": {"storage": size}}},
    });
    if let Some(class) = &spec.storage.class_name {
        claim["spec"]["storageClassName"] = json!(class);
    }
    let mut metadata = json!({"labels": spec.pods.labels});
    if let (Some(labels), Value::Object(own)) =
        (metadata["labels"].as_object_mut(), selector(&name))
    {
        labels.extend(own);
    }
    if !spec.pods.annotations.is_empty() {
        metadata["annotations"] = json!(spec.pods.annotations);
    }
    if let Some(time) = spec.restarted_at.as_deref().or(setting.restarted_at) {
        metadata["annotations"][RESTARTED_AT] = json!(time);
    }
    if spec.regions.is_some() {
        // It changes the template, so that running nodes are restarted and read their region.
        metadata["annotations"]["mydatastore.dev/region-label"] = json!(REGION);
    }
    let mut body = json!({"spec": {
        "replicas": replicas,
        "serviceName": format!("{name}-peers"),
        "podManagementPolicy": "Parallel",
        "updateStrategy": {"type": "OnDelete"},
        // Volumes of scaled nodes are the operator's to delete: it knows when nobody lives on them.
        "persistentVolumeClaimRetentionPolicy": {"whenScaled": "Retain", "whenDeleted": retention},
        "selector": {"matchLabels": selector(&name)},
        "volumeClaimTemplates": [claim],
        "template": {
            "metadata": metadata,
            "spec": pod(store, &name, setting, node),
        },
    }});
    if !setting.inherited.pods {
        body["metadata"]["annotations"][MARK.0] = json!(MARK.1);
    }
    child(kind::<StatefulSet>(), name, body)
}

/// The `restartedAt` in the template of a StatefulSet.
pub(crate) fn restarted_at(set: &StatefulSet) -> Option<String> {
    let metadata = set.spec.as_ref()?.template.metadata.as_ref()?;
    metadata.annotations.as_ref()?.get(RESTARTED_AT).cloned()
}

fn pod(store: &MyDataStore, name: &str, setting: &Setting<'_>, node: Value) -> Value {
    let (spec, speech) = (&store.spec, setting.speech);
    let spread = match spec.topology_spread.is_empty() {
        false => json!(spec.topology_spread),
        true => {
            let keys = spec.regions.iter().map(|_| REGION);
            let keys = keys.chain(["topology.kubernetes.io/zone", "kubernetes.io/hostname"]);
            Value::from_iter(keys.map(|key| {
                json!({
                    "topologyKey": key, "maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway",
                    "labelSelector": {"matchLabels": selector(name)},
                })
            }))
        }
    };
    let notice_ms = settings::number(&spec.config, "stop_notice_ms");
    let delay_s = u64::from(setting.inherited.stop_delay_s(spec));
    let needed_s = delay_s + notice_ms.unwrap_or(0).div_ceil(1_000) + STOP_S.1;
    let asked_s = spec.pods.termination_grace_period_seconds.unwrap_or(0);
    let stop_s = STOP_S.0.max(needed_s).max(asked_s.into());
    let mut volumes = Vec::new();
    if setting.domains.is_some() {
        volumes.push(json!({"name": "hosts", "configMap": {"name": format!("{name}-hosts")}}));
    }
    let files = |name: &str, keys: &[&str]| {
        let items = keys.iter().map(|key| json!({"key": key, "path": key}));
        json!({"secret": {"name": name, "items": items.collect::<Vec<Value>>()}})
    };
    let mut sources = Vec::new();
    if setting.has_token {
        sources.push(files(&token_secret(name), &[TOKEN_KEY]));
    }
    if let Some(tls) = &spec.tls
        && let Some(secret) = store.tls_secret_name()
        && speech.has_certificate()
    {
        sources.push(files(&secret, &["tls.crt", "tls.key", "ca.crt"]));
        if speech.nodes.is_some() {
            let name = tls.gossip_secret_name.as_ref().unwrap_or(&secret);
            sources.push(files(name, &["gossip.key"]));
        }
    }
    if !sources.is_empty() {
        // Readable for the node by its group, and for nobody else.
        let projected = json!({"defaultMode": 0o440, "sources": sources});
        volumes.push(json!({"name": "tls", "projected": projected}));
    }
    volumes.extend(spec.pods.volumes.iter().cloned());
    let containers = Vec::from_iter([&node].into_iter().chain(&spec.pods.sidecars));
    let mut body = without_empty(json!({
        "serviceAccountName": name,
        "automountServiceAccountToken": false,
        "enableServiceLinks": false,
        "terminationGracePeriodSeconds": stop_s,
        "securityContext": pod_security(),
        "topologySpreadConstraints": spread,
        "containers": containers,
        "nodeSelector": spec.node_selector,
        "tolerations": spec.tolerations,
        "priorityClassName": spec.priority_class_name,
        "imagePullSecrets": pull_secrets(spec),
    }));
    // These two stay if they are empty: a change of the template restarts all nodes.
    body["volumes"] = volumes.into();
    if !spec.affinity.is_null() {
        body["affinity"] = spec.affinity.clone();
    }
    body
}

pub(crate) fn pull_secrets(spec: &MyDataStoreSpec) -> Value {
    let names = spec.image_pull_secrets.iter();
    names.map(|name| json!({"name": name})).collect()
}

/// An object without the fields that the resource has not set.
pub(crate) fn without_empty(mut object: Value) -> Value {
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|_, it| !(it.is_null() || *it == json!([]) || *it == json!({})));
    }
    object
}

/// The value of a setting in the environment of a pod's node.
pub fn setting_of<'a>(pod: &'a Pod, setting: &str) -> Option<&'a str> {
    setting_in(pod.spec.as_ref()?, setting)
}

fn setting_in<'a>(pod: &'a PodSpec, setting: &str) -> Option<&'a str> {
    let name = variable_name(setting);
    let mut containers = pod.containers.iter();
    let node = containers.find(|one| one.name == NODE_CONTAINER)?;
    let variable = node.env.iter().flatten().find(|one| one.name == name)?;
    variable.value.as_deref()
}

/// The Secret with the join token of a cluster.
pub(crate) fn token_secret(name: &str) -> String {
    format!("{name}-join-token")
}

/// Whether the nodes have a join token, by their template or else by one of them. Nodes with and
/// without one cannot talk to each other, so this never changes. `None`: there are no nodes.
pub(crate) fn has_token(set: Option<&StatefulSet>, pod: Option<&Pod>) -> Option<bool> {
    let template = set.and_then(|set| set.spec.as_ref()?.template.spec.as_ref());
    let pod = template.or_else(|| pod?.spec.as_ref())?;
    Some(setting_in(pod, "token_file").is_some())
}

/// How a pod's node speaks: its environment says so.
pub fn speech_of(pod: &Pod) -> Speech {
    let mode = |setting: &str| match setting_of(pod, setting) {
        Some("optional") => TlsMode::Optional,
        Some("required") => TlsMode::Required,
        _ => TlsMode::Disabled,
    };
    Speech {
        clients: mode("tls_clients"),
        nodes: setting_of(pod, "gossip_key_file").map(|_| mode("tls_nodes")),
    }
}

/// What [`speech_of`] reads, and where the files are.
fn speech_environment(speech: Speech) -> Vec<Value> {
    let word = |mode: TlsMode| match mode {
        TlsMode::Disabled => "off",
        TlsMode::Optional => "optional",
        TlsMode::Required => "required",
    };
    let file = |file: &str| format!("{TLS_DIRECTORY}/{file}");
    let mut settings = Vec::new();
    if speech.has_certificate() {
        settings.extend([
            variable("tls_cert_file", &file("tls.crt")),
            variable("tls_key_file", &file("tls.key")),
            variable("tls_ca_file", &file("ca.crt")),
            variable("tls_clients", word(speech.clients)),
        ]);
    }
    if let Some(nodes) = speech.nodes {
        settings.push(variable("gossip_key_file", &file("gossip.key")));
        settings.push(variable("tls_nodes", word(nodes)));
    }
    settings
}

/// A setting as a variable.
pub(crate) fn variable(setting: &str, value: &str) -> Value {
    json!({"name": variable_name(setting), "value": value})
}

fn variable_name(setting: &str) -> String {
    format!("MYDATASTORE_{}", setting.to_uppercase())
}

/// A variable with the value of a field of the pod.
pub(crate) fn field(name: &str, path: &str) -> Value {
    json!({"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}})
}

/// The node's container, with the `settings` of the resource and the single-Redis port.
fn container(
    store: &MyDataStore,
    setting: &Setting<'_>,
    settings: Vec<Value>,
    single: Option<u16>,
) -> Value {
    let (spec, speech) = (&store.spec, setting.speech);
    let (name, namespace) = (store.name_any(), store.namespace().unwrap_or_default());
    let own_address = |port| address("$(MYDATASTORE_NAME)", &name, &namespace, port);
    let probe = |path: &str, period_s: u32, failures: u32| {
        let mut probe = json!({
            "httpGet": {"path": path, "port": "http"}, "periodSeconds": period_s,
            "timeoutSeconds": 2,
            "failureThreshold": failures,
        });
        if speech.clients != TlsMode::Disabled {
            probe["httpGet"]["scheme"] = json!("HTTPS");
        }
        probe
    };
    let domain = match (setting.domains, spec.failure_domain) {
        (Some(_), _) => field("HOST", "spec.nodeName"),
        // Kubernetes 1.35 and newer copy the host's zone here; before, it is empty, the same for
        // all.
        (None, FailureDomain::Zone) => field(
            "MYDATASTORE_ZONE",
            "metadata.labels['topology.kubernetes.io/zone']",
        ),
        (None, _) => field("MYDATASTORE_ZONE", "spec.nodeName"),
    };
    let mut env = vec![
        field("MYDATASTORE_NAME", "metadata.name"),
        variable("peer_advertise", &own_address(PEER_PORT)),
        variable("http_advertise", &own_address(HTTP_PORT)),
        variable("resp_advertise", &own_address(RESP_PORT)),
        domain,
    ];
    if setting.domains.is_none() && spec.regions.is_some() {
        let label = format!("metadata.labels['{REGION}']");
        env.push(field("MYDATASTORE_REGION", &label));
    }
    env.extend(base(&name, &namespace));
    env.extend(speech_environment(speech));
    if setting.has_token {
        let file = format!("{TLS_DIRECTORY}/{TOKEN_KEY}");
        env.push(variable("token_file", &file));
        env.push(variable("tls_nodes", "required"));
    }
    env.extend(settings);
    env.extend(spec.pods.env.iter().cloned());
    let mut ports = vec![
        json!({"name": "resp", "containerPort": RESP_PORT, "protocol": "TCP"}),
        json!({"name": "http", "containerPort": HTTP_PORT, "protocol": "TCP"}),
        json!({"name": "peer", "containerPort": PEER_PORT, "protocol": "TCP"}),
        json!({"name": "gossip", "containerPort": PEER_PORT, "protocol": "UDP"}),
    ];
    ports
        .extend(single.map(|it| json!({"name": "single", "containerPort": it, "protocol": "TCP"})));
    let mut args = json!(["serve"]);
    let mut mounts = vec![json!({"name": "data", "mountPath": DATA_DIRECTORY})];
    if setting.domains.is_some() {
        args = json!(["serve", "--config", format!("{HOSTS_DIRECTORY}/$(HOST)")]);
        mounts.push(json!({"name": "hosts", "mountPath": HOSTS_DIRECTORY, "readOnly": true}));
    }
    if speech.has_certificate() || setting.has_token {
        mounts.push(json!({"name": "tls", "mountPath": TLS_DIRECTORY, "readOnly": true}));
    }
    let mut body = json!({
        "name": NODE_CONTAINER, "image": spec.image, "args": args,
        "env": env, "ports": ports, "volumeMounts": mounts,
        "startupProbe": probe("/health", 1, START_S_MAX),
        "livenessProbe": probe("/health", 10, 6),
        "readinessProbe": probe("/ready", 2, 2),
        // What a node says when it cannot start is in its log.
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "securityContext": container_security(),
    });
    // The image has no shell, so the kubelet does the waiting.
    if let seconds @ 1.. = setting.inherited.stop_delay_s(spec) {
        body["lifecycle"] = json!({"preStop": {"sleep": {"seconds": seconds}}});
    }
    if !spec.resources.is_null() {
        body["resources"] = spec.resources.clone();
    }
    if let Some(policy) = &spec.image_pull_policy {
        body["imagePullPolicy"] = json!(policy);
    }
    body
}
