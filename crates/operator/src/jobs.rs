//! Reads what Kubernetes reports about the Jobs of backups and restores.

use k8s_openapi::api::batch::v1::{Job, JobCondition};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;

use crate::children::START_S_MAX;
use crate::crd::{BackupStatus, RestoreState};
use crate::pods;

fn condition<'a>(job: &'a Job, type_: &str) -> Option<&'a JobCondition> {
    let mut conditions = job.status.as_ref()?.conditions.iter().flatten();
    conditions.find(|it| it.type_ == type_ && it.status == "True")
}

pub(crate) fn state(job: &Job) -> RestoreState {
    match (condition(job, "Complete"), condition(job, "Failed")) {
        (Some(_), _) => RestoreState::Complete,
        (_, Some(_)) => RestoreState::Failed,
        _ => RestoreState::Running,
    }
}

fn newest_pod<'a>(job: &Job, pods: &'a [Pod]) -> Option<&'a Pod> {
    let own = pods
        .iter()
        .filter(|pod| pod.labels().get("job-name") == job.metadata.name.as_ref());
    own.max_by_key(|pod| pod.creation_timestamp())
}

/// Whether a Job has neither ended nor a pod at work.
pub(crate) fn is_waiting(job: &Job, pods: &[Pod]) -> bool {
    let phase = newest_pod(job, pods).and_then(|pod| pod.status.as_ref()?.phase.as_deref());
    state(job) == RestoreState::Running && !matches!(phase, Some("Running" | "Succeeded"))
}

/// Why a Job has failed, or makes no progress.
pub(crate) fn failure(job: &Job, pods: &[Pod], now: Timestamp) -> Option<String> {
    let (name, pod) = (job.name_any(), newest_pod(job, pods));
    let trouble = pod
        .and_then(|pod| pods::trouble(pod, now))
        .map(|(why, _)| why);
    if let Some(failed) = condition(job, "Failed") {
        let why = trouble.or(failed.message.clone()).unwrap_or_default();
        return Some(format!("the Job {name} has failed: {why}"));
    }
    let since = pod.map_or(job.creation_timestamp(), ResourceExt::creation_timestamp);
    let is_late = !pods::is_within(since.as_ref(), START_S_MAX.into(), now);
    // A host or a volume may be on its way, but not a claim that does not exist.
    let may_pass = |why: &str| why.starts_with(pods::UNSCHEDULED) && !why.contains("not found");
    let why = match trouble {
        _ if !is_waiting(job, pods) => return None,
        Some(why) if is_late || !may_pass(&why) => why,
        None if is_late => "no pod has started: see `kubectl get events`".to_owned(),
        _ => return None,
    };
    Some(format!("the Job {name} makes no progress: {why}"))
}

/// The last success among the Jobs of a CronJob, and the last failure after it.
pub(crate) fn summary(mut jobs: Vec<Job>, pods: &[Pod], now: Timestamp) -> BackupStatus {
    // One that has not ended comes first: it blocks the schedule, even after a manual backup.
    jobs.sort_by_key(|job| {
        (
            state(job) == RestoreState::Running,
            job.creation_timestamp(),
        )
    });
    let ends = jobs
        .iter()
        .filter_map(|job| job.status.as_ref()?.completion_time.as_ref());
    let mut since = jobs
        .iter()
        .rev()
        .take_while(|job| state(job) != RestoreState::Complete);
    BackupStatus {
        last_success_time: ends.max().map(|time| format!("{:.0}", time.0)),
        failure: since.find_map(|job| failure(job, pods, now)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_pod_gets_time_to_start_unless_it_never_will() {
        let metadata = json!({
            "name": "j", "labels": {"job-name": "j"}, "creationTimestamp": "1970-01-01T00:00:00Z",
        });
        let job: Job = from_value(json!({"metadata": metadata})).unwrap();
        let unscheduled = |why| {
            let condition = json!({"type": "PodScheduled", "status": "False", "message": why});
            json!({"conditions": [condition]})
        };
        for (status, expected) in [
            (json!({"phase": "Running"}), [false, false]),
            (json!({"phase": "Pending"}), [false, true]),
            (unscheduled("Insufficient cpu"), [false, true]),
            (unscheduled("persistentvolumeclaim not found"), [true, true]),
        ] {
            let pods = [from_value(json!({"metadata": metadata, "status": status})).unwrap()];
            let times = [10, 1_000].map(|it| Timestamp::from_second(it).unwrap());
            assert_eq!(
                times.map(|now| failure(&job, &pods, now).is_some()),
                expected,
                "{status}"
            );
        }
    }
}
