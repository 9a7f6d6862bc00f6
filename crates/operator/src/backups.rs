//! The CronJob that takes backups, the Job that restores one, and what nodes need for a continuous
//! backup, as plain documents.
//!
//! **Invariants**
//!
//! 1. No backup reaches the location of a restore before that is complete. It would store an empty
//!    cluster as the newest backup, and could prune the one that is needed.
//! 2. A complete restore is not repeated, whatever becomes of its Job.
//! 3. Their pods lack the labels of nodes, so no Service sends clients to them.

use k8s_openapi::api::batch::v1::{CronJob, Job};
use kube::ResourceExt;
use serde_json::{Value, json};

use crate::children::{self, Child, HTTP_PORT, kind, without_empty};
use crate::crd::{
    BackupAccess, BackupPlace, Backups, MyDataStore, RestoreFrom, RestoreState, SecretKey,
};

/// The nodes that a command tries in order.
const NODES_MAX: u32 = 3;

/// Where a pod has the claimed volume, and the files from Secrets.
const VOLUME_DIRECTORY: &str = "/backups";
const SECRETS_DIRECTORY: &str = "/etc/mydatastore-backup";

/// With this exit code a command has refused, and would refuse again.
const REFUSED: i32 = 2;

/// The retries of a Job. Kubernetes doubles the pause between them, from 10 s.
const RETRIES_MAX: u32 = 6;

/// A backup that hangs is ended after this time, because it blocks all later ones.
const DEADLINE_S: u32 = 24 * 60 * 60;

/// The annotation with a hash of the template from which a backup's Job was made.
pub(crate) const TEMPLATE: &str = "mydatastore.dev/template";

/// The labels of the pods that back up or restore a resource.
pub fn pod_labels(name: &str) -> Value {
    json!({"app.kubernetes.io/name": "mydatastore-backup", "app.kubernetes.io/instance": name})
}

/// [`pod_labels`] as a selector. It also selects the Jobs of the CronJob.
pub(crate) fn selector_text(name: &str) -> String {
    format!("app.kubernetes.io/name=mydatastore-backup,app.kubernetes.io/instance={name}")
}

fn hash(text: &str) -> String {
    format!("{:06x}", xxhash_rust::xxh3::xxh3_64(text.as_bytes()) >> 40)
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
    let mut job = job_spec(store, &backups.access, &arguments, has_tls)?;
    job["activeDeadlineSeconds"] = json!(DEADLINE_S);
    let metadata = json!({
        "labels": pod_labels(&store.name_any()), "annotations": {TEMPLATE: hash(&job.to_string())},
    });
    let mut body = json!({"spec": {
        "schedule": backups.schedule,
        "suspend": backups.suspend || !is_restored,
        "concurrencyPolicy": "Forbid",
        "jobTemplate": {"metadata": metadata, "spec": job},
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
    arguments.extend(restore.at.iter().flat_map(|time| ["--at", time]));
    let mut body = json!({"spec": job_spec(store, &restore.access, &arguments, has_tls)?});
    let mut identity = json!(restore).to_string();
    if store.spec.credentials_secret_name.is_none() {
        // The operator is the user `default`. An older image would reject the flag.
        let guard = json!([children::variable("backup_no_lockout", "true")]);
        identity += &guard.to_string();
        body["spec"]["template"]["spec"]["containers"][0]["env"] = guard;
    }
    let name = format!("{}-restore-{}", store.name_any(), hash(&identity));
    Ok(children::owned(store, kind::<Job>(), name, body))
}

/// Adds the continuous backup to the spec of the nodes' pods.
pub(crate) fn add_continuous(store: &MyDataStore, pod: &mut Value) -> Result<(), String> {
    let Some(place) = &store.spec.continuous_backup else {
        return Ok(());
    };
    let identity = |it: &BackupPlace| {
        (
            it.location.trim_matches('/').to_owned(),
            it.claim_name.clone(),
        )
    };
    let source = store.spec.restore_from.as_ref().filter(|_| {
        let restore = store.status.as_ref().and_then(|it| it.restore.as_ref());
        restore.is_none_or(|it| it.state != RestoreState::Complete)
    });
    if source.is_some_and(|it| identity(&it.access.place) == identity(place)) {
        return Err(
            "location must differ from that of restoreFrom until the restore is complete"
                .to_owned(),
        );
    }
    let mut settings = vec![children::variable("backup", &location(place)?)];
    if place.key_secret_name.is_some() {
        settings.push(children::variable(
            "backup_key_file",
            &format!("{SECRETS_DIRECTORY}/key-file"),
        ));
    }
    if place.instance_credentials {
        settings.push(children::variable("backup_instance_credentials", "true"));
    }
    append(&mut pod["containers"][0]["env"], settings);
    attach(pod, place, key_file(place).as_slice());
    Ok(())
}

fn append(list: &mut Value, more: impl IntoIterator<Item = Value>) {
    let old = list.as_array().into_iter().flatten().cloned();
    *list = old.chain(more).collect();
}

/// A flag, and the Secret and its entry that are the flag's file.
type SecretFile<'a> = (&'a str, String, &'a str);

fn key_file(place: &BackupPlace) -> Option<SecretFile<'_>> {
    Some(("key-file", place.key_secret_name.clone()?, "key"))
}

/// Gives the first container of a pod its access to a location, and these files.
fn attach(pod: &mut Value, place: &BackupPlace, files: &[SecretFile<'_>]) {
    let mut mount = |name: &str, path: &str, mut volume: Value| {
        volume["name"] = json!(name);
        append(&mut pod["volumes"], [volume]);
        let mount = json!({"name": name, "mountPath": path});
        append(&mut pod["containers"][0]["volumeMounts"], [mount]);
    };
    mount("backup-tmp", "/tmp", json!({"emptyDir": {}}));
    if !files.is_empty() {
        let sources = files.iter().map(|(flag, secret, key)| {
            let items = json!([{"key": key, "path": flag}]);
            json!({"secret": {"name": secret, "items": items}})
        });
        let projected = json!({"defaultMode": 0o440, "sources": Vec::from_iter(sources)});
        mount(
            "backup-secrets",
            SECRETS_DIRECTORY,
            json!({"projected": projected}),
        );
    }
    if let Some(claim) = &place.claim_name {
        mount(
            "backup-location",
            VOLUME_DIRECTORY,
            json!({"persistentVolumeClaim": {"claimName": claim}}),
        );
    }
    if let Some(secret) = &place.secret_name {
        pod["containers"][0]["envFrom"] = json!([{"secretRef": {"name": secret}}]);
    }
}

fn location(place: &BackupPlace) -> Result<String, String> {
    let location = &place.location;
    let is_directory = !location.contains("://") && location.split('/').all(|it| it != "..");
    match &place.claim_name {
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
    words.extend([
        location(&access.place)?,
        "--node".to_owned(),
        nodes.join(","),
    ]);
    words.extend(
        access
            .place
            .instance_credentials
            .then(|| "--instance-credentials".to_owned()),
    );

    let mut files: Vec<SecretFile<'_>> = Vec::new();
    if let Some((user, password)) = login(store, access)? {
        words.push(format!("--user={user}"));
        files.push(("password-file", password.name.clone(), &password.key));
    }
    let authority = store.tls_secret_name().filter(|_| has_tls);
    files.extend(authority.map(|secret| ("ca", secret, "ca.crt")));
    files.extend(key_file(&access.place));
    words.extend(
        files
            .iter()
            .map(|(flag, ..)| format!("--{flag}={SECRETS_DIRECTORY}/{flag}")),
    );

    let container = json!({
        "name": "backup", "image": spec.image, "imagePullPolicy": spec.image_pull_policy,
        "args": words, "resources": access.resources,
        "terminationMessagePolicy": "FallbackToLogsOnError",
        "securityContext": children::container_security(),
    });
    let mut pod = json!({
        "restartPolicy": "Never",
        "serviceAccountName": access.service_account_name.as_ref().unwrap_or(&name),
        "automountServiceAccountToken": false,
        "enableServiceLinks": false,
        "securityContext": children::pod_security(),
        "containers": [without_empty(container)],
        "nodeSelector": spec.node_selector, "tolerations": spec.tolerations,
        "imagePullSecrets": children::pull_secrets(spec),
    });
    attach(&mut pod, &access.place, &files);
    let refused = json!({"operator": "In", "values": [REFUSED]});
    Ok(json!({
        "backoffLimit": RETRIES_MAX,
        "podFailurePolicy": {"rules": [{"action": "FailJob", "onExitCodes": refused}]},
        "template": {"metadata": {"labels": pod_labels(&name)}, "spec": without_empty(pod)},
    }))
}
