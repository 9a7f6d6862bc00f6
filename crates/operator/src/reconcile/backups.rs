//! Keeps the CronJob of `spec.backups` and the Job of `spec.restoreFrom`.
//!
//! A problem with either is reported in the status, and holds up nothing else.

use k8s_openapi::api::batch::v1::CronJob;
use kube::api::{DeleteParams, DynamicObject, Patch, PatchParams};

use super::apply::REJECTIONS;
use super::{Context, Error, MANAGER, Round, SOON, Seen, gone};
use crate::backups;
use crate::children::{self, Child, Setting};
use crate::crd::{MyDataStore, RestoreFrom, RestoreState, RestoreStatus, TlsMode};
use crate::problem::{Problem, reported};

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
                if let Some(running) = running.filter(|it| it.state == RestoreState::Running) {
                    let message = format!("the Job {} is restoring a backup", running.job);
                    (round.reason, round.message, round.again) = ("Restoring", message, SOON);
                }
            }
        }
        let kept = self.keep_cron_job(store, has_tls, is_restored(seen));
        Ok(restored.and(reported("backups", kept.await)?))
    }

    async fn keep_job(
        &self,
        store: &MyDataStore,
        restore: &RestoreFrom,
        has_tls: bool,
        seen: &mut Seen,
    ) -> Result<(), Problem> {
        let job = backups::job(store, restore, has_tls)?;
        if let Some(earlier) = seen.restore.as_ref().filter(|it| it.job != job.name) {
            let jobs = self.any(store, &job.resource);
            gone(jobs.delete(&earlier.job, &DeleteParams::background()).await)?;
        }
        let state = match self.own(store, &job).await? {
            Some(found) => backups::state_of(&found.data["status"]),
            None => {
                self.apply(store, &job, false).await?;
                RestoreState::Running
            }
        };
        let job = job.name;
        let failure = format!(
            "the Job {job} has failed: see `kubectl logs job/{job}`, and delete it to try again"
        );
        seen.restore = Some(RestoreStatus { job, state });
        match state {
            RestoreState::Failed => Err(failure.into()),
            RestoreState::Running | RestoreState::Complete => Ok(()),
        }
    }

    async fn keep_cron_job(
        &self,
        store: &MyDataStore,
        has_tls: bool,
        is_restored: bool,
    ) -> Result<(), Problem> {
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
            return Ok(());
        };
        let cron_job = backups::cron_job(store, wanted, has_tls, is_restored)?;
        let found = self.own(store, &cron_job).await?;
        self.apply(store, &cron_job, found.is_some()).await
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
