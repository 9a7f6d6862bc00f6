//! A bucket of S3, or of a compatible server, as the location of backups.
//!
//! `object_store` signs and retries the requests. Only `PUT`, `GET`, `HEAD`, `DELETE` and listing
//! are used: no multipart upload, and no conditional request.
//!
//! **Invariant**: no metadata service is asked for credentials unless the user has allowed it.

mod cache;
mod transport;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use mds_transfer::backup::Store;
use mds_transfer::{Error, Result};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::path::Path;
use object_store::{BackoffConfig, ObjectStore, ObjectStoreExt, PutPayload, RetryConfig};
use tokio::runtime::Runtime;

pub(super) use self::cache::Cached;
use self::transport::Transport;
use crate::client::environment;
use crate::output::Failure;

/// The attempts for one request, unless `AWS_MAX_ATTEMPTS` says otherwise.
const ATTEMPTS: usize = 11;

/// Each pause is a random one between the first and a multiple of the last.
const BACKOFF: BackoffConfig = BackoffConfig {
    init_backoff: Duration::from_millis(500),
    max_backoff: Duration::from_secs(15),
    base: 4.0,
};
const RETRY_TIMEOUT: Duration = Duration::from_secs(180);

/// The longest part of a server's error that is shown.
const ERROR_CHARS_MAX: usize = 600;

pub(super) struct Bucket {
    runtime: Runtime,
    client: AmazonS3,
    name: String,
    /// It is empty, or ends with a slash.
    folder: String,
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
    pub(super) fn at(path: &str, asks_metadata: bool) -> Result<Bucket, Failure> {
        let (name, folder) = path.split_once('/').unwrap_or((path, ""));
        let is_valid = |it: u8| it.is_ascii_alphanumeric() || b".-_".contains(&it);
        let (Ok(folder), true) = (
            Path::parse(folder),
            name.len() > 1 && name.bytes().all(is_valid),
        ) else {
            return Err(Failure::usage(
                "a location in S3 has the form s3://BUCKET/PATH; the server and the credentials \
                 come from AWS_ENDPOINT_URL, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
            ));
        };
        let texts = std::env::vars_os().map(|(name, value)| (name.into_string(), value));
        let texts = texts.filter_map(|(name, value)| Some((name.ok()?, value.into_string().ok()?)));
        let builder = configured(texts)?;
        check(&builder, asks_metadata).map_err(Failure::usage)?;
        let attempts = environment("AWS_MAX_ATTEMPTS").map_or(Ok(ATTEMPTS), |it| it.parse());
        let attempts = attempts.map_err(|_| Failure::usage("AWS_MAX_ATTEMPTS must be a number"))?;
        let client = builder
            .with_bucket_name(name)
            .with_http_connector(Transport::new()?)
            .with_disable_bulk_delete(true)
            .with_retry(RetryConfig {
                backoff: BACKOFF,
                max_retries: attempts.saturating_sub(1),
                retry_timeout: RETRY_TIMEOUT,
            })
            .build();
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        Ok(Bucket {
            runtime: runtime.enable_time().build()?,
            client: client.map_err(|why| Failure::usage(format!("the AWS_* variables: {why}")))?,
            name: name.to_owned(),
            folder: String::from_iter(folder.parts().map(|it| format!("{}/", it.as_ref()))),
        })
    }

    /// Runs a request about a file or a folder. `None` if that does not exist.
    fn ask<T>(
        &self,
        name: &str,
        request: impl AsyncFnOnce(&AmazonS3, &Path) -> object_store::Result<T>,
    ) -> Result<Option<T>> {
        let path = Path::parse(format!("{}{name}", self.folder)).map_err(Into::into);
        let outcome = path.and_then(|path| self.runtime.block_on(request(&self.client, &path)));
        let error = match outcome {
            Ok(answer) => return Ok(Some(answer)),
            Err(error) => error,
        };
        // The library has no type for most answers of a server.
        let text = error.to_string();
        let why = format!("{}: {}", self.place(name), reason(&text));
        match error {
            object_store::Error::NotFound { .. } if !text.contains("NoSuchBucket") => Ok(None),
            _ if text.contains("status code: 40") => Err(Error::Refused(why)),
            _ => Err(Error::Unavailable(why)),
        }
    }

    fn absent(&self, name: &str) -> Error {
        Error::Refused(format!("{}: the server answers 404", self.place(name)))
    }
}

/// The code and the message in a server's error, or else the whole error.
fn reason(error: &str) -> String {
    let field = |name: &str| {
        let (_, rest) = error.split_once(&format!("<{name}>"))?;
        Some(rest.split_once('<')?.0)
    };
    let reason = match (field("Code"), field("Message")) {
        (Some(code), Some(message)) => format!("{code}: {message}"),
        _ => error.to_owned(),
    };
    reason.chars().take(ERROR_CHARS_MAX).collect()
}

impl Store for Bucket {
    fn put(&self, name: &str, parts: Vec<Bytes>) -> Result<()> {
        let payload = PutPayload::from_iter(parts);
        let stored = self.ask(name, async |s3, path| s3.put(path, payload).await)?;
        stored.map(drop).ok_or_else(|| self.absent(name))
    }

    fn get(&self, name: &str, range: Range<u64>) -> Result<Option<Bytes>> {
        self.ask(name, async |s3, path| {
            let read = match range.is_empty() {
                true => s3.head(path).await.map(|_| Bytes::new()),
                false => s3.get_range(path, range.clone()).await,
            };
            match read {
                // S3 refuses a range that begins at the end of a file, or behind it.
                Err(error) if error.to_string().contains("416 Range") => Ok(Bytes::new()),
                other => other,
            }
        })
    }

    fn list(&self, folder: &str) -> Result<BTreeMap<String, u64>> {
        let listed = self.ask(folder, async |s3, path| {
            let (mut found, mut files) = (s3.list(Some(path)), BTreeMap::new());
            while let Some(file) = found.try_next().await? {
                let name = file.location.as_ref().strip_prefix(&self.folder);
                files.extend(name.map(|name| (name.to_owned(), file.size)));
            }
            Ok(files)
        })?;
        listed.ok_or_else(|| self.absent(folder))
    }

    fn delete(&self, name: &str) -> Result<()> {
        let deleted = self.ask(name, async |s3, path| s3.delete(path).await);
        deleted.map(drop)
    }

    fn place(&self, name: &str) -> String {
        let place = format!("s3://{}/{}{name}", self.name, self.folder);
        place.trim_end_matches('/').to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// It only looks at settings, and makes no client.
    fn verdict(variables: &str, asks_metadata: bool) -> String {
        let pairs = variables.split(' ').filter_map(|it| it.split_once('='));
        match configured(pairs.map(|(name, value)| (format!("AWS_{name}"), value.to_owned()))) {
            Ok(builder) => check(&builder, asks_metadata)
                .err()
                .unwrap_or("ok")
                .to_owned(),
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn a_metadata_service_is_asked_only_by_the_flag() {
        for without in [
            "",
            "ACCESS_KEY_ID= SECRET_ACCESS_KEY=",
            "ROLE_ARN=r",
            "CONTAINER_CREDENTIALS_RELATIVE_URI=/a",
        ] {
            assert!(verdict(without, false).contains("--instance-credentials"));
            assert_eq!(verdict(without, true), "ok");
        }
        assert_eq!(verdict("ROLE_ARN=r WEB_IDENTITY_TOKEN_FILE=f", false), "ok");
    }

    #[test]
    fn wrong_variables_are_named() {
        for (variables, words) in [
            ("SECRET_ACCESS_KEY=s\n", "ok"),
            ("ENDPOINT_URL=http://a", "AWS_ALLOW_HTTP=true"),
            ("ENDPOINT_URL=http://a ALLOW_HTTP=true", "ok"),
            ("ENDPOINT_URL=a:9000", "must be a URL"),
            ("SESSION_TOKEN=a\nb", "AWS_SESSION_TOKEN contains"),
            ("REGION=\"eu\"", "AWS_REGION contains"),
        ] {
            let said = verdict(&format!("ACCESS_KEY_ID=k {variables}"), false);
            assert!(said.contains(words), "{variables}: {said}");
        }
    }
}
