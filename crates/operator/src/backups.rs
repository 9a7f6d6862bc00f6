//! The CronJob that takes backups and the Job that restores one, as plain documents.
//!
//! **Invariants**
//!
//! 1. No backup runs before a requested restore is complete. It would store an empty cluster as the
//!    newest backup, and could prune the one that is needed.
//! 2. A complete restore is not repeated, whatever becomes of its Job.
//! 3. Their pods lack the labels of nodes, so no Service sends clients to them.

use k8s_openapi::api::batch::v1::{CronJob, Job};
use kube::ResourceExt;
use serde_json::{Value, json};

use crate::children::{self, Child, HTTP_PORT, kind, without_empty};
use crate::crd::{BackupAccess, Backups, MyDataStore, RestoreFrom, RestoreState, SecretKey};

/// The nodes that a command tries in order.
const NODES_MAX: u32 = 3;

/// Where a pod has the claimed volume, and the files from Secrets.
const VOLUME_DIRECTORY: &str = "/backups";
const SECRETS_DIRECTORY: &str = "/etc/mydatastore-backup";

/// With this exit code a command has refused, and would refuse again.
const REFUSED: i32 = 2;

/// The retries of a Job. Kubernetes doubles the pause between them, from 10 s.
const RETRIES_MAX: u32 = 6;

/// The labels of the pods that back up or restore a resource.
pub fn pod_labels(name: &str) -> Value {
    json!({"app.kubernetes.io/name": "mydatastore-backup", "app.kubernetes.io/instance": name})
}

/// The name of a resource's CronJob.
pub fn cron_job_name(store: &MyDataStore) -> String {
    format!("{}-backup", store.name_any())
}

/// The CronJob. `has_tls`: the nodes accept TLS from clients.
///
/// # Errors
/// What is wrong with the spec.
pub fn cron_job(
    store: &MyDataStore,
    backups: &Backups,
    has_tls: bool,
    is_restored: bool,
) -> Result<Child, String> {
    let arguments = ["create", "--keep", &backups.keep.to_string()];
    let mut body = json!({"spec": {
        "schedule": backups.schedule,
        "suspend": backups.suspend || !is_restored,
        "concurrencyPolicy": "Forbid",
        "jobTemplate": {"spec": job_spec(store, &backups.access, &arguments, has_tls)?},
    }});
    if let Some(zone) = &backups.time_zone {
        body["spec"]["timeZone"] = json!(zone);
    }
    let name = cron_job_name(store);
    Ok(children::owned(store, kind::<CronJob>(), name, body))
}

/// The Job. Its name changes with `restore`, because a Job cannot be changed.
///
/// # Errors
/// What is wrong with the spec.
pub fn job(store: &MyDataStore, restore: &RestoreFrom, has_tls: bool) -> Result<Child, String> {
    let mut arguments = vec!["restore"];
    arguments.extend(restore.backup.iter().flat_map(|id| ["--backup", id]));
    let body = json!({"spec": job_spec(store, &restore.access, &arguments, has_tls)?});
    let hash = xxhash_rust::xxh3::xxh3_64(json!(restore).to_string().as_bytes());
    let name = format!("{}-restore-{:06x}", store.name_any(), hash >> 40);
    Ok(children::owned(store, kind::<Job>(), name, body))
}

/// How far a Job is, by its status.
pub fn state_of(status: &Value) -> RestoreState {
    let conditions = || status["conditions"].as_array().into_iter().flatten();
    let is = |type_: &str| conditions().any(|it| it["type"] == type_ && it["status"] == "True");
    match (is("Complete"), is("Failed")) {
        (true, _) => RestoreState::Complete,
        (_, true) => RestoreState::Failed,
        _ => RestoreState::Running,
    }
}

fn location(access: &BackupAccess) -> Result<String, String> {
    let location = &access.location;
    let is_directory = !location.contains("://") && location.split('/').all(|it| it != "..");
    match &access.claim_name {
        None if location.starts_with("s3://") => Ok(location.clone()),
        Some(_) if is_directory => Ok(format!("{VOLUME_DIRECTORY}/{}", location.trim_matches('/'))),
        _ => Err(format!(
            "location is `{location}`: it must be s3://BUCKET/PATH, or with claimName a directory \
             in that volume"
        )),
    }
}

/// The user to log in as, and its password. `None`: no login is needed.
fn login<'a>(
    store: &'a MyDataStore,
    access: &BackupAccess,
) -> Result<Option<(&'a str, &'a SecretKey)>, String> {
    let name = access.user.as_deref().unwrap_or("default");
    let user = store.spec.users.iter().find(|user| user.name == name);
    match user.map(|user| (user, user.passwords.first())) {
        Some((user, Some(password))) if user.enabled => Ok(Some((&user.name, password))),
        Some((user, None)) if user.enabled && name == "default" => Ok(None),
        None if name == "default" => Ok(None),
        _ => Err(format!(
            "user must name an entry of `users` that is enabled and has a password, which `{name}` \
             is not"
        )),
    }
}

fn job_spec(
    store: &MyDataStore,
    access: &BackupAccess,
    arguments: &[&str],
    has_tls: bool,
) -> Result<Value, String> {
    let (name, spec) = (store.name_any(), &store.spec);
    let namespace = store.namespace().unwrap_or_default();
    let address = |it| children::address(&format!("{name}-{it}"), &name, &namespace, HTTP_PORT);
    let nodes: Vec<String> = (0..spec.size.min(NODES_MAX)).map(address).collect();
    let mut words: Vec<String> = ["backup"]
        .iter()
        .chain(arguments)
        .map(|it| (*it).to_owned())
        .collect();
    words.extend([location(access)?, "--node".to_owned(), nodes.join(",")]);
    words.extend(
        access
            .instance_credentials
            .then(|| "--instance-credentials".to_owned()),
    );

    // Each is a flag, and the entry of a Secret that is its file.
    let mut files: Vec<(&str, String, &str)> = Vec::new();
    if let Some((user, password)) = login(store, access)? {
        words.push(format!("--user={user}"));
        files.push(("password-file", password.name.clone(), &password.key));
    }
    let authority = store.tls_secret_name().filter(|_| has_tls);
    files.extend(authority.map(|secret| ("ca", secret, "ca.crt")));
    let key = access.key_secret_name.clone();
    files.extend(key.map(|secret| ("key-file", secret, "key")));
    let mut sources = Vec::new();
    for (flag, secret, key) in files {
        words.push(format!("--{flag}={SECRETS_DIRECTORY}/{flag}"));
        sources.push(json!({"secret": {"name": secret, "items": [{"key": key, "path": flag}]}}));
    }

    let mut volumes = vec![json!({"name": "tmp", "emptyDir": {}})];
    let mut mounts = vec![json!({"name": "tmp", "mountPath": "/tmp"})];
    if !sources.is_empty() {
        let projected = json!({"defaultMode": 0o440, "sources": sources});
        volumes.push(json!({"name": "secrets", "projected": projected}));
        mounts.push(json!({"name": "secrets", "mountPath": SECRETS_DIRECTORY, "readOnly": true}));
    }
    if let Some(claim) = &access.claim_name {
        volumes.push(json!({"name": "backups", "persistentVolumeClaim": {"claimName": claim}}));
        mounts.push(json!({"name": "backups", "mountPath": VOLUME_DIRECTORY}));
    }
    let container = json!({
        "name": "backup", "image": spec.image, "imagePullPolicy": spec.image_pull_policy,
        "args": words, "volumeMounts": mounts, "resources": access.resources,
        "envFrom": access.secret_name.as_ref().map(|it| json!([{"secretRef": {"name": it}}])),
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "securityContext": children::container_security(),
    });
    let pod = json!({
        "restartPolicy": "Never",
        "serviceAccountName": access.service_account_name.as_ref().unwrap_or(&name),
        "automountServiceAccountToken": false,
        "enableServiceLinks": false,
        "securityContext": children::pod_security(),
        "containers": [without_empty(container)], "volumes": volumes,
        "nodeSelector": spec.node_selector, "tolerations": spec.tolerations,
        "imagePullSecrets": children::pull_secrets(spec),
    });
    let refused = json!({"operator": "In", "values": [REFUSED]});
    Ok(json!({
        "backoffLimit": RETRIES_MAX,
        "podFailurePolicy": {"rules": [{"action": "FailJob", "onExitCodes": refused}]},
        "template": {"metadata": {"labels": pod_labels(&name)}, "spec": without_empty(pod)},
    }))
}
