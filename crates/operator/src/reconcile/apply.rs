//! Applies the children of a resource, and never an object that belongs to something else.
//!
//! All names are checked before the first object is written, so a conflict leaves nothing behind.

use kube::ResourceExt;
use kube::api::{Patch, PatchParams};

use super::{Context, Error, LATER, MANAGER, Round, Seen};
use crate::children::{self, Setting};
use crate::crd::MyDataStore;

/// Codes with which the API server rejects a document. Server-side apply answers 500 to one that
/// does not fit the schema, as with `memory: 512MB` or a misspelt field.
pub(super) const REJECTIONS: [u16; 4] = [400, 403, 422, 500];

impl<D> Context<D> {
    /// Applies all children, including the StatefulSet if there is to be one. Returns whether the
    /// pods were compared with another template than the one that the StatefulSet has now. The
    /// inner error is a refusal.
    pub(super) async fn apply_children(
        &self,
        store: &MyDataStore,
        seen: &Seen,
        setting: &Setting<'_>,
    ) -> Result<Result<bool, Round>, Error> {
        let refuse = |reason, why: String| Ok(Err(Round::failure(reason, why, LATER)));
        let all = match children::children(store, setting) {
            Ok(all) => all,
            Err(invalid) => return refuse("Invalid", invalid.to_string()),
        };
        let mut checked = Vec::new();
        for child in all {
            let api = self.any(store, &child.resource);
            let params = PatchParams::apply(MANAGER);
            let params = match api.get_metadata(&child.name).await {
                // Without force, so that an object that appears meanwhile is a conflict.
                Err(kube::Error::Api(status)) if status.code == 404 => params,
                Err(error) => return Err(error.into()),
                Ok(found) if children::belongs_to(&found.metadata, store) => params.force(),
                Ok(_) => {
                    let why = format!(
                        "the {} {} already exists and is not part of this database: create the \
                         resource under another name than `{}`, or delete that object",
                        child.resource.kind,
                        child.name,
                        store.name_any()
                    );
                    return refuse("NameTaken", why);
                }
            };
            checked.push((api, params, child));
        }
        let mut is_pending = false;
        for (api, params, child) in checked {
            let (kind, name) = (&child.resource.kind, &child.name);
            match api.patch(name, &params, &Patch::Apply(&child.body)).await {
                // Whether the kind exists is asked by applying.
                Err(kube::Error::Api(status)) if status.code == 404 && kind == "ServiceMonitor" => {
                }
                Err(kube::Error::Api(status)) if REJECTIONS.contains(&status.code) => {
                    let why = format!("Kubernetes rejected the {kind} {name}: {}", status.message);
                    return refuse("Refused", why);
                }
                applied => {
                    let generation = applied?.metadata.generation;
                    let status = seen.stateful_set.as_ref().and_then(|it| it.status.as_ref());
                    let compared = status.and_then(|status| status.observed_generation);
                    is_pending |= kind == "StatefulSet" && compared != generation;
                }
            }
        }
        Ok(Ok(is_pending))
    }
}
