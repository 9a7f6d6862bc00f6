//! What a resource says by way of Secrets: certificates, who the operator is to the database, and
//! the passwords of users.
//!
//! Secrets are read anew for every round, and nothing of them is kept, logged or told: of a Secret
//! the status has its version at most.

pub(crate) mod generated;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, Patch, PatchParams, PostParams};
use kube::{Client, ResourceExt};
use mds_tls::seal;
use serde_json::json;

pub use self::generated::Generated;
use crate::certificates::{self, Entries, NODE_RENEWED};
use crate::children;
use crate::crd::{MyDataStore, MyDataStoreSpec, TlsMode};
use crate::database::{Access, Login};
use crate::problem::{Problem, reported};
use crate::tls::Speech;
use crate::users::User;

/// When the nodes' certificate was made, in seconds since 1970: on Secrets that the operator made.
const MADE: &str = "mydatastore.dev/made";

/// On such Secrets whose certificate has an Authority Key Identifier. Others are renewed at once,
/// since strict clients reject them.
const KEY_IDENTIFIER: &str = "mydatastore.dev/authority-key-identifier";

/// What the Secrets of one resource say.
#[derive(Default)]
pub struct Secrets {
    /// How the operator speaks with nodes.
    pub access: Arc<Access>,
    /// How nodes are to speak.
    pub speech: Speech,
    /// The users that are to be, the operator's own first.
    pub users: Vec<User>,
    /// The passwords that the operator has generated.
    pub generated: Generated,
    /// Why no pod can be made from them.
    pub problem: Option<String>,
    /// Why the users cannot be seen to.
    pub users_problem: Option<String>,
}

/// A Secret that was read.
struct Read {
    name: String,
    /// Another one whenever anything in it has changed.
    version: String,
    data: BTreeMap<String, Vec<u8>>,
}

impl Read {
    fn new(name: &str, secret: Secret) -> Read {
        let metadata = secret.metadata;
        let part = |part: Option<String>| part.unwrap_or_default();
        let data = secret.data.unwrap_or_default().into_iter();
        Read {
            name: name.to_owned(),
            version: format!("{}/{}", part(metadata.uid), part(metadata.resource_version)),
            data: data.map(|(key, bytes)| (key, bytes.0)).collect(),
        }
    }

    fn text(&self, key: &str) -> Result<String, String> {
        let name = &self.name;
        let bytes = self.data.get(key).filter(|bytes| !bytes.is_empty());
        let bytes = bytes.ok_or_else(|| format!("the Secret {name} has no `{key}`"))?;
        let text = String::from_utf8(bytes.clone());
        text.map_err(|_| format!("`{key}` in the Secret {name} is not valid UTF-8"))
    }

    /// An entry without the end of its line, which editors and `--from-file` leave there.
    fn line(&self, key: &str) -> Result<String, String> {
        let text = self.text(key)?;
        let line = text.trim_end_matches(['\r', '\n']);
        match line.is_empty() || line.contains(['\r', '\n']) {
            true => Err(format!(
                "`{key}` in the Secret {} must be a single line",
                self.name
            )),
            false => Ok(line.to_owned()),
        }
    }
}

/// The Secrets of one namespace.
struct Reader(Api<Secret>);

impl Reader {
    async fn read(&self, name: &str) -> Result<Read, Problem> {
        let found = allowed(self.0.get_opt(name).await, name)?;
        let secret = found.ok_or_else(|| format!("the Secret {name} does not exist yet"))?;
        Ok(Read::new(name, secret))
    }

    /// The Secret that the operator makes for a cluster, and keeps valid.
    async fn own(&self, store: &MyDataStore) -> Result<Read, Problem> {
        let name = format!("{}-tls", store.name_any());
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let found = allowed(self.0.get_opt(&name).await, &name)?;
        let is_good = found.as_ref().is_some_and(|found| {
            let made = found.annotations().get(MADE);
            let made = made.and_then(|made| Some(Duration::from_secs(made.parse().ok()?)));
            let is_strict = found.annotations().contains_key(KEY_IDENTIFIER);
            made.is_none_or(|made| is_strict && now < made + NODE_RENEWED)
        });
        if let Some(found) = found.as_ref().filter(|_| is_good || store.spec.paused) {
            return Ok(Read::new(&name, found.clone()));
        }
        if store.spec.paused {
            return Err(format!("the Secret {name} does not exist yet").into());
        }
        let before = found.as_ref().map(|found| Read::new(&name, found.clone()));
        let entries = entries(before, store, now)
            .map_err(|why| format!("cannot create a certificate: {why}"))?;
        let data = entries
            .iter()
            .map(|(key, value)| (key, BASE64_STANDARD.encode(value)));
        let mut body = json!({
            "apiVersion": "v1", "kind": "Secret", "data": data.collect::<BTreeMap<_, _>>(),
            "metadata": {
                "name": name,
                "annotations": {MADE: now.as_secs().to_string(), KEY_IDENTIFIER: "true"},
            },
        });
        let written = match &found {
            // Whoever was quicker has made another: the version says so.
            Some(found) => {
                body["metadata"]["resourceVersion"] = json!(found.resource_version());
                let params = PatchParams::default();
                self.0.patch(&name, &params, &Patch::Merge(&body)).await
            }
            None => {
                body["metadata"]["labels"] = children::selector(&store.name_any());
                let secret = serde_json::from_value(body).map_err(kube::Error::SerdeError)?;
                self.0.create(&PostParams::default(), &secret).await
            }
        };
        Ok(Read::new(&name, allowed(written, &name)?))
    }
}

/// What is to be in the Secret that the operator makes, if it is not there already.
fn entries(before: Option<Read>, store: &MyDataStore, now: Duration) -> Result<Entries, String> {
    let mut entries = match &before {
        Some(_) => Entries::new(),
        None => certificates::authority(now)?,
    };
    let text = |name: &str| match &before {
        Some(before) => before.text(name),
        None => Ok(entries[name].clone()),
    };
    let (authority, key) = (text("ca.crt")?, text("ca.key")?);
    entries.extend(certificates::node((&authority, &key), store, now)?);
    Ok(entries)
}

/// Reports that the operator may not do this with Secrets.
fn allowed<T>(done: Result<T, kube::Error>, name: &str) -> Result<T, Problem> {
    match done {
        Err(kube::Error::Api(status)) if status.code == 403 => Err(Problem::Reported(format!(
            "the operator is not permitted to read or write the Secret {name}: apply the manifests \
             that match its version"
        ))),
        done => Ok(done?),
    }
}

/// Reads all Secrets that a resource names, and those with its generated passwords.
///
/// # Errors
/// If Kubernetes does not answer.
pub async fn read(
    client: Client,
    namespace: &str,
    store: &MyDataStore,
) -> Result<Secrets, kube::Error> {
    let reader = Reader(Api::namespaced(client, namespace));
    let mut generated = Generated::default();
    let found = generated::read(&reader, store, &mut generated).await;
    let mut secrets = Secrets {
        problem: reported(generated::FIELD, found)?.err(),
        ..Secrets::default()
    };
    let spec = generated.spec.as_ref().unwrap_or(&store.spec);
    let mut access = Access::default();
    match reported("tls", tls(&reader, store, &mut access).await)? {
        Ok(speech) => secrets.speech = speech,
        Err(problem) => secrets.problem = Some(problem),
    }
    let own = credentials(&reader, spec, &mut access).await;
    match reported("credentialsSecretName", own)? {
        Ok(own) => secrets.users.extend(own),
        Err(problem) => secrets.problem = secrets.problem.or(Some(problem)),
    }
    let backup = reported("continuousBackup", continuous_backup(&reader, spec).await)?;
    secrets.problem = secrets.problem.or(backup.err());
    match reported("users", users(&reader, spec, &secrets.users).await)? {
        Ok(users) => secrets.users.extend(users),
        Err(problem) => secrets.users_problem = Some(problem),
    }
    for login in &generated.logins {
        if !access.logins.contains(login) {
            access.logins.push(login.clone());
        }
    }
    secrets.generated = generated;
    secrets.access = Arc::new(access);
    Ok(secrets)
}

/// A node would not start without these Secrets.
async fn continuous_backup(reader: &Reader, spec: &MyDataStoreSpec) -> Result<(), Problem> {
    let place = spec.continuous_backup.as_ref();
    if let Some(name) = place.and_then(|it| it.secret_name.as_ref()) {
        reader.read(name).await?;
    }
    if let Some(name) = place.and_then(|it| it.key_secret_name.as_ref()) {
        reader.read(name).await?.line("key")?;
    }
    Ok(())
}

async fn tls(reader: &Reader, store: &MyDataStore, access: &mut Access) -> Result<Speech, Problem> {
    let Some(tls) = &store.spec.tls else {
        return Ok(Speech::default());
    };
    let files = match &tls.secret_name {
        Some(name) => reader.read(name).await?,
        None => reader.own(store).await?,
    };
    let gossip = match &tls.gossip_secret_name {
        Some(name) => reader.read(name).await?.text("gossip.key"),
        None => files.text("gossip.key"),
    };
    for key in ["tls.crt", "tls.key"] {
        files.text(key)?;
    }
    access
        .trust(&files.text("ca.crt")?)
        .map_err(|why| format!("`ca.crt` in the Secret {}: {why}", files.name))?;
    // Among nodes all of it is needed; with clients alone the key for gossip is not.
    let nodes = match gossip {
        Err(_) if tls.nodes == TlsMode::Disabled => None,
        keys => {
            seal::keys_in(keys?.as_bytes()).map_err(|why| format!("`gossip.key`: {why}"))?;
            Some(tls.nodes)
        }
    };
    let clients = tls.clients;
    Ok(Speech { clients, nodes })
}

/// What the operator needs to do its work, and to make others.
const OWN_RULES: [&str; 6] = [
    "+mds.status",
    "+mds.change",
    "+acl|list",
    "+acl|getuser",
    "+acl|setuser",
    "+acl|deluser",
];

async fn credentials(
    reader: &Reader,
    spec: &MyDataStoreSpec,
    access: &mut Access,
) -> Result<Option<User>, Problem> {
    let Some(name) = &spec.credentials_secret_name else {
        return Ok(None);
    };
    let secret = reader.read(name).await?;
    let user = secret.line("username")?;
    if user == "default" || user.contains([':', ' ']) {
        return Err(Problem::Reported(format!(
            "`username` in the Secret {name} must name a dedicated user: not `default`, and \
             without colons or spaces"
        )));
    }
    let mut passwords = vec![secret.line("password")?];
    if secret.data.contains_key("previous-password") {
        passwords.push(secret.line("previous-password")?);
    }
    access.logins = passwords.iter().map(|it| Login::new(&user, it)).collect();
    let own = User::new(&user, true, &passwords, &OWN_RULES, &secret.version);
    Ok(Some(own))
}

async fn users(
    reader: &Reader,
    spec: &MyDataStoreSpec,
    own: &[User],
) -> Result<Vec<User>, Problem> {
    let mut users: Vec<User> = Vec::new();
    for user in &spec.users {
        let name = &user.name;
        if own.iter().chain(&users).any(|other| other.name == *name) {
            return Err(format!("duplicate user name `{name}`").into());
        }
        if spec.credentials_secret_name.is_none() {
            let why = "set credentialsSecretName, so that the operator cannot lock itself out";
            return Err(why.to_owned().into());
        }
        let (mut passwords, mut version) = (Vec::new(), String::new());
        for password in &user.passwords {
            let read = reader.read(&password.name).await;
            let read = read.and_then(|it| Ok((it.line(&password.key)?, it.version)));
            let (password, of) = reported(name, read)??;
            passwords.push(password);
            version += &format!("{of} ");
        }
        let user = User::new(name, user.enabled, &passwords, &user.rules, &version);
        users.push(user);
    }
    Ok(users)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_a_line_without_its_end() {
        let secret = |password: &[u8]| Read {
            name: "a".to_owned(),
            version: String::new(),
            data: BTreeMap::from([("password".to_owned(), password.to_vec())]),
        };
        assert_eq!(secret(b"a b\n").line("password").unwrap(), "a b");
        for (wrong, why) in [
            (&b""[..], "has no `password`"),
            (b"\n", "a single line"),
            (b"a\nb", "a single line"),
            (b"\xff", "not valid UTF-8"),
        ] {
            let told = secret(wrong).line("password").unwrap_err();
            assert!(told.contains(why), "{told}");
        }
    }
}
