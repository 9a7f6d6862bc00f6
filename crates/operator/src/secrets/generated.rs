//! The passwords that the operator generates for a cluster whose `users` leave out `default`, and
//! the [join token](keep_token).
//!
//! The passwords are in three Secrets, which have no owner and so stay with the volumes. The rest
//! of the operator sees a resource that names these Secrets, as a person could have written it. No
//! pod refers to them, so they restart nothing.
//!
//! **Invariants**
//!
//! 1. A cluster has generated passwords from the one write of [`begin`] on.
//! 2. The password of `default` is never replaced unasked. The operator's Secret has a copy, from
//!    which a lost Secret is restored.
//! 3. The operator also logs in as `default`, so it can replace its own lost password.
//! 4. If both are lost, nothing changes until a person supplies the password.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, Patch, PatchParams, PostParams};
use kube::{Client, ResourceExt};
use mds_tls::Token;
use serde_json::json;

use super::{Read, Reader, allowed};
use crate::children;
use crate::crd::{MyDataStore, MyDataStoreSpec, SecretKey, User};
use crate::database::Login;
use crate::problem::{Problem, reported};
use crate::users::DEFAULT;

/// The field of the resource that problems are reported under.
pub(super) const FIELD: &str = "generatePassword";

const OPERATOR_USER: &str = "generated-operator";
const METRICS_USER: &str = "generated-metrics";

/// The entry of the operator's Secret that has the password of `default`.
const COPY: &str = "default-password";

/// What `default` may do in a new cluster.
const ALL_RULES: [&str; 3] = ["~*", "&*", "+@all"];

/// What is known about the generated passwords of a cluster.
#[derive(Default)]
pub struct Generated {
    /// The resource's spec, completed with their users and Secrets. None: there are none.
    pub spec: Option<MyDataStoreSpec>,
    /// The Secret with the password of `default`, unless the resource decides on that user.
    pub password_secret_name: Option<String>,
    /// Further ways for the operator to log in.
    pub(super) logins: Vec<Login>,
}

fn password_secret(store: &MyDataStore) -> String {
    format!("{}-default-password", store.name_any())
}

fn operator_secret(store: &MyDataStore) -> String {
    format!("{}-operator-login", store.name_any())
}

fn metrics_secret(store: &MyDataStore) -> String {
    format!("{}-metrics-login", store.name_any())
}

/// Whether a resource without generated passwords is to get them.
pub(crate) fn is_wanted(spec: &MyDataStoreSpec, is_new: bool) -> bool {
    !spec.declares_default_user() && spec.generate_password.unwrap_or(is_new)
}

/// Creates the operator's Secret. The next [`read`] creates the others. The inner error is a
/// problem in words.
pub(crate) async fn begin(
    client: Client,
    store: &MyDataStore,
) -> Result<Result<(), String>, kube::Error> {
    let namespace = store.namespace().unwrap_or_default();
    let reader = Reader(Api::namespaced(client, &namespace));
    let name = operator_secret(store);
    let created = reader.login(store, &name, OPERATOR_USER).await;
    reported(FIELD, created.map(drop))
}

/// Creates the Secret with the join token, unless nodes exist that have another. The inner error is
/// a problem in words.
pub(crate) async fn keep_token(
    client: Client,
    store: &MyDataStore,
    has_nodes: bool,
) -> Result<Result<(), String>, kube::Error> {
    let namespace = store.namespace().unwrap_or_default();
    let reader = Reader(Api::namespaced(client, &namespace));
    let name = children::token_secret(&store.name_any());
    let key = children::TOKEN_KEY;
    let kept = async {
        let secret = match reader.find(&name).await? {
            Some(secret) => Read::new(&name, secret),
            None if has_nodes => {
                return Err(Problem::Reported(format!(
                    "the Secret {name} is lost: create it with the output of `mydatastore token \
                     --new` in `{key}`, and then delete all pods at once"
                )));
            }
            None => {
                let token = Token::new(random_bytes()?).reveal();
                reader.create(store, &name, &[(key, &token)]).await?
            }
        };
        let tokens = Token::all_in(secret.text(key)?.as_bytes());
        tokens.map_err(|why| format!("`{key}` in the Secret {name}: {why}"))?;
        Ok(())
    };
    reported("the join token", kept.await)
}

/// Reads the generated Secrets, and restores those that are missing. `generated` has what was
/// found before a problem.
pub(super) async fn read(
    reader: &Reader,
    store: &MyDataStore,
    generated: &mut Generated,
) -> Result<(), Problem> {
    let status = store.status.as_ref();
    let born = status.filter(|status| status.cluster_id.is_some());
    let remembered = born.and_then(|status| status.password_secret_name.clone());
    let is_expected = remembered.is_some() && is_wanted(&store.spec, true);
    generated.password_secret_name = remembered.filter(|_| is_expected);

    let password_name = password_secret(store);
    let operator_name = operator_secret(store);
    let operator = match reader.find(&operator_name).await {
        // A cluster without Secrets needs no permission for them.
        Err(Problem::Reported(_)) if !is_expected => return Ok(()),
        found => found?,
    };
    let password = reader.find(&password_name).await?;
    let is_own = |secret: &Secret| children::belongs_to(&secret.metadata, store);
    let has_password = password
        .as_ref()
        .is_some_and(|secret| is_expected || is_own(secret));
    if !has_password && !operator.as_ref().is_some_and(is_own) {
        if !is_expected {
            return Ok(());
        }
        return Err(Problem::Reported(format!(
            "the Secrets {password_name} and {operator_name} are lost, and the cluster keeps its \
             password: create {password_name} with that password in `password`"
        )));
    }

    let operator = reader.login(store, &operator_name, OPERATOR_USER).await?;
    let login = Login::new(&operator.line("username")?, &operator.line("password")?);
    generated.logins.push(login);
    let copy = operator.line(COPY).ok();
    let password = match password {
        Some(secret) => Read::new(&password_name, secret),
        None => {
            let password = copy.clone().map_or_else(random_password, Ok)?;
            let entries = [("password", password.as_str())];
            reader.create(store, &password_name, &entries).await?
        }
    };
    let password = password.line("password")?;
    generated.logins.push(Login::new(DEFAULT, &password));
    if copy.as_ref() != Some(&password) && !store.spec.paused {
        let patch = Patch::Merge(json!({"data": {COPY: BASE64_STANDARD.encode(&password)}}));
        let params = PatchParams::default();
        let patched = reader.0.patch(&operator_name, &params, &patch).await;
        allowed(patched, &operator_name)?;
    }
    if store.spec.metrics_secret_name.is_none() {
        let name = metrics_secret(store);
        reader.login(store, &name, METRICS_USER).await?;
    }
    generated.spec = Some(completed(store));
    generated.password_secret_name = is_wanted(&store.spec, true).then_some(password_name);
    Ok(())
}

/// The spec with the generated users and Secrets, wherever it names none of its own.
fn completed(store: &MyDataStore) -> MyDataStoreSpec {
    let user = |name: &str, rules: &[&str], secret: Option<String>| User {
        name: name.to_owned(),
        enabled: true,
        rules: rules.iter().map(|rule| (*rule).to_owned()).collect(),
        passwords: Vec::from_iter(secret.map(|name| SecretKey {
            name,
            key: "password".to_owned(),
        })),
    };
    let mut spec = store.spec.clone();
    let mut users = Vec::new();
    // A resource that restricts `default` needs credentials of its own: see invariant 3.
    if !spec.declares_default_user() {
        spec.credentials_secret_name
            .get_or_insert_with(|| operator_secret(store));
        users.push(if is_wanted(&spec, true) {
            user(DEFAULT, &ALL_RULES, Some(password_secret(store)))
        } else {
            user(DEFAULT, &[&["nopass"][..], &ALL_RULES].concat(), None)
        });
    }
    if spec.metrics_secret_name.is_none() {
        let secret = Some(metrics_secret(store));
        spec.metrics_secret_name.clone_from(&secret);
        users.push(user(METRICS_USER, &["+mds.metrics"], secret));
    }
    // First, so that a mistake in another user does not hold them up.
    spec.users.splice(..0, users);
    spec
}

/// 256 random bits as hexadecimal digits, which need no escaping in a URL.
fn random_password() -> Result<String, String> {
    Ok(random_bytes()?.map(|byte| format!("{byte:02x}")).concat())
}

fn random_bytes() -> Result<[u8; 32], String> {
    let mut bytes = [0_u8; 32];
    let random = mds_tls::provider().secure_random;
    random
        .fill(&mut bytes)
        .map_err(|_| "the system's random number generator failed")?;
    Ok(bytes)
}

impl Reader {
    async fn find(&self, name: &str) -> Result<Option<Secret>, Problem> {
        allowed(self.0.get_opt(name).await, name)
    }

    /// The Secret with the name and password of a generated user. Creates it if it is missing.
    async fn login(&self, store: &MyDataStore, name: &str, user: &str) -> Result<Read, Problem> {
        match self.find(name).await? {
            Some(secret) if children::belongs_to(&secret.metadata, store) => {
                Ok(Read::new(name, secret))
            }
            Some(_) => Err(Problem::Reported(format!(
                "the Secret {name} already exists and is not part of this database"
            ))),
            None => {
                let password = random_password()?;
                let entries = [("username", user), ("password", &password)];
                self.create(store, name, &entries).await
            }
        }
    }

    async fn create(
        &self,
        store: &MyDataStore,
        name: &str,
        entries: &[(&str, &str)],
    ) -> Result<Read, Problem> {
        if store.spec.paused {
            return Err(format!("the Secret {name} does not exist yet").into());
        }
        let mut body = json!({
            "apiVersion": "v1", "kind": "Secret",
            "metadata": {"name": name, "labels": children::labels(&store.name_any())},
        });
        for (key, value) in entries {
            body["data"][key] = json!(BASE64_STANDARD.encode(value));
        }
        let secret = serde_json::from_value(body).map_err(kube::Error::SerdeError)?;
        let created = self.0.create(&PostParams::default(), &secret).await;
        Ok(Read::new(name, allowed(created, name)?))
    }
}
