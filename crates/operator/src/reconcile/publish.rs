//! Writes a resource's status and events.

use k8s_openapi::api::core::v1::Event;
use k8s_openapi::jiff::Timestamp;
use kube::ResourceExt;
use kube::api::{Patch, PatchParams, PostParams};
use serde_json::json;

use super::{Context, Error, MANAGER, Round, Seen};
use crate::crd::MyDataStore;
use crate::status;

impl<D> Context<D> {
    /// Writes the status if it has changed, and keeps it in `store`.
    pub(super) async fn tell(
        &self,
        store: &mut MyDataStore,
        seen: &Seen,
        round: &Round,
    ) -> Result<(), Error> {
        let mut status = status::status_of(store, &seen.observed, seen.epoch, &seen.users, round);
        status
            .password_secret_name
            .clone_from(&seen.password_secret_name);
        status.restore.clone_from(&seen.restore);
        status.backups.clone_from(&seen.backups);
        if store.status.as_ref() == Some(&status) {
            return Ok(());
        }
        let body = json!({
            "apiVersion": "mydatastore.dev/v1alpha1", "kind": "MyDataStore",
            "metadata": {"name": store.name_any()}, "status": status,
        });
        let params = PatchParams::apply(MANAGER).force();
        let api = self.api::<MyDataStore>(store);
        api.patch_status(&store.name_any(), &params, &Patch::Apply(&body))
            .await?;
        store.status = Some(status);
        Ok(())
    }

    /// Reports a round that ended early, so that an outdated `Ready` does not stay. Does nothing if
    /// the round has written a status itself.
    pub(crate) async fn tell_error(&self, store: &MyDataStore, round: &Round) {
        if store.namespace().is_none() {
            return;
        }
        let patch = Patch::Merge(json!({
            "metadata": {"resourceVersion": store.resource_version()},
            "status": {"message": round.message, "conditions": status::unknown(store, round)},
        }));
        let (api, params) = (self.api::<MyDataStore>(store), PatchParams::default());
        if let Err(error) = api.patch_status(&store.name_any(), &params, &patch).await {
            tracing::debug!(%error, "cannot report an error in the status");
        }
    }

    /// Creates an event. That it cannot be written is no reason to stop.
    pub(crate) async fn event(
        &self,
        store: &MyDataStore,
        is_warning: bool,
        reason: &str,
        message: &str,
    ) {
        let Some(namespace) = store.namespace() else {
            return;
        };
        let now = format!("{:.0}", Timestamp::now());
        let body = json!({
            "metadata": {"generateName": format!("{}-", store.name_any()), "namespace": namespace},
            "involvedObject": {
                "apiVersion": "mydatastore.dev/v1alpha1", "kind": "MyDataStore",
                "name": store.name_any(),
                "namespace": namespace, "uid": store.uid(),
                "resourceVersion": store.resource_version(),
            },
            "type": if is_warning { "Warning" } else { "Normal" },
            "reason": reason, "message": message, "source": {"component": MANAGER},
            "firstTimestamp": now, "lastTimestamp": now, "count": 1,
        });
        let Ok(event) = serde_json::from_value::<Event>(body) else {
            return;
        };
        let api = self.api::<Event>(store);
        if let Err(error) = api.create(&PostParams::default(), &event).await {
            tracing::warn!(%error, "cannot create an event");
        }
    }
}
