//! Keeps clients away from a new cluster until its user `default` is as the resource describes it.
//!
//! A cluster is born without passwords, and a connection that is opened then stays logged in. So
//! the Service selects no pod at first, and the network policy admits only the nodes and the
//! operator. The Service's selector is the only record of that. A cluster that has admitted clients
//! is never closed again.

use k8s_openapi::api::core::v1::Service;
use serde_json::Value;
use ureq::http::Method;

use super::{Context, SOON_ANSWERED, Seen};
use crate::children;
use crate::crd::MyDataStore;
use crate::database::{self, Database};
use crate::decide::{self, Action, Decision};
use crate::secrets::{Secrets, generated};
use crate::users::DEFAULT;

/// What a round has to do before clients may connect.
pub(super) struct Admission {
    /// The cluster is to get generated passwords, and has none yet.
    pub(super) lacks_passwords: bool,
    /// Clients have to wait.
    pub(super) holds_clients: bool,
}

impl<D: Database> Context<D> {
    pub(super) async fn admission(
        &self,
        store: &MyDataStore,
        secrets: &Secrets,
        seen: &Seen,
        service: Option<&Service>,
    ) -> Admission {
        let is_new = is_new(seen) || service.is_some_and(children::holds_clients);
        let lacks_passwords =
            secrets.generated.spec.is_none() && generated::is_wanted(&store.spec, is_new);
        let was_set = seen.users.iter().any(|user| user.name == DEFAULT);
        let is_closed = is_new || service.is_none() && !was_set;
        let holds_clients = is_closed
            && (lacks_passwords || store.spec.declares_default_user())
            && !self.is_default_in_force(secrets, seen).await;
        Admission {
            lacks_passwords,
            holds_clients,
        }
    }

    /// Whether all nodes that clients would reach have `default` as the operator has set it. A
    /// change takes a moment to spread.
    async fn is_default_in_force(&self, secrets: &Secrets, seen: &Seen) -> bool {
        let Some(user) = secrets.users.iter().find(|user| user.name == DEFAULT) else {
            return false;
        };
        let mut pods = seen.observed.pods.values();
        if seen.members.is_empty() || pods.any(|pod| pod.ready && pod.node.is_none()) {
            return false;
        }
        for address in &seen.members {
            let path = "/v1/users".to_owned();
            let asked = self
                .database
                .ask(address.clone(), Method::GET, path, Value::Null);
            let Ok(Ok(answer)) = tokio::time::timeout(SOON_ANSWERED, asked).await else {
                return false;
            };
            let shown = database::users_shown(&answer).remove(DEFAULT);
            if !shown.is_some_and(|shown| seen.users.contains(&user.status(&shown))) {
                return false;
            }
        }
        true
    }
}

/// Whether no application can depend on the cluster: it has no volumes, or all are empty.
fn is_new(seen: &Seen) -> bool {
    let observed = &seen.observed;
    let has_nothing = observed.replicas.is_none() && observed.volumes.is_empty();
    !observed.was_born && has_nothing
        || matches!(decide::decide(observed), Decision::Act(Action::Init, _))
}
