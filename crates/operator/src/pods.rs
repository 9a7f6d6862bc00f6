//! Reads what Kubernetes reports about a pod: whether it serves, and why not.

use k8s_openapi::api::core::v1::{ContainerStateTerminated, ContainerStatus, Pod as KubePod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;

use crate::children::{NODE_CONTAINER, START_S_MAX};
use crate::decide::{Node, Pod};

/// At most this many characters of a container's last log line are reported.
const TROUBLE_LETTERS: usize = 300;

/// An exit explains why the next container is not ready for this long, seconds.
const EXIT_RELEVANT_S: i64 = 120;

/// An OOM kill is reported for as long as Kubernetes keeps events by default, seconds.
const OOM_REPORTED_S: i64 = 3_600;

/// Time for the kubelet to remove a pod after its grace period, seconds.
const REMOVAL_S: i64 = 10;

/// How the trouble of a pod without a host begins.
pub(crate) const UNSCHEDULED: &str = "cannot be scheduled";

/// A pod as decisions see it. `revision` is that of the StatefulSet's current template.
pub(crate) fn seen(
    pod: &KubePod,
    node: Option<Node>,
    revision: Option<&str>,
    now: Timestamp,
) -> Pod {
    let metadata = &pod.metadata;
    let made_from = pod.labels().get("controller-revision-hash");
    let up_to_date = revision.is_none() || made_from.map(String::as_str) == revision;
    let trouble = trouble(pod, now);
    let is_in_transit = match &metadata.deletion_timestamp {
        // This is the end of the grace period.
        Some(deadline) => is_within(Some(deadline), REMOVAL_S, now),
        None => {
            let created = metadata.creation_timestamp.as_ref();
            let has_failed = trouble.is_some() || containers(pod).any(|it| it.restart_count > 0);
            up_to_date && !has_failed && is_within(created, START_S_MAX.into(), now)
        }
    };
    Pod {
        ready: is_ready(pod),
        terminating: metadata.deletion_timestamp.is_some(),
        up_to_date,
        node,
        is_stuck: trouble.as_ref().is_some_and(|(_, is_stuck)| *is_stuck),
        trouble: trouble.map(|(trouble, _)| trouble),
        is_in_transit,
        oom_kill: oom_kill(pod, now),
    }
}

/// Whether the pod's condition `Ready` is true.
pub(crate) fn is_ready(pod: &KubePod) -> bool {
    let conditions = pod.status.iter().flat_map(|it| &it.conditions);
    let mut conditions = conditions.flatten();
    conditions.any(|one| one.type_ == "Ready" && one.status == "True")
}

/// Whether at most `seconds` have passed since `time`. An unknown time counts as recent.
pub(crate) fn is_within(time: Option<&Time>, seconds: i64, now: Timestamp) -> bool {
    time.is_none_or(|time| now.as_second() - time.0.as_second() <= seconds)
}

fn containers(pod: &KubePod) -> impl Iterator<Item = &ContainerStatus> {
    let lists = pod.status.iter().flat_map(|it| &it.container_statuses);
    lists.flatten()
}

/// The container's exits that Kubernetes remembers, the latest first.
fn exits(container: &ContainerStatus) -> impl Iterator<Item = &ContainerStateTerminated> {
    let states = [&container.state, &container.last_state];
    states.into_iter().flatten().flat_map(|it| &it.terminated)
}

/// Describes a recent OOM kill, even if the container is ready again.
fn oom_kill(pod: &KubePod, now: Timestamp) -> Option<String> {
    let (name, exit) = containers(pod).find_map(|container| {
        let exit = exits(container).find(|exit| exit.reason.as_deref() == Some("OOMKilled"))?;
        let is_recent = is_within(exit.finished_at.as_ref(), OOM_REPORTED_S, now);
        is_recent.then_some((&container.name, exit))
    })?;
    let mut specs = pod.spec.iter().flat_map(|spec| &spec.containers);
    let resources = specs.find(|it| it.name == *name);
    let limit = resources.and_then(|it| it.resources.as_ref()?.limits.as_ref()?.get("memory"));
    let subject = match name == NODE_CONTAINER {
        true => pod.name_any(),
        false => format!("the sidecar {name} of {}", pod.name_any()),
    };
    let time = exit.finished_at.as_ref();
    let time = time.map_or_else(String::new, |time| format!(" at {:.0}", time.0));
    let cause = match limit {
        Some(limit) => format!("its memory limit is {}", limit.0),
        None => "it has no memory limit, and its host ran out of memory".to_owned(),
    };
    Some(format!("{subject} was OOMKilled{time}: {cause}"))
}

/// Why a pod does not serve, and whether it is stuck: it does not run, and will not by itself.
pub(crate) fn trouble(pod: &KubePod, now: Timestamp) -> Option<(String, bool)> {
    if pod.metadata.deletion_timestamp.is_some() {
        return None;
    }
    let mut unready = containers(pod).filter(|one| !one.ready);
    let of_container = unready.find_map(|one| container_trouble(one, now));
    let mut conditions = pod.status.as_ref()?.conditions.iter().flatten();
    of_container.or_else(|| {
        let one = conditions.find(|one| one.type_ == "PodScheduled" && one.status == "False")?;
        let why = one.message.as_deref().unwrap_or("reason unknown");
        Some((format!("{UNSCHEDULED}: {why}"), true))
    })
}

fn container_trouble(container: &ContainerStatus, now: Timestamp) -> Option<(String, bool)> {
    let state = container.state.as_ref();
    // The other reasons are part of a normal start.
    let waiting = state.and_then(|it| it.waiting.as_ref()).filter(|waiting| {
        let reason = waiting.reason.as_deref();
        !matches!(reason, None | Some("ContainerCreating" | "PodInitializing"))
    });
    let runs = state.is_some_and(|state| state.running.is_some());
    let exit = exits(container).next();
    let exit = exit.filter(|it| !runs || is_within(it.finished_at.as_ref(), EXIT_RELEVANT_S, now));
    // The same words while it waits for its next start and while it tries.
    let (what, said) = match (exit, waiting) {
        (Some(exit), _) => {
            let reason = exit.reason.as_deref().filter(|reason| *reason != "Error");
            let (reason, code) = (reason.unwrap_or("terminated"), exit.exit_code);
            (format!("{reason} with exit code {code}"), &exit.message)
        }
        (None, Some(waiting)) => (waiting.reason.clone().unwrap_or_default(), &waiting.message),
        (None, None) => return None,
    };
    let mut lines = said.iter().flat_map(|said| said.lines().rev());
    let told = match lines.find(|line| !line.trim().is_empty()) {
        Some(line) => {
            let line: String = line.trim().chars().take(TROUBLE_LETTERS).collect();
            format!("{what}: {line}")
        }
        None => what,
    };
    Some((told, waiting.is_some()))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn time(clock: &str) -> String {
        format!("2026-01-01T{clock}Z")
    }

    /// A pod at noon.
    fn pod(mut metadata: Value, status: Value) -> Pod {
        metadata["name"] = json!("shop-0");
        let node = json!({"name": "mydatastore", "resources": {"limits": {"memory": "512Mi"}}});
        let pod = json!({"metadata": metadata, "spec": {"containers": [node]}, "status": status});
        let now = time("12:00:00").parse().unwrap();
        seen(&serde_json::from_value(pod).unwrap(), None, None, now)
    }

    fn told(status: Value) -> Option<(String, bool)> {
        let pod = pod(json!({}), status);
        Some((pod.trouble?, pod.is_stuck))
    }

    fn container(state: Value, last: Value) -> Value {
        json!({"containerStatuses": [{
            "name": "mydatastore", "image": "", "imageID": "", "ready": false, "restartCount": 1,
            "state": state, "lastState": last,
        }]})
    }

    fn killed(clock: &str) -> Value {
        let exit = json!({"exitCode": 137, "reason": "OOMKilled", "finishedAt": time(clock)});
        container(json!({"running": {}}), json!({"terminated": exit}))
    }

    #[test]
    fn a_node_that_ends_says_why_in_the_same_words_between_its_starts() {
        let last = json!({"terminated": {"exitCode": 2, "reason": "Error",
            "message": "starting\nerror: the disk is full\n"}});
        let words = "terminated with exit code 2: error: the disk is full".to_owned();
        let waits = json!({"waiting": {"reason": "CrashLoopBackOff", "message": "back-off 10s"}});
        assert_eq!(
            told(container(waits, last.clone())),
            Some((words.clone(), true))
        );
        assert_eq!(
            told(container(last.clone(), json!({}))),
            Some((words.clone(), false))
        );
        assert_eq!(
            told(container(json!({"running": {}}), last)),
            Some((words, false))
        );
    }

    #[test]
    fn a_pod_without_image_or_host_says_so_and_one_that_starts_says_nothing() {
        let waits = |reason: &str| json!({"waiting": {"reason": reason, "message": "no such tag"}});
        let image = told(container(waits("ImagePullBackOff"), json!({})));
        assert_eq!(
            image,
            Some(("ImagePullBackOff: no such tag".to_owned(), true))
        );
        assert_eq!(told(container(waits("ContainerCreating"), json!({}))), None);
        assert_eq!(told(json!({})), None);
        let host = told(
            json!({"conditions": [{"type": "PodScheduled", "status": "False",
            "message": "0/3 nodes are available: 3 Insufficient cpu."}]}),
        );
        assert!(host.is_some_and(|(why, is_stuck)| why.contains("Insufficient cpu") && is_stuck));
    }

    #[test]
    fn an_exit_does_not_explain_a_later_outage_or_a_deletion() {
        let words = "OOMKilled with exit code 137".to_owned();
        assert_eq!(told(killed("11:59:50")), Some((words, false)));
        assert_eq!(told(killed("11:53:00")), None);
        let deleted = json!({"deletionTimestamp": time("12:00:30")});
        assert_eq!(pod(deleted, killed("11:59:50")).trouble, None);
    }

    #[test]
    fn an_oom_kill_is_reported_for_an_hour() {
        let reported = |status: Value| pod(json!({}), status).oom_kill;
        let mut status = killed("11:00:00");
        status["containerStatuses"][0]["ready"] = json!(true);
        assert_eq!(
            reported(status.clone()).unwrap(),
            "shop-0 was OOMKilled at 2026-01-01T11:00:00Z: its memory limit is 512Mi"
        );
        status["containerStatuses"][0]["name"] = json!("shipper");
        let sidecar = reported(status).unwrap();
        assert!(sidecar.starts_with("the sidecar shipper of shop-0"));
        assert!(sidecar.contains("no memory limit"), "{sidecar}");
        assert_eq!(reported(killed("10:59:59")), None);
    }

    #[test]
    fn a_pod_is_in_transit_only_while_its_stop_or_first_start_is_on_time() {
        for (field, clock, status, expected) in [
            ("deletionTimestamp", "12:00:20", json!({}), true),
            ("deletionTimestamp", "11:59:00", json!({}), false),
            ("creationTimestamp", "11:59:00", json!({}), true),
            ("creationTimestamp", "11:54:00", json!({}), false),
            ("creationTimestamp", "11:56:00", killed("11:57:00"), false),
        ] {
            let pod = pod(json!({field: time(clock)}), status);
            assert_eq!(pod.is_in_transit, expected, "{field} {clock}");
        }
    }
}
