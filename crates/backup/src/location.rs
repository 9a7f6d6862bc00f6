//! A directory or a bucket, as a user names it.

use std::path::Path;

use mds_transfer::{Error, Result};
use ureq::tls::TlsConfig;

use crate::format::{Repository, SecretKey, Store};

use crate::directory::Directory;

/// What a command reads of a location.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reads {
    /// Manifests and the keys of data files.
    Keys,
    /// Also their values, block by block.
    Values,
}

/// What opening a location may need.
pub struct Access {
    /// The key that encrypts its files.
    pub key: Option<SecretKey>,
    /// Whether the metadata service of the machine may be asked for credentials.
    pub asks_metadata: bool,
    /// Reads the CA certificates for a bucket. `None` on a machine without any.
    pub authorities: fn() -> Result<Option<TlsConfig>>,
}

/// An open location.
pub struct Location {
    store: Box<dyn Store + Send + Sync>,
    key: Option<SecretKey>,
    is_directory: bool,
}

impl Location {
    /// Opens a directory, `file://PATH` or `s3://BUCKET/PATH`. It sends no request.
    ///
    /// # Errors
    /// The name is not that of a location, or the settings for S3 are wrong.
    pub fn open(name: &str, access: Access, reads: Reads) -> Result<Location> {
        let (store, is_directory) = match name.split_once("://") {
            None if is_mistyped_url(name) => {
                return Err(Error::Refused(format!(
                    "`{name}` is neither a directory that exists nor s3://BUCKET/PATH. For a new \
                     directory of this name, write `./{name}`"
                )));
            }
            None => (directory(name)?, true),
            Some(("file", path)) => (directory(path)?, true),
            Some(("s3", path)) => (bucket(path, &access, reads)?, false),
            Some((scheme, _)) => {
                return Err(Error::Refused(format!(
                    "a location cannot begin with {scheme}://. Give a directory or \
                     s3://BUCKET/PATH; AWS_ENDPOINT_URL names a server that is compatible with S3"
                )));
            }
        };
        Ok(Location {
            store,
            key: access.key,
            is_directory,
        })
    }

    /// Its URL or absolute path, under which the cluster knows it.
    pub fn name(&self) -> String {
        let place = self.store.place("");
        match std::path::absolute(&place) {
            Ok(path) if self.is_directory => path.display().to_string(),
            _ => place,
        }
    }

    /// Whether this is the location that the cluster knows under a name.
    pub fn is_named(&self, name: &str) -> bool {
        let own = self.name();
        let real = |path: &str| std::fs::canonicalize(path).ok();
        own == name || self.is_directory && real(&own).is_some_and(|own| Some(own) == real(name))
    }

    /// Whether it is a directory that has not been created.
    pub fn is_missing(&self) -> bool {
        self.is_directory && !Path::new(&self.name()).exists()
    }

    pub(crate) fn is_directory(&self) -> bool {
        self.is_directory
    }

    pub(crate) fn store(&self) -> &(dyn Store + Send + Sync) {
        &*self.store
    }

    /// Its backups.
    pub fn repository(&self) -> Repository<'_> {
        Repository {
            store: &*self.store,
            key: self.key.clone(),
        }
    }
}

/// Such as `s3:/bucket` or `user@host:/path`, which would put backups on the local disk.
fn is_mistyped_url(name: &str) -> bool {
    let first = name.split('/').next().unwrap_or_default();
    first.contains(':') && !Path::new(name).is_dir()
}

fn directory(path: &str) -> Result<Box<dyn Store + Send + Sync>> {
    Ok(Box::new(Directory::at(path.as_ref())?))
}

#[cfg(feature = "s3")]
fn bucket(path: &str, access: &Access, reads: Reads) -> Result<Box<dyn Store + Send + Sync>> {
    let bucket = crate::s3::Bucket::at(path, access)?;
    Ok(match reads {
        Reads::Keys => Box::new(bucket),
        Reads::Values => Box::new(crate::s3::Cached::new(bucket)),
    })
}

#[cfg(not(feature = "s3"))]
fn bucket(_: &str, _: &Access, _: Reads) -> Result<Box<dyn Store + Send + Sync>> {
    let why = "this binary was built without S3: build it with the Cargo feature `s3`";
    Err(Error::Refused(why.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistyped_url_is_no_directory() {
        let open = |name: &str| {
            let access = Access {
                key: None,
                asks_metadata: false,
                authorities: || Ok(None),
            };
            Location::open(name, access, Reads::Keys).map(|location| location.is_missing())
        };
        for name in [
            "s3:/bucket",
            "s3:bucket/path",
            "user@host:/x",
            "gs://bucket",
        ] {
            assert!(matches!(open(name), Err(Error::Refused(_))), "{name}");
        }
        for name in ["./s3:/bucket", "/absent/12:00", "absent/12:00"] {
            assert_eq!(open(name), Ok(true), "{name}");
        }
    }
}
