//! Takes the pods of dead nodes out of the Service.
//!
//! The operator sets the pod's condition `Ready` to false, as Kubernetes itself does once it gives
//! up a host. It never sets it to true: a kubelet that runs restores the result of its own probe.
//! So the Service does not depend on the operator, and a mistake corrects itself.

use k8s_openapi::api::core::v1::Pod as KubePod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use kube::api::{Patch, PatchParams};
use serde_json::json;

use super::{Context, Seen, Warning};
use crate::crd::MyDataStore;
use crate::decide;

const REASON: &str = "NodeDown";

impl<D> Context<D> {
    /// Withdraws the pods that [`decide::to_withdraw`] names. A failure does not end the round.
    pub(super) async fn withdraw(&self, store: &MyDataStore, seen: &Seen) -> Vec<Warning> {
        let mut warnings = Vec::new();
        let ordinals = decide::to_withdraw(&seen.observed);
        for pod in ordinals.iter().filter_map(|it| seen.pods.get(it)) {
            let name = pod.name_any();
            let status = pod.status.clone().unwrap_or_default();
            let mut conditions = status.conditions.unwrap_or_default();
            for ready in conditions.iter_mut().filter(|it| it.type_ == "Ready") {
                "False".clone_into(&mut ready.status);
                ready.reason = Some(REASON.to_owned());
                ready.message = Some("the other nodes of the database cannot reach it".to_owned());
                ready.last_transition_time = Some(Time(Timestamp::now()));
            }
            // The version makes the patch fail if the kubelet has reported since.
            let patch = Patch::Merge(json!({
                "metadata": {"resourceVersion": pod.resource_version()},
                "status": {"conditions": conditions},
            }));
            let (api, params) = (self.api::<KubePod>(store), PatchParams::default());
            let message = match api.patch_status(&name, &params, &patch).await {
                Ok(_) => format!("{name} is down, and was removed from the Service"),
                Err(kube::Error::Api(status)) if [404, 409].contains(&status.code) => continue,
                Err(error) => format!("{name} is down, and is still in the Service: {error}"),
            };
            warnings.push(Warning {
                reason: REASON,
                message,
            });
        }
        warnings
    }
}
