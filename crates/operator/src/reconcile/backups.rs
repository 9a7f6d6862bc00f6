//! Keeps the CronJob of `spec.backups` and the Job of `spec.restoreFrom`.
//!
//! A problem with either is reported in the status, and holds up nothing else.

use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use kube::api::{DeleteParams, DynamicObject, ListParams, Patch, PatchParams};

use super::apply::REJECTIONS;
use super::{Context, Error, MANAGER, Round, SOON, Seen, Warning, gone};
use crate::children::{self, Child, Setting};
use crate::crd::{BackupStatus, MyDataStore, RestoreFrom, RestoreState, RestoreStatus, TlsMode};
use crate::problem::{Problem, reported};
use crate::{backups, jobs, status};

impl<D> Context<D> {
    /// A restore begins once `round` has found the cluster as the resource describes it, with its
    /// users. Until the restore is complete, the round is not done. The inner error is a problem
    /// in words.
    pub(super) async fn keep_backups(
        &self,
        store: &MyDataStore,
        seen: &mut Seen,
        setting: &Setting<'_>,
        round: &mut Round,
    ) -> Result<Result<(), String>, Error> {
        if store.spec.paused || seen.observed.cluster.is_none() {
            return Ok(Ok(()));
        }
        let has_tls = setting.speech.clients != TlsMode::Disabled;
        let is_restored = |seen: &Seen| {
            let state = seen.restore.as_ref().map(|it| it.state);
            store.spec.restore_from.is_none() || state == Some(RestoreState::Complete)
        };
        let mut restored = Ok(());
        match &store.spec.restore_from {
            None => seen.restore = None,
            Some(_) if is_restored(seen) || round.reason != "Done" => {}
            Some(restore) => {
                let kept = self.keep_job(store, restore, has_tls, seen);
                restored = reported("restoreFrom", kept.await)?;
                let running = seen.restore.as_ref();
                if let Some(running) =
                    running.filter(|it| it.state == RestoreState::Running && restored.is_ok())
                {
                    let message = format!("the Job {} is restoring a backup", running.job);
                    (round.reason, round.message, round.again) = ("Restoring", message, SOON);
                }
            }
        }
        let kept = self.keep_cron_job(store, has_tls, is_restored(seen));
        let kept = reported("backups", kept.await)?.map(|results| seen.backups = results);
        let failure = seen.backups.iter().flat_map(|it| &it.failure);
        round.warnings.extend(failure.map(|why| Warning {
            reason: status::BACKUP_FAILED,
            message: format!("backups: {why}"),
        }));
        Ok(restored.and(kept))
    }

    async fn pods_of_jobs(&self, store: &MyDataStore) -> Result<Vec<Pod>, kube::Error> {
        let own = ListParams::default().labels(&backups::selector_text(&store.name_any()));
        Ok(self.api(store).list(&own).await?.items)
    }

    async fn keep_job(
        &self,
        store: &MyDataStore,
        restore: &RestoreFrom,
        has_tls: bool,
        seen: &mut Seen,
    ) -> Result<(), Problem> {
        let job = backups::job(store, restore, has_tls)?;
        let (api, exists) = (
            self.api::<Job>(store),
            self.own(store, &job).await?.is_some(),
        );
        if let Some(earlier) = seen.restore.as_mut().filter(|it| it.job != job.name) {
            let found = api.get_opt(&earlier.job).await?;
            if found.is_some_and(|it| jobs::state(&it) == RestoreState::Complete) {
                earlier.state = RestoreState::Complete;
                return Ok(());
            }
            gone(api.delete(&earlier.job, &DeleteParams::background()).await)?;
        }
        if !exists {
            self.apply(store, &job, false).await?;
        }
        let (found, pods) = (api.get(&job.name).await?, self.pods_of_jobs(store).await?);
        let (job, state) = (job.name, jobs::state(&found));
        seen.restore = Some(RestoreStatus { job, state });
        let Some(why) = jobs::failure(&found, &pods, Timestamp::now()) else {
            return Ok(());
        };
        let remedy = match why.contains("--no-lockout") {
            true => "set credentialsSecretName, so that the operator has a user of its own",
            false => "correct restoreFrom, or delete the Job, to try again",
        };
        Err(format!("{why}; {remedy}").into())
    }

    async fn keep_cron_job(
        &self,
        store: &MyDataStore,
        has_tls: bool,
        is_restored: bool,
    ) -> Result<Option<BackupStatus>, Problem> {
        let Some(wanted) = &store.spec.backups else {
            let name = backups::cron_job_name(store);
            let api = self.any(store, &children::kind::<CronJob>());
            match api.get_metadata(&name).await {
                // By the manifests of earlier versions the operator may not ask.
                Err(kube::Error::Api(status)) if [403, 404].contains(&status.code) => {}
                Ok(found) if children::belongs_to(&found.metadata, store) => {
                    gone(api.delete(&name, &DeleteParams::background()).await)?;
                }
                found => drop(found?),
            }
            return Ok(None);
        };
        let cron_job = backups::cron_job(store, wanted, has_tls, is_restored)?;
        let found = self.own(store, &cron_job).await?;
        self.apply(store, &cron_job, found.is_some()).await?;
        Ok(Some(self.review_jobs(store, &cron_job).await?))
    }

    /// Deletes the waiting Jobs of an outdated template, which may never start and would block the
    /// corrected one. Returns the results of the others.
    async fn review_jobs(
        &self,
        store: &MyDataStore,
        cron_job: &Child,
    ) -> Result<BackupStatus, kube::Error> {
        let own = ListParams::default().labels(&backups::selector_text(&store.name_any()));
        let (api, pods) = (self.api::<Job>(store), self.pods_of_jobs(store).await?);
        let mut found = api.list(&own).await?.items;
        found.retain(|job| {
            job.owner_references()
                .iter()
                .any(|it| it.name == cron_job.name)
        });
        let current = &cron_job.body["spec"]["jobTemplate"]["metadata"]["annotations"];
        let (outdated, others): (Vec<_>, _) = found.into_iter().partition(|job| {
            let template = job.annotations().get(backups::TEMPLATE);
            jobs::is_waiting(job, &pods)
                && template.is_none_or(|it| current[backups::TEMPLATE] != *it)
        });
        for job in outdated {
            gone(
                api.delete(&job.name_any(), &DeleteParams::background())
                    .await,
            )?;
        }
        Ok(jobs::summary(others, &pods, Timestamp::now()))
    }

    /// The existing object of a child, if there is one. Reports one that belongs to something
    /// else, or may not be read.
    async fn own(
        &self,
        store: &MyDataStore,
        child: &Child,
    ) -> Result<Option<DynamicObject>, Problem> {
        let (kind, name) = (&child.resource.kind, &child.name);
        let why = match self.any(store, &child.resource).get_opt(name).await {
            Err(kube::Error::Api(status)) if status.code == 403 => format!(
                "the operator is not permitted to read a {kind}: apply the manifests that match \
                 its version"
            ),
            Ok(Some(found)) if !children::belongs_to(&found.metadata, store) => {
                format!("the {kind} {name} already exists and is not part of this database")
            }
            found => return Ok(found?),
        };
        Err(why.into())
    }

    /// Without force unless it exists, so that an object that appears meanwhile is a conflict.
    async fn apply(&self, store: &MyDataStore, child: &Child, exists: bool) -> Result<(), Problem> {
        let mut params = PatchParams::apply(MANAGER);
        params.force = exists;
        let api = self.any(store, &child.resource);
        let patch = Patch::Apply(&child.body);
        match api.patch(&child.name, &params, &patch).await {
            Err(kube::Error::Api(status)) if REJECTIONS.contains(&status.code) => {
                let (kind, name) = (&child.resource.kind, &child.name);
                let why = format!("Kubernetes rejected the {kind} {name}: {}", status.message);
                Err(why.into())
            }
            applied => Ok(applied.map(drop)?),
        }
    }
}
