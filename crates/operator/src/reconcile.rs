//! One look at one `MyDataStore`, one decision, one action, and a status that says so.
//!
//! The order matters for crashes: children first, then the status (which remembers that there is a
//! cluster *before* one could be given birth to a second time), then the one action. Nothing is
//! kept between two rounds; a crash anywhere is followed by a round that looks again.

mod admission;
mod apply;
mod backups;
mod publish;
mod withdraw;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod as KubePod, Service};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use k8s_openapi::jiff::Timestamp;
use kube::api::{
    Api, ApiResource, DeleteParams, DynamicObject, ListParams, Patch, PatchParams, Preconditions,
};
use kube::{Client, CustomResourceExt, Resource, ResourceExt};
use serde_json::{Value, json};
use ureq::http::Method;

use crate::children::{self, HTTP_PORT, Setting};
use crate::crd::{BackupStatus, MyDataStore, RestoreStatus, Retention, TlsMode, UserStatus};
use crate::database::{self, Access, Address, Database, Report, Silence};
use crate::decide::{self, Action, Change, Decision, Observed, Quorums, Wanted, ordinal};
use crate::defaults::Inherited;
use crate::hosts;
use crate::pods;
use crate::secrets::{self, Secrets, generated};
use crate::settings;
use crate::status;
use crate::tls::Speech;
use crate::users;
use crate::volumes;

/// The manager of the fields that the operator sets.
pub const MANAGER: &str = "mds-operator";

/// While the resource has it, its volumes can still be seen to.
const FINALIZER: &str = "mydatastore.dev/volumes";

/// How soon to look again when something is being done or waited for.
const SOON: Duration = Duration::from_secs(1);
/// How soon to look again when all is well.
const LATER: Duration = Duration::from_secs(10);

/// A change of a user takes so long at most.
const SOON_ANSWERED: Duration = Duration::from_secs(10);

/// Why a round ended early. The next one begins anew.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Kubernetes refused or did not answer.
    #[error("Kubernetes: {0}")]
    Kube(#[from] kube::Error),
    /// The resource has no namespace: it cannot be one that Kubernetes knows.
    #[error("the resource has no namespace")]
    NoNamespace,
}

/// What happens to a resource.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Round {
    /// What was decided, in words; empty if there was nothing to do.
    pub message: String,
    /// One word for it.
    pub reason: &'static str,
    /// Something went wrong.
    pub failed: bool,
    /// Nodes that are down, in words, if some are that should not be.
    pub degraded: Option<String>,
    /// What happened to pods. Each is reported in an event, once.
    pub warnings: Vec<Warning>,
    /// When to look again.
    pub again: Duration,
}

/// The content of a warning event.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Warning {
    /// One word for it.
    pub reason: &'static str,
    /// What happened.
    pub message: String,
}

impl Round {
    fn new(reason: &'static str, message: String, again: Duration) -> Round {
        Round {
            message,
            reason,
            failed: false,
            degraded: None,
            warnings: Vec::new(),
            again,
        }
    }

    /// Something beside the decision has gone wrong.
    fn add_problem(&mut self, problem: String) {
        self.message = match self.message.is_empty() {
            true => problem,
            false => format!("{}; {problem}", self.message),
        };
        (self.failed, self.again) = (true, SOON);
        if self.reason == "Done" {
            self.reason = "Incomplete";
        }
    }

    pub(crate) fn failure(reason: &'static str, message: String, again: Duration) -> Round {
        Round {
            failed: true,
            ..Round::new(reason, message, again)
        }
    }
}

/// What the operator needs for its rounds.
#[derive(Clone)]
pub struct Context<D> {
    /// Kubernetes.
    pub client: Client,
    /// The database.
    pub database: D,
    /// The namespace that the operator runs in.
    pub namespace: String,
    /// The hosts, which all resources share.
    pub hosts: hosts::Cache,
}

/// What was seen, with what only the status wants to know.
struct Seen {
    observed: Observed,
    /// The node that is most likely to answer a request.
    address: Option<Address>,
    /// The nodes of the cluster that have answered.
    members: Vec<Address>,
    epoch: u64,
    password_secret_name: Option<String>,
    /// Users that are as the resource describes them.
    users: Vec<UserStatus>,
    restore: Option<RestoreStatus>,
    backups: Option<BackupStatus>,
    stateful_set: Option<StatefulSet>,
    /// By ordinal.
    pods: BTreeMap<u32, KubePod>,
    /// Volumes that have to grow, or why they cannot be as the resource asks.
    too_small: Result<Vec<String>, String>,
    /// Of pods and volumes, by name: what is deleted has to be what was looked at.
    uids: BTreeMap<String, String>,
}

impl<D> Context<D> {
    /// The objects of one kind in the namespace of `store`.
    fn api<K>(&self, store: &MyDataStore) -> Api<K>
    where
        K: Resource<Scope = k8s_openapi::NamespaceResourceScope>,
        K::DynamicType: Default,
    {
        Api::namespaced(self.client.clone(), &store.namespace().unwrap_or_default())
    }

    fn any(&self, store: &MyDataStore, resource: &ApiResource) -> Api<DynamicObject> {
        let namespace = store.namespace().unwrap_or_default();
        Api::namespaced_with(self.client.clone(), &namespace, resource)
    }
}

impl<D: Database> Context<D> {
    /// One round.
    ///
    /// # Errors
    /// [`Error`]; nothing is half done that the next round would not finish.
    pub async fn round(&self, store: &MyDataStore) -> Result<Round, Error> {
        let namespace = store.namespace().ok_or(Error::NoNamespace)?;
        if store.meta().deletion_timestamp.is_some() {
            return self.delete(store).await;
        }
        if !store.finalizers().iter().any(|one| one == FINALIZER) {
            let mut finalizers = store.finalizers().to_vec();
            finalizers.push(FINALIZER.to_owned());
            self.set_finalizers(store, &finalizers).await?;
        }
        let mut secrets = secrets::read(self.client.clone(), &namespace, store).await?;
        let mut seen = self.look(store, &secrets.access).await?;
        // In a cluster that begins without `tls`, a join token takes the place of `tls.nodes`.
        let of_nodes = children::has_token(seen.stateful_set.as_ref(), seen.pods.values().next());
        let has_token = of_nodes.unwrap_or(store.spec.tls.is_none());
        secrets.speech.nodes.take_if(|_| has_token);
        let mut warnings = self.withdraw(store, &seen).await;
        warnings.extend(seen.observed.oom_kills().map(|message| Warning {
            reason: status::OOM_KILLED,
            message: message.to_owned(),
        }));
        let store = &mut store.clone();
        if let Some(completed) = &secrets.generated.spec {
            store.spec.clone_from(completed);
        }
        seen.password_secret_name
            .clone_from(&secrets.generated.password_secret_name);
        let first_size = seen.stateful_set.as_ref().and_then(volumes::first_size);
        let restarted_at = seen.stateful_set.as_ref().and_then(children::restarted_at);
        let service: Option<Service> = self.api(store).get_opt(&store.name_any()).await?;
        let admission = self
            .admission(store, &secrets, &seen, service.as_ref())
            .await;
        let speeches: Vec<Speech> = seen.pods.values().map(children::speech_of).collect();
        let hosts = self.hosts.read(&self.client).await?;
        let cluster = seen.observed.cluster.as_ref();
        let domains = hosts
            .as_ref()
            .map(|hosts| hosts::domains(&store.spec, hosts, cluster));
        let regions = hosts.as_ref();
        let regions = regions.and_then(|hosts| hosts::regions(&store.spec, hosts, cluster));
        let setting = Setting {
            replicas: seen.observed.replicas,
            first_size: first_size.as_deref(),
            restarted_at: restarted_at.as_deref(),
            speech: secrets.speech.with(&speeches),
            has_token,
            inherited: Inherited::of(seen.stateful_set.as_ref(), service.as_ref()),
            operator_namespace: &self.namespace,
            domains: domains.as_ref(),
            regions: regions.as_ref(),
            evictable: match (&hosts, &domains) {
                (Some(hosts), Some(domains)) => hosts::evictable(hosts, domains, &seen.observed),
                _ => 1,
            },
            holds_clients: admission.holds_clients,
        };
        let mut applied = match problem(store, &secrets, &seen, &setting) {
            _ if store.spec.paused => Ok(false),
            Some(refusal) => Err(refusal),
            None => self.apply_children(store, &seen, &setting).await?,
        };
        if applied.is_ok() && has_token && !store.spec.paused {
            let kept = generated::keep_token(self.client.clone(), store, of_nodes.is_some());
            if let Err(problem) = kept.await? {
                applied = Err(Round::failure("Secret", problem, SOON));
            }
        }
        if applied.is_ok() && admission.lacks_passwords && !store.spec.paused {
            applied = Err(match generated::begin(self.client.clone(), store).await? {
                Ok(()) => Round::new("Password", "generating a password".to_owned(), SOON),
                Err(problem) => Round::failure("Secret", problem, SOON),
            });
        }
        let decision = applied.map(|template_pending| match template_pending {
            true => Decision::Wait(
                "waiting for Kubernetes to observe the updated StatefulSet".to_owned(),
            ),
            false => decide::decide(&seen.observed),
        });
        let mut round = Round {
            degraded: decide::degraded(&seen.observed),
            warnings,
            ..decision.as_ref().map_or_else(Round::clone, round_of)
        };
        let Ok(decision) = decision else {
            self.tell(store, &seen, &round).await?;
            return Ok(round);
        };
        let grown = self.grow_volumes(store, &seen).await?;
        let kept = self.keep_users(store, &secrets, &mut seen).await;
        if admission.holds_clients && round.reason == "Done" {
            round.reason = "Password";
            round.message = "clients are held until all nodes have the user default".to_owned();
            round.again = SOON;
        }
        for problem in grown.err().into_iter().chain(kept.err()) {
            round.add_problem(problem);
        }
        let kept = self.keep_backups(store, &mut seen, &setting, &mut round);
        if let Err(problem) = kept.await? {
            round.add_problem(problem);
        }
        if let Decision::Act(action, _) = &decision {
            let refused = format!("{}; refused: ", round.message);
            // A refusal stays in the status while its action is tried again.
            let mut told = store.status.iter();
            if !told.any(|status| status.message.starts_with(&refused)) {
                self.tell(store, &seen, &round).await?;
            }
            if let Err(refusal) = self.act(store, &seen, &setting, action).await? {
                (round.message, round.failed) = (refused + &refusal, true);
            }
        }
        self.tell(store, &seen, &round).await?;
        Ok(round)
    }

    async fn look(&self, store: &MyDataStore, access: &Arc<Access>) -> Result<Seen, Error> {
        let name = store.name_any();
        let own = ListParams::default().labels(&children::selector_text(&name));
        let stateful_set: Option<StatefulSet> = self.api(store).get_opt(&name).await?;
        let pods = self.api::<KubePod>(store).list(&own).await?;
        let volumes = self.api::<PersistentVolumeClaim>(store).list(&own).await?;

        let of_pods = pods.items.iter().map(|pod| &pod.metadata);
        let of_volumes = volumes.items.iter().map(|volume| &volume.metadata);
        let uids = of_pods.chain(of_volumes);
        let uids = uids.filter_map(|of| Some((of.name.clone()?, of.uid.clone()?)));
        let uids: BTreeMap<String, String> = uids.collect();
        let numbered = |pod: KubePod| Some((ordinal(&name, &pod.name_any())?, pod));
        let pods: BTreeMap<u32, KubePod> = pods.into_iter().filter_map(numbered).collect();
        let asked = pods.iter().filter_map(|(&ordinal, pod)| {
            let ip = pod.status.as_ref()?.pod_ip.clone()?;
            let address = Address {
                at: match ip.contains(':') {
                    true => format!("[{ip}]:{HTTP_PORT}"),
                    false => format!("{ip}:{HTTP_PORT}"),
                },
                is_encrypted: children::speech_of(pod).clients != TlsMode::Disabled,
                access: access.clone(),
            };
            Some(async move {
                (
                    ordinal,
                    self.database.report(address.clone()).await,
                    address,
                )
            })
        });
        let mut reports: BTreeMap<u32, (Address, Report)> = BTreeMap::new();
        let mut troubles: BTreeMap<u32, String> = BTreeMap::new();
        for (ordinal, report, address) in join_all(asked).await {
            match report {
                Ok(report) => drop(reports.insert(ordinal, (address, report))),
                Err(Silence::Refused(why)) => drop(troubles.insert(ordinal, why)),
                Err(Silence::Down) => {}
            }
        }
        // A node that is stopping, or has not heard of the others yet, is asked last.
        let mut born = Vec::from_iter(reports.iter().filter_map(|(ordinal, (address, report))| {
            let stays = pods[ordinal].metadata.deletion_timestamp.is_none();
            let alive = report
                .cluster()?
                .members
                .values()
                .filter(|it| it.alive)
                .count();
            Some(((stays, alive, report.rank()), address, report))
        }));
        born.sort_by_key(|(rank, ..)| *rank);
        // One assessment is enough, because its node asks all others. During an upgrade only some
        // nodes can make one.
        let mut assessment = None;
        for (_, address, ..) in born.iter().rev() {
            assessment = self.database.assessment((*address).clone()).await;
            if assessment.is_some() {
                break;
            }
        }
        let mut cluster = database::combined(born.iter().map(|(.., report)| *report));
        if let Some(cluster) = &mut cluster {
            cluster.health = assessment.and_then(|assessment| assessment.health());
        }

        let status = stateful_set.as_ref().and_then(|set| set.status.clone());
        let revision = status.and_then(|status| status.update_revision);
        let now = Timestamp::now();
        let pods_seen = pods.iter().map(|(&ordinal, pod)| {
            let node = reports.get(&ordinal).map(|(_, report)| report.node());
            let mut seen = pods::seen(pod, node, revision.as_deref(), now);
            seen.trouble = seen.trouble.or(troubles.remove(&ordinal));
            (ordinal, seen)
        });
        let too_small = volumes.items.iter().filter_map(|volume| {
            match volumes::has_to_grow(volume, &store.spec.storage) {
                Ok(has_to) => has_to.then(|| Ok(volume.name_any())),
                Err(why) => Some(Err(why)),
            }
        });
        let too_small = too_small.collect();
        let volumes = volumes.items.iter().filter_map(|volume| {
            let name_of_pod = volume.name_any().strip_prefix("data-")?.to_owned();
            ordinal(&name, &name_of_pod)
        });
        let before = store.status.clone().unwrap_or_default();
        let observed = Observed {
            wanted: wanted(store),
            was_born: before.cluster_id.is_some(),
            replicas: stateful_set.as_ref().map(|set| {
                set.spec
                    .as_ref()
                    .and_then(|spec| spec.replicas)
                    .unwrap_or(1) as u32
            }),
            was_creating: status::was_creating(store),
            was_rolling: status::was_rolling(store),
            pods: pods_seen.collect(),
            volumes: volumes.collect::<BTreeSet<u32>>(),
            cluster,
            name,
        };
        let someone = || reports.values().next().map(|(address, _)| address.clone());
        Ok(Seen {
            address: born
                .last()
                .map(|(_, address, ..)| (*address).clone())
                .or_else(someone),
            epoch: born
                .iter()
                .map(|(.., report)| report.epoch())
                .max()
                .unwrap_or(0),
            members: Vec::from_iter(born.iter().map(|(_, address, _)| (*address).clone())),
            password_secret_name: before.password_secret_name,
            observed,
            stateful_set,
            pods,
            too_small,
            users: before.users,
            restore: before.restore,
            backups: before.backups,
            uids,
        })
    }

    /// Carries an action out. The inner error is a refusal in words.
    async fn act(
        &self,
        store: &MyDataStore,
        seen: &Seen,
        setting: &Setting<'_>,
        action: &Action,
    ) -> Result<Result<(), String>, Error> {
        let name = store.name_any();
        match action {
            Action::SetReplicas(replicas) => {
                let setting = Setting {
                    replicas: Some(*replicas),
                    ..*setting
                };
                let applied = self.apply_children(store, seen, &setting);
                return Ok(applied.await?.map(drop).map_err(|refusal| refusal.message));
            }
            Action::RestartPod(ordinal) => {
                let pods = self.api::<KubePod>(store);
                let pod = format!("{name}-{ordinal}");
                gone(pods.delete(&pod, &only(seen.uids.get(&pod))).await)?;
            }
            Action::DeleteVolume(ordinal) => {
                let volumes = self.api::<PersistentVolumeClaim>(store);
                let volume = format!("data-{name}-{ordinal}");
                gone(volumes.delete(&volume, &only(seen.uids.get(&volume))).await)?;
            }
            Action::Init => {
                let spec = &store.spec;
                let [n, r, w] = Quorums::wanted(spec).values();
                let body = json!({
                    "nodes": spec.size, "n": n, "r": r, "w": w,
                    "partition_count": spec.partition_count,
                });
                return Ok(self.post(seen, "/v1/init", body).await);
            }
            Action::Ring(change) => {
                let Some(cluster) = &seen.observed.cluster else {
                    return Ok(Err("no node responds".to_owned()));
                };
                let mut body = change_body(change, &cluster.quorums);
                // An abort or exclusion is about the change under way, and is named by it.
                if !matches!(change, Change::Abort | Change::Exclude(_)) {
                    body["request"] = json!(decide::request_id(cluster, change));
                }
                return Ok(self.post(seen, "/v1/transition", body).await);
            }
        }
        Ok(Ok(()))
    }

    async fn post(&self, seen: &Seen, path: &str, body: Value) -> Result<(), String> {
        self.ask(seen, Method::POST, path, body).await.map(drop)
    }

    async fn ask(
        &self,
        seen: &Seen,
        method: Method,
        path: &str,
        body: Value,
    ) -> Result<Value, String> {
        let address = seen.address.clone().ok_or("no node responds")?;
        self.database
            .ask(address, method, path.to_owned(), body)
            .await
    }

    /// Without the patience that a change of the ring needs: what comes after it in the round may
    /// be more urgent.
    async fn ask_soon(
        &self,
        seen: &Seen,
        method: Method,
        path: &str,
        body: Value,
    ) -> Result<Value, String> {
        let answer = tokio::time::timeout(SOON_ANSWERED, self.ask(seen, method, path, body));
        answer
            .await
            .unwrap_or_else(|_| Err("the node has not responded yet".to_owned()))
    }

    /// Asks for larger volumes where the resource does. The inner error is a refusal in words.
    async fn grow_volumes(
        &self,
        store: &MyDataStore,
        seen: &Seen,
    ) -> Result<Result<(), String>, Error> {
        if store.spec.paused {
            return Ok(Ok(()));
        }
        let too_small = match &seen.too_small {
            Ok(too_small) => too_small,
            Err(why) => return Ok(Err(why.clone())),
        };
        let api = self.api::<PersistentVolumeClaim>(store);
        for volume in too_small {
            let requests = json!({"requests": {"storage": store.spec.storage.size}});
            let larger = Patch::Merge(json!({"spec": {"resources": requests}}));
            match api.patch(volume, &PatchParams::default(), &larger).await {
                Err(kube::Error::Api(status)) if [403, 422].contains(&status.code) => {
                    return Ok(Err(format!("cannot expand {volume}: {}", status.message)));
                }
                grown => gone(grown)?,
            }
        }
        Ok(Ok(()))
    }

    /// Has the database's users be as the resource describes them, where there is a cluster. The
    /// operator's own comes first: it has to get in when `default` may do nothing any more.
    async fn keep_users(
        &self,
        store: &MyDataStore,
        secrets: &Secrets,
        seen: &mut Seen,
    ) -> Result<(), String> {
        if seen.observed.cluster.is_none() || store.spec.paused {
            return Ok(());
        }
        if let Some(problem) = &secrets.users_problem {
            return Err(problem.clone());
        }
        let are_stopping = seen.observed.pods.values().all(|pod| pod.terminating);
        if are_stopping || secrets.users.is_empty() && seen.users.is_empty() {
            return Ok(());
        }
        let answer = self
            .ask_soon(seen, Method::GET, "/v1/users", Value::Null)
            .await;
        let shown = database::users_shown(&answer.map_err(|why| format!("users: {why}"))?);
        let kept = seen.users.clone();
        for change in users::changes(&secrets.users, &kept, &shown) {
            let (name, done) = match change {
                users::Change::Set(user) => {
                    let path = format!("/v1/users/{}", user.name);
                    let set = self
                        .ask_soon(seen, Method::PUT, &path, json!(user.words))
                        .await;
                    let status = set.map(|is_now| user.status(&database::shown(&is_now)));
                    (&*user.name, status.map(Some))
                }
                users::Change::Delete(name) => {
                    let path = format!("/v1/users/{name}");
                    (
                        name,
                        self.ask_soon(seen, Method::DELETE, &path, Value::Null)
                            .await
                            .map(|_| None),
                    )
                }
            };
            let status = done.map_err(|why| format!("users: {name}: {why}"))?;
            seen.users.retain(|one| one.name != name);
            seen.users.extend(status);
        }
        let is_wanted = |one: &UserStatus| secrets.users.iter().any(|user| user.name == one.name);
        seen.users.retain(is_wanted);
        Ok(())
    }

    async fn set_finalizers(
        &self,
        store: &MyDataStore,
        finalizers: &[String],
    ) -> Result<(), Error> {
        // The version makes sure that nobody else's finalizer is lost.
        let body = json!({"metadata": {
            "finalizers": finalizers, "resourceVersion": store.resource_version(),
        }});
        let api = self.api::<MyDataStore>(store);
        api.patch(
            &store.name_any(),
            &PatchParams::default(),
            &Patch::Merge(&body),
        )
        .await?;
        Ok(())
    }

    /// Whether the kind of resource itself is being deleted, and all resources with it: somebody
    /// uninstalls the operator.
    async fn is_uninstalled(&self) -> Result<bool, Error> {
        let api: Api<CustomResourceDefinition> = Api::all(self.client.clone());
        match api.get_opt(MyDataStore::crd_name()).await {
            Ok(found) => Ok(found.is_some_and(|found| found.metadata.deletion_timestamp.is_some())),
            // By manifests of earlier versions the operator may not ask.
            Err(kube::Error::Api(status)) if status.code == 403 => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Has the children belong to nobody, so that they stay when the resource goes. A resource of
    /// the same name takes them over.
    async fn set_free(&self, store: &MyDataStore) -> Result<(), Error> {
        let own = ListParams::default().labels(&children::selector_text(&store.name_any()));
        for kind in children::kinds() {
            let api = self.any(store, &kind);
            let found = match api.list(&own).await {
                // There are no ServiceMonitors everywhere.
                Err(kube::Error::Api(status)) if status.code == 404 => continue,
                // The manifests of earlier versions permit no Jobs, so there are none.
                Err(kube::Error::Api(status)) if status.code == 403 && kind.group == "batch" => {
                    continue;
                }
                found => found?,
            };
            for child in found {
                let mut owners = child.owner_references().to_vec();
                let count = owners.len();
                owners.retain(|owner| Some(&owner.uid) != store.uid().as_ref());
                if owners.len() < count {
                    let body = json!({"metadata": {
                        "ownerReferences": owners, "resourceVersion": child.resource_version(),
                    }});
                    let (name, params) = (child.name_any(), PatchParams::default());
                    api.patch(&name, &params, &Patch::Merge(&body)).await?;
                }
            }
        }
        Ok(())
    }

    /// The resource is being deleted: its children go by ownership; its volumes stay unless told
    /// otherwise. If it only goes with the operator, the database stays.
    async fn delete(&self, store: &MyDataStore) -> Result<Round, Error> {
        let name = store.name_any();
        let is_uninstalled = self.is_uninstalled().await?;
        if is_uninstalled {
            self.set_free(store).await?;
        }
        let stays = store.spec.volume_retention.when_deleted == Retention::Retain;
        if !stays && !is_uninstalled {
            let own = ListParams::default().labels(&children::selector_text(&name));
            let volumes = self.api::<PersistentVolumeClaim>(store);
            for volume in volumes.list(&own).await? {
                let this = only(volume.metadata.uid.as_ref());
                gone(volumes.delete(&volume.name_any(), &this).await)?;
            }
        }
        if store.finalizers().iter().any(|one| one == FINALIZER) {
            let mut finalizers = store.finalizers().to_vec();
            finalizers.retain(|one| one != FINALIZER);
            self.set_finalizers(store, &finalizers).await?;
        }
        let message = match (is_uninstalled, stays) {
            (true, _) => "the operator was uninstalled; the database keeps running",
            (_, true) => "deleted; the volumes are retained",
            (_, false) => "deleted, including the volumes",
        };
        Ok(Round::new("Deleted", message.to_owned(), LATER))
    }

    /// Whether there is nothing to do for a resource that was as it was asked for. Cheaper than a
    /// round, which also looks after the children.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn is_at_rest(&self, store: &MyDataStore) -> Result<bool, Error> {
        let namespace = store.namespace().ok_or(Error::NoNamespace)?;
        let secrets = secrets::read(self.client.clone(), &namespace, store).await?;
        let seen = self.look(store, &secrets.access).await?;
        Ok(decide::decide(&seen.observed) == Decision::Done)
    }
}

/// Why no new pod could start: with these Secrets, or on the volumes that exist.
fn problem(
    store: &MyDataStore,
    secrets: &Secrets,
    seen: &Seen,
    setting: &Setting<'_>,
) -> Option<Round> {
    let lacks_gossip_key = setting.speech.nodes.is_some()
        && secrets.speech.nodes.is_none()
        && secrets.speech.has_certificate();
    let lacking = lacks_gossip_key.then(|| {
        "tls: `gossip.key` is required until all nodes have restarted without it".to_owned()
    });
    if let Some(problem) = secrets.problem.clone().or(lacking) {
        return Some(Round::failure("Secret", problem, SOON));
    }
    let ready = seen.pods.values().filter(|pod| pods::is_ready(pod));
    let engines = ready.map(|pod| children::setting_of(pod, "engine"));
    let problem = settings::engine_problem(&store.spec.config, engines)?;
    Some(Round::failure("Invalid", problem, LATER))
}

/// Deletes this object only, and not another one that has its name by now.
fn only(uid: Option<&String>) -> DeleteParams {
    DeleteParams {
        preconditions: uid.map(|uid| Preconditions {
            uid: Some(uid.clone()),
            resource_version: None,
        }),
        ..DeleteParams::default()
    }
}

/// What is not there need not be deleted.
fn gone<T>(deleted: Result<T, kube::Error>) -> Result<(), kube::Error> {
    match deleted {
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
        deleted => deleted.map(drop),
    }
}

fn wanted(store: &MyDataStore) -> Wanted {
    let spec = &store.spec;
    Wanted {
        size: spec.size,
        quorums: Quorums::wanted(spec),
        paused: spec.paused,
        delete_scaled_volumes: spec.volume_retention.when_scaled == Retention::Delete,
    }
}

fn change_body(change: &Change, present: &Quorums) -> Value {
    match change {
        // Without an N, the third node would raise it, whatever the resource says.
        Change::Join(nodes) => {
            let [n, r, w] = present.values();
            json!({"action": "join", "nodes": nodes, "n": n, "r": r, "w": w})
        }
        Change::Leave(nodes) => json!({"action": "leave", "nodes": nodes}),
        Change::Replace { dead, with } => {
            // Nodes of 0.6.0 take only a string.
            let with = match &with[..] {
                [one] => json!(one),
                several => json!(several),
            };
            json!({"action": "replace", "nodes": dead, "with": with})
        }
        Change::Remove(node) => json!({"action": "remove", "nodes": [node]}),
        Change::Quorums(quorums) => {
            let [n, r, w] = quorums.values();
            json!({"action": "quorums", "n": n, "r": r, "w": w})
        }
        Change::Abort => json!({"action": "abort"}),
        Change::Exclude(node) => json!({"action": "exclude", "nodes": [node]}),
    }
}

fn round_of(decision: &Decision) -> Round {
    let (message, reason, again) = match decision {
        Decision::Done => (String::new(), "Done", LATER),
        Decision::Wait(why) => (why.clone(), "Waiting", SOON),
        Decision::Act(action, why) => {
            let reason = match action {
                Action::SetReplicas(_) => "Pods",
                Action::Init => "Birth",
                Action::Ring(_) => "RingChange",
                Action::RestartPod(_) => "Restart",
                Action::DeleteVolume(_) => "Volume",
            };
            (why.clone(), reason, SOON)
        }
    };
    Round::new(reason, message, again)
}
