//! A bucket of S3, or of a compatible server, as the location of backups.
//!
//! `object_store` signs and retries the requests, and renews the credentials of a role. Only `PUT`,
//! `GET`, `DELETE` and listing are used: no multipart upload, and no conditional request.
//!
//! **Invariants**
//!
//! 1. No metadata service is asked for credentials unless the user has allowed it.
//! 2. No request is running when a method returns, even with an error.

mod cache;
mod errors;
#[cfg(test)]
mod tests;
mod transport;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use mds_transfer::{Error, Result};
use tokio::runtime::Runtime;

use crate::format::Store;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::path::Path;
use object_store::{BackoffConfig, ObjectStore, ObjectStoreExt, PutPayload, RetryConfig};

pub(crate) use self::cache::Cached;
use self::errors::{Cause, cause, may_hide_absence, reason};
use self::transport::Transport;
use crate::Access;

/// The attempts for one request, unless `AWS_MAX_ATTEMPTS` says otherwise.
const ATTEMPTS: usize = 11;

/// Each pause is a random one between the first and a multiple of the last.
const BACKOFF: BackoffConfig = BackoffConfig {
    init_backoff: Duration::from_millis(500),
    max_backoff: Duration::from_secs(15),
    base: 4.0,
};
const RETRY_TIMEOUT: Duration = Duration::from_secs(180);

/// The requests that run at the same time. Each takes a thread and a connection.
const REQUESTS_MAX: usize = 16;

pub(crate) struct Bucket {
    runtime: Runtime,
    client: AmazonS3,
    name: String,
    /// It is empty, or ends with a slash.
    folder: String,
}

fn refusal(why: impl Into<String>) -> Error {
    Error::Refused(why.into())
}

/// Says why a configuration must not be used.
fn check(builder: &AmazonS3Builder, asks_metadata: bool) -> Result<(), &'static str> {
    let has = |key| builder.get_config_value(&key).is_some();
    let has_key = has(AmazonS3ConfigKey::AccessKeyId) || has(AmazonS3ConfigKey::SecretAccessKey);
    let has_role = has(AmazonS3ConfigKey::WebIdentityTokenFile) && has(AmazonS3ConfigKey::RoleArn);
    if !(has_key || has_role || asks_metadata) {
        return Err(
            "S3 needs credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or add \
             --instance-credentials to use the role of this machine or container",
        );
    }
    let endpoint = builder.get_config_value(&AmazonS3ConfigKey::S3Endpoint);
    let endpoint = endpoint.or(builder.get_config_value(&AmazonS3ConfigKey::Endpoint));
    let allows_http = AmazonS3ConfigKey::Client(object_store::ClientConfigKey::AllowHttp);
    let allows_http = transport::is_true(builder.get_config_value(&allows_http));
    let uri = endpoint.map(|it| it.parse::<ureq::http::Uri>().unwrap_or_default());
    match uri.as_ref().map(ureq::http::Uri::scheme_str) {
        None | Some(Some("https")) => Ok(()),
        Some(Some("http")) if allows_http => Ok(()),
        Some(Some("http")) => Err("AWS_ENDPOINT_URL has no TLS: use https://, or set \
                                   AWS_ALLOW_HTTP=true"),
        Some(_) => Err("AWS_ENDPOINT_URL must be a URL that begins with https:// or http://"),
    }
}

/// The settings in `AWS_*` variables. An empty variable counts as not set.
fn configured(variables: impl Iterator<Item = (String, String)>) -> Result<AmazonS3Builder> {
    let mut builder = AmazonS3Builder::new();
    for (name, value) in variables.filter(|(name, _)| name.starts_with("AWS_")) {
        // A secret that was made from a file often ends with a line break.
        let (Ok(key), value @ [_, ..]) = (name.to_lowercase().parse(), value.trim().as_bytes())
        else {
            continue;
        };
        let is_path = matches!(
            key,
            AmazonS3ConfigKey::WebIdentityTokenFile
                | AmazonS3ConfigKey::ContainerAuthorizationTokenFile
        );
        // The library panics at a header or a URL that it cannot encode.
        let is_region = matches!(
            key,
            AmazonS3ConfigKey::Region | AmazonS3ConfigKey::DefaultRegion
        );
        let is_valid = |it: &u8| match is_region {
            true => it.is_ascii_alphanumeric() || b"-_".contains(it),
            false => is_path || (b' '..=b'~').contains(it),
        };
        if !value.iter().all(is_valid) {
            return Err(Error::Refused(format!(
                "{name} contains an invalid character"
            )));
        }
        builder = builder.with_config(key, String::from_utf8_lossy(value));
    }
    Ok(builder)
}

impl Bucket {
    /// `path` is what follows `s3://`.
    pub(crate) fn at(path: &str, access: &Access) -> Result<Bucket> {
        let texts = std::env::vars_os().map(|(name, value)| (name.into_string(), value));
        let texts = texts.filter_map(|(name, value)| Some((name.ok()?, value.into_string().ok()?)));
        Bucket::with(path, &texts.collect(), access)
    }

    fn with(path: &str, variables: &BTreeMap<String, String>, access: &Access) -> Result<Bucket> {
        let (name, folder) = path.split_once('/').unwrap_or((path, ""));
        let is_valid = |it: u8| it.is_ascii_alphanumeric() || b".-_".contains(&it);
        let (Ok(folder), true) = (
            Path::parse(folder),
            name.len() > 1 && name.bytes().all(is_valid),
        ) else {
            return Err(refusal(
                "a location in S3 has the form s3://BUCKET/PATH; the server and the credentials \
                 come from AWS_ENDPOINT_URL, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
            ));
        };
        let variable = |name| {
            variables
                .get(name)
                .map(|it| it.trim())
                .filter(|it| !it.is_empty())
        };
        let mut builder = configured(variables.clone().into_iter())?;
        // A bucket with Object Lock needs a checksum. The signature has computed this one already.
        let checksums = variable("AWS_REQUEST_CHECKSUM_CALCULATION").unwrap_or_default();
        if variable("AWS_CHECKSUM_ALGORITHM").is_none()
            && !checksums.eq_ignore_ascii_case("when_required")
        {
            builder = builder.with_checksum_algorithm(Checksum::SHA256);
        }
        check(&builder, access.asks_metadata).map_err(refusal)?;
        let attempts = variable("AWS_MAX_ATTEMPTS").map_or(Ok(ATTEMPTS), str::parse);
        let attempts = attempts.map_err(|_| refusal("AWS_MAX_ATTEMPTS must be a number"))?;
        let client = builder
            .with_bucket_name(name)
            .with_http_connector(Transport {
                tls: (access.authorities)()?,
            })
            .with_disable_bulk_delete(true)
            .with_retry(RetryConfig {
                backoff: BACKOFF,
                max_retries: attempts.saturating_sub(1),
                retry_timeout: RETRY_TIMEOUT,
            })
            .build();
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.thread_name("s3").max_blocking_threads(REQUESTS_MAX);
        Ok(Bucket {
            runtime: runtime.enable_time().build()?,
            client: client.map_err(|why| refusal(format!("the AWS_* variables: {why}")))?,
            name: name.to_owned(),
            folder: String::from_iter(folder.parts().map(|it| format!("{}/", it.as_ref()))),
        })
    }

    /// Runs a request for each file or folder, and begins no further one after a failure.
    fn ask_all<'a, A, T>(
        &self,
        arguments: impl IntoIterator<Item = (&'a str, A)>,
        request: impl AsyncFn(Path, A) -> object_store::Result<T>,
    ) -> Result<Vec<T>> {
        let has_failed = Cell::new(false);
        let ask = async |(at, (name, argument)): (usize, (&str, A))| {
            let outcome = match Path::parse(format!("{}{name}", self.folder)) {
                Ok(path) => request(path, argument).await,
                Err(error) => Err(error.into()),
            };
            has_failed.update(|it| it || outcome.is_err());
            (
                at,
                outcome.map_err(|error| self.error(name, &error.to_string())),
            )
        };
        let arguments = arguments.into_iter().take_while(|_| !has_failed.get());
        let requests = stream::iter(arguments.enumerate().map(ask));
        let outcomes = requests.buffer_unordered(REQUESTS_MAX);
        let outcomes: BTreeMap<_, _> = self.runtime.block_on(outcomes.collect());
        outcomes.into_values().collect()
    }

    fn error(&self, name: &str, error: &str) -> Error {
        let why = format!("{}: {}", self.place(name), reason(error));
        match cause(error) {
            Cause::Transient => Error::Unavailable(why),
            Cause::Archived => Error::Archived(why),
            Cause::Absent | Cause::BeyondEnd | Cause::Denied => Error::Refused(why),
        }
    }

    /// Whether the listing of its folder lacks a file. Under a policy for one prefix, Ceph denies
    /// the read of a file that does not exist.
    async fn is_unlisted(&self, path: &Path) -> bool {
        let folder = path.as_ref().rsplit_once('/').map(|(folder, _)| folder);
        let Ok(folder) = Path::parse(folder.unwrap_or_default()) else {
            return false;
        };
        let listed = self.client.list_with_delimiter(Some(&folder)).await;
        listed.is_ok_and(|listed| listed.objects.iter().all(|file| file.location != *path))
    }
}

impl Store for Bucket {
    fn put(&self, name: &str, parts: Vec<Bytes>) -> Result<()> {
        self.put_all(vec![(name.to_owned(), parts)])
    }

    fn put_all(&self, files: Vec<(String, Vec<Bytes>)>) -> Result<()> {
        let files = files.iter().map(|(name, parts)| (&**name, parts.clone()));
        let stored = self.ask_all(files, async |path, parts| {
            self.client.put(&path, PutPayload::from_iter(parts)).await
        });
        stored.map(drop)
    }

    fn get(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>> {
        Ok(self.get_all(&[(name.to_owned(), range)])?.pop().flatten())
    }

    fn get_all(&self, parts: &[(String, Range<u64>)]) -> Result<Vec<Option<Bytes>>> {
        let parts = parts.iter().map(|(name, range)| (&**name, range));
        self.ask_all(parts, async |path, range| {
            // HTTP has no empty range, and the answer to `HEAD` would not name its error.
            let asked = if range.is_empty() {
                0..1
            } else {
                range.clone()
            };
            match self.client.get_range(&path, asked).await {
                Ok(_) if range.is_empty() => Ok(Some(Bytes::new())),
                Ok(bytes) => Ok(Some(bytes)),
                Err(error) => match cause(&error.to_string()) {
                    Cause::Absent => Ok(None),
                    Cause::BeyondEnd => Ok(Some(Bytes::new())),
                    Cause::Denied
                        if may_hide_absence(&error.to_string())
                            && self.is_unlisted(&path).await =>
                    {
                        Ok(None)
                    }
                    Cause::Archived | Cause::Denied | Cause::Transient => Err(error),
                },
            }
        })
    }

    fn list(&self, folder: &str) -> Result<BTreeMap<String, u64>> {
        let mut listed = self.ask_all([(folder, ())], async |path, ()| {
            let (mut found, mut files) = (self.client.list(Some(&path)), BTreeMap::new());
            while let Some(file) = found.try_next().await? {
                let name = file.location.as_ref().strip_prefix(&self.folder);
                files.extend(name.map(|name| (name.to_owned(), file.size)));
            }
            Ok(files)
        })?;
        Ok(listed.pop().unwrap_or_default())
    }

    fn folders(&self, folder: &str) -> Result<BTreeSet<String>> {
        let mut listed = self.ask_all([(folder, ())], async |path, ()| {
            let found = self.client.list_with_delimiter(Some(&path)).await?;
            // A server that ignores the delimiter names the files.
            let files = found.objects.iter().map(|file| &file.location);
            let below = found.common_prefixes.iter().chain(files);
            let names = below.filter_map(|below| below.prefix_match(&path)?.next());
            Ok(BTreeSet::from_iter(
                names.map(|name| name.as_ref().to_owned()),
            ))
        })?;
        Ok(listed.pop().unwrap_or_default())
    }

    fn delete(&self, name: &str) -> Result<()> {
        self.delete_all(&[name.to_owned()])
    }

    fn delete_all(&self, names: &[String]) -> Result<()> {
        let names = names.iter().map(|name| (&**name, ()));
        let deleted = self.ask_all(names, async |path, ()| {
            match self.client.delete(&path).await {
                Err(error) if matches!(cause(&error.to_string()), Cause::Absent) => Ok(()),
                other => other,
            }
        });
        deleted.map(drop)
    }

    fn place(&self, name: &str) -> String {
        let place = format!("s3://{}/{}{name}", self.name, self.folder);
        place.trim_end_matches('/').to_owned()
    }
}
