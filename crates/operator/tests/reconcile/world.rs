//! What moves by itself around the operator: the StatefulSet's controller, pods, volumes, and the
//! database, each a step at a time.
//!
//! A node is its volume: another volume is another node. The world refuses to be harmed: it panics
//! when a pod or a volume goes whose node is on the ring, when two nodes of the ring are made to be
//! away at once, when a ring of fewer than N is asked for, or when clients can reach nodes that
//! ask for no password.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use mds_operator::assessment::Assessment;
use mds_operator::children::{selector, speech_of};
use mds_operator::crd::{MyDataStore, TlsMode};
use mds_operator::database::{Address, Database, Login, Report, Silence};
use mds_operator::tls::Speech;
use serde_json::{Value, json};
use ureq::http::Method;

use crate::api_server::{ApiServer, Fault, Key};
use crate::state::{self, Form, Object};

pub(crate) const NAME: &str = "shop";
const N: usize = 3;
/// A change of the ring takes so many steps.
const CHANGE_STEPS: u32 = 3;

#[derive(Clone, Default, Debug)]
struct Member {
    name: String,
    stage: &'static str,
    zone: String,
    region: String,
}

#[derive(Clone, Debug)]
struct Change {
    words: String,
    steps_left: u32,
    joining: BTreeSet<String>,
    leaving: BTreeSet<String>,
}

/// The database.
#[derive(Clone, Default, Debug)]
struct Ring {
    is_born: bool,
    births: u32,
    changes: usize,
    /// As in `/v1/status`.
    config: Value,
    members: BTreeMap<String, Member>,
    version: u64,
    change: Option<Change>,
    requests: BTreeSet<String>,
}

/// A pod's process.
#[derive(Clone, Debug)]
struct Process {
    node: String,
    speech: Speech,
    zone: String,
    region: String,
    steps_until_up: u32,
}

/// What there is besides the API server.
#[derive(Clone, Default, Debug)]
pub(crate) struct Inner {
    ring: Ring,
    /// The database's users, with the words that made them.
    pub(crate) users: BTreeMap<String, String>,
    /// Whether clients may reach nodes that ask for no password.
    pub(crate) may_be_open: bool,
    /// The address of a node that has not heard of any user yet.
    pub(crate) behind: Option<String>,
    /// By the pod's uid.
    processes: BTreeMap<String, Process>,
    /// The nodes' directories, by the volume's uid.
    nodes: BTreeMap<String, String>,
    /// Address to pod uid.
    addresses: BTreeMap<String, String>,
    /// The pod whose node has not heard of any other yet.
    pub(crate) newcomer: Option<String>,
    /// The only pod whose node assesses health, and what it says.
    pub(crate) assessment: Option<(String, Value)>,
}

/// All of it. A clone is the same world.
#[derive(Clone, Default)]
pub(crate) struct World {
    pub(crate) server: ApiServer,
    inner: Arc<Mutex<Inner>>,
}

impl World {
    /// With a resource that has just been made.
    pub(crate) fn new(spec: Value) -> World {
        let world = World::default();
        world.create(spec);
        world
    }

    /// Has hosts, by their zones.
    pub(crate) fn set_hosts(&self, zones: &[&str]) {
        for (number, zone) in zones.iter().enumerate() {
            let labels = json!({"topology.kubernetes.io/zone": zone});
            let host = json!({"metadata": {"labels": labels}, "spec": {}});
            let mut objects = self.server.objects();
            objects.put("nodes", &format!("host-{number}"), host);
        }
    }

    /// Has hosts, by their regions.
    pub(crate) fn set_regions(&self, regions: &[&str]) {
        for (number, region) in regions.iter().enumerate() {
            let labels = json!({"topology.kubernetes.io/region": region});
            let host = json!({"metadata": {"labels": labels}, "spec": {}});
            let mut objects = self.server.objects();
            objects.put("nodes", &format!("host-{number}"), host);
        }
    }

    /// N, R and W as in `/v1/status`, and the regions of the members.
    pub(crate) fn regions(&self) -> (Value, Vec<String>) {
        let ring = &self.inner().ring;
        let regions = ring.members.values().map(|it| it.region.clone());
        (ring.config.clone(), regions.collect())
    }

    /// The failure domains of all members, by their pods.
    pub(crate) fn zones(&self) -> BTreeMap<String, String> {
        let inner = self.inner();
        let members = inner.ring.members.values();
        members
            .map(|member| (member.name.clone(), member.zone.clone()))
            .collect()
    }

    /// The members, and the number of ring changes that have begun.
    pub(crate) fn members_and_changes(&self) -> (BTreeSet<String>, usize) {
        let ring = &self.inner().ring;
        (ring.members.keys().cloned().collect(), ring.changes)
    }

    /// Makes the resource.
    pub(crate) fn create(&self, spec: Value) {
        let store = json!({
            "apiVersion": "mydatastore.dev/v1alpha1", "kind": "MyDataStore",
            "metadata": {"namespace": "shops", "generation": 1}, "spec": spec,
        });
        self.server.objects().put("mydatastores", NAME, store);
    }

    pub(crate) fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap()
    }

    /// The resource; None once it is gone.
    pub(crate) fn store(&self) -> Option<MyDataStore> {
        let objects = self.server.objects();
        let store = objects.get("mydatastores", NAME)?;
        Some(serde_json::from_value(store.clone()).unwrap())
    }

    /// Changes the resource as a person would.
    pub(crate) fn edit(&self, change: impl FnOnce(&mut Value)) {
        let mut objects = self.server.objects();
        let mut store = objects.get("mydatastores", NAME).unwrap().clone();
        change(&mut store);
        let generation = store["metadata"]["generation"].as_u64().unwrap();
        store["metadata"]["generation"] = json!(generation + 1);
        objects.put("mydatastores", NAME, store);
    }

    /// A machine fails: the pod is gone, and its volume with it if that was local.
    pub(crate) fn lose(&self, ordinal: u32, with_volume: bool) {
        let mut objects = self.server.objects();
        objects.remove("pods", &format!("{NAME}-{ordinal}"));
        if with_volume {
            objects.remove("persistentvolumeclaims", &format!("data-{NAME}-{ordinal}"));
        }
    }

    /// A pod's host dies: its node is gone, and the pod stays as Kubernetes last saw it.
    pub(crate) fn silence(&self, pod: &str) {
        let uid = self.server.uid("pods", pod).unwrap();
        self.inner().processes.get_mut(&uid).unwrap().steps_until_up = u32::MAX;
    }

    /// Everything moves a step.
    pub(crate) fn step(&self) {
        self.see_to_deletes();
        self.stateful_set();
        self.processes();
        self.database();
        self.readiness();
        let has_pods = self.server.objects().of("pods").next().is_some();
        if has_pods && self.ways_in() != [false; 2] {
            let inner = self.inner();
            let is_open = inner.is_open() || inner.behind.is_some();
            assert!(inner.may_be_open || !is_open, "clients need no password");
        }
    }

    /// Whether the Service leads to the nodes, and whether the network policy admits any client.
    pub(crate) fn ways_in(&self) -> [bool; 2] {
        let objects = self.server.objects();
        let service = objects.get("services", NAME);
        let policy = objects.get("networkpolicies", NAME);
        let admits_all = |policy: &Value| {
            let mut rules = policy["spec"]["ingress"].as_array().into_iter().flatten();
            rules.any(|rule| rule["from"].is_null())
        };
        [
            service.is_some_and(|service| service["spec"]["selector"] == selector(NAME)),
            policy.is_none_or(admits_all),
        ]
    }

    /// Starts the nodes of a StatefulSet and initializes them, as release 0.6.0 has done.
    pub(crate) async fn start_without_password(&self) {
        self.inner().may_be_open = true;
        self.step();
        self.step();
        let node = Address {
            at: self.inner().addresses.keys().next().unwrap().clone(),
            is_encrypted: false,
            access: Arc::default(),
        };
        let body = json!({"n": 3, "r": 2, "w": 2});
        let path = "/v1/init".to_owned();
        self.ask(node, Method::POST, path, body).await.unwrap();
    }

    /// What the operator has deleted since the last step has to have been nobody's.
    fn see_to_deletes(&self) {
        let mut objects = self.server.objects();
        let inner = self.inner();
        let is_ending = objects
            .get("mydatastores", NAME)
            .is_none_or(|store| !store["metadata"]["deletionTimestamp"].is_null());
        for ((plural, name), object) in std::mem::take(&mut objects.deleted) {
            let uid = object["metadata"]["uid"].as_str().unwrap();
            if plural == "persistentvolumeclaims" && !is_ending {
                let node = inner.nodes.get(uid);
                let on_ring = node.filter(|node| inner.ring.is_on_ring(node));
                assert_eq!(
                    on_ring, None,
                    "{name} was deleted, and its node is on the ring"
                );
            }
            if plural == "pods" && !is_ending {
                let away = inner.away(Some(uid));
                assert!(
                    away.is_empty(),
                    "{name} was deleted while {away:?} were away"
                );
            }
        }
    }

    fn stateful_set(&self) {
        let mut objects = self.server.objects();
        let mut inner = self.inner();
        let Some(mut set) = objects.get("statefulsets", NAME).cloned() else {
            let pods: Vec<String> = objects
                .of("pods")
                .map(|(name, _)| name.to_owned())
                .collect();
            pods.iter().for_each(|pod| objects.remove("pods", pod));
            return;
        };
        let revision = format!("{:x}", hash(&set["spec"]["template"]));
        let generation = set["metadata"]["generation"].clone();
        let status =
            json!({"observedGeneration": generation, "updateRevision": revision, "replicas": 0});
        if set["status"] != status {
            set["status"] = status;
            objects.put("statefulsets", NAME, set.clone());
        }
        let replicas = set["spec"]["replicas"].as_u64().unwrap() as u32;
        for ordinal in 0..replicas {
            let (pod, volume) = (
                format!("{NAME}-{ordinal}"),
                format!("data-{NAME}-{ordinal}"),
            );
            let labels = set["spec"]["template"]["metadata"]["labels"].clone();
            if objects.get("persistentvolumeclaims", &volume).is_none() {
                let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
                    "metadata": {"labels": labels},
                    "spec": set["spec"]["volumeClaimTemplates"][0]["spec"]});
                objects.put("persistentvolumeclaims", &volume, claim);
            }
            if objects.get("pods", &pod).is_some() {
                continue;
            }
            let claim = objects.get("persistentvolumeclaims", &volume).unwrap();
            let claim = claim["metadata"]["uid"].as_str().unwrap().to_owned();
            let mut labels = labels;
            labels["controller-revision-hash"] = json!(revision);
            let address = format!("10.0.0.{}", inner.addresses.len() + 1);
            let object = json!({
                "apiVersion": "v1", "kind": "Pod",
                "metadata": {"labels": labels, "ownerReferences": [
                    {"uid": set["metadata"]["uid"], "apiVersion": "apps/v1", "kind": "StatefulSet",
                        "name": NAME},
                ]},
                "spec": set["spec"]["template"]["spec"], "status": {"podIP": address},
            });
            // An image that there is none of.
            let image = object["spec"]["containers"][0]["image"].as_str();
            let is_broken = image.is_some_and(|image| image.ends_with(":broken"));
            let mut object = object;
            if is_broken {
                object["status"]["containerStatuses"] = json!([{
                    "name": "mydatastore", "ready": false, "restartCount": 0, "image": "",
                    "imageID": "", "state": {"waiting": {"reason": "ErrImagePull",
                        "message": "there is no such image"}},
                }]);
            }
            objects.put("pods", &pod, object.clone());
            let uid = objects.get("pods", &pod).unwrap()["metadata"]["uid"].clone();
            let uid = uid.as_str().unwrap().to_owned();
            // Pods go to the hosts in turn, and each node reads the file of its own.
            let hosts = objects.of("nodes").count().max(1);
            let file = objects
                .get("configmaps", "shop-hosts")
                .map(|map| map["data"][format!("host-{}", ordinal as usize % hosts)].clone());
            let quoted = |nth| Some(file.as_ref()?.as_str()?.split('"').nth(nth)?.to_owned());
            let fresh = format!("node{:02}", inner.nodes.len() + 1);
            let node = inner.nodes.entry(claim).or_insert(fresh).clone();
            inner
                .addresses
                .insert(format!("{address}:8101"), uid.clone());
            inner.processes.insert(
                uid,
                Process {
                    node,
                    speech: speech_of(&serde_json::from_value(object).unwrap()),
                    zone: quoted(1).unwrap_or_default(),
                    region: quoted(3).unwrap_or_default(),
                    steps_until_up: if is_broken { u32::MAX } else { 2 },
                },
            );
        }
        let pods: Vec<String> = objects
            .of("pods")
            .map(|(name, _)| name.to_owned())
            .collect();
        for pod in pods {
            let ordinal: u32 = pod.rsplit('-').next().unwrap().parse().unwrap();
            if ordinal >= replicas {
                let uid = objects.get("pods", &pod).unwrap()["metadata"]["uid"].clone();
                let node = &inner.processes[uid.as_str().unwrap()].node;
                assert!(
                    !inner.ring.is_on_ring(node),
                    "{pod} was scaled away, and its node is on the ring"
                );
                objects.remove("pods", &pod);
            }
        }
    }

    fn processes(&self) {
        let objects = self.server.objects();
        let mut inner = self.inner();
        let pods = objects
            .of("pods")
            .map(|(_, pod)| pod["metadata"]["uid"].as_str().unwrap());
        let pods: BTreeSet<String> = pods.map(str::to_owned).collect();
        inner.processes.retain(|uid, _| pods.contains(uid));
        for one in inner.processes.values() {
            for other in inner.processes.values() {
                let (speaks, listens) = (one.speech.nodes, other.speech.nodes);
                let is_encrypted = speaks.is_some_and(|mode| mode != TlsMode::Disabled);
                let is_understood = match is_encrypted {
                    true => listens.is_some(),
                    false => listens != Some(TlsMode::Required),
                };
                assert!(is_understood, "{one:?} is not understood by {other:?}");
            }
        }
        for process in inner.processes.values_mut() {
            process.steps_until_up = process.steps_until_up.saturating_sub(1);
        }
    }

    fn database(&self) {
        let objects = self.server.objects();
        let mut inner = self.inner();
        if !inner.ring.is_born {
            return;
        }
        // A node that nobody knows waits to be taken in.
        for (pod, object) in objects.of("pods") {
            let uid = object["metadata"]["uid"].as_str().unwrap();
            if let Some(node) = inner.up(uid) {
                let Process { zone, region, .. } = inner.processes[uid].clone();
                if let Some(member) = inner.ring.members.get_mut(&node) {
                    member.region.clone_from(&region);
                }
                let member = || Member {
                    name: pod.to_owned(),
                    stage: "waiting",
                    zone,
                    region,
                };
                inner.ring.members.entry(node).or_insert_with(member);
            }
        }
        let up = inner.all_up();
        let ring = &mut inner.ring;
        // Who has left, or never came in, is forgotten when it is gone.
        ring.members.retain(|node, member| {
            !matches!(member.stage, "left" | "waiting") || up.contains(node)
        });
        let Some(change) = &mut ring.change else {
            return;
        };
        // Every member that stays has to say that it knows each stage.
        let mut waited_for = ring.members.iter().filter(|(node, member)| {
            matches!(member.stage, "active" | "joining") && !change.leaving.contains(*node)
        });
        if !waited_for.all(|(node, _)| up.contains(node)) {
            return;
        }
        change.steps_left -= 1;
        ring.version += 1;
        if change.steps_left > 0 {
            return;
        }
        for node in &change.joining {
            if let Some(member) = ring.members.get_mut(node) {
                member.stage = "active";
            }
        }
        for node in &change.leaving {
            if let Some(member) = ring.members.get_mut(node) {
                member.stage = "left";
            }
        }
        ring.change = None;
    }

    fn readiness(&self) {
        let mut objects = self.server.objects();
        let inner = self.inner();
        let pods: Vec<(String, Value)> = objects
            .of("pods")
            .map(|(name, pod)| (name.to_owned(), pod.clone()))
            .collect();
        for (name, mut pod) in pods {
            let node = inner.up(pod["metadata"]["uid"].as_str().unwrap());
            let is_ready = node.is_some_and(|node| inner.ring.members.contains_key(&node));
            let status = if is_ready { "True" } else { "False" };
            let conditions = json!([{"type": "Ready", "status": status}]);
            if pod["status"]["conditions"] != conditions {
                pod["status"]["conditions"] = conditions;
                objects.put("pods", &name, pod);
            }
        }
    }

    /// Another world that stands as this one does.
    pub(crate) fn copy(&self) -> World {
        World {
            server: self.server.copy(),
            inner: Arc::new(Mutex::new(self.inner().clone())),
        }
    }

    /// A hash of all that there is. Two worlds have the same if they differ only in times, and in
    /// the names that were drawn for nodes, addresses, uids and versions.
    pub(crate) fn state(&self) -> u64 {
        let objects = self.server.objects();
        // Events are only written.
        let all = objects.all.iter().filter(|((kind, _), _)| kind != "events");
        let all: Vec<(&Key, &Object)> = all.collect();
        let keys: Vec<&Key> = all.iter().map(|(key, _)| *key).collect();
        let rest = Form::of(&(keys, &objects.deleted, &*self.inner()));
        let forms = all.iter().map(|(_, object)| object.form());
        state::hash(forms.chain([&rest]))
    }

    /// How nodes speak with clients.
    pub(crate) fn client_modes(&self) -> Vec<TlsMode> {
        let inner = self.inner();
        inner
            .processes
            .values()
            .map(|process| process.speech.clients)
            .collect()
    }

    /// What matters in the end, in one line.
    pub(crate) fn outcome(&self) -> String {
        let objects = self.server.objects();
        let inner = self.inner();
        let pods = objects.of("pods").map(|(name, pod)| {
            let image = pod["spec"]["containers"][0]["image"]
                .as_str()
                .unwrap_or("?");
            format!("{name} {image}")
        });
        let pods: Vec<String> = pods.collect();
        let volumes: Vec<&str> = objects
            .of("persistentvolumeclaims")
            .map(|(name, _)| name)
            .collect();
        let members = inner.ring.members.values();
        let mut members: Vec<String> = members
            .map(|member| format!("{} {}", member.name, member.stage))
            .collect();
        members.sort();
        let children: Vec<&str> = objects.of("statefulsets").map(|(name, _)| name).collect();
        format!(
            "pods {pods:?}, volumes {volumes:?}, members {members:?}, stateful sets {children:?}, \
            births {}",
            inner.ring.births
        )
    }

    /// Nodes that have ever been.
    pub(crate) fn nodes(&self) -> usize {
        self.inner().nodes.len()
    }
}

impl Ring {
    fn is_on_ring(&self, node: &str) -> bool {
        let stage = self.members.get(node).map(|member| member.stage);
        matches!(stage, Some("active" | "joining" | "leaving"))
    }

    fn begin(&mut self, words: String, joining: BTreeSet<String>, leaving: BTreeSet<String>) {
        let active = self
            .members
            .iter()
            .filter(|(_, member)| member.stage == "active");
        let stays = active.filter(|(node, _)| !leaving.contains(*node)).count();
        assert!(
            stays + joining.len() >= N,
            "{words}: a ring of fewer than {N}"
        );
        for (nodes, stage) in [(&joining, "joining"), (&leaving, "leaving")] {
            for node in nodes {
                if let Some(member) = self.members.get_mut(node) {
                    member.stage = stage;
                }
            }
        }
        self.version += 1;
        self.changes += 1;
        let steps_left = CHANGE_STEPS;
        self.change = Some(Change {
            words,
            steps_left,
            joining,
            leaving,
        });
    }

    fn ask(&mut self, body: &Value) -> Result<(), String> {
        let request = body["request"].as_str().unwrap_or_default().to_owned();
        if !request.is_empty() && self.requests.contains(&request) {
            return Ok(());
        }
        if self.change.is_some() {
            return Err("a change is under way".to_owned());
        }
        let nodes = body["nodes"].as_array().into_iter().flatten();
        let nodes: BTreeSet<String> = nodes
            .map(|node| node.as_str().unwrap().to_owned())
            .collect();
        let stage_of = |node: &String| self.members.get(node).map(|member| member.stage);
        let lacks_region = self.members.values().any(|it| it.region.is_empty());
        let all_are = |stage| nodes.iter().all(|node| stage_of(node) == Some(stage));
        match body["action"].as_str().unwrap() {
            "join" if body["n"].is_null() => return Err("this join could raise N".to_owned()),
            "join" if all_are("waiting") => self.begin("join".to_owned(), nodes, BTreeSet::new()),
            "leave" if all_are("active") => self.begin("leave".to_owned(), BTreeSet::new(), nodes),
            "replace" if all_are("active") => {
                let with: BTreeSet<String> = match &body["with"] {
                    Value::String(one) => BTreeSet::from([one.clone()]),
                    several => serde_json::from_value(several.clone()).unwrap(),
                };
                assert_eq!(with.len(), nodes.len());
                if let Some(node) = with.iter().find(|node| stage_of(node) != Some("waiting")) {
                    return Err(format!("{node} does not wait"));
                }
                self.begin("replace".to_owned(), with, nodes);
            }
            "quorums" if body["n"].is_number() || !lacks_region => {
                self.config = config_of(body);
                self.begin("quorums".to_owned(), BTreeSet::new(), BTreeSet::new());
            }
            "remove" => self.members.retain(|node, _| !nodes.contains(node)),
            action => return Err(format!("{action} of {nodes:?}: not now")),
        }
        self.requests.insert(request);
        Ok(())
    }
}

impl Inner {
    /// The node of a pod, if its process answers.
    fn up(&self, pod: &str) -> Option<String> {
        let process = self.processes.get(pod)?;
        (process.steps_until_up == 0).then(|| process.node.clone())
    }

    fn all_up(&self) -> BTreeSet<String> {
        let pods = self.processes.keys();
        pods.filter_map(|pod| self.up(pod)).collect()
    }

    /// Members of the ring that do not answer, not counting a pod's.
    fn away(&self, but: Option<&str>) -> Vec<&str> {
        let up = self.all_up();
        let own = but
            .and_then(|pod| self.processes.get(pod))
            .map(|process| &process.node);
        let members = self.ring.members.iter();
        let away = members.filter(|(node, member)| {
            matches!(member.stage, "active" | "leaving")
                && !up.contains(*node)
                && Some(*node) != own
        });
        away.map(|(node, _)| node.as_str()).collect()
    }

    fn report(&self, address: &str) -> Option<Report> {
        let node = self.up(self.addresses.get(address)?)?;
        let mut up = self.all_up();
        let ring = &self.ring;
        let name = |node: &String| {
            ring.members
                .get(node)
                .map_or("", |member| &member.name)
                .to_owned()
        };
        up.retain(|other| *other == node || self.newcomer != Some(name(&node)));
        let members = ring.members.iter().map(|(id, member)| {
            json!({"id": id, "name": member.name, "stage": member.stage, "alive": up.contains(id),
                "zone": member.zone, "region": member.region})
        });
        let members: Vec<Value> = members.collect();
        let change = ring.change.as_ref();
        let blocked_by = change.map(|change| {
            let on_ring = ring.members.keys().filter(|node| ring.is_on_ring(node));
            let silent =
                on_ring.filter(|node| !up.contains(*node) && !change.leaving.contains(*node));
            silent
                .map(|node| json!({"id": node, "name": name(node)}))
                .collect::<Vec<Value>>()
        });
        Some(Report {
            status: serde_json::from_value(json!({
                "node": {"id": node, "name": name(&node), "stage": "active", "alive": true},
                "cluster": if ring.is_born { "c1" } else { "0" },
                "config": ring.is_born.then(|| ring.config.clone()),
                "epoch": 1, "raft": {"role": "follower", "applied": ring.version},
                "members": members, "numbers": {},
            }))
            .unwrap(),
            transition: serde_json::from_value(json!({
                "version": ring.version,
                "stage": if change.is_some() { "stream" } else { "stable" },
                "change": change.map_or("", |change| &change.words),
                "blocked_by": blocked_by.unwrap_or_default(), "excluded": [],
            }))
            .unwrap(),
            epochs: Some(
                serde_json::from_value(json!({"lag_epochs": 0, "blocked_by": []})).unwrap(),
            ),
        })
    }

    /// Whether clients need no password.
    pub(crate) fn is_open(&self) -> bool {
        let default = self.users.get("default");
        default.is_none_or(|words| words.contains("nopass"))
    }

    /// Whether a node speaks with whoever asks like this.
    fn check(&self, node: &Address) -> Result<(), String> {
        let pod = self.addresses.get(&node.at).ok_or("no such address")?;
        let process = self.processes.get(pod).ok_or("it is gone")?;
        let is_good = match process.speech.clients {
            TlsMode::Disabled => !node.is_encrypted,
            TlsMode::Optional => true,
            TlsMode::Required => node.is_encrypted,
        };
        if !is_good {
            return Err("not in this way".to_owned());
        }
        let is_known = self.users.iter().any(|(name, words)| {
            let mut passwords = words.split(' ').filter_map(|word| word.strip_prefix('>'));
            words.ends_with("on")
                && passwords.any(|word| node.access.logins.contains(&Login::new(name, word)))
        });
        (self.is_open() || is_known)
            .then_some(())
            .ok_or("who are you?".to_owned())
    }

    fn ask(
        &mut self,
        node: &Address,
        method: &Method,
        path: &str,
        body: &Value,
    ) -> Result<Value, String> {
        let pod = self.addresses.get(&node.at).ok_or("no such address")?;
        self.up(pod).ok_or("it does not answer")?;
        self.check(node)?;
        let shown = |(name, words): (&String, &String)| {
            let is_on = words.ends_with("on");
            json!({"name": name, "is_on": is_on, "passwords": 1, "rules": ""})
        };
        if path == "/v1/users" && self.behind.as_ref() == Some(&node.at) {
            return Ok(json!({"users": []}));
        }
        if path == "/v1/users" {
            return Ok(json!({"users": self.users.iter().map(shown).collect::<Vec<Value>>()}));
        }
        if let Some(name) = path.strip_prefix("/v1/users/") {
            if *method == Method::DELETE {
                self.users.remove(name).ok_or("there is no such user")?;
                return Ok(Value::Null);
            }
            let words = body
                .as_array()
                .unwrap()
                .iter()
                .map(|word| word.as_str().unwrap());
            let words = words.collect::<Vec<&str>>().join(" ");
            if words.contains("+@nonsense") {
                return Err("Unknown command or category name in ACL".to_owned());
            }
            self.users.insert(name.to_owned(), words);
            return Ok(self.users.get_key_value(name).map(shown).unwrap());
        }
        self.post(path, body).map(|()| Value::Null)
    }

    fn post(&mut self, path: &str, body: &Value) -> Result<(), String> {
        if path == "/v1/transition" {
            return self.ring.ask(body);
        }
        assert_eq!(path, "/v1/init");
        if self.ring.is_born {
            return Err("it is born already".to_owned());
        }
        self.ring.is_born = true;
        self.ring.births += 1;
        self.ring.config = config_of(body);
        self.ring.version = 1;
        Ok(())
    }
}

impl Database for World {
    async fn assessment(&self, node: Address) -> Option<Assessment> {
        let inner = self.inner();
        let (pod, document) = inner.assessment.as_ref()?;
        let is_asked = inner.addresses.get(&node.at).and_then(|it| inner.up(it));
        let name = &inner.ring.members.get(&is_asked?)?.name;
        (name == pod).then(|| serde_json::from_value(document.clone()).unwrap())
    }

    async fn report(&self, node: Address) -> Result<Report, Silence> {
        let inner = self.inner();
        inner.check(&node).map_err(Silence::Refused)?;
        inner.report(&node.at).ok_or(Silence::Down)
    }

    async fn ask(
        &self,
        node: Address,
        method: Method,
        path: String,
        body: Value,
    ) -> Result<Value, String> {
        let fault = self.server.objects().count();
        if let Some(Fault::Refused | Fault::Conflict) = fault {
            return Err("refused".to_owned());
        }
        let objects = self.server.objects();
        let pods: Vec<(String, Value)> = objects
            .of("pods")
            .map(|(name, pod)| (name.to_owned(), pod.clone()))
            .collect();
        drop(objects);
        let mut inner = self.inner();
        let was_born = inner.ring.is_born;
        let done = inner.ask(&node, &method, &path, &body);
        if !was_born && inner.ring.is_born {
            // The first ring is formed of those that are there.
            for (name, pod) in pods {
                let uid = pod["metadata"]["uid"].as_str().unwrap();
                if let Some(node) = inner.up(uid) {
                    let Process { zone, region, .. } = inner.processes[uid].clone();
                    inner.ring.members.insert(
                        node,
                        Member {
                            name,
                            stage: "active",
                            zone,
                            region,
                        },
                    );
                }
            }
        }
        match fault {
            Some(Fault::Unanswered) => Err("no answer".to_owned()),
            _ => done,
        }
    }
}

/// The configuration that a request with `n`, `r` and `w` leads to.
fn config_of(body: &Value) -> Value {
    let mut config = json!({"n": body["n"], "r": body["r"], "w": body["w"]});
    if let Some(text) = body["n"].as_str() {
        let pairs = text.split(',').map(|pair| pair.split_once('=').unwrap());
        let counts = BTreeMap::from_iter(pairs.map(|(name, n)| (name, n.parse::<u32>().unwrap())));
        (config["n"], config["regions"]) = (json!(counts.values().sum::<u32>()), json!(counts));
    }
    config
}

fn hash(value: &Value) -> u64 {
    xxhash_rust::xxh3::xxh3_64(value.to_string().as_bytes())
}
